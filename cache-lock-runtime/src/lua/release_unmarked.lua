-- Ends the leases of several locks, if all records are the owner's and unmarked. That is the common end, and it needs no
-- waiting list: their names would double the keys of this call.
--
-- KEYS     the locks
-- ARGV[1]  the owner token, the same for all
--
-- Returns 1 if the locks are free. Otherwise release_all.lua has to follow, and the script returns for each lock 1 if it
-- is the owner's, 0 if not.

local records, token, unmarked = redis.pcall('MGET', unpack(KEYS)), ARGV[1], true
for place = 1, #KEYS do
  if records[place] ~= token then
    -- For a user who may not call MGET.
    records[place] = records[place] or redis.pcall('GET', KEYS[place])
    unmarked = unmarked and records[place] == token
  end
end
if unmarked and redis.pcall('DEL', unpack(KEYS)) == #KEYS then
  return 1
end

-- The second request may never come. So the records last no longer than a grant that is not claimed.
local answers = {}
for place, lock in ipairs(KEYS) do
  local mine = records[place] == token or records[place] == token .. '+'
  local remaining = mine and redis.pcall('PTTL', lock)
  if type(remaining) == 'number' and remaining > 500 then
    redis.pcall('PEXPIRE', lock, '500')
  end
  answers[place] = mine and 1 or 0
end
return answers

-- Ends the leases of several locks, if all records are the owner's and unmarked. That is the common end, and it needs no
-- waiting list: their names would add a third to the cost of this call.
--
-- KEYS     the locks
-- ARGV[1]  the owner token, the same for all
--
-- Returns 1 if the locks are free. Returns 0 if the script has changed nothing: release_all.lua has to follow.

local records, token = redis.pcall('MGET', unpack(KEYS)), ARGV[1]
for place = 1, #KEYS do
  -- GET is for a user who may not call MGET.
  if (records[place] or redis.pcall('GET', KEYS[place])) ~= token then
    return 0
  end
end
return type(redis.pcall('DEL', unpack(KEYS))) == 'number' and 1 or 0

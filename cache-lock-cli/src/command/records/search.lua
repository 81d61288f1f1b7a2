-- Takes one step of a search for strings that may be the records of locks. It reads no more than the beginning of each,
-- as others may be long. The names come from SCAN, so no caller can declare them as KEYS.
--
-- ARGV[1]  the cursor
-- ARGV[2]  the pattern that keys match
-- ARGV[3]  how many keys to look at, about
-- ARGV[4]  1 if strings without an owner token count as well, if they are as short as those of other libraries
--
-- Returns the next cursor, the number of strings, the names of those that were found, how many may not be read, why, the
-- number of fences, and the total length of their names.

local LONGEST = 128
local step = redis.call('SCAN', ARGV[1], 'MATCH', ARGV[2], 'COUNT', ARGV[3], 'TYPE', 'string')
local found, denied, why, fences, bytes = {}, 0, '', 0, 0
for _, name in ipairs(step[2]) do
  local record = redis.pcall('GETRANGE', name, 0, LONGEST)
  if type(record) == 'table' and record.err:find('non local key', 1, true) then
    -- The node is importing its slot.
    found[#found + 1] = name
  elseif type(record) == 'table' then
    denied, why = denied + 1, record.err
  elseif name:find('[}:]:fence$') and record:find('^%d+$') then
    fences, bytes = fences + 1, bytes + #name
  elseif record:find('^cl%d+:[^:]+:[^:]+$') or record:find('^cl3:[rp]%d+,')
    or ARGV[4] == '1' and record ~= '' and #record <= LONGEST then
    found[#found + 1] = name
  end
end
return {step[1], #step[2], found, denied, why, fences, bytes}


-- Ends the lease of any holder, for an operator: the lock is granted to the first on the waiting list.
--
-- KEYS[1]  the lock
-- KEYS[2]  the fence
-- KEYS[3]  the waiting list
-- ARGV[1]  the token of the holder that was found: another holder is left alone
--
-- Returns a number that is greater than the holder's, or 0 if the record has changed.

local holder = redis.call('GET', KEYS[1])
-- Shares come and go, so one record of them counts as any other.
local is_shared = holder and holder:sub(1, 4) == 'cl3:' and ARGV[1]:sub(1, 4) == 'cl3:'
if holder ~= ARGV[1] and holder ~= ARGV[1] .. '+' and not is_shared then
  return 0
end
local number = reserve(KEYS[2], 1)
if type(number) == 'table' then
  return number
end
-- A lease that is retained is not used again.
tell('demand', ARGV[1], KEYS[1], true)
local granted = grant(KEYS[1], KEYS[3], '500')
return type(granted) == 'table' and granted or tonumber(number)

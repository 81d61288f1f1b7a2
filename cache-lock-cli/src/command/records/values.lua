-- Returns the remaining milliseconds of each key, as PTTL does.
--
-- KEYS  the records of values

local times = {}
for position, key in ipairs(KEYS) do
  times[position] = redis.call('PTTL', key)
end
return times

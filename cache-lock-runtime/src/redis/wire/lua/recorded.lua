-- Reads the stored value of a single flight and its remaining milliseconds.
--
-- KEYS[1]  the value
-- ARGV[1]  the largest size that is returned, in bytes
--
-- Returns both, with the size in place of a larger value, or nil if there is none.
--
-- Uses:    KEYS, ARGV
-- Defines: nothing

-- Lua copies and hashes each string, which takes about 1 ms for a megabyte, so a large value stays out
-- of it. The size is an error if the user may not call STRLEN.
local largest, size = tonumber(ARGV[1]), redis.pcall('STRLEN', KEYS[1])
if type(size) == 'number' and size > largest then
  return {size, redis.call('PTTL', KEYS[1])}
end

local value = redis.call('GET', KEYS[1])
return value and {#value > largest and #value or value, redis.call('PTTL', KEYS[1])}

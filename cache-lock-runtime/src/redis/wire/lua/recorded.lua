-- Reads the stored value of a single flight and its remaining milliseconds.
--
-- KEYS[1]  the value
-- KEYS[2]  only under the lock: the lock
-- KEYS[3]  only under the lock: the note of invalidate.lua
-- ARGV[1]  the largest size that is returned, in bytes
-- ARGV[2]  only under the lock: the owner token
--
-- Returns both, with the size in place of a larger value, or nil if there is none.
--
-- Uses:    KEYS, ARGV
-- Defines: nothing

-- The holder computes after this read, so an earlier invalidation does not concern its value. A late
-- read of a former holder must not delete the note for the present one.
if KEYS[3] and redis.call('GET', KEYS[3]) then
  local holder = redis.call('GET', KEYS[2])
  if holder == ARGV[2] or holder == ARGV[2] .. '+' then
    redis.call('DEL', KEYS[3])
  end
end

-- Lua copies and hashes each string, which takes about 1 ms for a megabyte, so a large value stays out
-- of it. The size is an error if the user may not call STRLEN.
local largest, size = tonumber(ARGV[1]), redis.pcall('STRLEN', KEYS[1])
if type(size) == 'number' and size > largest then
  return {size, redis.call('PTTL', KEYS[1])}
end

local value = redis.call('GET', KEYS[1])
return value and {#value > largest and #value or value, redis.call('PTTL', KEYS[1])}

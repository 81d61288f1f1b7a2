-- Stores the value of a single flight beside its lock, if the owner token still holds the lock. A
-- holder whose lease has ended must not overwrite the value of a later holder.
--
-- KEYS[1]  the value
-- KEYS[2]  the lock
-- KEYS[3]  the note of invalidate.lua
-- ARGV[1]  the owner token
-- ARGV[2]  how long the value lasts, in milliseconds
-- ARGV[3]  the value
--
-- Returns 1 if the value was stored, 2 if it was invalidated, or 0 if the lock is free or has another
-- owner.
--
-- Uses:    KEYS, ARGV
-- Defines: nothing

local holder = redis.call('GET', KEYS[2])
if holder ~= ARGV[1] and holder ~= ARGV[1] .. '+' then
  return 0
end
if redis.call('GET', KEYS[3]) then
  return 2
end
redis.call('SET', KEYS[1], ARGV[3], 'PX', ARGV[2])
return 1

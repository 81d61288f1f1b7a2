-- Ends a lease, and keeps the lock from all for some time: the record gets a token that no manager releases. To the
-- scripts, and so to all waiters, that is a foreign holder.
--
-- KEYS[1]  the lock
-- KEYS[2]  the waiting list
-- ARGV[1]  the owner token
-- ARGV[2]  how long the lock is kept, in milliseconds
-- ARGV[3]  the record that keeps it
--
-- Returns 1 if the lock was the owner's, 0 if it is gone or another owner's.

local holder = redis.call('GET', KEYS[1])
if holder ~= ARGV[1] and holder ~= ARGV[1] .. '+' then
  redis.pcall('ZREM', KEYS[2], ARGV[1])
  return 0
end
local kept = redis.pcall('SET', KEYS[1], ARGV[3], 'PX', ARGV[2])
if kept.err then
  -- A server out of memory takes no record, but a longer life of this one. The owner asks again.
  redis.pcall('PEXPIRE', KEYS[1], ARGV[2])
  return kept
end
return 1

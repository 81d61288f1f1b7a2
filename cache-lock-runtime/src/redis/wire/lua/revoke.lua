
-- One server's part in a forced release on a quorum.
--
-- KEYS[1]  the lock
-- KEYS[2]  the fence
-- ARGV[1]  the record of the holder; another holder is left alone
-- ARGV[2]  0 to reserve a fencing token, or else the highest one that the servers have reserved
--
-- Returns the reserved fencing token. In the second step it raises the fence, deletes the record, and returns RELEASED or NOT_HELD.

-- A server out of memory refuses the fence's SET only if it is the first write of the script.
local ttl = redis.call('PTTL', KEYS[1])
if ttl > 0 then
  redis.call('PEXPIRE', KEYS[1], ttl)
end
if ARGV[2] == '0' then
  local fencing_token = reserve(KEYS[2], 1)
  return type(fencing_token) == 'table' and fencing_token or tonumber(fencing_token)
end
if (tonumber(redis.call('GET', KEYS[2])) or 0) < tonumber(ARGV[2]) then
  redis.call('SET', KEYS[2], ARGV[2], 'PX', lifetime)
end
local record = redis.call('GET', KEYS[1])
if record ~= ARGV[1] and record ~= ARGV[1] .. '+' then
  return NOT_HELD
end
redis.call('DEL', KEYS[1])
return RELEASED

-- Writes the verdict of a group, even if its record is gone, and notifies each member's manager
-- once. A parcel without an outcome is returned to its member.
--
-- KEYS[1]  the group
-- ARGV[1]  the push
-- ARGV     from the second on, the ID and the outcome of each parcel that has reached the body

local group, notified = KEYS[1], {}
local fields = redis.call('HGETALL', group)
-- A server out of memory accepts this write, and then all later writes of the script.
redis.call('PEXPIRE', group, VERDICT_LIFETIME)
redis.call('HSET', group, 'done', 1, 'room', -1, 'bytes', 0)
redis.call('PEXPIRE', group, VERDICT_LIFETIME)
for i = 1, #fields, 2 do
  -- Only the ID of a parcel has a colon.
  local inbox = fields[i]:match('^(.+):')
  if inbox then
    redis.call('HSET', group, fields[i], '')
    notified[inbox] = notified[inbox] or redis.pcall('PUBLISH', inbox, ARGV[1])
  end
end
for i = 2, #ARGV, 2 do
  redis.call('HSET', group, ARGV[i], ARGV[i + 1])
end
return 1

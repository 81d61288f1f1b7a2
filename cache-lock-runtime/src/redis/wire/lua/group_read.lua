-- Returns the remaining milliseconds of a group's record. If the group has a verdict, the outcomes
-- of the parcels follow.
--
-- KEYS[1]  the group
-- ARGV     the IDs of up to 1,000 parcels

local is_done = redis.call('HMGET', KEYS[1], 'done')[1]
return {redis.call('PTTL', KEYS[1]), is_done and redis.call('HMGET', KEYS[1], unpack(ARGV)) or {}}

-- The record of a lock, and how long it lasts in milliseconds: -1 without an end.
--
-- KEYS[1]  the lock
--
-- Returns nothing if the lock is free.

local record = redis.call('GET', KEYS[1])
return record and {record, redis.call('PTTL', KEYS[1])}

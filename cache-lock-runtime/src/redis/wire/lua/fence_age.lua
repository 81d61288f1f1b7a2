-- Returns the microseconds since the last fenced acquisition of a lock. Both times come from the
-- server's clock, so it need not agree with the client's.
--
-- KEYS[1]  the fence
--
-- Returns nil if there is no fence.
--
-- Uses:    KEYS
-- Defines: nothing

local fence = tonumber(redis.call('GET', KEYS[1]) or '')
if not fence then
  return false
end
local time = redis.call('TIME')
return time[1] * 1000000 + time[2] - fence


-- Releases one owner token and requests the lock under another. The first manager on the waiting
-- list gets the lock, or the requester if the list is empty or its fair request is older than all
-- on the list. The old token is retired in every case, so a pass that is executed late finds a
-- mismatch and releases nothing.
--
-- KEYS and ARGV[1] to ARGV[4] as in acquire.lua
-- ARGV[5]  the old owner token
-- ARGV[6]  how long the claim of a grant lasts, in milliseconds, or 0 to yield
-- ARGV[7]  any value if the user may not call PUBSUB NUMSUB; otherwise left out
--
-- Returns the result of `request`. If the lock is left free, after a yield or because the user may
-- not publish, it returns {LEFT_FREE, 1 if the requester is on the waiting list, 1 if the user may
-- not grant the lock}. After a mismatch, it returns {PASS_MISSED, the result of `request`}.

local range_size, waits = ARGV[3], ARGV[4] == '1'
local record = redis.pcall('GET', KEYS[1])
local marked = record == ARGV[5] .. '+'
if record ~= ARGV[5] and not marked then
  redis.pcall('ZREM', KEYS[3], ARGV[5])
  local reply = request(KEYS[1], KEYS[2], KEYS[3], ARGV[1], ARGV[2], range_size, ARGV[4])
  local has_failed = type(record) == 'table' or type(reply) == 'table' and reply.err
  return has_failed and reply or {PASS_MISSED, reply}
end

local waiting = ARGV[6] == '0' or marked and redis.pcall('ZCARD', KEYS[3]) or 0
local first = arrived and waiting ~= 0 and ARGV[6] ~= '0' and redis.pcall('ZRANGE', KEYS[3], '0', '0', 'WITHSCORES')[2]
if waiting == 0 or type(waiting) == 'table' or first and arrived < tonumber(first) then
  local kept = redis.pcall('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
  if kept.err then
    drop(KEYS[1])
    return kept
  end
  return take(KEYS[1], KEYS[2], KEYS[3], ARGV[1], range_size, false, false)
end

local granted, holder = grant(KEYS[1], KEYS[3], ARGV[6], ARGV[7], waits)
if type(granted) == 'table' then
  return granted
end
-- No manager on the list was subscribed, so the list is now empty and the lock is free.
if granted == RELEASED and not holder and ARGV[6] ~= '0' then
  return request(KEYS[1], KEYS[2], KEYS[3], ARGV[1], ARGV[2], range_size, ARGV[4])
end
local listed = waits and wait(KEYS[3], ARGV[1], false) or 0
if holder then
  return {BUSY, redis.call('PTTL', KEYS[1]), holder, listed}
end
return {LEFT_FREE, listed, granted == GRANT_DENIED and 1 or 0}

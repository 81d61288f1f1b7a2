
-- The reply to a request for a lock that has one holder. A part of the scripts that acquire.
--
-- `waits`: the token joins the waiting list. `listed`: it may be there already.
--
-- Returns {BUSY, remaining milliseconds, the holder's token unless another library wrote the record, the result of `wait`
-- or 0}. -1 milliseconds mean a record without an expiry.
local function busy(lock, list, token, holder, marked, waits, listed)
  local remaining = redis.call('PTTL', lock)
  local ours = holder:sub(1, 4) == 'cl2:'
  -- A foreign holder never grants the lock, so joining the waiting list would be useless.
  local joins = waits and ours and (marked or mark(lock, holder))
  local retains = holder:sub(-1) == 'r'
  local waiting = joins and wait(list, token, listed) or 0
  -- Until the holder gets this demand, it hands the lock over among its own callers. If the push is lost, the holder's next
  -- request finds the waiting list. A retained lock has no section, so it is also demanded for a requester that does not wait.
  if joins or retains then
    notify('demand', holder, lock, true)
  end
  return {BUSY, remaining, (ours or holder:find('^cl%d:') ~= nil) and holder, waiting}
end

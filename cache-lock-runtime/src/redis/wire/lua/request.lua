
-- The functions that the acquiring scripts share.
--
-- `expire` and `range_size` stay text: on cold caches, formatting a number costs as much as a command.

-- Completes an acquisition: reserves fencing tokens, and removes the owner token from the waiting list if it is `listed`.
--
-- Returns {ACQUIRED, highest fencing token or nil, count of fencing tokens, other waiters or LIST_DENIED}. Returns just
-- the fencing token if one was requested and no other manager waits.
local function take(lock, fence, list, token, range_size, listed, marked)
  local high, count = false, 0
  if range_size ~= '0' then
    high, count = reserve(fence, tonumber(range_size))
    if not count then
      drop(lock)
      return high
    end
  end
  local others = redis.pcall('ZCARD', list)
  if type(others) == 'table' then
    others = is_no_list(others) and 0 or LIST_DENIED
  elseif others > 0 then
    local left = listed and redis.pcall('ZREM', list, token) or 0
    others = type(left) == 'table' and LIST_DENIED or others - left
    if others ~= 0 and not marked then
      mark(lock, token)
    end
  end
  if others == 0 and range_size == '1' then
    return high
  end
  return {ACQUIRED, high, count, others}
end

-- `wait_mode` is ARGV[4] of acquire.lua. `listed`: the token may be on the waiting list, or may have been granted the lock.
-- `taken`: the lock is known to have a record.
--
-- Returns what `take` does if the requester gets the lock, and what `busy` does if the lock is taken. A failure, such as a key
-- of the wrong type, leaves nothing behind and is returned as an error.
local function request(lock, fence, list, token, expire, range_size, wait_mode, listed, taken)
  local record = (listed or taken) and redis.pcall('GET', lock)
  if not record then
    local set_reply = redis.pcall('SET', lock, token, 'NX', 'PX', expire)
    if set_reply then
      return set_reply.err and set_reply or take(lock, fence, list, token, range_size, listed, false)
    end
    record = redis.pcall('GET', lock)
  end
  if type(record) == 'table' then
    return record
  end
  local holder, marked = read(record)
  if holder == token then
    -- The token claims its grant, or repeats a request. No section runs under it yet, so its lease may get shorter: the
    -- waiter that requested a longer one may have cancelled.
    redis.call('PEXPIRE', lock, expire)
    return take(lock, fence, list, token, range_size, listed, marked)
  end
  local shares = read_shares(lock, record)
  if not shares then
    return busy(lock, list, token, holder, marked, wait_mode == '1', listed)
  elseif shares.count == 0 then
    local set_reply = redis.pcall('SET', lock, token, 'PX', expire)
    return set_reply.err and set_reply or take(lock, fence, list, token, range_size, listed, false)
  end
  local first, remaining = shares.first()
  local holder = first:sub(1, 4) == 'cl2:' and first
  if wait_mode == '0' then
    return {BUSY, remaining, holder, 0, shares.cause()}
  end
  bar(lock, shares, token, 2000)
  local refused = shares.changed and shares.save()
  -- A writer that polls is given no holder. It counts as listed all the same, so that it lifts its bar when it gives up.
  return refused or {BUSY, remaining, wait_mode == '1' and holder and wait(list, token, listed) == 1 and holder, 1, shares.cause()}
end

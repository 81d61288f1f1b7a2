
-- Asks for the lock. Parts of the scripts that acquire.
--
-- `expire` and `block` stay text: on cold caches, formatting a number costs as much as a command.

-- The lock is the asker's: numbers the grant, and takes the token off the waiting list if it is `listed`.
--
-- Returns {1, highest number, count of numbers, other waiters}; without a number if none are wanted; the last is
-- -1 if the user may not read the waiting list or leave it. Returns the number alone if there is one, and no
-- other waiter.
local function take(lock, fence, list, token, block, listed, marked)
  local high, count = false, 0
  if block ~= '0' then
    high, count = reserve(fence, tonumber(block))
    if not count then
      drop(lock)
      return high
    end
  end
  local others = redis.pcall('ZCARD', list)
  if type(others) == 'table' then
    others = is_no_list(others) and 0 or -1
  elseif others > 0 then
    local left = listed and redis.pcall('ZREM', list, token) or 0
    others = type(left) == 'table' and -1 or others - left
    if others ~= 0 and not marked then
      mark(lock, token)
    end
  end
  if others == 0 and block == '1' then
    return high
  end
  return {1, high, count, others}
end

-- `listed`: the token may be on the waiting list, or may have been granted the lock. `taken`: the lock is known
-- to have a record.
--
-- Returns what `take` does if the lock is the asker's. Returns {0, remaining milliseconds, the holder's token if
-- its manager hands the lock over, or keeps it after a section, the result of `wait` or 0} if the lock is taken; -1 milliseconds
-- mean a record without an end. A failure, such as a record that is not a lock, leaves nothing behind and is
-- returned as an error.
local function ask(lock, fence, list, token, expire, block, waits, listed, taken)
  local record = (listed or taken) and redis.pcall('GET', lock)
  if not record then
    local mine = redis.pcall('SET', lock, token, 'NX', 'PX', expire)
    if mine then
      return mine.err and mine or take(lock, fence, list, token, block, listed, false)
    end
    record = redis.pcall('GET', lock)
  end
  if type(record) == 'table' then
    return record
  end
  local holder, marked = read(record)
  if holder == token then
    -- The token claims its grant, or repeats a request. No section runs under it yet, so its lease may get shorter: the
    -- waiter that asked for a longer one may have gone.
    redis.call('PEXPIRE', lock, expire)
    return take(lock, fence, list, token, block, listed, marked)
  end
  local remaining = redis.call('PTTL', lock)
  local ours = holder:sub(1, 4) == 'cl2:'
  local kept = not ours and holder:sub(1, 4) == 'cl0:' and holder:sub(-1) == 'k'
  -- A foreign holder hands nothing over, so a place on the list has no use.
  local joins = waits and ours and (marked or mark(lock, holder))
  local retains = holder:sub(-1) == 'r'
  local waiting = joins and wait(list, token, listed) or 0
  -- The holder hands the lock from one of its own callers to the next until it knows this. If the message is
  -- lost, the holder learns of it when it next asks. A retained lease has no section, so its holder also releases
  -- it for an asker that does not wait.
  if joins or retains then
    tell('demand', holder, lock, true)
  end
  return {0, remaining, (ours or kept) and holder, waiting}
end

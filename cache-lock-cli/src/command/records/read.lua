-- Reads the records of locks.
--
-- KEYS  for each lock: the lock, the fence, the waiting list
--
-- Returns for each lock its owner token or its shares, its remaining milliseconds (-1 without an
-- expiry), the last fencing token, the waiting owner tokens in order, and the microseconds since the
-- fence was set. A missing record is nil, and so is anything else that the user may not read. Returns
-- an error if the user may not read a lock, since the lock would otherwise look free.

local function unless_error(value)
  return (type(value) ~= 'table' or not value.err) and value
end

-- A token with the score 0.5 has been granted the lock, and no longer waits.
local function waiters(list)
  local members = unless_error(redis.pcall('ZRANGE', list, 0, -1, 'WITHSCORES'))
  if not members then
    return false
  end

  local tokens = {}
  for position = 1, #members, 2 do
    if tonumber(members[position + 1]) ~= 0.5 then
      tokens[#tokens + 1] = members[position]
    end
  end
  return tokens
end

-- The server's time, which is read when the first fence needs it.
local time
local function age_of(fence)
  local set_at = tonumber(fence or '')
  time = time or set_at and redis.pcall('TIME')
  return set_at and not time.err and time[1] * 1000000 + time[2] - set_at or false
end

local locks = {}
for first = 1, #KEYS, 3 do
  local record = redis.pcall('GET', KEYS[first])
  if type(record) == 'table' and not record.err:find('WRONGTYPE', 1, true) then
    return record
  end
  local token = unless_error(record)
  local fence = unless_error(redis.pcall('GET', KEYS[first + 1]))
  locks[#locks + 1] = {
    -- This is enough to show whether it exceeds a token of 256 bytes and its mark.
    token and (token:sub(1, 4) == 'cl3:' and token or token:sub(1, 258)),
    redis.call('PTTL', KEYS[first]),
    fence,
    waiters(KEYS[first + 2]),
    age_of(fence),
  }
end
return locks

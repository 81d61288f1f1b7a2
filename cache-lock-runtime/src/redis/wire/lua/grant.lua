-- Grants the lock to the next manager. The scripts that release include this file.
--
-- Reserves the lock for `claim` milliseconds for the first token on the list whose manager is
-- subscribed, or else frees it. A dead manager is not subscribed, so its token is removed. A user
-- who may not publish cannot detect dead managers. The list then stays as it is, and its managers
-- retry by their timers. If the last grant has expired, the list is reset instead.
--
-- A `claim` of 0 yields: the lock is left free for other libraries and for managers without pushes,
-- which are not on the list. The first manager on the list is notified, keeps its position, and
-- retries after a pause.
--
-- `joins` is true if the caller is about to join the list. See `notify` for `no_numsub`.
--
-- Returns RELEASED, followed by the token if the lock was granted, or GRANT_DENIED if the user may
-- not use the list or publish. Returns an error if the user may not delete, although the lock still
-- becomes free.
--
-- The first write must be a command that a server accepts even when it is out of memory.
local function grant(lock, list, claim, no_numsub, joins)
  local yields = claim == '0'
  local first = redis.pcall('ZRANGE', list, '0', '1', 'WITHSCORES')
  if is_unclaimed(first[2]) then
    -- A manager that gives its grant back is not silent.
    if redis.pcall('GET', lock) == first[1] .. '+' then
      redis.pcall('ZREM', list, first[1])
    else
      reset_list(lock, list)
    end
    first = redis.pcall('ZRANGE', list, '0', '1', 'WITHSCORES')
  end

  while not first.err and first[1] do
    local token, behind = first[1], first[3]
    local listeners = notify(yields and 'yielded' or 'grant', token, lock, no_numsub)
    if type(listeners) == 'table' then
      first = listeners
      break
    end
    if yields and listeners > 0 then
      break
    end
    local left = redis.pcall('ZREM', list, token)
    if type(left) == 'table' then
      first = left
      break
    end
    if listeners > 0 then
      local record = (joins or behind) and token .. '+' or token
      if not redis.pcall('SET', lock, record, 'PX', claim).err then
        if behind then
          redis.pcall('ZADD', list, UNCLAIMED, token)
        end
        return RELEASED, token
      end
    end
    first = redis.pcall('ZRANGE', list, '0', '1', 'WITHSCORES')
  end
  local denied = drop(lock)
  if denied then
    return denied
  end
  return first.err and not is_no_list(first) and GRANT_DENIED or RELEASED
end



-- Returns the first two tokens of the waiting list that have no grant.
local function next_waiters(list)
  local tokens = redis.pcall('ZRANGE', list, '(' .. UNCLAIMED, '+inf', 'BYSCORE', 'LIMIT', '0', '2')
  return tokens[1], tokens[2]
end

local function has_expired_grant(list, shares)
  for _, token in ipairs(redis.pcall('ZRANGE', list, UNCLAIMED, UNCLAIMED, 'BYSCORE')) do
    if not shares.has(token) then
      return true
    end
  end
end

-- Grants shares to the first tokens of the waiting list, as many as fit. Each has 500 ms to claim
-- its share. If a writer is next, bars the record for as long and notifies the writer, whose retry
-- extends the bar. A token whose manager is not subscribed is removed from the list. If a grant or
-- a bar has expired, the list is reset instead.
--
-- `requester` is the token of this request, which needs no push. See `notify` for `no_numsub`.
local function admit(lock, list, shares, requester, no_numsub)
  if shares.barred_for() > 0 then
    return
  elseif shares.writer ~= '' then
    shares.set_bar('', 0)
    return reset_list(lock, list)
  end

  local has_checked = false
  while true do
    local token, behind = next_waiters(list)
    local is_writer = token and not token:find('s%d+$')
    if not token or not is_writer and shares.room(token) == 0 then
      return
    end

    if not has_checked and has_expired_grant(list, shares) then
      return reset_list(lock, list)
    end
    has_checked = true

    local listeners = 1
    if is_writer then
      listeners = notify('yielded', token, lock, no_numsub)
      if listeners ~= 0 then
        return bar(lock, shares, token, type(listeners) == 'number' and 500 or BAR)
      end
    elseif token ~= requester then
      listeners = notify('grant', token, lock, no_numsub)
    end

    if type(listeners) == 'table' or type(redis.pcall('ZREM', list, token)) == 'table' then
      return
    end
    if listeners > 0 then
      shares.add(token, math.max(shares.remove(token) or 0, 500))
      if behind then
        redis.pcall('ZADD', list, UNCLAIMED, token)
      end
    end
  end
end


-- Grants shares to the first tokens of the waiting list, as many as fit. Each has 500 ms to claim
-- its share. If a writer is next, bars the record for as long and notifies the writer, whose retry
-- extends the bar. A token whose manager is not subscribed is removed from the list.
--
-- `requester` is the token of this request, which needs no push. See `notify` for `no_numsub`.
local function admit(lock, list, shares, requester, no_numsub)
  while shares.barred_for() == 0 do
    local token = redis.pcall('ZRANGE', list, '0', '0')[1]
    local is_writer = token and not token:find('s%d+$')
    if not token or not is_writer and shares.room(token) == 0 then
      return
    end
    local listeners = 1
    if is_writer then
      -- A writer that has let its bar expire is dead or stopped.
      listeners = token == shares.writer and 0 or notify('yielded', token, lock, no_numsub)
      if listeners ~= 0 then
        return bar(lock, shares, token, type(listeners) == 'number' and 500 or 2000)
      end
    elseif token ~= requester then
      listeners = notify('grant', token, lock, no_numsub)
    end
    if type(listeners) == 'table' or type(redis.pcall('ZREM', list, token)) == 'table' then
      return
    end
    if listeners > 0 then
      shares.add(token, math.max(shares.remove(token) or 0, 500))
    end
  end
end


-- Grants shares to the first tokens of the waiting list that fit, each for a claim of 500 ms, and bars the record if a writer
-- is next. `asker` is the token of this request, which needs no push. `uncounted` is that of `tell`.
local function admit(lock, list, shares, asker, uncounted)
  while shares.barred_for() == 0 do
    local token = redis.pcall('ZRANGE', list, '0', '0')[1]
    local is_writer = token and not token:find('s%d+$')
    -- A writer that has let its bar end is dead or stopped.
    if is_writer and token ~= shares.writer then
      return bar(lock, shares, token)
    elseif not token or not is_writer and not shares.fits(token) then
      return
    end
    local heard = is_writer and 0 or token == asker and 1 or tell('grant', token, lock, uncounted)
    if type(heard) == 'table' or type(redis.pcall('ZREM', list, token)) == 'table' then
      return
    end
    if heard > 0 then
      shares.add(token, math.max(shares.remove(token) or 0, 500))
    end
  end
end

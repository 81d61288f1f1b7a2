
-- Ends the shares, waits or bar of the given tokens in a record of shares. When the last holder
-- leaves, the lock is granted as after an exclusive lease. The scripts that end a lease include
-- this file.
--
-- Returns the result of release.lua for each token.
local function leave(lock, list, shares, tokens, claim, no_numsub)
  shares.allow_writes()
  redis.pcall('ZREM', list, unpack(tokens))
  local removed = shares.remove_all(tokens)
  for _, token in ipairs(tokens) do
    if shares.writer == token then
      shares.set_bar('', 0)
    end
  end
  local outcome
  if shares.count > 0 then
    -- A yield grants nothing. It makes the first manager on the list retry after a pause.
    local first = claim == '0' and shares.barred_for() == 0 and next_waiters(list)
    if not first or notify('yielded', first, lock, no_numsub) == 0 then
      admit(lock, list, shares, nil, no_numsub)
    end
    outcome = shares.save()
  -- If the waiting writer polls, the empty record stays, since readers could otherwise take the
  -- lock before its next request. `tonumber` is needed because ZSCORE returns text on Redis and a
  -- number on Dragonfly.
  elseif shares.barred_for() == 0 or tonumber(redis.pcall('ZSCORE', list, shares.writer)) then
    -- A silent writer must not get a whole grant on top of its bar.
    if shares.barred_for() > 0 and shares.barred_for() < tonumber(claim) then
      claim = shares.barred_for()
    end
    outcome = grant(lock, list, claim, no_numsub)
  else
    outcome = shares.save()
  end
  local replies = {}
  for position, token in ipairs(tokens) do
    replies[position] = type(outcome) == 'table' and outcome or removed[token] and (outcome or RELEASED) or NOT_HELD
  end
  return replies
end

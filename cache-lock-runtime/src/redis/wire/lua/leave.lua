
-- Ends the shares, waits or bar of some tokens in a record of shares. The last holder hands the lock on, as an exclusive one
-- does. A part of the scripts that end a lease.
--
-- Returns for each token what release.lua does.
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
    -- A yield grants nothing. It has the first manager on the list retry after a pause.
    local first = claim == '0' and shares.barred_for() == 0 and redis.pcall('ZRANGE', list, '0', '0')[1]
    if not first or notify('yielded', first, lock, no_numsub) == 0 then
      admit(lock, list, shares, nil, no_numsub)
    end
    outcome = shares.save()
  -- For a writer that polls, the empty record stays. Otherwise readers could take the lock before its next request.
  -- A score is text on Redis and a number on Dragonfly.
  elseif shares.barred_for() == 0 or tonumber(redis.pcall('ZSCORE', list, shares.writer)) then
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


-- How long a writer's own request bars the record, in milliseconds.
local BAR = 1400

-- Keeps new shares out for `time` milliseconds, so that a writer gets its turn. A waiting writer
-- retries about twice a second, which renews the bar. The holders' managers are notified, since they
-- would otherwise go on admitting their own callers without a request.
local function bar(lock, shares, writer, time)
  if shares.barred_for() == 0 then
    local is_notified = {}
    for token in shares.tokens() do
      -- One demand applies to all permits that a manager holds, so each manager is notified once.
      local holder = shares.kind == 'p' and token:match('^.+:') or token
      if not is_notified[holder] then
        notify('demand', token, lock, true)
      end
      is_notified[holder] = true
    end
  end
  if shares.barred_for() < BAR - 200 then
    shares.set_bar(writer, time)
  end
end

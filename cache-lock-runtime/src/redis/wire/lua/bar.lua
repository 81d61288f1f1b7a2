-- Bars a record of shares for a waiting writer. Otherwise overlapping readers or permits could keep
-- the writer out for ever.
--
-- Uses:    notify() from notify.lua
-- Defines: BAR, bar()

-- How long a writer's own request bars the record, in milliseconds. A longer bar lets a dead writer
-- keep new shares out for longer: see the cost row `readers-writer` with a death. A shorter one may
-- expire before the writer's next retry, which lets new shares in. store/memory/shares.rs has the
-- same constant.
local BAR = 1400

-- Keeps new shares out for `time` milliseconds, so that a writer gets its turn. A waiting writer
-- retries about twice a second, which renews the bar. The holders' managers are notified, since
-- they would otherwise go on admitting their own callers without a request. The caller saves
-- `shares`.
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

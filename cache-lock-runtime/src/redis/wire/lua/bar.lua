
-- Keeps new shares out for 2 s, so that a writer gets its turn. A waiting writer asks about once a second, which renews the
-- bar. The readers' managers are notified, since they admit their own callers without a request.
local function bar(lock, shares, writer)
  if shares.barred_for() == 0 and shares.kind == 'r' then
    for token in shares.tokens() do
      tell('demand', token, lock, true)
    end
  end
  if shares.barred_for() < 1500 then
    shares.set_bar(writer, 2000)
  end
end

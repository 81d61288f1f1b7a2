-- Claims a grant for which no other manager waits. A grant takes its token off the waiting list, and
-- marks the record if others wait. So the claim of an unmarked record has no use for the list, nor for the functions that
-- follow. After a failure the request begins anew there.
if ARGV[5] == '2' and redis.pcall('GET', KEYS[1]) == ARGV[1] then
  -- Never shorten it.
  if redis.call('PTTL', KEYS[1]) < tonumber(ARGV[2]) then
    redis.call('PEXPIRE', KEYS[1], ARGV[2])
  end
  if ARGV[3] == '0' then
    return {1, false, false, 0}
  end
  local low, high = reserve(KEYS[2], tonumber(ARGV[3]))
  if high then
    return low == high and low or {1, low, high, 0}
  end
end

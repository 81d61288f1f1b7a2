-- Claims a grant for which no other manager waits. A grant takes its token off the waiting list, and
-- marks the record if others wait. So the claim of an unmarked record has no use for the list, nor for the functions that
-- follow. After a failure the request begins anew there.
if ARGV[5] == '2' and redis.pcall('GET', KEYS[1]) == ARGV[1] then
  redis.call('PEXPIRE', KEYS[1], ARGV[2])
  if ARGV[3] == '0' then
    return {1, false, 0, 0}
  end
  local high, count = reserve(KEYS[2], ARGV[3] == '1' and 1 or tonumber(ARGV[3]))
  if count then
    return count == 1 and high or {1, high, count, 0}
  end
end

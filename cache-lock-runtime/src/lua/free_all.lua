-- The common request first: one number for each lock, no lock is taken, and no manager waits. From the first lock on
-- where that is not so, the part after this one asks. It asks for all if the user may not call EXISTS.
local locks, answers = #KEYS / 3, {}
local now = ARGV[3] == '1' and redis.pcall('EXISTS', unpack(KEYS, 1, 2 * locks)) == 0 and microseconds()
if type(now) == 'string' then
  local time, is_same = tonumber(now), true
  for place = 1, locks do
    local number = reserve(KEYS[2 * locks + place], 1, now, time)
    -- With GET, success is `false`: an OK would cost a table.
    if type(number) == 'table' or redis.pcall('SET', KEYS[place], ARGV[1], 'PX', ARGV[2], 'GET') then
      break
    end
    answers[place], is_same = number, is_same and number == time
  end
  if #answers == locks then
    return is_same and time or answers
  end
end

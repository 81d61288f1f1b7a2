-- The common request first: one number for a lock that is free, and that no manager waits for. To define the
-- functions that follow would add 10 %. In the rare other cases the request begins anew there.
local mine
if (ARGV[3] or '1') == '1' and not ARGV[5] then
  mine = redis.pcall('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2])
  if mine and not mine.err then
    local number, count = reserve(KEYS[2], 1)
    local others = count and redis.pcall('ZCARD', KEYS[3])
    if others == 0 then
      return number
    end
    -- A user who may not read the list is told so, as by `take`.
    if type(others) == 'table' and not others.err:find('WRONGTYPE', 1, true) then
      return {1, number, 1, -1}
    end
    redis.pcall('DEL', KEYS[1])
  end
end

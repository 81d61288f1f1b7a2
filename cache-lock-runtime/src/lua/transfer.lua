
-- Ends a retained lease that another manager has demanded. If the only member of the waiting list has a standing
-- request, the script carries that request out and pushes the answer, so the member needs no claim. Otherwise, and
-- after a refusal, the script goes on as release.lua, which follows this part.
--
-- KEYS and ARGV as in release.lua
-- KEYS[3]  the fence
-- ARGV[n]  after those of release.lua: the owner's secret, which proves to the member that the push is no forgery
--
-- The terms of a standing request are its lease in milliseconds, and then its count of numbers in four digits.

-- The push comes last: its receiver begins a section.
local function transfer(lock, list, fence, secret, uncounted)
  local first = redis.pcall('ZRANGE', list, '0', '1', 'WITHSCORES')
  local expire, block = (first[2] or ''):match('^%-(%d+)(%d%d%d%d)$')
  if not expire or first[3] then
    return false
  end
  local token, what = first[1], 'transfer:' .. secret
  if block ~= '0000' then
    local high, count = reserve(fence, tonumber(block))
    if not count then
      return false
    end
    what = string.format('%s:%s:%d', what, high, count)
  end
  if redis.pcall('SET', lock, token, 'PX', expire).err or redis.pcall('ZREM', list, token) ~= 1 then
    return false
  end
  local heard = tell(what, token, lock, uncounted)
  return type(heard) == 'number' and heard > 0
end

local secret = ARGV[#ARGV]
ARGV[#ARGV] = nil
if record == ARGV[1] .. '+' and transfer(KEYS[1], KEYS[2], KEYS[3], secret, ARGV[3]) then
  return 1
end

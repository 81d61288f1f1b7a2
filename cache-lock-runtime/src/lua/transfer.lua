
-- Ends a retained lease that another manager has demanded. If a request stands, the script carries it out and pushes
-- the response, so the waiter needs no claim. Otherwise, and after a refusal, the script goes on as release.lua,
-- which follows this part.
--
-- KEYS[1]  the lock
-- KEYS[2]  the waiting list
-- KEYS[3]  the fence
-- ARGV     those of release.lua, and last the owner's secret, which proves to the waiter that the push is no forgery
--
-- The score of a standing request is negative: its lease in milliseconds, then its count of numbers in four digits.

-- Returns the result of release.lua, or nil if no transfer was published.
local function transfer(lock, list, fence, secret)
  local first = redis.pcall('ZRANGE', list, '0', '0', 'WITHSCORES')
  local expire, block = (first[2] or ''):match('^%-(%d+)(%d%d%d%d)$')
  -- The request gave the list 5 s. After 100 ms its process may have stopped, and would block the key for a whole lease.
  local left = expire and redis.pcall('PTTL', list)
  if type(left) ~= 'number' or left < 4900 then
    return
  end
  local token, what = first[1], 'transfer:' .. secret
  local inbox = token:match('^(cl2:.+):')
  -- A published transfer must stay true: an inbox on a replica receives it, though this server counts no subscriber.
  local subscribers = inbox and redis.pcall('PUBSUB', 'NUMSUB', inbox)[2]
  if not subscribers or subscribers == 0 then
    return
  end
  if block ~= '0000' then
    local high, count = reserve(fence, tonumber(block))
    if not count then
      return
    end
    what = what .. ':' .. high .. ':' .. count
  end
  -- The record comes before the push, whose receiver begins a section. The push has the form and channel of a grant in tell.lua.
  local channel = token:find('g', -2, true) and inbox .. ':echoes' or inbox
  local heard = not redis.pcall('SET', lock, token, 'PX', expire).err
    and redis.pcall('PUBLISH', channel, what .. ' ' .. token .. ' ' .. lock)
  if type(heard) == 'number' then
    return redis.pcall('ZREM', list, token) == 1 and 1 or 2
  end
end

local secret = ARGV[#ARGV]
-- release.lua would take it for an optional argument.
ARGV[#ARGV] = nil
local released = record == ARGV[1] .. '+' and transfer(KEYS[1], KEYS[2], KEYS[3], secret)
if released then
  return released
end

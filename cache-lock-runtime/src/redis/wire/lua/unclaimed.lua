-- Detects silent managers, which are still subscribed but no longer respond.
--
-- If others wait behind a token, a grant leaves it on the waiting list with the score UNCLAIMED.
-- Its claim or release removes it. So if it is still there without its grant, its manager is
-- silent. Many more may be, and each would block the lock for the length of a grant.
--
-- Uses:    notify() from notify.lua
-- Defines: UNCLAIMED, is_unclaimed(), reset_list()

-- This score is below that of any waiter.
local UNCLAIMED = '0.5'

-- A score is text on Redis, and a number on Dragonfly.
local function is_unclaimed(score)
  return score == UNCLAIMED or score == 0.5
end

-- Empties the list, and makes its members retry. Only those that respond join it again.
local function reset_list(lock, list)
  for _, token in ipairs(redis.pcall('ZRANGE', list, '0', '-1')) do
    notify('yielded', token, lock, true)
  end

  redis.pcall('DEL', list)
end


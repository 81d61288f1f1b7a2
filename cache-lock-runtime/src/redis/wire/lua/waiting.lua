-- Adds tokens to the waiting list, a sorted set of the owner tokens of waiting managers. The list
-- expires 5 s after the last request of any of them, and they retry about once a second. A dead
-- manager's token expires with the list, or is removed when its turn comes.
--
-- Uses:    is_unclaimed() from unclaimed.lua
-- Defines: arrived, join_list()

-- When the manager's oldest waiter arrived, in microseconds on the server's clock. Only fair.lua
-- sets it, so it is nil unless the request is fair.
local arrived

-- Adds a token to the end of the list. A `listed` token may be there already, and keeps its place
-- unless it has missed a grant.
--
-- A fair request instead sets the token's score to the time of arrival. It does so on every
-- request, since the oldest waiter may have left.
--
-- Returns 1, or 0 if the user or the server does not permit waiting, in which case the manager
-- polls.
local function join_list(list, token, listed)
  -- This is the token's score or an error. It is false if the token is not on the list, or if there
  -- is no need to look: the token is new, or a fair request replaces the score anyway.
  local position = listed and not arrived and redis.pcall('ZSCORE', list, token)
  if arrived then
    if type(redis.pcall('ZADD', list, string.format('%.0f', arrived), token)) == 'table' then
      return 0
    end
  elseif not position or type(position) == 'table' or is_unclaimed(position) then
    local last = redis.pcall('ZRANGE', list, '-1', '-1', 'WITHSCORES')
    if last.err then
      return 0
    end
    -- An empty list starts at 1, which is above the score of an unclaimed grant (unclaimed.lua).
    local score = last[2] and tonumber(last[2]) + 1 or '1'
    if type(redis.pcall('ZADD', list, score, token)) == 'table' then
      return 0
    end
  end
  -- Without an expiry, the list would keep the tokens of dead managers. A longer expiry keeps those
  -- tokens for longer. With a shorter one, live managers could lose their places between two
  -- retries.
  if type(redis.pcall('PEXPIRE', list, '5000')) == 'table' then
    redis.pcall('ZREM', list, token)
    return 0
  end
  return 1
end


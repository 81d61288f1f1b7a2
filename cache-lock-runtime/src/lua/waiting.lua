-- The waiting list: a sorted set of the tokens under which managers wait, in the order of their
-- scores. It lives for 5 s after the last request of any of them. They ask every second or so: the token of a
-- dead manager goes with the list, or when its turn comes. A part of the scripts that wait.

-- A token joins at the end; a `listed` one may be there already, and keeps its place. A request with `terms` stands
-- if the list is empty: its score is the negative of the terms (see transfer.lua), until the token asks again.
--
-- Returns 1, 2 if the request stands, or 0 if the user or the server does not permit it: then its manager polls.
local function wait(list, token, listed, terms)
  local place = listed and redis.pcall('ZSCORE', list, token)
  local stands = false
  if not place or type(place) == 'table' then
    local last = redis.pcall('ZRANGE', list, '-1', '-1', 'WITHSCORES')
    if last.err then
      return 0
    end
    stands = terms and not last[2]
    local score = stands and '-' .. terms or last[2] and math.max(last[2], 0) + 1 or '1'
    if type(redis.pcall('ZADD', list, score, token)) == 'table' then
      return 0
    end
  elseif tonumber(place) < 0 then
    redis.pcall('ZADD', list, '0', token)
  end
  -- Without an end, the list would keep the tokens of dead managers.
  if type(redis.pcall('PEXPIRE', list, '5000')) == 'table' then
    redis.pcall('ZREM', list, token)
    return 0
  end
  return stands and 2 or 1
end


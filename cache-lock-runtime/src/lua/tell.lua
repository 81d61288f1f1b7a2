-- Publishes to the inbox of a token's manager. Returns the number of its subscribers, or an error if the user
-- may not publish. A token without `cl2:` belongs to another library, to another version of this one, or to a
-- manager without pushes.
--
-- The grant of a token that ends in `g` or `gr` goes to the echo channel, to which the waiter's runtime subscribes as
-- well. PUBLISH counts that runtime, and each subscriber of a pattern, such as a monitoring tool. So the subscribers
-- of the inbox itself are counted, unless it is `uncounted`, as the user may not: that of a dead manager has none.
local function tell(what, token, lock, uncounted)
  local inbox = token:match('^(cl2:.+):')
  if not inbox then
    return 0
  end
  local channel = what == 'grant' and token:find('g', -2, true) and inbox .. ':echoes' or inbox
  local heard = redis.pcall('PUBLISH', channel, what .. ' ' .. token .. ' ' .. lock)
  if not uncounted and type(heard) == 'number' and heard > 0 then
    local subscribers = redis.pcall('PUBSUB', 'NUMSUB', inbox)
    return subscribers[2] or heard
  end
  return heard
end


-- Takes a share of the lock for a reader, or permits for as many of the owner tokens as fit. The
-- first token may also claim a share that was granted. The first token that gets none joins the
-- waiting list.
--
-- KEYS[1]  the lock
-- KEYS[2]  the waiting list
-- ARGV[1]  the first owner token
-- ARGV[2]  how long the lease lasts, in milliseconds
-- ARGV[3]  1 to join the waiting list if no share is available
-- ARGV[4]  1 if the user may not call PUBSUB NUMSUB
-- ARGV     from the fifth on, further owner tokens for permits, which no request has named before,
--          each followed by the length of its lease
--
-- Returns one of:
-- - the reply of `busy` with the cause, if the first token gets no share;
-- - {ACQUIRED, nil, 0, 1 if a writer has barred the record, else 0} for a reader;
-- - {PERMITTED, the number of permits, 1 if others wait, else 0, the BUSY reply for the next token
--   if there is one} for permits.
--
-- Uses:    KEYS, ARGV; next_waiters(), admit() from admit.lua; busy() from busy.lua;
--          BUSY, ACQUIRED, PERMITTED, PERMITS_HOLD, WRITER_WAITS from codes.lua;
--          split_mark() from mark.lua; notify() from notify.lua; read_shares() from shares.lua;
--          record, is_permit from share_usual.lua; join_list() from waiting.lua
-- Defines: nothing

local lock, list, token, waits, no_numsub = KEYS[1], KEYS[2], ARGV[1], ARGV[3] == '1', ARGV[4] == '1'
if type(record) == 'table' then
  return record
end
-- A free lock counts as an empty record of shares. shares.lua describes the format.
local shares = read_shares(lock, record or 'cl3:r0,0,')
if not shares then
  local holder, marked = split_mark(record)
  -- The token of a reader ends in `s0`, and that of a permit in `s` and its limit.
  if not holder:find('^cl2:.*:%x+s%d+$') then
    return busy(lock, list, token, holder, marked, waits, true)
  end
  -- A release has granted the lock to the token of a reader or permit, which becomes the first
  -- entry. PTTL may be 0 or negative, and an entry has to end in the future.
  shares = read_shares(lock, 'cl3:r0,0,')
  shares.add(holder, math.max(redis.call('PTTL', lock), 1))
end

-- Returns the BUSY reply for a token that gets no share, and lists the token if it waits.
local function refuse(token)
  local holder, remaining = shares.first()
  local cause = shares.cause()
  if shares.barred_for() > 0 then
    -- The record may hold only a bar. The reply then names the writer.
    holder, remaining, cause = holder or shares.writer, shares.barred_for(), WRITER_WAITS
  end
  local hands_over = holder:sub(1, 4) == 'cl2:'
  -- As in `busy`, the token joins the list only behind a holder that grants the lock.
  local listed = waits and hands_over and join_list(list, token, true) or 0
  -- A waiting permit needs only one holder to stop its hand-overs, so only the first holder gets a
  -- demand, unless it belongs to the same manager. The text up to a token's last colon names its
  -- manager. The other holders find the waiting list at their next request.
  if listed == 1 and is_permit and cause == PERMITS_HOLD and holder:match('^.+:') ~= token:match('^.+:') then
    notify('demand', holder, lock, true)
  end
  return {BUSY, remaining, hands_over and holder, listed, cause}
end

-- The token has an entry if it is claiming a grant or repeating a request. It then needs no room,
-- and gets a new entry with its full lease below.
local is_granted = shares.remove(token)
-- Shares may have expired, and the waiting list has the first right to them. A permit request that
-- does not join the list skips this, so that a yielded permit stays free for managers that poll.
-- A record without shares is a free lock, which any request takes ahead of the list, as in the
-- model (the test `machine_and_scripts_treat_permits_as_the_model_does`).
if not is_granted and shares.count > 0 and (waits or not is_permit) then
  admit(lock, list, shares, token, no_numsub)
  is_granted = shares.remove(token)
end
if not is_granted and shares.room(token) == 0 then
  -- The grants or the bar of `admit` are saved even though this token gets nothing. `save` returns
  -- an error or nil, so the reply is that error or else the refusal.
  return shares.changed and shares.save() or refuse(token)
end

local expire = tonumber(ARGV[2])
shares.add(token, expire)
-- A server that is out of memory refuses a new share here, before any other write.
local save_error = shares.save()
if save_error then
  return save_error
end
-- This spares the second `save` if nothing else changes.
shares.changed = false
-- Otherwise the token would get another grant, or count as silent once its share has ended.
redis.pcall('ZREM', list, token)
-- A release grants the lock to one token only, so the first reader after a writer admits the
-- readers behind it. The further tokens of this request get only the permits that are left then.
admit(lock, list, shares, nil, no_numsub)
local further, times = {}, {}
-- Takes as many further tokens as the request names and the record has room for.
for i = 1, ARGV[5] and math.min((#ARGV - 4) / 2, shares.room(ARGV[5])) or 0 do
  further[i], times[ARGV[3 + 2 * i]] = ARGV[3 + 2 * i], tonumber(ARGV[4 + 2 * i])
end
if further[1] then
  -- The record's entries are sorted by expiry.
  table.sort(further, function(one, other) return times[one] < times[other] end)
  shares.add_all(further, function(token) return times[token] end)
end
save_error = shares.changed and shares.save()
-- This is 1 if there is a bar, and otherwise 0.
local barred = math.min(shares.barred_for(), 1)
if save_error or not is_permit then
  return save_error or {ACQUIRED, false, 0, barred}
end
local next_token = ARGV[5 + 2 * #further]
-- Others wait if the list has a token without a grant, or if a writer has barred the record.
-- Without a next token, the last element is nil, which ends the reply.
return {PERMITTED, 1 + #further, next_waiters(list) and 1 or barred, next_token and refuse(next_token)}

-- Releases a lock for an operator, and grants it to the first manager on the waiting list.
--
-- KEYS[1]  the lock
-- KEYS[2]  the fence
-- KEYS[3]  the waiting list
-- ARGV[1]  the token of the holder that the operator saw; any other holder is left alone
--
-- Returns a fencing token that is greater than the holder's, or 0 if the record has changed.
--
-- Uses:    KEYS, ARGV; reserve() from fence.lua; grant() from grant.lua; notify() from notify.lua
-- Defines: nothing

local holder = redis.call('GET', KEYS[1])
-- A record of shares changes whenever a holder joins or leaves, so any such record matches.
local is_shared = holder and holder:sub(1, 4) == 'cl3:' and ARGV[1]:sub(1, 4) == 'cl3:'
if holder ~= ARGV[1] and holder ~= ARGV[1] .. '+' and not is_shared then
  return 0
end
-- A server that is out of memory refuses the fence's SET only if it is the script's first write. So
-- the script starts with a PERSIST or PEXPIRE that leaves the lock's expiry unchanged.
local ttl = redis.call('PTTL', KEYS[1])
if ttl < 0 then
  redis.pcall('PERSIST', KEYS[1])
else
  -- An expiry of 0 would delete the record.
  redis.pcall('PEXPIRE', KEYS[1], math.max(ttl, 1))
end
local fencing_token = reserve(KEYS[2], 1)
if type(fencing_token) == 'table' then
  return fencing_token
end
-- Visits each token in a record of shares, or else the one token without its mark.
for token in holder:gmatch(is_shared and ' ([^= ]+)=' or '[^+]+') do
  -- `revoked` makes a manager check only the leases that are in use. Without the demand, it would
  -- give a retained lease to its next caller, although the lock is no longer its own.
  notify('demand', token, KEYS[1], true)
  -- An adopter's token begins with `cl0`, but its manager subscribes to the usual `cl2` channel.
  local manager = token:match('^cl[02](:.+):')
  if manager then
    redis.pcall('PUBLISH', 'cl2' .. manager, 'revoked ' .. token .. ' ' .. KEYS[1])
  end
end
-- The claim lasts for the usual 500 ms, which is `CLAIM` in call.rs.
local outcome = grant(KEYS[1], KEYS[3], '500')
return type(outcome) == 'table' and outcome or tonumber(fencing_token)

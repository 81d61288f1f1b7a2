-- The usual case of share.lua: one share of a free lock without waiters. It comes first, since each
-- run of a script allocates all the functions that it defines. In any other case, the script goes on
-- to share.lua, which also describes KEYS, ARGV and the replies.
--
-- Uses:    KEYS, ARGV; ACQUIRED, PERMITTED from codes.lua
-- Defines: record, is_permit

-- This is the lock's record, false if the lock is free, or an error.
local record = redis.pcall('GET', KEYS[1])
local is_permit = ARGV[1]:sub(-2) ~= 's0'

if not record and not ARGV[5] and redis.pcall('ZCARD', KEYS[2]) == 0 then
  -- shares.lua describes the format. The clock of a new record begins at 0.
  local first = (is_permit and 'cl3:p1,0, ' or 'cl3:r1,0, ') .. ARGV[1] .. '=' .. ARGV[2]
  local saved = redis.pcall('SET', KEYS[1], first, 'PX', ARGV[2])
  return saved.err and saved or is_permit and {PERMITTED, 1, 0} or {ACQUIRED, false, 0, 0}
end


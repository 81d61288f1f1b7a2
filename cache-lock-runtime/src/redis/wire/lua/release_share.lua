-- The usual case of release.lua for a reader or a permit: its share is the only one, and no writer or
-- other manager waits. Like release_usual.lua, it comes before the functions of the other cases.
--
-- Uses:    KEYS, ARGV; RELEASED from codes.lua; record from release_usual.lua
-- Defines: nothing

if type(record) == 'string' and record:match('^cl3:[rp]1,0, ([^=]+)=%d+$') == ARGV[1]
  and redis.pcall('ZCARD', KEYS[2]) == 0 and redis.pcall('DEL', KEYS[1]) == 1 then
  return RELEASED
end


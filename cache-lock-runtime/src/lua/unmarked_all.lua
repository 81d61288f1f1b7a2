-- The common end of leases first: all records are the owner's and unmarked, so one DEL releases them. If the user may
-- not call MGET, the part after this one releases.
local locks, unmarked = #KEYS / 2, 0
local records = redis.pcall('MGET', unpack(KEYS, 1, locks))
while records[unmarked + 1] == (ARGV[unmarked + 3] or ARGV[3]) do
  unmarked = unmarked + 1
end
if unmarked == locks and redis.pcall('DEL', unpack(KEYS, 1, locks)) == locks then
  return 1
end

-- Deletes the value of a single flight. If its lock is held, it leaves a note, which keeps the holder
-- from recording a value that may have been computed from old data.
--
-- KEYS[1]  the value
-- KEYS[2]  the lock
-- KEYS[3]  the note
--
-- Uses:    KEYS
-- Defines: nothing

-- This comes first, since a full server refuses a SET only as the first write of a script.
redis.call('DEL', KEYS[1])

-- The note must outlast the computation, whose lease may be renewed. So it lasts for a day, unless
-- the next read under the lock deletes it.
if redis.call('PTTL', KEYS[2]) ~= -2 then
  redis.call('SET', KEYS[3], '1', 'PX', '86400000')
end

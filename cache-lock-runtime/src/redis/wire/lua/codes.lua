-- The codes in replies. reply.rs has the same names.

-- The first element of an acquisition's reply.
local BUSY, ACQUIRED, LEFT_FREE, PERMITTED, LIST_RESET, PASS_MISSED = 0, 1, 2, 3, 4, 5
-- The last element of a BUSY reply from a record of shares: why the requester has to wait.
local READERS_HOLD, PERMITS_HOLD, WRITER_WAITS = 1, 2, 3
-- Replaces the number of other waiters if the user may not use the waiting list.
local LIST_DENIED = -1
-- The reply to a release. GRANT_DENIED means that the lock was released, but the user may not grant
-- it to the next manager.
local NOT_HELD, RELEASED, GRANT_DENIED = 0, 1, 2
-- The reply to an extension, if it is not NOT_HELD.
local EXTENDED, BARRED = 1, 2
-- The reply to a raise, if it is not NOT_HELD.
local RAISED = 1


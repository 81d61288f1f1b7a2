-- The constants of the scripts for fleet groups. store/groups.rs and redis/groups.rs have the same.

local GROUP_LIFETIME, GROUP_BYTES = 5000, 1048576
local MEMBER, LEADER = 1, 2


-- The constants of the scripts for fleet groups. store/groups.rs and redis/groups.rs have the same.

local GROUP_LIFETIME = 5000
local MISSED_RENEWALS = 500
local VERDICT_LIFETIME = 20000
local GROUP_BYTES = 1048576
local MEMBER, LEADER = 1, 2


-- Renews the record of the group KEYS[1].

return redis.call('PEXPIRE', KEYS[1], GROUP_LIFETIME)

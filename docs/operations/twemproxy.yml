# twemproxy in front of two shards. Connect with `?sharded=true`.
locks:
  listen: 127.0.0.1:6379
  redis: true
  distribution: ketama
  hash: fnv1a_64
  # This keeps the records of a lock on one shard.
  hash_tag: "{}"
  # With `true`, the keys of a shard that pauses move to another shard, which grants their locks a
  # second time.
  auto_eject_hosts: false
  timeout: 400
  # The names decide where a key lives, so an address can change. Stop all processes before you add
  # or remove a shard.
  servers:
    - redis-a:6379:1 a
    - redis-b:6379:1 b

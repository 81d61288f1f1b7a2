# `promtool test rules docs/operations/alerts.test.yml`
rule_files:
  - alerts.yml
evaluation_interval: 30s

tests:
  - name: a lost lock raises an alert for ten minutes, unless a shutdown has ended it
    interval: 30s
    input_series:
      - series: cache_lock_lost_total{prefix="room",reason="gone"}
        values: 0x3 1x40
      - series: cache_lock_lost_total{prefix="room",reason="shut_down"}
        values: 0x3 5x40
    alert_rule_test:
      - eval_time: 1m
        alertname: CacheLockLost
      - eval_time: 5m
        alertname: CacheLockLost
        exp_alerts:
          - exp_labels: { severity: warning, prefix: room, reason: gone }
            exp_annotations:
              summary: Locks of room ended before their sections (gone)
      - eval_time: 15m
        alertname: CacheLockLost

  - name: a failed renewal raises an alert at once
    interval: 30s
    input_series:
      - series: cache_lock_renewals_total{prefix="room",outcome="renewed"}
        values: 0+10x10
      - series: cache_lock_renewals_total{prefix="room",outcome="failed"}
        values: 0x4 3x6
    alert_rule_test:
      - eval_time: 2m
        alertname: CacheLockRenewalsFail
      - eval_time: 2m30s
        alertname: CacheLockRenewalsFail
        exp_alerts:
          - exp_labels: { severity: critical, prefix: room }
            exp_annotations:
              summary: Locks of room are not renewed, and will be lost at the end of their leases

  - name: failed calls raise an alert after a minute
    interval: 30s
    input_series:
      - series: cache_lock_acquisitions_total{prefix="room",outcome="failed"}
        values: 0x4 0+7x10
    alert_rule_test:
      - eval_time: 3m
        alertname: CacheLockServerFails
      - eval_time: 5m
        alertname: CacheLockServerFails
        exp_alerts:
          - exp_labels: { severity: critical, prefix: room }
            exp_annotations:
              summary: Calls for locks of room fail with server errors

  - name: lasting contention raises an alert for its prefix
    interval: 1m
    input_series:
      - series: cache_lock_acquisitions_total{prefix="room",outcome="acquired"}
        values: 0+90x40
      - series: cache_lock_acquisitions_total{prefix="room",outcome="contended"}
        values: 0+10x40
      - series: cache_lock_acquisitions_total{prefix="job",outcome="acquired"}
        values: 0+99x40
      - series: cache_lock_acquisitions_total{prefix="job",outcome="contended"}
        values: 0+1x40
    alert_rule_test:
      - eval_time: 5m
        alertname: CacheLockContended
      - eval_time: 30m
        alertname: CacheLockContended
        exp_alerts:
          - exp_labels: { severity: warning, prefix: room }
            exp_annotations:
              summary: More than 5 % of the calls for locks of room give up

  - name: a backlog that is never empty raises an alert, and a burst does not
    interval: 30s
    input_series:
      - series: cache_lock_requests_in_backlog{instance="one"}
        values: 0x3 200x40
      - series: cache_lock_requests_in_backlog{instance="two"}
        values: 0x3 200x3 0x40
    alert_rule_test:
      - eval_time: 3m
        alertname: CacheLockServerBusy
      - eval_time: 10m
        alertname: CacheLockServerBusy
        exp_alerts:
          - exp_labels: { severity: warning, instance: one }
            exp_annotations:
              summary: Requests for locks wait in one, since the server does not keep up

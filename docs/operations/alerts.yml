# Prometheus alerts on the metrics of cache-lock. docs/metrics.md says what to do about each.
#
# The series of a prefix appear with its first call. If that call fails, its counter begins at 1,
# and `increase` sees no change. The expressions after `or` therefore match a counter that is new
# and above 0.
groups:
  - name: cache-lock
    rules:
      - alert: CacheLockLost
        expr: >-
          sum by (prefix, reason) (
            increase(cache_lock_lost_total{reason!="shut_down"}[10m]) > 0
            or cache_lock_lost_total{reason!="shut_down"} > 0 unless last_over_time(cache_lock_lost_total[10m] offset 10m)
          )
        labels:
          severity: warning
        annotations:
          summary: Locks of {{ $labels.prefix }} ended before their sections ({{ $labels.reason }})

      - alert: CacheLockRenewalsFail
        expr: >-
          sum by (prefix) (
            increase(cache_lock_renewals_total{outcome="failed"}[1m]) > 0
            or cache_lock_renewals_total{outcome="failed"} > 0 unless last_over_time(cache_lock_renewals_total[10m] offset 1m)
          )
        labels:
          severity: critical
        annotations:
          summary: Locks of {{ $labels.prefix }} are not renewed, and will be lost at the end of their leases

      - alert: CacheLockServerFails
        expr: >-
          sum by (prefix) (
            increase(cache_lock_acquisitions_total{outcome="failed"}[2m]) > 0
            or cache_lock_acquisitions_total{outcome="failed"} > 0 unless last_over_time(cache_lock_acquisitions_total[10m] offset 2m)
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Calls for locks of {{ $labels.prefix }} fail with server errors

      - alert: CacheLockServerDown
        expr: sum by (prefix) (increase(cache_lock_failed_requests_total[1m])) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Requests for locks of {{ $labels.prefix }} keep failing

      - alert: CacheLockHeldLong
        expr: max by (prefix) (cache_lock_oldest_hold_seconds) > 15 * 60
        labels:
          severity: warning
        annotations:
          summary: A lock of {{ $labels.prefix }} has been held for more than 15 minutes

      - alert: CacheLockContended
        expr: >-
          sum by (prefix) (rate(cache_lock_acquisitions_total{outcome="contended"}[10m]))
          / sum by (prefix) (rate(cache_lock_acquisitions_total[10m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: More than 5 % of the calls for locks of {{ $labels.prefix }} give up

      - alert: CacheLockServerBusy
        expr: min_over_time(cache_lock_requests_in_backlog[5m]) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Requests for locks wait in {{ $labels.instance }}, since the server does not keep up

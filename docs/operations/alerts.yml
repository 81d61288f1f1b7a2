# Alerts for Prometheus on the metrics of cache-lock. docs/metrics.md says why, and what to do.
groups:
  - name: cache-lock
    rules:
      - alert: CacheLockLost
        expr: sum by (prefix, reason) (increase(cache_lock_lost_total{reason!="shut_down"}[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: Locks of {{ $labels.prefix }} ended before their sections ({{ $labels.reason }})

      - alert: CacheLockRenewalsFail
        expr: sum by (prefix) (rate(cache_lock_renewals_total{outcome="failed"}[1m])) > 0
        labels:
          severity: critical
        annotations:
          summary: Locks of {{ $labels.prefix }} are not renewed, and will be lost at the end of their leases

      - alert: CacheLockServerFails
        expr: sum by (prefix) (rate(cache_lock_acquisitions_total{outcome="failed"}[2m])) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Callers get no locks of {{ $labels.prefix }}, since the server cannot be asked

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

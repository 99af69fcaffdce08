# Alert rules for Sheaf. They expect that the job "sheaf" scrapes /metrics of every store. The label "code" is
# the word of `sheaf check` and `sheaf explain`.
groups:
  - name: sheaf
    rules:
      - alert: SheafStoreDown
        expr: up{job="sheaf"} == 0
        for: 1m
        labels: { severity: warning, code: down }
        annotations:
          summary: "{{ $labels.instance }} does not answer: sheaf explain down"
      - alert: SheafRegionsUnavailable
        expr: sheaf_store_leaderless_regions > 0 or sheaf_store_regions_without_majority > 0
        for: 2m
        labels: { severity: critical, code: no-majority }
        annotations:
          summary: "{{ $labels.instance }} has regions without a leader: sheaf explain no-majority"
      - alert: SheafStoreNotServing
        expr: sheaf_store_serving == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} runs, and does not serve: sheaf explain not-serving"
      - alert: SheafRegionsRefuseWrites
        expr: sheaf_store_regions_without_writes > 0
        for: 1m
        labels: { severity: critical, code: no-writes }
        annotations:
          summary: "{{ $labels.instance }} has regions that take no writes: sheaf explain no-writes"
      - alert: SheafFewCopies
        expr: sheaf_store_regions_with_few_copies > 0
        for: 10m
        labels: { severity: warning, code: few-copies }
        annotations:
          summary: "{{ $labels.instance }} has regions with too few copies: sheaf explain few-copies"
      - alert: SheafDataDamaged
        expr: max without (reason) (sheaf_store_unfit{reason="damaged"}) > 0 or increase(sheaf_peers_quarantined_total[1h]) > 0
        for: 0m
        labels: { severity: critical, code: damaged }
        annotations:
          summary: "{{ $labels.instance }} has damaged data: sheaf explain damaged"
      - alert: SheafCopiesDiffer
        expr: max without (instance) (sheaf_placement_disputed_regions) > 0
        for: 10m
        labels: { severity: critical, code: damaged }
        annotations:
          summary: "The copies of a region differ: sheaf explain damaged"
      - alert: SheafScrubOverdue
        expr: max without (instance) (sheaf_placement_unverified_regions) > 0
        for: 10m
        labels: { severity: warning, code: scrub-overdue }
        annotations:
          summary: "Regions were not verified for twice scrub_every: sheaf explain scrub-overdue"
      - alert: SheafHotSpot
        expr: max without (instance) (sheaf_placement_hot_spots) > 0
        for: 10m
        labels: { severity: warning, code: hot-spot }
        annotations:
          summary: "One key, or ascending keys, overload a store: sheaf explain hot-spot"
      - alert: SheafStoreOverloaded
        expr: >-
          rate(sheaf_server_overload_refusals_total[5m]) >= 2
          unless rate(sheaf_server_overload_refusals_total[5m])
          < 0.05 * sum without (method) (rate(sheaf_server_requests_total[5m]))
        for: 5m
        labels: { severity: warning, code: overloaded }
        annotations:
          summary: "{{ $labels.instance }} refuses requests as busy: sheaf explain overloaded"
      - alert: SheafLogsDiverged
        expr: sheaf_raft_logs_diverged_total > 0
        for: 0m
        labels: { severity: critical, code: diverged }
        annotations:
          summary: "{{ $labels.instance }} has a log that differs from that of its leader: sheaf explain diverged"
      - alert: SheafStoreUnfit
        expr: max without (reason) (sheaf_store_unfit{reason!~"resigned|damaged"}) > 0
        for: 2m
        labels: { severity: warning, code: unfit }
        annotations:
          summary: "{{ $labels.instance }} leads nothing: sheaf explain unfit"
      - alert: SheafDiskNearlyFull
        expr: sheaf_store_available_bytes / sheaf_store_capacity_bytes < 0.1
        for: 5m
        labels: { severity: warning, code: disk_full }
        annotations:
          summary: "{{ $labels.instance }} has less than 10 % of its disk free: sheaf explain disk_full"
      - alert: SheafDiskSlow
        expr: rate(sheaf_log_fsync_seconds_sum[5m]) / rate(sheaf_log_fsync_seconds_count[5m]) > 0.01
        for: 10m
        labels: { severity: warning, code: slow-disk }
        annotations:
          summary: "{{ $labels.instance }} needs more than 10 ms for an fsync: sheaf explain slow-disk"
      - alert: SheafProcessorShort
        expr: rate(sheaf_process_cpu_wait_seconds_total[5m]) > 0.5
        for: 10m
        labels: { severity: warning, code: processor }
        annotations:
          summary: "{{ $labels.instance }} waits for processors: sheaf explain processor"
      - alert: SheafCertificateExpires
        expr: min without (certificate) (sheaf_tls_expiry_timestamp_seconds) - time() < 30 * 86400
        for: 0m
        labels: { severity: warning, code: expires }
        annotations:
          summary: "{{ $labels.instance }} has a certificate that expires within 30 days: sheaf explain expires"
      - alert: SheafBackupOverdue
        expr: max without (instance) (sheaf_backup_overdue) > 0
        for: 5m
        labels: { severity: warning, code: backup-overdue }
        annotations:
          summary: "The last backup is older than backup_max_age: sheaf explain backup-overdue"
      - alert: SheafRestoreOpen
        expr: max without (instance) (sheaf_restore_open) > 0
        for: 10m
        labels: { severity: warning, code: restore-open }
        annotations:
          summary: "A restore has not ended, and its range is incomplete: sheaf explain restore-open"
      - alert: SheafSafePointStuck
        expr: max without (instance) (sheaf_txn_safe_point_lag_seconds) > 600
        for: 10m
        labels: { severity: warning, code: safe-point }
        annotations:
          summary: "Old versions are not removed: sheaf explain safe-point"
      - alert: SheafContention
        expr: rate(sheaf_txn_conflicts_total[5m]) > 10 and rate(sheaf_txn_conflicts_total[5m]) > 0.2 * rate(sheaf_txn_lock_requests_total[5m])
        for: 10m
        labels: { severity: warning, code: contention }
        annotations:
          summary: "{{ $labels.instance }} has many transactions that meet one another: sheaf explain contention"
      # These two cover every finding for which no rule above fires. They look back, so that a new placement leader makes no gap.
      - alert: SheafCheckFindsOutage
        expr: >-
          max without (instance, severity) (max_over_time(sheaf_check_findings{severity="unavailable"}[2m])) > 0
          unless on (job, code) ALERTS{alertstate="firing", alertname!~"SheafCheck.*"}
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "sheaf check finds {{ $labels.code }}: sheaf explain {{ $labels.code }}"
      - alert: SheafCheckFindsTrouble
        expr: >-
          max without (instance, severity) (max_over_time(sheaf_check_findings{severity!="unavailable"}[2m])) > 0
          unless on (job, code) ALERTS{alertstate="firing", alertname!~"SheafCheck.*"}
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "sheaf check finds {{ $labels.code }}: sheaf explain {{ $labels.code }}"

# Alert rules for Sheaf. They expect that the job "sheaf" scrapes /metrics of every store.
groups:
  - name: sheaf
    rules:
      - alert: SheafStoreDown
        expr: up{job="sheaf"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer: sheaf explain down"
      - alert: SheafRegionsUnavailable
        expr: sheaf_store_leaderless_regions > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has regions without a leader: sheaf explain no-majority"
      - alert: SheafLogsDiverged
        expr: sheaf_raft_logs_diverged_total > 0
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a log that differs from that of its leader: sheaf explain diverged"
      - alert: SheafStoreUnfit
        expr: max without (reason) (sheaf_store_unfit{reason!="resigned"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} leads nothing: sheaf explain unfit"
      - alert: SheafDiskNearlyFull
        expr: sheaf_store_available_bytes / sheaf_store_capacity_bytes < 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has less than 10 % of its disk free: sheaf explain disk_full"
      - alert: SheafDiskSlow
        expr: rate(sheaf_log_fsync_seconds_sum[5m]) / rate(sheaf_log_fsync_seconds_count[5m]) > 0.01
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} needs more than 10 ms for an fsync: sheaf explain slow-disk"
      - alert: SheafProcessorShort
        expr: rate(sheaf_process_cpu_wait_seconds_total[5m]) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} waits for processors: sheaf explain processor"
      - alert: SheafCertificateExpires
        expr: min without (certificate) (sheaf_tls_expiry_timestamp_seconds) - time() < 30 * 86400
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has a certificate that expires within 30 days: sheaf explain expires"

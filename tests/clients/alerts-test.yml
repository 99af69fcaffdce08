# For `promtool test rules`: every alert fires for the store "ill", and none for the store "well".
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'sheaf_check_findings{job="sheaf",instance="well",code="zones",severity="wrong"}', values: 0+0x30 }
      - { series: 'sheaf_check_findings{job="sheaf",instance="ill",code="down",severity="wrong"}', values: 1+0x30 }
      - { series: 'sheaf_check_findings{job="sheaf",instance="ill",code="unreadable-row",severity="unavailable"}', values: 1+0x30 }
      # The placement leader changes, and for a minute no store reports the finding.
      - { series: 'sheaf_check_findings{job="sheaf",instance="ill",code="config",severity="wrong"}', values: 1+0x10 0+0x19 }
      - { series: 'sheaf_check_findings{job="sheaf",instance="well",code="config",severity="wrong"}', values: 0+0x11 1+0x18 }
      - { series: 'sheaf_placement_hot_spots{job="sheaf",instance="well"}', values: 0+0x30 }
      - { series: 'sheaf_placement_hot_spots{job="sheaf",instance="ill"}', values: 1+0x30 }
      - { series: 'sheaf_placement_unverified_regions{job="sheaf",instance="well"}', values: 0+0x30 }
      - { series: 'sheaf_placement_unverified_regions{job="sheaf",instance="ill"}', values: 1+0x30 }
      - { series: 'sheaf_placement_disputed_regions{job="sheaf",instance="well"}', values: 0+0x30 }
      - { series: 'sheaf_placement_disputed_regions{job="sheaf",instance="ill"}', values: 1+0x30 }
      - { series: 'up{job="sheaf",instance="well"}', values: 1+0x30 }
      - { series: 'up{job="sheaf",instance="ill"}', values: 0+0x30 }
      - { series: 'sheaf_backup_lag_seconds{job="sheaf",instance="well"}', values: 35+0x30 }
      - { series: 'sheaf_standby_lag_seconds{job="sheaf",instance="well"}', values: 35+0x30 }
      - { series: 'sheaf_backup_lag_seconds{job="sheaf",instance="ill"}', values: 35+60x30 }
      - { series: 'sheaf_standby_lag_seconds{job="sheaf",instance="ill"}', values: 35+60x30 }
      - { series: 'sheaf_backup_overdue{job="sheaf",instance="well"}', values: 0+0x30 }
      - { series: 'sheaf_backup_overdue{job="sheaf",instance="ill"}', values: 1+0x30 }
      - { series: 'sheaf_txn_safe_point_lag_seconds{job="sheaf",instance="well"}', values: 0+0x30 }
      - { series: 'sheaf_txn_safe_point_lag_seconds{job="sheaf",instance="ill"}', values: 900+60x30 }
      - { series: 'sheaf_txn_lock_requests_total{job="sheaf",instance="well"}', values: 0+60000x30 }
      - { series: 'sheaf_txn_lock_requests_total{job="sheaf",instance="ill"}', values: 0+6000x30 }
      - { series: 'sheaf_txn_conflicts_total{job="sheaf",instance="well"}', values: 0+3000x30 }
      - { series: 'sheaf_txn_conflicts_total{job="sheaf",instance="ill"}', values: 0+3000x30 }
      - { series: 'sheaf_restore_open{job="sheaf",instance="well"}', values: 0+0x30 }
      - { series: 'sheaf_restore_open{job="sheaf",instance="ill"}', values: 1+0x30 }
      - { series: 'sheaf_store_leaderless_regions{job="sheaf",instance="well"}', values: 0+0x30 }
      - { series: 'sheaf_store_leaderless_regions{job="sheaf",instance="ill"}', values: 3+0x30 }
      - { series: 'sheaf_raft_logs_diverged_total{job="sheaf",instance="well"}', values: 0+0x30 }
      - { series: 'sheaf_raft_logs_diverged_total{job="sheaf",instance="ill"}', values: 1+0x30 }
      - { series: 'sheaf_store_unfit{job="sheaf",instance="well"}', values: 0+0x30 }
      - { series: 'sheaf_store_unfit{job="sheaf",instance="ill"}', values: 1+0x30 }
      - { series: 'sheaf_store_room_bytes{job="sheaf",instance="well"}', values: 50+0x30 }
      - { series: 'sheaf_store_room_bytes{job="sheaf",instance="ill"}', values: 5+0x30 }
      - { series: 'sheaf_store_capacity_bytes{job="sheaf",instance="well"}', values: 100+0x30 }
      - { series: 'sheaf_store_capacity_bytes{job="sheaf",instance="ill"}', values: 100+0x30 }
      - { series: 'sheaf_log_fsync_seconds_sum{job="sheaf",instance="well"}', values: 0+1x30 }
      - { series: 'sheaf_log_fsync_seconds_sum{job="sheaf",instance="ill"}', values: 0+45x30 }
      - { series: 'sheaf_log_fsync_seconds_count{job="sheaf",instance="well"}', values: 0+1000x30 }
      - { series: 'sheaf_log_fsync_seconds_count{job="sheaf",instance="ill"}', values: 0+1000x30 }
      - { series: 'sheaf_process_cpu_wait_seconds_total{job="sheaf",instance="well"}', values: 0+36x30 }
      - { series: 'sheaf_process_cpu_wait_seconds_total{job="sheaf",instance="ill"}', values: 0+60x30 }
      - { series: 'sheaf_tls_expiry_timestamp_seconds{job="sheaf",instance="well"}', values: 9000000+0x30 }
      - { series: 'sheaf_tls_expiry_timestamp_seconds{job="sheaf",instance="ill"}', values: 90000+0x30 }
      - { series: 'sheaf_store_serving{job="sheaf",instance="well"}', values: 1+0x30 }
      - { series: 'sheaf_store_serving{job="sheaf",instance="ill"}', values: 0+0x30 }
      - { series: 'sheaf_store_regions_without_writes{job="sheaf",instance="well"}', values: 0+0x30 }
      - { series: 'sheaf_store_regions_without_writes{job="sheaf",instance="ill"}', values: 3+0x30 }
      - { series: 'sheaf_store_regions_with_few_copies{job="sheaf",instance="well"}', values: 0+0x30 }
      - { series: 'sheaf_store_regions_with_few_copies{job="sheaf",instance="ill"}', values: 3+0x30 }
      - { series: 'sheaf_store_unfit{job="sheaf",instance="well",reason="damaged"}', values: 0+0x30 }
      - { series: 'sheaf_store_unfit{job="sheaf",instance="ill",reason="damaged"}', values: 1+0x30 }
      - { series: 'sheaf_server_overload_refusals_total{job="sheaf",instance="well"}', values: 0+600x30 }
      - { series: 'sheaf_server_overload_refusals_total{job="sheaf",instance="ill"}', values: 0+600x30 }
      - { series: 'sheaf_server_requests_total{job="sheaf",instance="well",method="raw_put"}', values: 0+60000x30 }
      - { series: 'sheaf_server_requests_total{job="sheaf",instance="ill",method="raw_put"}', values: 0+6000x30 }
      - { series: 'process_start_time_seconds{job="sheaf",instance="well"}', values: 0+0x10 600+0x19 }
      - { series: 'process_start_time_seconds{job="sheaf",instance="ill"}', values: 0+60x30 }
      - { series: 'process_cpu_seconds_total{job="sheaf",instance="well"}', values: 0+960x30 }
      # The other clusters: one is down, one has left the service discovery, and one has a store that is cut off.
      - { series: 'up{job="sheaf",cluster="gone",instance="a"}', values: 1+0x5 stale }
      - { series: 'sheaf_store_serving{job="sheaf",cluster="down",instance="a"}', values: 1+0x14 0+0x15 }
      - { series: 'sheaf_store_leaderless_regions{job="sheaf",cluster="cut",instance="a"}', values: 3+0x30 }
      - { series: 'sheaf_placement_leader{job="sheaf",cluster="cut",instance="b"}', values: 1+0x30 }
    alert_rule_test:
      - alertname: SheafClusterDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, cluster: down, severity: critical, code: no-majority }
            exp_annotations: { summary: "No store of the cluster is serving: sheaf explain no-majority" }
      - alertname: SheafTargetsMissing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, cluster: gone, severity: warning, code: down }
            exp_annotations: { summary: "Prometheus knows no store of the cluster: sheaf explain down" }
      - alertname: SheafStoreRestarts
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, instance: ill, severity: warning, code: down }
            exp_annotations: { summary: "ill restarts repeatedly: sheaf explain down" }
      - alertname: SheafStoreDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, instance: ill, severity: warning, code: down }
            exp_annotations: { summary: "ill does not answer: sheaf explain down" }
      - alertname: SheafRegionsUnavailable
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, severity: critical, code: no-majority }
            exp_annotations: { summary: "Regions have no leader: sheaf explain no-majority" }
      - alertname: SheafLogsDiverged
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, instance: ill, severity: warning, code: diverged }
            exp_annotations: { summary: "ill has a log that differs from that of its leader: sheaf explain diverged" }
      - alertname: SheafStoreUnfit
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, instance: ill, severity: warning, code: unfit }
            exp_annotations: { summary: "ill is unfit to lead regions: sheaf explain unfit" }
      - alertname: SheafDiskNearlyFull
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, instance: ill, severity: warning, code: disk_full }
            exp_annotations: { summary: "ill will soon refuse writes: sheaf explain disk_full" }
      - alertname: SheafDiskSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, instance: ill, severity: warning, code: slow-disk }
            exp_annotations: { summary: "ill needs more than 10 ms for an fsync: sheaf explain slow-disk" }
      - alertname: SheafProcessorShort
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, instance: ill, severity: warning, code: processor }
            exp_annotations: { summary: "ill is short of CPU: sheaf explain processor" }
      - alertname: SheafCertificateExpires
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, instance: ill, severity: warning, code: expires }
            exp_annotations: { summary: "ill has a certificate that expires within 30 days: sheaf explain expires" }
      - alertname: SheafStoreNotServing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, instance: ill, severity: warning }
            exp_annotations: { summary: "ill is running but not serving: sheaf explain not-serving" }
      - alertname: SheafRegionsRefuseWrites
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, instance: ill, severity: critical, code: no-writes }
            exp_annotations: { summary: "ill has regions that accept no writes: sheaf explain no-writes" }
      - alertname: SheafFewCopies
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, instance: ill, severity: warning, code: few-copies }
            exp_annotations: { summary: "ill has regions with too few replicas: sheaf explain few-copies" }
      - alertname: SheafDataDamaged
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, instance: ill, severity: warning, code: damaged }
            exp_annotations: { summary: "ill has corrupt data: sheaf explain damaged" }
      - alertname: SheafStoreOverloaded
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, instance: ill, severity: warning, code: overloaded }
            exp_annotations: { summary: "ill refuses requests as busy: sheaf explain overloaded" }
      - alertname: SheafBackupOverdue
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, severity: warning, code: backup-overdue }
            exp_annotations: { summary: "The last backup is older than backup_max_age: sheaf explain backup-overdue" }
      - alertname: SheafBackupLag
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, severity: warning, code: backup-lag }
            exp_annotations: { summary: "The continuous backup is behind: sheaf explain backup-lag" }
      - alertname: SheafStandbyLag
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, severity: warning, code: standby-lag }
            exp_annotations: { summary: "The standby is behind: sheaf explain standby-lag" }
      - alertname: SheafRestoreOpen
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, severity: warning, code: restore-open }
            exp_annotations: { summary: "A restore has not ended, and its range is incomplete: sheaf explain restore-open" }
      - alertname: SheafSafePointStuck
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, severity: warning, code: safe-point }
            exp_annotations: { summary: "Old MVCC versions are not garbage-collected: sheaf explain safe-point" }
      - alertname: SheafContention
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, instance: ill, severity: warning, code: contention }
            exp_annotations: { summary: "ill has many transaction conflicts: sheaf explain contention" }
      - alertname: SheafCopiesDiffer
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, severity: warning, code: damaged }
            exp_annotations: { summary: "The replicas of a region differ: sheaf explain damaged" }
      - alertname: SheafScrubOverdue
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, severity: warning, code: scrub-overdue }
            exp_annotations: { summary: "Regions were not verified for twice scrub_every: sheaf explain scrub-overdue" }
      - alertname: SheafHotSpot
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, severity: warning, code: hot-spot }
            exp_annotations: { summary: "One key, or ascending keys, overload a store: sheaf explain hot-spot" }
      - alertname: SheafCheckFindsOutage
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, severity: critical, code: unreadable-row }
            exp_annotations: { summary: "sheaf check finds unreadable-row: sheaf explain unreadable-row" }
      # Not for "down", which has an alert of its own.
      - alertname: SheafCheckFindsTrouble
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: sheaf, severity: warning, code: config }
            exp_annotations: { summary: "sheaf check finds config: sheaf explain config" }

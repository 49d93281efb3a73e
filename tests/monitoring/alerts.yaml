# Unit tests of deploy/monitoring/alerts.yaml, for `promtool test rules`. Each alert has a case in which it fires, and one in which
# it does not. Samples are a minute apart.
rule_files: [../../deploy/monitoring/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: NoLeader, broken
    interval: 1m
    input_series:
      - {series: 'trireme_store_raft_has_leader', values: 0+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeNoLeader", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: NoLeader, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_store_raft_has_leader', values: 1+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeNoLeader", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: ServerDown, broken
    interval: 1m
    input_series:
      - {series: 'trireme_store_raft_members', values: 3+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeServerDown", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: ServerDown, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_store_raft_members', values: 1+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeServerDown", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: MetricsAbsent, broken
    interval: 1m
    input_series:
      - {series: 'trireme_store_raft_members', values: _x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeMetricsAbsent", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: MetricsAbsent, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_store_raft_members', values: 1+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeMetricsAbsent", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: ServerBehind, broken
    interval: 1m
    input_series:
      - {series: 'trireme_store_raft_applied_index', values: 1+0x30}
      - {series: 'trireme_store_raft_applied_index{instance="b"}', values: 1+9x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeServerBehind", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: ServerBehind, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_store_raft_applied_index', values: 1+9x30}
      - {series: 'trireme_store_raft_applied_index{instance="b"}', values: 1+9x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeServerBehind", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: FrequentLeaderChanges, broken
    interval: 1m
    input_series:
      - {series: 'trireme_store_raft_leader_changes_total', values: 0+1x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeFrequentLeaderChanges", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: FrequentLeaderChanges, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_store_raft_leader_changes_total', values: 3+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeFrequentLeaderChanges", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: ServerQuarantined, broken
    interval: 1m
    input_series:
      - {series: 'trireme_store_alarms{kind="Corrupt"}', values: 1+0x30}
      - {series: 'trireme_store_quarantined', values: 0+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeServerQuarantined", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: ServerQuarantined, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_store_alarms{kind="Corrupt"}', values: 0+0x30}
      - {series: 'trireme_store_quarantined', values: 0+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeServerQuarantined", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: NoSpace, broken
    interval: 1m
    input_series:
      - {series: 'trireme_store_alarms{kind="NoSpace"}', values: 1+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeNoSpace", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: NoSpace, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_store_alarms{kind="NoSpace"}', values: 0+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeNoSpace", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: DiskAlmostFull, broken
    interval: 1m
    input_series:
      - {series: 'trireme_store_space_left_bytes', values: 2e9+0x30}
      - {series: 'trireme_store_database_bytes', values: 1e9+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeDiskAlmostFull", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: DiskAlmostFull, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_store_space_left_bytes', values: 4e9+0x30}
      - {series: 'trireme_store_database_bytes', values: 1e9+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeDiskAlmostFull", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: SlowLogSync, broken
    interval: 1m
    input_series:
      - {series: 'trireme_store_log_sync_seconds_bucket{le="0.05"}', values: 0+0x30}
      - {series: 'trireme_store_log_sync_seconds_bucket{le="1"}', values: 0+9x30}
      - {series: 'trireme_store_log_sync_seconds_bucket{le="+Inf"}', values: 0+9x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeSlowLogSync", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: SlowLogSync, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_store_log_sync_seconds_bucket{le="0.05"}', values: 0+9x30}
      - {series: 'trireme_store_log_sync_seconds_bucket{le="1"}', values: 0+9x30}
      - {series: 'trireme_store_log_sync_seconds_bucket{le="+Inf"}', values: 0+9x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeSlowLogSync", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: RequestsRefused, broken
    interval: 1m
    input_series:
      - {series: 'trireme_store_lane_refused_total', values: 0+1x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeRequestsRefused", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: RequestsRefused, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_store_lane_refused_total', values: 7+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeRequestsRefused", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: WritesRefused, broken
    interval: 1m
    input_series:
      - {series: 'trireme_store_proposals_refused_total', values: 0+1x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeWritesRefused", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: WritesRefused, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_store_proposals_refused_total', values: 7+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeWritesRefused", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: AuditRecordsDropped, broken
    interval: 1m
    input_series:
      - {series: 'trireme_audit_records_dropped_total', values: 0+1x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeAuditRecordsDropped", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: AuditRecordsDropped, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_audit_records_dropped_total', values: 7+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeAuditRecordsDropped", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: CertificateExpiresSoon, broken
    interval: 1m
    input_series:
      - {series: 'trireme_certificate_expiration_timestamp_seconds', values: 1e6+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeCertificateExpiresSoon", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: CertificateExpiresSoon, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_certificate_expiration_timestamp_seconds', values: 3e6+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeCertificateExpiresSoon", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: ClockSkew, broken
    interval: 1m
    input_series:
      - {series: 'trireme_time_seconds', values: 60+60x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeClockSkew", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: ClockSkew, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_time_seconds', values: 1+60x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeClockSkew", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: BackupStale, broken
    interval: 1m
    input_series:
      - {series: 'trireme_backup_stale', values: 1+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeBackupStale", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: BackupStale, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_backup_stale', values: 0+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeBackupStale", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: BackupFailing, broken
    interval: 1m
    input_series:
      - {series: 'trireme_backup_problems', values: 1+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeBackupFailing", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: BackupFailing, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_backup_problems', values: 0+0x30}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeBackupFailing", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
  - name: VersionNotFinalized, broken
    interval: 1m
    input_series:
      - {series: 'trireme_server_max_version', values: 2+0x1450}
      - {series: 'trireme_server_max_version{instance="b"}', values: 2+0x1450}
      - {series: 'trireme_cluster_version', values: 1+0x1450}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeVersionNotFinalized", alertstate="firing"})
        eval_time: 1450m
        exp_samples: [{value: 1}]
  - name: VersionNotFinalized, healthy
    interval: 1m
    input_series:
      - {series: 'trireme_server_max_version', values: 2+0x1450}
      - {series: 'trireme_server_max_version{instance="b"}', values: 1+0x1450}
      - {series: 'trireme_cluster_version', values: 1+0x1450}
    promql_expr_test:
      - expr: count(ALERTS{alertname="TriremeVersionNotFinalized", alertstate="firing"})
        eval_time: 1450m
        exp_samples: []

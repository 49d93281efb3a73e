# Alerts about Trireme's servers. After a change, run tests/monitoring/files.py --write to update operator-alerts.yaml.
groups:
  - name: trireme
    rules:
      - alert: TriremeNoLeader
        expr: trireme_store_raft_has_leader == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A server has no contact with a leader.
          description: "{{ $labels.instance }} accepts no writes. `trireme cluster status` shows which servers answer."
      - alert: TriremeServerDown
        expr: count by (cluster) (trireme_store_raft_members) < max by (cluster) (trireme_store_raft_members)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A server does not answer.
          description: "The cluster survives fewer failures now. `trireme cluster status` names the server."
      - alert: TriremeMetricsAbsent
        expr: absent(trireme_store_raft_members)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No server answers Prometheus.
          description: "The cluster is down, or Prometheus has lost its access. All other alerts of Trireme are silent."
      - alert: TriremeServerBehind
        expr: |
          trireme_store_raft_applied_index
            < on (cluster) group_left () max by (cluster) (trireme_store_raft_applied_index offset 2m)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A server is more than 2 minutes behind the others.
          description: "Look at the disk and the network of {{ $labels.instance }}."
      - alert: TriremeFrequentLeaderChanges
        expr: increase(trireme_store_raft_leader_changes_total[15m]) > 5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The leader changes often.
          description: "Lost packets or starved processors make servers miss heartbeats."
      - alert: TriremeServerQuarantined
        expr: max by (cluster) (trireme_store_alarms{kind="Corrupt"} or trireme_store_quarantined) > 0
        labels:
          severity: critical
        annotations:
          summary: The data of a server is damaged.
          description: "`trireme cluster status` names the server and the remedy."
      - alert: TriremeNoSpace
        expr: max by (cluster) (trireme_store_alarms{kind="NoSpace"}) > 0
        labels:
          severity: critical
        annotations:
          summary: The disk of a server is full.
          description: "The cluster refuses writes that need space. `trireme cluster status` names the server."
      - alert: TriremeDiskAlmostFull
        expr: trireme_store_space_left_bytes < 2 * trireme_store_database_bytes + 2 ^ 30
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A server may lack the space for a snapshot and a backup.
          description: "{{ $labels.instance }} has {{ $value | humanize1024 }}B left. Free space on the disk of its data directory."
      - alert: TriremeSlowLogSync
        expr: histogram_quantile(0.99, rate(trireme_store_log_sync_seconds_bucket[5m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A disk is slower than the heartbeat period.
          description: "Writes on {{ $labels.instance }} are slow. Move the data directory to a faster disk."
      - alert: TriremeRequestsRefused
        expr: rate(trireme_store_lane_refused_total[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A priority level is full.
          description: "{{ $labels.instance }} refuses requests of the level {{ $labels.lane }}. The audit log names their senders."
      - alert: TriremeWritesRefused
        expr: rate(trireme_store_proposals_refused_total[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The cluster gets more writes than it can handle.
          description: "{{ $labels.instance }} refuses writes. The audit log names their senders."
      - alert: TriremeAuditRecordsDropped
        expr: increase(trireme_audit_records_dropped_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: The audit log has gaps.
          description: "The disk of {{ $labels.instance }} is slow or full, or callers without credentials flood it."
      - alert: TriremeCertificateExpiresSoon
        expr: min by (cluster, kind) (trireme_certificate_expiration_timestamp_seconds) - time() < 14 * 86400
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A certificate expires within 14 days.
          description: "It is one of the kind {{ $labels.kind }}. `trireme cluster certs` names it."
      - alert: TriremeClockSkew
        expr: abs(trireme_time_seconds - timestamp(trireme_time_seconds)) > 10
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A server's clock differs from that of Prometheus.
          description: "{{ $labels.instance }} is {{ $value | humanizeDuration }} off. Tokens, certificates and CronJobs depend on its clock."
      - alert: TriremeBackupStale
        expr: max by (cluster) (trireme_backup_stale) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: There is no recent verified backup.
          description: "`trireme cluster backup now` takes one, or tells why it cannot."
      - alert: TriremeBackupFailing
        expr: max by (cluster) (trireme_backup_problems) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A server cannot take, verify or send backups.
          description: "`trireme cluster status` shows the cause and the remedy."
      - alert: TriremeVersionNotFinalized
        expr: min by (cluster) (trireme_server_max_version) > max by (cluster) (trireme_cluster_version)
        for: 1d
        labels:
          severity: info
        annotations:
          summary: All servers have had a newer release for a day.
          description: "Run `trireme cluster finalize` if it works well. After that, there is no way back."

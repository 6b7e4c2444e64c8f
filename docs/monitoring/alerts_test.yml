# Unit tests of alerts.yml: promtool test rules alerts_test.yml
rule_files:
  - alerts.yml
evaluation_interval: 1m
tests:
  - name: a healthy cluster
    interval: 1m
    input_series:
      - series: 'up{job="conclave",instance="a"}'
        values: 1x180
      - series: 'conclave_raft_last_log_index{job="conclave",instance="a"}'
        values: 2+60x180
      - series: 'conclave_raft_committed_index{job="conclave",instance="a"}'
        values: 0+60x180
      - series: 'conclave_learners{job="conclave",instance="a"}'
        values: 0x180
      - series: 'conclave_seal_warning{job="conclave",instance="a"}'
        values: 0x180
      - series: 'conclave_has_leader{job="conclave",instance="a"}'
        values: 1x180
      - series: 'conclave_leader_changes_total{job="conclave",instance="a"}'
        values: 1x180
      - series: 'conclave_sealed{job="conclave",instance="a"}'
        values: 0x180
      - series: 'conclave_requests_total{job="conclave",instance="a",outcome="ok"}'
        values: 0+1000x180
      - series: 'conclave_requests_total{job="conclave",instance="a",outcome="unavailable"}'
        values: 0+1x180
      - series: 'conclave_raft_follower_lag_entries{job="conclave",instance="a",follower="node-2"}'
        values: 9x180
      - series: 'conclave_raft_follower_silence_seconds{job="conclave",instance="a",follower="node-2"}'
        values: 0.1x180
      - series: 'conclave_raft_space_below_reserve{job="conclave",instance="a"}'
        values: 0x180
      - series: 'conclave_raft_space_free_bytes{job="conclave",instance="a"}'
        values: 50000000000-1000000x180
      - series: 'conclave_raft_space_reserve_bytes{job="conclave",instance="a"}'
        values: 500000000x180
      - series: 'conclave_storage_write_stalls_total{job="conclave",instance="a",database="state"}'
        values: 3x180
      - series: 'conclave_audit_staying_bytes{job="conclave",instance="a"}'
        values: 50x180
      - series: 'conclave_audit_limit_bytes{job="conclave",instance="a"}'
        values: 100x180
      - series: 'conclave_audit_full_in_seconds{job="conclave",instance="a"}'
        values: 9000000x180
      - series: 'conclave_audit_forks_total{job="conclave",instance="a"}'
        values: 0x180
      - series: 'conclave_audit_checkpoint_timestamp_seconds{job="conclave",instance="a"}'
        values: 0+60x180
      - series: 'conclave_audit_sequence{job="conclave",instance="a"}'
        values: 0+1000x180
      - series: 'conclave_stream_lag_records{job="conclave",instance="a"}'
        values: 100x180
      - series: 'conclave_digests_differing_total{job="conclave",instance="a"}'
        values: 0x180
      - series: 'conclave_clock_skew_seconds{job="conclave",instance="a"}'
        values: -0.2x180
      - series: 'conclave_api_certificate_expiry_timestamp_seconds{job="conclave",instance="a"}'
        values: 8640000x180
      - series: 'conclave_raft_certificate_expiry_timestamp_seconds{job="conclave",instance="a"}'
        values: 8640000x180
      - series: 'conclave_seal_data_key_made_timestamp_seconds{job="conclave",instance="a"}'
        values: 0x180
      - series: 'conclave_grants_digest{job="conclave",instance="a"}'
        values: 5x180
      - series: 'conclave_grants_load_error{job="conclave",instance="a"}'
        values: 0x180
      - series: 'conclave_reload_failed{job="conclave",instance="a"}'
        values: 0x180
      - series: 'process_open_fds{job="conclave",instance="a"}'
        values: 200x180
      - series: 'process_max_fds{job="conclave",instance="a"}'
        values: 1000x180
      - series: 'conclave_log_dropped_lines_total{job="conclave",instance="a"}'
        values: 3x180
      - series: 'conclave_task_failures_total{job="conclave",instance="a",task="backups"}'
        values: 2x180
    promql_expr_test:
      - expr: ALERTS
        eval_time: 3h
        exp_samples: []

  - name: the only surviving node has no quorum
    interval: 1m
    input_series:
      - series: 'up{job="conclave",instance="a"}'
        values: 1x9
      - series: 'up{job="conclave",instance="b"}'
        values: 0x9
      - series: 'up{job="conclave",instance="c"}'
        values: 0x9
      - series: 'conclave_has_leader{job="conclave",instance="a"}'
        values: 0x9
    alert_rule_test:
      - alertname: ConclaveNoQuorum
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
            exp_annotations:
              summary: 'conclave has no leader with a quorum'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavenoquorum

  - name: all nodes are down
    interval: 1m
    input_series:
      - series: 'up{job="conclave",instance="a"}'
        values: 0x9
      - series: 'up{job="conclave",instance="b"}'
        values: 0x9
      - series: 'up{job="conclave",instance="c"}'
        values: 0x9
    alert_rule_test:
      - alertname: ConclaveNoQuorum
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
            exp_annotations:
              summary: 'conclave has no leader with a quorum'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavenoquorum

  - name: the leader appends entries that are not committed
    interval: 1m
    input_series:
      - series: 'conclave_raft_last_log_index{job="conclave",instance="a"}'
        values: 100+1x9
      - series: 'conclave_raft_committed_index{job="conclave",instance="a"}'
        values: 90x9
      - series: 'conclave_raft_last_log_index{job="conclave-slow",instance="a"}'
        values: 100+10x9
      - series: 'conclave_raft_committed_index{job="conclave-slow",instance="a"}'
        values: 90+10x9
    alert_rule_test:
      - alertname: ConclaveNothingWritten
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
            exp_annotations:
              summary: 'conclave cannot commit writes'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavenothingwritten

  - name: a restored cluster whose learners were not promoted
    interval: 1m
    input_series:
      - series: 'conclave_learners{job="conclave",instance="a"}'
        values: 2x90
    alert_rule_test:
      - alertname: ConclaveLearnerStays
        eval_time: 90m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'conclave has 2 learners that were not promoted'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavelearnerstays

  - name: the seal key of a running node was deleted
    interval: 1m
    input_series:
      - series: 'conclave_seal_warning{job="conclave",instance="a"}'
        values: 1x9
      - series: 'conclave_seal_warning{job="conclave",instance="b"}'
        values: 0x9
    alert_rule_test:
      - alertname: ConclaveSealKeyLost
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
              instance: a
            exp_annotations:
              summary: 'a could not unseal again after a restart'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavesealkeylost

  - name: a stopped archive, a running one, and a cluster without one
    interval: 5m
    input_series:
      - series: 'conclave_audit_archived_records{job="conclave",instance="a"}'
        values: 0+10x40 400x332
      - series: 'conclave_audit_sequence{job="conclave",instance="a"}'
        values: 0+10x372
      - series: 'conclave_audit_archived_records{job="conclave-daily",instance="a"}'
        values: 100x84 200x288
      - series: 'conclave_audit_sequence{job="conclave-daily",instance="a"}'
        values: 0+10x372
      - series: 'conclave_audit_archived_records{job="conclave-without",instance="a"}'
        values: 0x372
      - series: 'conclave_audit_sequence{job="conclave-without",instance="a"}'
        values: 0+10x372
    alert_rule_test:
      - alertname: ConclaveArchiveStopped
        eval_time: 31h
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'The audit log of conclave has not been archived for over a day'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavearchivestopped

  - name: one of three nodes is down
    interval: 1m
    input_series:
      - series: 'up{job="conclave",instance="a"}'
        values: 1x9
      - series: 'up{job="conclave",instance="b"}'
        values: 1x3 0x6
    alert_rule_test:
      - alertname: ConclaveNodeDown
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: b
            exp_annotations:
              summary: 'b is down'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavenodedown

  - name: a node is partitioned
    interval: 1m
    input_series:
      - series: 'conclave_has_leader{job="conclave",instance="a"}'
        values: 1x9
      - series: 'conclave_has_leader{job="conclave",instance="b"}'
        values: 1x3 0x6
    alert_rule_test:
      - alertname: ConclaveNodeCutOff
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: b
            exp_annotations:
              summary: 'b is partitioned from the quorum'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavenodecutoff

  - name: a follower lags, and the leader reports no lag for itself
    interval: 1m
    input_series:
      - series: 'conclave_raft_follower_lag_entries{job="conclave",instance="a",follower="node-2"}'
        values: 0+5000x15
      - series: 'conclave_raft_follower_lag_entries{job="conclave",instance="a",follower="node-3"}'
        values: 9x15
      - series: 'conclave_raft_follower_lag_entries{job="conclave",instance="b",follower="node-1"}'
        values: NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN
    alert_rule_test:
      - alertname: ConclaveFollowerBehind
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: a
              follower: node-2
            exp_annotations:
              summary: 'Follower node-2 is lagging behind leader a'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavefollowerbehind

  - name: the leader changes every few minutes
    interval: 1m
    input_series:
      - series: 'conclave_leader_changes_total{job="conclave",instance="a"}'
        values: 0+1x60
      - series: 'conclave_leader_changes_total{job="conclave",instance="b"}'
        values: 0+0x60
    alert_rule_test:
      - alertname: ConclaveLeaderChanges
        eval_time: 60m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'conclave has frequent leader changes'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveleaderchanges

  - name: a node started without its seal key
    interval: 1m
    input_series:
      - series: 'conclave_sealed{job="conclave",instance="a"}'
        values: 0x9
      - series: 'conclave_sealed{job="conclave",instance="b"}'
        values: 1x9
    alert_rule_test:
      - alertname: ConclaveSealed
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
              instance: b
            exp_annotations:
              summary: 'b is sealed and rejects requests'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavesealed

  - name: 5% of requests are unavailable
    interval: 1m
    input_series:
      - series: 'conclave_requests_total{job="conclave",instance="a",outcome="ok"}'
        values: 0+95x15
      - series: 'conclave_requests_total{job="conclave",instance="b",outcome="unavailable"}'
        values: 0+5x15
      - series: 'conclave_requests_total{job="conclave",instance="b",action="health",outcome="unavailable"}'
        values: 0+500x15
    alert_rule_test:
      - alertname: ConclaveRequestsFail
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
            exp_annotations:
              summary: '5% of requests to conclave fail'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaverequestsfail

  - name: requests take up to a second
    interval: 1m
    input_series:
      - series: 'conclave_request_seconds_bucket{job="conclave",instance="a",api="vault",action="get",le="0.5"}'
        values: 0+50x30
      - series: 'conclave_request_seconds_bucket{job="conclave",instance="a",api="vault",action="get",le="1"}'
        values: 0+100x30
      - series: 'conclave_request_seconds_bucket{job="conclave",instance="a",api="vault",action="get",le="+Inf"}'
        values: 0+100x30
    alert_rule_test:
      - alertname: ConclaveRequestsSlow
        eval_time: 30m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              api: vault
            exp_annotations:
              summary: 'The p99 latency of the vault API of conclave is 990ms'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaverequestsslow

  - name: one disk is below its reserve
    interval: 1m
    input_series:
      - series: 'conclave_raft_space_below_reserve{job="conclave",instance="a"}'
        values: 0x9
      - series: 'conclave_raft_space_below_reserve{job="conclave",instance="b"}'
        values: 1x9
    alert_rule_test:
      - alertname: ConclaveDiskFull
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: b
            exp_annotations:
              summary: 'Free disk space on b is below the reserve'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavediskfull

  - name: two of three disks are below their reserve
    interval: 1m
    input_series:
      - series: 'conclave_raft_space_below_reserve{job="conclave",instance="a"}'
        values: 0x9
      - series: 'conclave_raft_space_below_reserve{job="conclave",instance="b"}'
        values: 1x9
      - series: 'conclave_raft_space_below_reserve{job="conclave",instance="c"}'
        values: 1x9
      - series: 'conclave_raft_space_below_reserve{job="conclave-one",instance="a"}'
        values: 0x9
      - series: 'conclave_raft_space_below_reserve{job="conclave-one",instance="b"}'
        values: 0x9
      - series: 'conclave_raft_space_below_reserve{job="conclave-one",instance="c"}'
        values: 1x9
    alert_rule_test:
      - alertname: ConclaveDisksFull
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
            exp_annotations:
              summary: 'Most disks of conclave are full, so writes and secret reads fail'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavedisksfull

  - name: one disk loses 1% of its space per hour, and one is stable
    interval: 1m
    input_series:
      - series: 'conclave_raft_space_free_bytes{job="conclave",instance="a"}'
        values: 50000000000-16000000x600
      - series: 'conclave_raft_space_reserve_bytes{job="conclave",instance="a"}'
        values: 500000000x600
      - series: 'conclave_raft_space_reserve_bytes{job="conclave",instance="b"}'
        values: 500000000x600
      - series: 'conclave_raft_space_free_bytes{job="conclave",instance="b"}'
        values: 50000000000x600
    alert_rule_test:
      - alertname: ConclaveDiskFills
        eval_time: 10h
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: a
            exp_annotations:
              summary: 'The disk of a will be full within three days'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavediskfills

  - name: fsync takes up to 250 ms
    interval: 1m
    input_series:
      - series: 'conclave_raft_log_sync_seconds_bucket{job="conclave",instance="a",le="0.1"}'
        values: 0+50x30
      - series: 'conclave_raft_log_sync_seconds_bucket{job="conclave",instance="a",le="0.25"}'
        values: 0+100x30
      - series: 'conclave_raft_log_sync_seconds_bucket{job="conclave",instance="a",le="+Inf"}'
        values: 0+100x30
      - series: 'conclave_raft_log_sync_seconds_bucket{job="conclave",instance="b",le="0.1"}'
        values: 0+100x30
      - series: 'conclave_raft_log_sync_seconds_bucket{job="conclave",instance="b",le="0.25"}'
        values: 0+100x30
      - series: 'conclave_raft_log_sync_seconds_bucket{job="conclave",instance="b",le="+Inf"}'
        values: 0+100x30
    alert_rule_test:
      - alertname: ConclaveDiskSlow
        eval_time: 30m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: a
            exp_annotations:
              summary: 'The p99 fsync latency of a is 247ms'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavediskslow

  - name: the state database stalls writes
    interval: 1m
    input_series:
      - series: 'conclave_storage_write_stalls_total{job="conclave",instance="a",database="state"}'
        values: 0+1x60
      - series: 'conclave_storage_write_stalls_total{job="conclave",instance="a",database="log"}'
        values: 3x60
    alert_rule_test:
      - alertname: ConclaveWritesStall
        eval_time: 60m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: a
              database: state
            exp_annotations:
              summary: 'RocksDB is stalling writes to the state database on a'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavewritesstall

  - name: an audit log that cannot be pruned, and one that can
    interval: 1m
    input_series:
      - series: 'conclave_audit_staying_bytes{job="conclave",instance="a"}'
        values: 90x9
      - series: 'conclave_audit_limit_bytes{job="conclave",instance="a"}'
        values: 100x9
      - series: 'conclave_audit_staying_bytes{job="conclave-other",instance="b"}'
        values: 0x9
      - series: 'conclave_audit_limit_bytes{job="conclave-other",instance="b"}'
        values: 100x9
    alert_rule_test:
      - alertname: ConclaveAuditNearlyFull
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
            exp_annotations:
              summary: 'The audit log of conclave is 90% full of entries that cannot be pruned'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditnearlyfull

  - name: audit logs that are full in ten days, in forty days, and never
    interval: 5m
    input_series:
      - series: 'conclave_audit_full_in_seconds{job="conclave",instance="a"}'
        values: 864000x96
      - series: 'conclave_audit_full_in_seconds{job="conclave-later",instance="a"}'
        values: 3456000x96
      - series: 'conclave_audit_full_in_seconds{job="conclave-prunes",instance="a"}'
        values: 9000000000x96
    alert_rule_test:
      - alertname: ConclaveAuditFills
        eval_time: 8h
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'The audit log of conclave will be full in 10d 0h 0m 0s'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditfills

  - name: audit logs that retain two days, that retain a month, and that are archived
    interval: 1m
    input_series:
      - series: 'conclave_audit_kept_seconds{job="conclave",instance="a"}'
        values: 172800x30
      - series: 'conclave_audit_kept_seconds{job="conclave-quiet",instance="a"}'
        values: 2592000x30
      - series: 'conclave_audit_kept_seconds{job="conclave-archives",instance="a"}'
        values: +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf
    alert_rule_test:
      - alertname: ConclaveAuditKeptBriefly
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'The audit log of conclave retains entries for only 2d 0h 0m 0s'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditkeptbriefly

  - name: an audit device whose writer is down and that no node takes over, and one that keeps up
    interval: 1m
    input_series:
      - series: 'conclave_audit_device_lag_seconds{job="conclave",instance="writer",device="file/"}'
        values: 1 1 stale
      - series: 'conclave_audit_device_lag_seconds{job="conclave",instance="follower",device="file/"}'
        values: 0+60x12
      - series: 'conclave_audit_device_lag_seconds{job="conclave",instance="sealed",device="file/"}'
        values: 0x12
      - series: 'conclave_audit_device_lag_seconds{job="conclave",instance="follower",device="socket/"}'
        values: 4x12
    alert_rule_test:
      - alertname: ConclaveAuditDeviceBehind
        eval_time: 5m
        exp_alerts: []
      - alertname: ConclaveAuditDeviceBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
              device: file/
            exp_annotations:
              summary: 'The audit device file/ of conclave is more than 5 minutes behind'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditdevicebehind

  - name: an audit device skipped pruned entries
    interval: 1m
    input_series:
      - series: 'conclave_audit_device_skipped_entries_total{job="conclave",instance="a",device="file/"}'
        values: 0x4 70x4
      - series: 'conclave_audit_device_skipped_entries_total{job="conclave",instance="a",device="socket/"}'
        values: 0x9
    alert_rule_test:
      - alertname: ConclaveAuditDeviceGap
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
              device: file/
            exp_annotations:
              summary: 'The audit device file/ of conclave skipped entries that were pruned or lost'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditdevicegap

  - name: a node signed a different history
    interval: 1m
    input_series:
      - series: 'conclave_audit_forks_total{job="conclave",instance="a"}'
        values: 0x4 1x4
      - series: 'conclave_audit_forks_total{job="conclave",instance="b"}'
        values: 0x9
    alert_rule_test:
      - alertname: ConclaveAuditForked
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
              instance: a
            exp_annotations:
              summary: 'a detected a fork in the audit log'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditforked

  - name: entries without a checkpoint, and an idle cluster
    interval: 1m
    input_series:
      - series: 'conclave_audit_checkpoint_timestamp_seconds{job="conclave",instance="a"}'
        values: 0x120
      - series: 'conclave_audit_sequence{job="conclave",instance="a"}'
        values: 5+1x120
      - series: 'conclave_audit_checkpoint_timestamp_seconds{job="conclave-rests",instance="b"}'
        values: 0x120
      - series: 'conclave_audit_sequence{job="conclave-rests",instance="b"}'
        values: 5x120
    alert_rule_test:
      - alertname: ConclaveCheckpointOld
        eval_time: 2h
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'The last audit checkpoint of conclave is 2h 0m 0s old'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavecheckpointold

  - name: a stream consumer stops reading
    interval: 1m
    input_series:
      - series: 'conclave_stream_lag_records{job="conclave",instance="a"}'
        values: 0+1000x30
      - series: 'conclave_stream_lag_records{job="conclave",instance="b"}'
        values: 12x30
    alert_rule_test:
      - alertname: ConclaveStreamBehind
        eval_time: 30m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: a
            exp_annotations:
              summary: 'A stream on a is 30k entries behind'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavestreambehind

  - name: a node's digest differs
    interval: 1m
    input_series:
      - series: 'conclave_digests_differing_total{job="conclave",instance="a"}'
        values: 0x9
      - series: 'conclave_digests_differing_total{job="conclave",instance="b"}'
        values: 0x4 1x4
    alert_rule_test:
      - alertname: ConclaveStatesDiffer
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
              instance: b
            exp_annotations:
              summary: 'b detected that replicas have diverged'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavestatesdiffer

  - name: a clock is three seconds behind
    interval: 1m
    input_series:
      - series: 'conclave_clock_skew_seconds{job="conclave",instance="a"}'
        values: 0.1x9
      - series: 'conclave_clock_skew_seconds{job="conclave",instance="b"}'
        values: -3x9
    alert_rule_test:
      - alertname: ConclaveClockWrong
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: b
            exp_annotations:
              summary: 'The clock of b is off by 3s'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveclockwrong

  - name: a peer certificate expires in ten days, and an API certificate in a hundred
    interval: 1m
    input_series:
      - series: 'conclave_api_certificate_expiry_timestamp_seconds{job="conclave",instance="a"}'
        values: 8640000x20
      - series: 'conclave_raft_certificate_expiry_timestamp_seconds{job="conclave",instance="a"}'
        values: 864000x20
    alert_rule_test:
      - alertname: ConclaveCertificateExpires
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: a
            exp_annotations:
              summary: 'A certificate of a expires in 9d 23h 40m 0s'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavecertificateexpires

  - name: an outdated CRL, and a node without one
    interval: 1m
    input_series:
      - series: 'conclave_revocation_lists_expiry_timestamp_seconds{job="conclave",instance="a",of="clients"}'
        values: 0x90
      - series: 'conclave_revocation_lists_expiry_timestamp_seconds{job="conclave",instance="a",of="nodes"}'
        values: _x4 NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN _x42 NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN
    alert_rule_test:
      - alertname: ConclaveRevocationListOutOfDate
        eval_time: 70m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: a
              of: clients
            exp_annotations:
              summary: 'The CRL for clients on a is 1h 10m 0s out of date'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaverevocationlistoutofdate

  - name: a data key is more than a year old
    interval: 1m
    input_series:
      - series: 'conclave_seal_data_key_made_timestamp_seconds{job="conclave",instance="a"}'
        values: -31622400x90
    alert_rule_test:
      - alertname: ConclaveKeysOld
        eval_time: 90m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'The data key of conclave was last rotated 366d 1h 30m 0s ago'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavekeysold

  - name: one node missed a reload
    interval: 1m
    input_series:
      - series: 'conclave_grants_digest{job="conclave",instance="a"}'
        values: 5x30
      - series: 'conclave_grants_digest{job="conclave",instance="b"}'
        values: 6x30
    alert_rule_test:
      - alertname: ConclaveGrantsDiffer
        eval_time: 30m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'The nodes of conclave have different grants'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavegrantsdiffer

  - name: certificates could not be reloaded
    interval: 1m
    input_series:
      - series: 'conclave_grants_load_error{job="conclave",instance="a"}'
        values: 0x9
      - series: 'conclave_reload_failed{job="conclave",instance="a"}'
        values: 0x4 1x4
      - series: 'conclave_reload_failed{job="conclave",instance="b"}'
        values: 0x9
    alert_rule_test:
      - alertname: ConclaveReloadFailed
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: a
            exp_annotations:
              summary: 'a failed to reload its grants or certificates'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavereloadfailed

  - name: connections use up the file descriptors
    interval: 1m
    input_series:
      - series: 'process_open_fds{job="conclave",instance="a"}'
        values: 900x9
      - series: 'process_max_fds{job="conclave",instance="a"}'
        values: 1000x9
    alert_rule_test:
      - alertname: ConclaveFilesRunOut
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: a
            exp_annotations:
              summary: 'a is using 90% of its file descriptors'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavefilesrunout

  - name: log lines were dropped, long ago and recently
    interval: 1m
    input_series:
      - series: 'conclave_log_dropped_lines_total{job="conclave",instance="a"}'
        values: 7x40
      - series: 'conclave_log_dropped_lines_total{job="conclave",instance="b"}'
        values: 0x30 40x10
    alert_rule_test:
      - alertname: ConclaveLogLinesLost
        eval_time: 35m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: b
            exp_annotations:
              summary: 'b is dropping log lines'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveloglineslost

  - name: secrets are overdue in one cluster, where one node has not counted them
    interval: 1m
    input_series:
      - series: 'conclave_secrets_rotation_overdue{job="conclave",instance="a"}'
        values: NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN
      - series: 'conclave_secrets_rotation_overdue{job="conclave",instance="b"}'
        values: 2x70
      - series: 'conclave_secrets_rotation_overdue{job="conclave-test",instance="c"}'
        values: 1x30 0x40
    alert_rule_test:
      - alertname: ConclaveRotationOverdue
        eval_time: 65m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'Secrets of conclave that are overdue for rotation: 2'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaverotationoverdue

  - name: a backup takes one key version soon, and two others late
    interval: 1m
    input_series:
      - series: 'conclave_key_versions_without_backup{job="conclave",instance="a"}'
        values: 0 1x4 0x3 2x29 0x5
      - series: 'conclave_key_oldest_without_backup_timestamp_seconds{job="conclave",instance="a"}'
        values: 0 60x4 0x3 600x29 0x5
      - series: 'conclave_backup_last_duration_seconds{job="conclave",instance="a"}'
        values: 30x45
    alert_rule_test:
      - alertname: ConclaveKeysWithoutBackup
        eval_time: 5m
        exp_alerts: []
      - alertname: ConclaveKeysWithoutBackup
        eval_time: 27m
        exp_alerts: []
      - alertname: ConclaveKeysWithoutBackup
        eval_time: 30m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'Key versions of conclave that no backup has: 2; conclave status names them'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavekeyswithoutbackup
      - alertname: ConclaveKeysWithoutBackup
        eval_time: 41m
        exp_alerts: []

  - name: external effects pause briefly and then for long, while a sealed node reports NaN
    interval: 1m
    input_series:
      - series: 'conclave_external_effects_paused{job="conclave",instance="a"}'
        values: 0 1 0 1x7 0 0
      - series: 'conclave_external_effects_paused{job="conclave",instance="b"}'
        values: NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN
    alert_rule_test:
      - alertname: ConclaveExternalEffectsPaused
        eval_time: 1m
        exp_alerts: []
      - alertname: ConclaveExternalEffectsPaused
        eval_time: 7m
        exp_alerts: []
      - alertname: ConclaveExternalEffectsPaused
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
            exp_annotations:
              summary: Database and AWS mounts of conclave are paused; conclave status shows why
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveexternaleffectspaused
      - alertname: ConclaveExternalEffectsPaused
        eval_time: 12m
        exp_alerts: []

  - name: a database is down while a lease ends
    interval: 1m
    input_series:
      - series: 'conclave_clean_up_oldest_age_seconds{job="conclave",instance="a"}'
        values: 0+60x6 0
      - series: 'conclave_clean_up_oldest_age_seconds{job="conclave",instance="b"}'
        values: NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN
    alert_rule_test:
      - alertname: ConclaveCleanUpOverdue
        eval_time: 5m
        exp_alerts: []
      - alertname: ConclaveCleanUpOverdue
        eval_time: 6m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: An account of conclave still exists 6m 0s after its lease ended
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavecleanupoverdue
      - alertname: ConclaveCleanUpOverdue
        eval_time: 7m
        exp_alerts: []

  - name: a leftover, a changed server and an unlisted replica follow each other
    interval: 1m
    input_series:
      - series: 'conclave_leftover_accounts{job="conclave",instance="a"}'
        values: 1 1 0x6
      - series: 'conclave_accounts_at_other_servers{job="conclave",instance="a"}'
        values: 0 0 1 1 0x4
      - series: 'conclave_connections_with_session_gaps{job="conclave",instance="a"}'
        values: 0x3 1 1 1 0
    alert_rule_test:
      - alertname: ConclaveAccessWithoutLease
        eval_time: 4m
        exp_alerts: []
      - alertname: ConclaveAccessWithoutLease
        eval_time: 5m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: An account or session of conclave can outlast its lease; conclave doctor names it
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveaccesswithoutlease
      - alertname: ConclaveAccessWithoutLease
        eval_time: 7m
        exp_alerts: []

  - name: a database refuses the administrator's password until it is replaced
    interval: 1m
    input_series:
      - series: 'conclave_connections_login_refused{job="conclave",instance="a"}'
        values: 0 1x3 0
    alert_rule_test:
      - alertname: ConclaveConnectionLoginRefused
        eval_time: 2m
        exp_alerts: []
      - alertname: ConclaveConnectionLoginRefused
        eval_time: 4m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
            exp_annotations:
              summary: A database or AWS refuses the login of conclave; conclave doctor names the connection
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveconnectionloginrefused
      - alertname: ConclaveConnectionLoginRefused
        eval_time: 5m
        exp_alerts: []

  - name: a connection cannot be reconciled for a while
    interval: 1m
    input_series:
      - series: 'conclave_connections_unreconciled{job="conclave",instance="a"}'
        values: 0 1x16 0
      - series: 'conclave_reconciliation_oldest_age_seconds{job="conclave",instance="a"}'
        values: 0+60x17 0
    alert_rule_test:
      - alertname: ConclaveReconciliationFailing
        eval_time: 15m
        exp_alerts: []
      - alertname: ConclaveReconciliationFailing
        eval_time: 17m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: The accounts of a connection of conclave are unknown; the oldest result is 17m 0s old
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavereconciliationfailing
      - alertname: ConclaveReconciliationFailing
        eval_time: 18m
        exp_alerts: []

  - name: a password rotation fails, and later one is overdue without a failure
    interval: 1m
    input_series:
      - series: 'conclave_database_rotations_failing{job="conclave",instance="a"}'
        values: 0 1x6 0x12
      - series: 'conclave_database_rotation_overdue_seconds{job="conclave",instance="a"}'
        values: 0x9 120+60x7 0 0
    alert_rule_test:
      - alertname: ConclavePasswordRotationFailing
        eval_time: 4m
        exp_alerts: []
      - alertname: ConclavePasswordRotationFailing
        eval_time: 7m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: A database password of conclave is not being rotated; conclave status names it
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavepasswordrotationfailing
      - alertname: ConclavePasswordRotationFailing
        eval_time: 9m
        exp_alerts: []
      - alertname: ConclavePasswordRotationFailing
        eval_time: 16m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: A database password of conclave is not being rotated; conclave status names it
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavepasswordrotationfailing
      - alertname: ConclavePasswordRotationFailing
        eval_time: 19m
        exp_alerts: []

  - name: users mistype passwords, and later every login provider fails
    interval: 1m
    input_series:
      - series: 'conclave_ldap_authentications_total{job="conclave",instance="a",outcome="rejected"}'
        values: 0+5x50
      - series: 'conclave_ldap_authentications_total{job="conclave",instance="a",outcome="failed"}'
        values: 0x19 2+2x9 20x20
      - series: 'conclave_aws_logins_total{job="conclave",instance="a",outcome="unavailable"}'
        values: 0x19 2+2x9 20x20
      - series: 'conclave_github_requests_total{job="conclave",instance="b",outcome="rate_limited"}'
        values: 0x19 2+2x9 20x20
    alert_rule_test:
      - alertname: ConclaveLoginProviderFailing
        eval_time: 19m
        exp_alerts: []
      - alertname: ConclaveLoginProviderFailing
        eval_time: 29m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              method: aws
            exp_annotations:
              summary: The aws logins of conclave fail, because their provider gives no usable response
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveloginproviderfailing
          - exp_labels:
              severity: warning
              job: conclave
              method: github
            exp_annotations:
              summary: The github logins of conclave fail, because their provider gives no usable response
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveloginproviderfailing
          - exp_labels:
              severity: warning
              job: conclave
              method: ldap
            exp_annotations:
              summary: The ldap logins of conclave fail, because their provider gives no usable response
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveloginproviderfailing
      - alertname: ConclaveLoginProviderFailing
        eval_time: 45m
        exp_alerts: []

  - name: an identity key is rotated late
    interval: 1m
    input_series:
      - series: 'conclave_identity_key_rotation_overdue_seconds{job="conclave",instance="a"}'
        values: 0+60x18 0
    alert_rule_test:
      - alertname: ConclaveIdentityKeyRotationOverdue
        eval_time: 12m
        exp_alerts: []
      - alertname: ConclaveIdentityKeyRotationOverdue
        eval_time: 17m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: A key of identity tokens of conclave is not being rotated
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveidentitykeyrotationoverdue
      - alertname: ConclaveIdentityKeyRotationOverdue
        eval_time: 19m
        exp_alerts: []

  - name: an authorization code is used twice
    interval: 1m
    input_series:
      - series: 'conclave_oidc_provider_reused_codes_total{job="conclave",instance="a"}'
        values: 0x4 1x20
    alert_rule_test:
      - alertname: ConclaveOidcCodeReused
        eval_time: 4m
        exp_alerts: []
      - alertname: ConclaveOidcCodeReused
        eval_time: 6m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: An authorization code of conclave was used twice; the audit log names the user and the client
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveoidccodereused
      - alertname: ConclaveOidcCodeReused
        eval_time: 22m
        exp_alerts: []

  - name: a key version encrypts until it is rotated, while a sealed node reports NaN
    interval: 1m
    input_series:
      - series: 'conclave_key_encryptions_max{job="conclave",instance="a"}'
        values: 1073741823 1073741824 3221225472 5
      - series: 'conclave_key_encryptions_max{job="conclave",instance="b"}'
        values: NaN NaN NaN NaN
      - series: 'conclave_key_encryptions_limit{job="conclave",instance="a"}'
        values: 4294967296x3
      - series: 'conclave_key_encryptions_limit{job="conclave",instance="b"}'
        values: 4294967296x3
    alert_rule_test:
      - alertname: ConclaveKeyNeedsRotation
        eval_time: 0m
        exp_alerts: []
      - alertname: ConclaveKeyNeedsRotation
        eval_time: 1m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'A key version of conclave has used 25% of its safe number of encryptions'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavekeyneedsrotation
      - alertname: ConclaveKeyNoncesRunOut
        eval_time: 1m
        exp_alerts: []
      - alertname: ConclaveKeyNeedsRotation
        eval_time: 2m
        exp_alerts: []
      - alertname: ConclaveKeyNoncesRunOut
        eval_time: 2m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
            exp_annotations:
              summary: 'A key version of conclave has used 75% of its safe number of encryptions'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavekeynoncesrunout
      - alertname: ConclaveKeyNoncesRunOut
        eval_time: 3m
        exp_alerts: []

  - name: conclave_issuers_expiring rises and clears, while a sealed node reports NaN
    interval: 1m
    input_series:
      - series: 'conclave_issuers_expiring{job="conclave",instance="a"}'
        values: 0 2x60 0
      - series: 'conclave_issuers_expiring{job="conclave",instance="b"}'
        values: NaN
    alert_rule_test:
      - alertname: ConclaveIssuerExpiring
        eval_time: 60m
        exp_alerts: []
      - alertname: ConclaveIssuerExpiring
        eval_time: 61m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'Issuers of conclave that expire soon or have a revoked chain: 2; conclave status names them'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveissuerexpiring
      - alertname: ConclaveIssuerExpiring
        eval_time: 62m
        exp_alerts: []

  - name: conclave_revocation_lists_stale rises and clears, while a sealed node reports NaN
    interval: 1m
    input_series:
      - series: 'conclave_revocation_lists_stale{job="conclave",instance="a"}'
        values: 0 2x5 0
      - series: 'conclave_revocation_lists_stale{job="conclave",instance="b"}'
        values: NaN
    alert_rule_test:
      - alertname: ConclaveRevocationListStale
        eval_time: 5m
        exp_alerts: []
      - alertname: ConclaveRevocationListStale
        eval_time: 6m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
            exp_annotations:
              summary: 'CRLs of conclave whose renewal is overdue: 2; conclave status names them'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaverevocationliststale
      - alertname: ConclaveRevocationListStale
        eval_time: 7m
        exp_alerts: []

  - name: conclave_certificates_without_successor rises and clears, while a sealed node reports NaN
    interval: 1m
    input_series:
      - series: 'conclave_certificates_without_successor{job="conclave",instance="a"}'
        values: 0 2x5 0
      - series: 'conclave_certificates_without_successor{job="conclave",instance="b"}'
        values: NaN
    alert_rule_test:
      - alertname: ConclaveCertificatesNotRenewed
        eval_time: 5m
        exp_alerts: []
      - alertname: ConclaveCertificatesNotRenewed
        eval_time: 6m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'Certificates of conclave that expire soon without a successor: 2; conclave status names them'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavecertificatesnotrenewed
      - alertname: ConclaveCertificatesNotRenewed
        eval_time: 7m
        exp_alerts: []

  - name: conclave_certificate_problems rises and clears, while a sealed node reports NaN
    interval: 1m
    input_series:
      - series: 'conclave_certificate_problems{job="conclave",instance="a"}'
        values: 0 2x15 0
      - series: 'conclave_certificate_problems{job="conclave",instance="b"}'
        values: NaN
    alert_rule_test:
      - alertname: ConclaveCertificateProblems
        eval_time: 15m
        exp_alerts: []
      - alertname: ConclaveCertificateProblems
        eval_time: 16m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'Problems of conclave with roles, URLs, imported CAs or TLS: 2; conclave doctor names them'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavecertificateproblems
      - alertname: ConclaveCertificateProblems
        eval_time: 17m
        exp_alerts: []

  - name: conclave_revocation_lists_unconfirmed rises and clears, while a sealed node reports NaN
    interval: 1m
    input_series:
      - series: 'conclave_revocation_lists_unconfirmed{job="conclave",instance="a"}'
        values: 0 2x5 0
      - series: 'conclave_revocation_lists_unconfirmed{job="conclave",instance="b"}'
        values: NaN
    alert_rule_test:
      - alertname: ConclaveRevocationsMayBeMissing
        eval_time: 5m
        exp_alerts: []
      - alertname: ConclaveRevocationsMayBeMissing
        eval_time: 6m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
            exp_annotations:
              summary: 'Revocation lists of conclave that are withheld since a restore or recovery: 2; conclave doctor names them'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaverevocationsmaybemissing
      - alertname: ConclaveRevocationsMayBeMissing
        eval_time: 7m
        exp_alerts: []

  - name: one standby falls behind, and a former leader reports NaN
    interval: 1m
    input_series:
      - series: 'conclave_standby_lag_seconds{job="conclave",instance="a",standby="west-1"}'
        values: NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN
      - series: 'conclave_standby_lag_seconds{job="conclave",instance="b",standby="west-1"}'
        values: 0.2x5 120x5
      - series: 'conclave_standby_lag_seconds{job="conclave",instance="b",standby="west-2"}'
        values: 0.2x11
    alert_rule_test:
      - alertname: ConclaveStandbyBehind
        eval_time: 5m
        exp_alerts: []
      - alertname: ConclaveStandbyBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              standby: west-1
            exp_annotations:
              summary: 'Standby west-1 of conclave is 2m 0s behind'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavestandbybehind

  - name: one seal slot stops working on one node, and briefly on another
    interval: 1m
    input_series:
      - series: 'conclave_seal_slot_usable{job="conclave",instance="a",slot="kms"}'
        values: 1x4 0x30
      - series: 'conclave_seal_slot_usable{job="conclave",instance="a",slot="vault"}'
        values: 1x35
      - series: 'conclave_seal_slot_usable{job="conclave",instance="b",slot="kms"}'
        values: 1x19 0x5 1x10
    alert_rule_test:
      - alertname: ConclaveSealSlotUnusable
        eval_time: 15m
        exp_alerts: []
      - alertname: ConclaveSealSlotUnusable
        eval_time: 25m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: a
              slot: kms
            exp_annotations:
              summary: 'a cannot open the seal slot kms'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavesealslotunusable

  - name: a clone writes backups, which are removed later
    interval: 1m
    input_series:
      - series: 'conclave_backup_other_history_files{job="conclave",instance="a"}'
        values: 0x9 2x9 0x9
      - series: 'conclave_backup_other_history_files{job="conclave",instance="b"}'
        values: 0x29
    alert_rule_test:
      - alertname: ConclaveBackupsDiverged
        eval_time: 9m
        exp_alerts: []
      - alertname: ConclaveBackupsDiverged
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'The backups of conclave include those of another history, so none is deleted'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavebackupsdiverged
      - alertname: ConclaveBackupsDiverged
        eval_time: 20m
        exp_alerts: []

  - name: backups every ten minutes stop, and so does the archive
    interval: 1m
    input_series:
      - series: 'conclave_backup_last_success_timestamp_seconds{job="conclave",instance="a"}'
        values: 0x9 600x9 1200x60
      - series: 'conclave_backup_interval_seconds{job="conclave",instance="a"}'
        values: 600x80
      - series: 'conclave_backup_last_duration_seconds{job="conclave",instance="a"}'
        values: 30x80
      # A cluster without a schedule.
      - series: 'conclave_backup_last_success_timestamp_seconds{job="conclave-test",instance="c"}'
        values: 0x80
      - series: 'conclave_backup_interval_seconds{job="conclave-test",instance="c"}'
        values: 0x80
      - series: 'conclave_backup_last_duration_seconds{job="conclave-test",instance="c"}'
        values: 0x80
      - series: 'conclave_backup_failures_total{job="conclave",instance="a"}'
        values: 0x10 1x20 2+1x48
      - series: 'conclave_audit_archive_failures_total{job="conclave",instance="a"}'
        values: 0x10 1x20 2+1x48
    alert_rule_test:
      - alertname: ConclaveBackupOverdue
        eval_time: 50m
        exp_alerts: []
      - alertname: ConclaveBackupOverdue
        eval_time: 60m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
            exp_annotations:
              summary: 'conclave has no recent verified backup'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavebackupoverdue
      - alertname: ConclaveBackupFailing
        eval_time: 30m
        exp_alerts: []
      - alertname: ConclaveBackupFailing
        eval_time: 40m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'Backups of conclave fail'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavebackupfailing
      - alertname: ConclaveAuditArchiveFailing
        eval_time: 30m
        exp_alerts: []
      - alertname: ConclaveAuditArchiveFailing
        eval_time: 40m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: 'Archiving the audit log of conclave fails'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditarchivefailing

  - name: a background task panics once
    interval: 1m
    input_series:
      - series: 'conclave_task_failures_total{job="conclave",instance="a",task="backups"}'
        values: 0x9 1x60
      - series: 'conclave_task_failures_total{job="conclave",instance="a",task="usage"}'
        values: 0x70
    alert_rule_test:
      - alertname: ConclaveTaskFailing
        eval_time: 9m
        exp_alerts: []
      - alertname: ConclaveTaskFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: a
              task: backups
            exp_annotations:
              summary: 'The background task backups failed on a'
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavetaskfailing
      - alertname: ConclaveTaskFailing
        eval_time: 45m
        exp_alerts: []

  - name: no job has the required name
    interval: 1m
    input_series:
      - series: 'up{job="secrets",instance="a"}'
        values: 1x9
    alert_rule_test:
      - alertname: ConclaveTargetsGone
        eval_time: 2m
        exp_alerts:
          - exp_labels:
              severity: critical
            exp_annotations:
              summary: "Prometheus has no target for any job named conclave*"
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavetargetsgone

  - name: an upgrade of the chart renames the job
    interval: 1m
    input_series:
      - series: 'up{job="conclave-nodes",namespace="a",service="conclave-nodes"}'
        values: 1 stale
      - series: 'up{job="conclave/a/conclave",namespace="a",service="conclave-nodes"}'
        values: _ 1x9
    alert_rule_test:
      - alertname: ConclaveTargetsGone
        eval_time: 5m
        exp_alerts: []

  - name: only maintenance is slow
    interval: 1m
    input_series:
      - series: 'conclave_request_seconds_bucket{job="conclave",api="conclave",action="cluster/verify",le="1"}'
        values: 0x20
      - series: 'conclave_request_seconds_bucket{job="conclave",api="conclave",action="cluster/verify",le="+Inf"}'
        values: 0+1x20
    alert_rule_test:
      - alertname: ConclaveRequestsSlow
        eval_time: 20m
        exp_alerts: []

  - name: the cluster's time is an hour behind
    interval: 1m
    input_series:
      - series: 'conclave_cluster_time_ahead_seconds{job="conclave",instance="a"}'
        values: -3600x9
    alert_rule_test:
      - alertname: ConclaveClusterTimeWrong
        eval_time: 3m
        exp_alerts:
          - exp_labels:
              severity: critical
              job: conclave
            exp_annotations:
              summary: "The time of conclave differs from its hosts' clocks by 1h 0m 0s"
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveclustertimewrong

  - name: the archive has a hole
    interval: 1m
    input_series:
      - series: 'conclave_audit_archive_missing_records{job="conclave",instance="a"}'
        values: 25x31
    alert_rule_test:
      - alertname: ConclaveAuditArchiveIncomplete
        eval_time: 31m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: "Entries that the audit archive of conclave lacks: 25"
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditarchiveincomplete

  - name: an external archiver has paused pruning, unless a node has an archive
    interval: 1m
    input_series:
      - series: 'conclave_audit_pruning_paused{job="conclave",instance="a"}'
        values: 0 1x6 0
      - series: 'conclave_audit_pruning_paused{job="conclave-other",instance="voter"}'
        values: 0x8
      - series: 'conclave_audit_pruning_paused{job="conclave-other",instance="standby"}'
        values: 1x8
      - series: 'conclave_audit_pruning_paused{job="conclave-partial",instance="standby"}'
        values: 1x8
      - series: 'up{job="conclave-partial",instance="standby"}'
        values: 1x8
      - series: 'conclave_voters{job="conclave-partial",instance="standby"}'
        values: 3x8
    alert_rule_test:
      - alertname: ConclaveAuditArchiveFailing
        eval_time: 2m
      - alertname: ConclaveAuditArchiveFailing
        eval_time: 7m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
            exp_annotations:
              summary: Archiving the audit log of conclave fails
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditarchivefailing
      - alertname: ConclaveAuditArchiveFailing
        eval_time: 8m

  - name: a node cannot read the archive
    interval: 1m
    input_series:
      - series: 'conclave_audit_archive_check_failed{job="conclave",instance="a"}'
        values: 1x31
    alert_rule_test:
      - alertname: ConclaveAuditArchiveUnreadable
        eval_time: 31m
        exp_alerts:
          - exp_labels:
              severity: warning
              job: conclave
              instance: a
            exp_annotations:
              summary: "a cannot read the audit archive"
              runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditarchiveunreadable

# Alert rules for Conclave. Scrape each cluster as one job whose name starts with "conclave".
# `runbook_url` points to troubleshooting.md as the Debian package installs it. To use your own copy of the manual:
#   sed -i 's|/usr/share/doc/conclave|https://…|' alerts.yml
# The unit tests are in alerts_test.yml.
groups:
  - name: conclave
    rules:
      - alert: ConclaveNoQuorum
        expr: |
          max by (job) (conclave_has_leader) == 0
          or
          sum by (job) (up{job=~"conclave.*"}) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no leader with a quorum"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavenoquorum

      # Service discovery drops a target without setting `up` to 0. A Kubernetes Service whose job was renamed is not gone.
      - alert: ConclaveTargetsGone
        expr: |
          group by (job) (
            last_over_time(up{job=~"conclave.*"}[1d])
              unless on (job) up{job=~"conclave.*"}
              unless on (namespace, service) up{job=~"conclave.*", namespace!="", service=~".+-nodes"})
          or on ()
          absent(up{job=~"conclave.*"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Prometheus has no target for {{ or $labels.job "any job named conclave*" }}
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavetargetsgone

      - alert: ConclaveNothingWritten
        expr: |
          max by (job) (conclave_raft_last_log_index - conclave_raft_committed_index) > 0
          and
          max by (job) (delta(conclave_raft_committed_index[2m])) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} cannot commit writes"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavenothingwritten

      - alert: ConclaveNodeDown
        expr: up{job=~"conclave.*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is down"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavenodedown

      - alert: ConclaveNodeCutOff
        expr: conclave_has_leader == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is partitioned from the quorum"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavenodecutoff

      - alert: ConclaveFollowerBehind
        expr: |
          conclave_raft_follower_lag_entries > 10000
          or
          conclave_raft_follower_silence_seconds > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Follower {{ $labels.follower }} is lagging behind leader {{ $labels.instance }}
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavefollowerbehind

      - alert: ConclaveLearnerStays
        expr: max by (job) (conclave_learners) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} learners that were not promoted"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavelearnerstays

      - alert: ConclaveStandbyBehind
        expr: max by (job, standby) (conclave_standby_lag_seconds) > 60
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Standby {{ $labels.standby }} of {{ $labels.job }} is {{ $value | humanizeDuration }} behind
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavestandbybehind

      - alert: ConclaveLeaderChanges
        expr: max by (job) (increase(conclave_leader_changes_total[30m])) > 4
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has frequent leader changes"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveleaderchanges

      - alert: ConclaveSealed
        expr: conclave_sealed == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is sealed and rejects requests"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavesealed

      - alert: ConclaveSealKeyLost
        expr: conclave_seal_warning == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} could not unseal again after a restart"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavesealkeylost

      - alert: ConclaveSealSlotUnusable
        expr: conclave_seal_slot_usable == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot open the seal slot {{ $labels.slot }}"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavesealslotunusable

      - alert: ConclaveRequestsFail
        expr: |
          sum by (job) (rate(conclave_requests_total{action!="health", outcome=~"error|unavailable"}[5m]))
            / sum by (job) (rate(conclave_requests_total{action!="health"}[5m])) > 0.01
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of requests to {{ $labels.job }} fail"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaverequestsfail

      # Logins, dynamic credentials, audit searches and maintenance can be slow on a healthy cluster.
      - alert: ConclaveRequestsSlow
        expr: |
          histogram_quantile(0.99, sum by (job, api, le) (rate(
            conclave_request_seconds_bucket{action=~"(store/)?(get|info|list|put|create-version|activate|delete.*|use)"}[5m]))) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The p99 latency of the {{ $labels.api }} API of {{ $labels.job }} is {{ $value | humanizeDuration }}
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaverequestsslow

      - alert: ConclaveDiskFull
        expr: conclave_raft_space_below_reserve == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Free disk space on {{ $labels.instance }} is below the reserve
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavediskfull

      - alert: ConclaveDisksFull
        expr: avg by (job) (conclave_raft_space_below_reserve) >= 0.5
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Most disks of {{ $labels.job }} are full, so writes and secret reads fail
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavedisksfull

      - alert: ConclaveDiskFills
        expr: predict_linear(conclave_raft_space_free_bytes[6h], 3 * 86400) < conclave_raft_space_reserve_bytes
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within three days
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavediskfills

      - alert: ConclaveDiskSlow
        expr: |
          histogram_quantile(0.99,
            sum by (job, instance, le) (rate(conclave_raft_log_sync_seconds_bucket[10m]))) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The p99 fsync latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavediskslow

      - alert: ConclaveWritesStall
        expr: increase(conclave_storage_write_stalls_total[15m]) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: RocksDB is stalling writes to the {{ $labels.database }} database on {{ $labels.instance }}
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavewritesstall

      - alert: ConclaveBackupOverdue
        expr: |
          time() - max by (job) (conclave_backup_last_success_timestamp_seconds)
            > 2 * (max by (job) (conclave_backup_interval_seconds > 0) + max by (job) (conclave_backup_last_duration_seconds))
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no recent verified backup"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavebackupoverdue

      - alert: ConclaveBackupFailing
        expr: sum by (job) (increase(conclave_backup_failures_total[30m])) > 2
        labels:
          severity: warning
        annotations:
          summary: Backups of {{ $labels.job }} fail
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavebackupfailing

      - alert: ConclaveBackupsDiverged
        expr: max by (job) (conclave_backup_other_history_files) > 0
        labels:
          severity: warning
        annotations:
          summary: The backups of {{ $labels.job }} include those of another history, so none is deleted
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavebackupsdiverged

      - alert: ConclaveAuditFills
        expr: min by (job) (conclave_audit_full_in_seconds) < 30 * 86400
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: The audit log of {{ $labels.job }} will be full in {{ $value | humanizeDuration }}
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditfills

      - alert: ConclaveAuditKeptBriefly
        expr: min by (job) (conclave_audit_kept_seconds) < 7 * 86400
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The audit log of {{ $labels.job }} retains entries for only {{ $value | humanizeDuration }}
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditkeptbriefly

      # Every unsealed node reports the lag, so this also fires if no node writes.
      - alert: ConclaveAuditDeviceBehind
        expr: max by (job, device) (conclave_audit_device_lag_seconds) > 300
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The audit device {{ $labels.device }} of {{ $labels.job }} is more than 5 minutes behind
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditdevicebehind

      - alert: ConclaveAuditDeviceGap
        expr: sum by (job, device) (increase(conclave_audit_device_skipped_entries_total[1h])) > 0
        labels:
          severity: critical
        annotations:
          summary: The audit device {{ $labels.device }} of {{ $labels.job }} skipped entries that were pruned or lost
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditdevicegap

      - alert: ConclaveArchiveStopped
        expr: |
          max by (job) (conclave_audit_archived_records) > 0
          and
          max by (job) (delta(conclave_audit_archived_records[26h])) == 0
          and
          max by (job) (delta(conclave_audit_sequence[26h])) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The audit log of {{ $labels.job }} has not been archived for over a day
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavearchivestopped

      # A node without an archive reports a pause while another node writes one, so too few targets prove nothing.
      - alert: ConclaveAuditArchiveFailing
        expr: |
          sum by (job) (increase(conclave_audit_archive_failures_total[1h])) > 2
          or
          min by (job) (min_over_time(conclave_audit_pruning_paused[5m])) == 1
            unless count by (job) (up{job=~"conclave.*"}) < max by (job) (conclave_voters)
        labels:
          severity: warning
        annotations:
          summary: Archiving the audit log of {{ $labels.job }} fails
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditarchivefailing

      - alert: ConclaveAuditArchiveIncomplete
        expr: max by (job) (conclave_audit_archive_missing_records) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Entries that the audit archive of {{ $labels.job }} lacks: {{ $value }}"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditarchiveincomplete

      - alert: ConclaveAuditArchiveUnreadable
        expr: conclave_audit_archive_check_failed == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot read the audit archive"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditarchiveunreadable

      - alert: ConclaveAuditNearlyFull
        expr: |
          max by (job) (
            conclave_audit_staying_bytes / conclave_audit_limit_bytes) > 0.8
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The audit log of {{ $labels.job }} is {{ $value | humanizePercentage }} full of entries that cannot be pruned
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditnearlyfull

      - alert: ConclaveAuditForked
        expr: increase(conclave_audit_forks_total[1h]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} detected a fork in the audit log"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveauditforked

      # Without any checkpoint, the age counts from the start of the nodes.
      - alert: ConclaveCheckpointOld
        expr: |
          time() - (max by (job) (conclave_audit_checkpoint_timestamp_seconds) or min by (job) (process_start_time_seconds)) > 3600
          and
          max by (job) (delta(conclave_audit_sequence[1h])) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The last audit checkpoint of {{ $labels.job }} is {{ $value | humanizeDuration }} old
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavecheckpointold

      - alert: ConclaveStreamBehind
        expr: conclave_stream_lag_records > 10000
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A stream on {{ $labels.instance }} is {{ $value | humanize }} entries behind
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavestreambehind

      - alert: ConclaveStatesDiffer
        expr: increase(conclave_digests_differing_total[1h]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} detected that replicas have diverged"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavestatesdiffer

      - alert: ConclaveClockWrong
        expr: abs(conclave_clock_skew_seconds) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveclockwrong

      - alert: ConclaveClusterTimeWrong
        expr: max by (job) (abs(conclave_cluster_time_ahead_seconds)) > 30
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The time of {{ $labels.job }} differs from its hosts' clocks by {{ $value | humanizeDuration }}
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveclustertimewrong

      - alert: ConclaveCertificateExpires
        expr: |
          conclave_api_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          or
          conclave_raft_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavecertificateexpires

      - alert: ConclaveRevocationListOutOfDate
        expr: time() - conclave_revocation_lists_expiry_timestamp_seconds > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The CRL for {{ $labels.of }} on {{ $labels.instance }} is {{ $value | humanizeDuration }} out of date
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaverevocationlistoutofdate

      - alert: ConclaveKeysOld
        expr: time() - max by (job) (conclave_seal_data_key_made_timestamp_seconds) > 365 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The data key of {{ $labels.job }} was last rotated {{ $value | humanizeDuration }} ago
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavekeysold

      - alert: ConclaveKeysWithoutBackup
        expr: |
          max by (job) (conclave_key_versions_without_backup) > 0
            and time() - max by (job) (conclave_key_oldest_without_backup_timestamp_seconds > 0)
              > 900 + 4 * max by (job) (conclave_backup_last_duration_seconds)
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Key versions of {{ $labels.job }} that no backup has: {{ $value }}; conclave status names them"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavekeyswithoutbackup

      - alert: ConclaveKeyNeedsRotation
        expr: max by (job) (conclave_key_encryptions_max / conclave_key_encryptions_limit) >= 0.25 < 0.75
        labels:
          severity: warning
        annotations:
          summary: "A key version of {{ $labels.job }} has used {{ $value | humanizePercentage }} of its safe number of encryptions"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavekeyneedsrotation

      - alert: ConclaveKeyNoncesRunOut
        expr: max by (job) (conclave_key_encryptions_max / conclave_key_encryptions_limit) >= 0.75
        labels:
          severity: critical
        annotations:
          summary: "A key version of {{ $labels.job }} has used {{ $value | humanizePercentage }} of its safe number of encryptions"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavekeynoncesrunout

      - alert: ConclaveIssuerExpiring
        expr: max by (job) (conclave_issuers_expiring) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Issuers of {{ $labels.job }} that expire soon or have a revoked chain: {{ $value }}; conclave status names them"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveissuerexpiring

      - alert: ConclaveCertificateProblems
        expr: max by (job) (conclave_certificate_problems) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Problems of {{ $labels.job }} with roles, URLs, imported CAs or TLS: {{ $value }}; conclave doctor names them"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavecertificateproblems

      - alert: ConclaveRevocationListStale
        expr: max by (job) (conclave_revocation_lists_stale) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "CRLs of {{ $labels.job }} whose renewal is overdue: {{ $value }}; conclave status names them"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaverevocationliststale

      - alert: ConclaveCertificatesNotRenewed
        expr: max by (job) (conclave_certificates_without_successor) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Certificates of {{ $labels.job }} that expire soon without a successor: {{ $value }}; conclave status names them"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavecertificatesnotrenewed

      - alert: ConclaveRevocationsMayBeMissing
        expr: max by (job) (conclave_revocation_lists_unconfirmed) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Revocation lists of {{ $labels.job }} that are withheld since a restore or recovery: {{ $value }}; conclave doctor names them"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaverevocationsmaybemissing

      - alert: ConclaveExternalEffectsPaused
        expr: max by (job) (conclave_external_effects_paused) == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Database and AWS mounts of {{ $labels.job }} are paused; conclave status shows why
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveexternaleffectspaused

      - alert: ConclaveCleanUpOverdue
        expr: max by (job) (conclave_clean_up_oldest_age_seconds) > 300
        labels:
          severity: warning
        annotations:
          summary: An account of {{ $labels.job }} still exists {{ $value | humanizeDuration }} after its lease ended
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavecleanupoverdue

      - alert: ConclaveAccessWithoutLease
        expr: |
          max by (job) (conclave_leftover_accounts) > 0
            or max by (job) (conclave_accounts_at_other_servers) > 0
            or max by (job) (conclave_connections_with_session_gaps) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: An account or session of {{ $labels.job }} can outlast its lease; conclave doctor names it
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveaccesswithoutlease

      - alert: ConclaveConnectionLoginRefused
        expr: max by (job) (conclave_connections_login_refused) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: A database or AWS refuses the login of {{ $labels.job }}; conclave doctor names the connection
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveconnectionloginrefused

      - alert: ConclaveReconciliationFailing
        expr: |
          max by (job) (conclave_reconciliation_oldest_age_seconds)
            and max by (job) (conclave_connections_unreconciled) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The accounts of a connection of {{ $labels.job }} are unknown; the oldest result is {{ $value | humanizeDuration }} old
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavereconciliationfailing

      - alert: ConclavePasswordRotationFailing
        expr: |
          max by (job) (conclave_database_rotations_failing) > 0
            or max by (job) (conclave_database_rotation_overdue_seconds) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A database password of {{ $labels.job }} is not being rotated; conclave status names it
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavepasswordrotationfailing

      - alert: ConclaveLoginProviderFailing
        expr: |
          sum by (job, method) (
            label_replace(increase(conclave_ldap_authentications_total{outcome="failed"}[10m]), "method", "ldap", "", "")
              or label_replace(increase(conclave_aws_logins_total{outcome="unavailable"}[10m]), "method", "aws", "", "")
              or label_replace(increase(conclave_github_requests_total{outcome=~"failed|rate_limited"}[10m]), "method", "github", "", "")
              or label_replace(
                increase(conclave_requests_total{api="vault", outcome="upstream_failed"}[10m]), "method", "jwt/oidc/kubernetes", "", "")
          ) > 3
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The {{ $labels.method }} logins of {{ $labels.job }} fail, because their provider gives no usable response
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveloginproviderfailing

      - alert: ConclaveIdentityKeyRotationOverdue
        expr: max by (job) (conclave_identity_key_rotation_overdue_seconds) > 600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A key of identity tokens of {{ $labels.job }} is not being rotated
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveidentitykeyrotationoverdue

      - alert: ConclaveOidcCodeReused
        expr: sum by (job) (increase(conclave_oidc_provider_reused_codes_total[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: An authorization code of {{ $labels.job }} was used twice; the audit log names the user and the client
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveoidccodereused

      - alert: ConclaveRotationOverdue
        expr: max by (job) (conclave_secrets_rotation_overdue) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Secrets of {{ $labels.job }} that are overdue for rotation: {{ $value }}"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaverotationoverdue

      - alert: ConclaveGrantsDiffer
        expr: max by (job) (conclave_grants_digest) != min by (job) (conclave_grants_digest)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The nodes of {{ $labels.job }} have different grants
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavegrantsdiffer

      - alert: ConclaveReloadFailed
        expr: conclave_grants_load_error == 1 or conclave_reload_failed == 1
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} failed to reload its grants or certificates"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavereloadfailed

      - alert: ConclaveFilesRunOut
        expr: process_open_fds{job=~"conclave.*"} / process_max_fds > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is using {{ $value | humanizePercentage }} of its file descriptors"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavefilesrunout

      - alert: ConclaveLogLinesLost
        expr: increase(conclave_log_dropped_lines_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is dropping log lines"
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclaveloglineslost

      - alert: ConclaveTaskFailing
        expr: increase(conclave_task_failures_total[30m]) > 0
        labels:
          severity: warning
        annotations:
          summary: The background task {{ $labels.task }} failed on {{ $labels.instance }}
          runbook_url: /usr/share/doc/conclave/troubleshooting.md#conclavetaskfailing

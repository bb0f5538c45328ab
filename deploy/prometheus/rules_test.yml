# When each alert fires, and when it does not yet. Run: promtool test rules deploy/prometheus/rules_test.yml
rule_files: [rules.yml]
evaluation_interval: 15s
tests:
  - interval: 5s
    input_series:
      - {series: 'trimast_log_has_leader{cluster="c", instance="m1"}', values: "1x10 0x20"}
    alert_rule_test:
      - {eval_time: 30s, alertname: TrimastNoLeader}
      - eval_time: 90s
        alertname: TrimastNoLeader
        exp_alerts:
          - exp_labels: {severity: page, cluster: c}
            exp_annotations:
              summary: "No master of c leads: nothing is launched. Running tasks continue."
              runbook_url: "docs/guides/runbook.md#trimastnoleader"
  - interval: 5s
    input_series:
      - {series: 'up{job="trimast", role="master", cluster="c", instance="m1"}', values: "1x10 0x20"}
    alert_rule_test:
      - {eval_time: 30s, alertname: TrimastNoLeader}
      - eval_time: 90s
        alertname: TrimastNoLeader
        exp_alerts:
          - exp_labels: {severity: page, cluster: c}
            exp_annotations:
              summary: "No master of c leads: nothing is launched. Running tasks continue."
              runbook_url: "docs/guides/runbook.md#trimastnoleader"
  - interval: 5s
    input_series:
      - {series: 'trimast_master_leading{cluster="c", instance="m1"}', values: "1x40"}
      - {series: 'trimast_master_leading{cluster="c", instance="m2"}', values: "0x10 1x30"}
    alert_rule_test:
      - {eval_time: 60s, alertname: TrimastTwoLeaders}
      - eval_time: 90s
        alertname: TrimastTwoLeaders
        exp_alerts:
          - exp_labels: {severity: page, cluster: c}
            exp_annotations:
              summary: "2 masters of c claim to be the leader."
              runbook_url: "docs/guides/runbook.md#trimasttwoleaders"
  - interval: 1m
    input_series:
      # Both healthy masters notice that m3 differs. Later, it is repaired.
      - {series: 'trimast_log_state_digests_mismatched_total{cluster="c", instance="h1"}', values: "0x10 1x30"}
      - {series: 'trimast_log_state_digests_mismatched_total{cluster="c", instance="h2"}', values: "0x10 1x30"}
      - {series: 'trimast_log_state_is_wrong{cluster="c", instance="h1", master="m2"}', values: "0x40"}
      - {series: 'trimast_log_state_is_wrong{cluster="c", instance="h1", master="m3"}', values: "0x10 1x9 0x20"}
      - {series: 'trimast_log_state_is_wrong{cluster="c", instance="h2", master="m3"}', values: "0x10 1x9 0x20"}
    alert_rule_test:
      - {eval_time: 10m, alertname: TrimastStateDiverged}
      - eval_time: 12m
        alertname: TrimastStateDiverged
        exp_alerts:
          - exp_labels: {severity: page, cluster: c, master: m3}
            exp_annotations:
              summary: "Master m3 of c has diverged from the majority."
              runbook_url: "docs/guides/runbook.md#trimaststatediverged"
      - {eval_time: 30m, alertname: TrimastStateDiverged}
      - {eval_time: 15m, alertname: TrimastStateDisputed}
      - {eval_time: 30m, alertname: TrimastStateDisputed}
  - interval: 1m
    input_series:
      - {series: 'trimast_log_state_digests_mismatched_total{cluster="c", instance="h1"}', values: "0x10 1x30"}
      - {series: 'trimast_log_state_is_wrong{cluster="c", instance="h1", master="m2"}', values: "0x40"}
    alert_rule_test:
      - {eval_time: 10m, alertname: TrimastStateDisputed}
      - eval_time: 15m
        alertname: TrimastStateDisputed
        exp_alerts:
          - exp_labels: {severity: page, cluster: c}
            exp_annotations:
              summary: "Two masters of c have different states, and no majority can break the tie."
              runbook_url: "docs/guides/runbook.md#trimaststatedisputed"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_internal_errors_total{cluster="c", instance="h1", where="leading"}', values: "0x10 1x20"}
      - {series: 'trimast_master_internal_errors_total{cluster="c", instance="h1", where="applying"}', values: "0x30"}
      - {series: 'trimast_master_info{cluster="c", instance="h1", master="m1"}', values: "1x60"}
    alert_rule_test:
      - {eval_time: 10m, alertname: TrimastInternalErrors}
      - eval_time: 15m
        alertname: TrimastInternalErrors
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, instance: h1, master: m1}
            exp_annotations:
              summary: "Master m1 hit an internal error 1 times in ten minutes."
              runbook_url: "docs/guides/runbook.md#trimastinternalerrors"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_leader_changes_total{cluster="c", instance="m1", cause="failure"}', values: "0x35 1+1x3 4x10 5x10"}
      - {series: 'trimast_master_leader_changes_total{cluster="c", instance="m1", cause="drill"}', values: "0+1x60"}
      - {series: 'trimast_master_leader_changes_total{cluster="c", instance="m1", cause="transfer"}', values: "0+1x60"}
    alert_rule_test:
      - {eval_time: 45m30s, alertname: TrimastLeadershipFlaps}
      - eval_time: 1h
        alertname: TrimastLeadershipFlaps
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "The leader of c failed 5 times in half an hour."
              runbook_url: "docs/guides/runbook.md#trimastleadershipflaps"
  # A master was replaced: it is removed, another one waits, is added, and gets its vote.
  - interval: 1m
    input_series:
      - {series: 'trimast_raft_link_frames_rejected_total{cluster="c", instance="m1", cause="not_a_member"}', values: "0+9x45"}
      - {series: 'trimast_raft_link_frames_rejected_total{cluster="c", instance="m1", cause="refused_by_peer"}', values: "0+9x45"}
    alert_rule_test:
      - {eval_time: 25m, alertname: TrimastUnknownPeers}
  - interval: 1m
    input_series:
      - {series: 'trimast_log_entries_behind{instance="h1"}', values: "0x5 2000x20"}
      - {series: 'trimast_master_info{instance="h1", master="m1"}', values: "1x60"}
    alert_rule_test:
      - {eval_time: 8m, alertname: TrimastFollowerBehind}
      - eval_time: 15m
        alertname: TrimastFollowerBehind
        exp_alerts:
          - exp_labels: {severity: ticket, instance: h1, master: m1}
            exp_annotations:
              summary: "Master m1 is more than 1000 log entries behind."
              runbook_url: "docs/guides/runbook.md#trimastfollowerbehind"
  - interval: 1m
    input_series:
      - {series: 'trimast_log_sync_duration_seconds_bucket{cluster="c", instance="h1", le="0.1"}', values: "0x30"}
      - {series: 'trimast_log_sync_duration_seconds_bucket{cluster="c", instance="h1", le="0.5"}', values: "0+60x30"}
      - {series: 'trimast_log_sync_duration_seconds_bucket{cluster="c", instance="h1", le="+Inf"}', values: "0+60x30"}
      - {series: 'trimast_master_info{cluster="c", instance="h1", master="m1"}', values: "1x60"}
    alert_rule_test:
      - {eval_time: 3m, alertname: TrimastSlowDisk}
      - eval_time: 15m
        alertname: TrimastSlowDisk
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, instance: h1, master: m1}
            exp_annotations:
              summary: "Master m1 waits 496ms for its disk."
              runbook_url: "docs/guides/runbook.md#trimastslowdisk"
  - interval: 15s
    input_series:
      - {series: 'trimast_log_disk_free_bytes{instance="h1"}', values: "1073741824x4 104857600x20"}
      - {series: 'trimast_master_info{instance="h1", master="m1"}', values: "1x60"}
    alert_rule_test:
      - {eval_time: 1m, alertname: TrimastMasterDiskNearlyFull}
      - eval_time: 3m
        alertname: TrimastMasterDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: ticket, instance: h1, master: m1}
            exp_annotations:
              summary: "Master m1 has 100MiB of disk left."
              runbook_url: "docs/guides/runbook.md#trimastmasterdisknearlyfull"
  - interval: 1m
    input_series:
      - {series: 'trimast_log_snapshots_failed_total{instance="h1"}', values: "0x10 1x10"}
      - {series: 'trimast_master_info{instance="h1", master="m1"}', values: "1x60"}
    alert_rule_test:
      - {eval_time: 10m, alertname: TrimastSnapshotsFail}
      - eval_time: 12m
        alertname: TrimastSnapshotsFail
        exp_alerts:
          - exp_labels: {severity: ticket, instance: h1, master: m1}
            exp_annotations:
              summary: "Master m1 cannot write snapshots, and its log grows."
              runbook_url: "docs/guides/runbook.md#trimastsnapshotsfail"
  - interval: 1m
    input_series:
      - {series: 'trimast_raft_link_frames_rejected_total{cluster="c", instance="h1", cause="handshake"}', values: "0x5 5x4 5+2x20"}
      - {series: 'trimast_master_info{cluster="c", instance="h1", master="m1"}', values: "1x60"}
    alert_rule_test:
      - {eval_time: 10m30s, alertname: TrimastUnknownPeers}
      - eval_time: 25m
        alertname: TrimastUnknownPeers
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, instance: h1, master: m1}
            exp_annotations:
              summary: "A process that is not a master of this cluster connects to the Raft port of m1."
              runbook_url: "docs/guides/runbook.md#trimastunknownpeers"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_last_backup_timestamp_seconds{cluster="c", instance="m1"}', values: "9000000 -171000x59"}  # A clock was wrong at first.
      - {series: 'process_start_time_seconds{job="trimast", role="master", cluster="c", instance="m1"}', values: "-200000x60"}
    alert_rule_test:
      - {eval_time: 34m, alertname: TrimastBackupTooOld}
      - eval_time: 36m
        alertname: TrimastBackupTooOld
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "c has had no backup for more than two days."
              runbook_url: "docs/guides/runbook.md#trimastbackuptooold"
  - interval: 15s
    input_series:
      - {series: 'trimast_master_agents{cluster="c", state="unreachable", instance="m2"}', values: "0x4 2x20"}
      - {series: 'trimast_master_agents{cluster="c", state="retired", instance="m2"}', values: "9x24"}
      - {series: 'trimast_log_has_leader{cluster="c", instance="m2"}', values: "1x24"}
    alert_rule_test:
      - {eval_time: 1m, alertname: TrimastAgentUnreachable}
      - eval_time: 3m
        alertname: TrimastAgentUnreachable
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "2 agents of c are unreachable, and so are their tasks."
              runbook_url: "docs/guides/runbook.md#trimastagentunreachable"
  - interval: 1m
    input_series:
      # A reboot of five minutes, and then a shutdown.
      - {series: 'trimast_master_agents{cluster="c", state="stopped", instance="m2"}', values: "1x4 0x4 2x20"}
      - {series: 'trimast_log_has_leader{cluster="c", instance="m2"}', values: "1x30"}
    alert_rule_test:
      - {eval_time: 4m, alertname: TrimastAgentStopped}
      - {eval_time: 20m, alertname: TrimastAgentStopped}
      - {eval_time: 27m, alertname: TrimastAgentUnreachable}
      - eval_time: 27m
        alertname: TrimastAgentStopped
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "2 agents of c were shut down, and have not returned."
              runbook_url: "docs/guides/runbook.md#trimastagentstopped"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_jobs_with_lost_results{cluster="c", instance="m2"}', values: "0x1 3x4 0x4"}
    alert_rule_test:
      - {eval_time: 1m, alertname: TrimastResultsLost}
      - eval_time: 5m
        alertname: TrimastResultsLost
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "3 finished jobs of c have lost results."
              runbook_url: "docs/guides/runbook.md#trimastresultslost"
      - {eval_time: 9m, alertname: TrimastResultsLost}
  - interval: 1m
    input_series:
      - {series: 'trimast_master_jobs_with_scarce_results{cluster="c", instance="m2", cause="unreachable"}', values: "0x1 2x18 0x4"}
      - {series: 'trimast_master_jobs_with_scarce_results{cluster="c", instance="m2", cause="no_target"}', values: "7x25"}
    alert_rule_test:
      - {eval_time: 10m, alertname: TrimastResultsAtRisk}
      - eval_time: 19m
        alertname: TrimastResultsAtRisk
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "2 jobs of c have results that cannot be read or copied."
              runbook_url: "docs/guides/runbook.md#trimastresultsatrisk"
      - {eval_time: 23m, alertname: TrimastResultsAtRisk}
  - interval: 1m
    input_series:
      - {series: 'trimast_master_disks_filled_by_results{cluster="c", instance="m2", user="ann"}', values: "0x1 3x4 0x4"}
    alert_rule_test:
      - {eval_time: 1m, alertname: TrimastResultsFillDisks}
      - eval_time: 5m
        alertname: TrimastResultsFillDisks
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, user: ann}
            exp_annotations:
              summary: "Unfetched results of ann fill 3 agents of c. To give them up: trimast job forget --older-than 0s --owner ann"
              runbook_url: "docs/guides/runbook.md#trimastresultsfilldisks"
      - {eval_time: 9m, alertname: TrimastResultsFillDisks}
  - interval: 1m
    input_series:
      - {series: 'trimast_master_orphans{cluster="c", instance="m2"}', values: "0x1 3x8 0x4"}
    alert_rule_test:
      - {eval_time: 5m, alertname: TrimastOrphanedWork}
      - eval_time: 9m
        alertname: TrimastOrphanedWork
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "3 jobs or frameworks of c have no owner who may run them."
              runbook_url: "docs/guides/runbook.md#trimastorphanedwork"
      - {eval_time: 13m, alertname: TrimastOrphanedWork}
  - interval: 1m
    input_series:
      - {series: 'trimast_master_jobs_with_underreplicated_files{cluster="c", instance="m2"}', values: "0x1 3x4 0x4"}
    alert_rule_test:
      - {eval_time: 1m, alertname: TrimastFilesUnderreplicated}
      - eval_time: 5m
        alertname: TrimastFilesUnderreplicated
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "3 jobs of c have files with too few copies."
              runbook_url: "docs/guides/runbook.md#trimastfilesunderreplicated"
      - {eval_time: 9m, alertname: TrimastFilesUnderreplicated}
  - interval: 15s
    input_series:
      - {series: 'trimast_master_agents{cluster="c", state="unreachable", instance="m2"}', values: "1x4 5x20"}
      - {series: 'trimast_master_agents{cluster="c", state="active", instance="m2"}', values: "19x4 15x20"}
      # Earlier turnover neither pages nor hides a loss.
      - {series: 'trimast_master_agents{cluster="c", state="replaced", instance="m2"}', values: "90x24"}
      - {series: 'trimast_master_agents{cluster="c", state="stranded", instance="m2"}', values: "9x24"}
      - {series: 'trimast_log_has_leader{cluster="c", instance="m2"}', values: "1x24"}
    alert_rule_test:
      - {eval_time: 1m, alertname: TrimastManyAgentsGone}
      - eval_time: 3m
        alertname: TrimastManyAgentsGone
        exp_alerts:
          - exp_labels: {severity: page, cluster: c}
            exp_annotations:
              summary: "25% of the agents of c are unreachable."
              runbook_url: "docs/guides/runbook.md#trimastmanyagentsgone"
      - eval_time: 3m
        alertname: TrimastAgentUnreachable
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "14 agents of c are unreachable, and so are their tasks."
              runbook_url: "docs/guides/runbook.md#trimastagentunreachable"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_pool_paused{cluster="c", instance="m1", pool="gpu"}', values: "0x2 1x5"}
    alert_rule_test:
      - {eval_time: 2m, alertname: TrimastPoolPaused}
      - eval_time: 5m
        alertname: TrimastPoolPaused
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, pool: gpu}
            exp_annotations:
              summary: "Pool gpu of c is paused, because its machines fail."
              runbook_url: "docs/guides/runbook.md#trimastpoolpaused"
  - interval: 15s
    input_series:
      - {series: 'trimast_master_agents_stalled{cluster="c", instance="m1"}', values: "1x2 0 2x20"}
    alert_rule_test:
      - {eval_time: 75s, alertname: TrimastAgentStalled}
      - eval_time: 3m
        alertname: TrimastAgentStalled
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "2 agents of c are connected, but cannot start tasks."
              runbook_url: "docs/guides/runbook.md#trimastagentstalled"
  # A slow failover at first, which is no incident, and later a partition.
  - interval: 15s
    input_series:
      - {series: 'trimast_master_agents_unresponsive{cluster="c", instance="m1"}', values: "900x7 0x3 600x12"}
      - {series: 'trimast_master_brake_engaged{cluster="c", instance="m1"}', values: "0x11 1x12"}
    alert_rule_test:
      - {eval_time: 105s, alertname: TrimastBrakeEngaged}
      - {eval_time: 210s, alertname: TrimastBrakeEngaged}
      - eval_time: 5m
        alertname: TrimastBrakeEngaged
        exp_alerts:
          - exp_labels: {severity: page, cluster: c}
            exp_annotations:
              summary: "600 agents of c are unresponsive, and their tasks are not replaced."
              runbook_url: "docs/guides/runbook.md#trimastbrakeengaged"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_registration_backlog{cluster="c", instance="m1"}', values: "900x2 0 700x10"}
      - {series: 'trimast_master_leading{cluster="c", instance="m1"}', values: "1x14"}
      - {series: 'trimast_agent_link_up{cluster="c", instance="a1"}', values: "0x14"}
    alert_rule_test:
      - {eval_time: 2m, alertname: TrimastRegistrationBacklog}
      - {eval_time: 8m, alertname: TrimastRegistrationBacklog}
      - {eval_time: 10m, alertname: TrimastAgentCutOff}
      - eval_time: 10m
        alertname: TrimastRegistrationBacklog
        exp_alerts:
          - exp_labels: {severity: page, cluster: c}
            exp_annotations:
              summary: "700 agents of c wait for the leader to register them."
              runbook_url: "docs/guides/runbook.md#trimastregistrationbacklog"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_deadlines_paused_seconds_total{cluster="c", instance="m1"}', values: "0+60x3 180x15 180+50x20"}
      - {series: 'trimast_master_leading{cluster="c", instance="m1"}', values: "1x40"}
    alert_rule_test:
      - {eval_time: 5m, alertname: TrimastLeaderOverloaded}
      - {eval_time: 14m, alertname: TrimastLeaderOverloaded}
      - {eval_time: 25m, alertname: TrimastLeaderOverloaded}
      - eval_time: 38m
        alertname: TrimastLeaderOverloaded
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "The leader of c is overloaded, and detects lost machines late."
              runbook_url: "docs/guides/runbook.md#trimastleaderoverloaded"
  - interval: 15s
    input_series:
      - {series: 'trimast_agent_link_up{instance="a1"}', values: "1x4 0x20"}
      - {series: 'trimast_master_leading{instance="m1"}', values: "1x24"}
    alert_rule_test:
      - {eval_time: 1m, alertname: TrimastAgentCutOff}
      - eval_time: 3m
        alertname: TrimastAgentCutOff
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a1}
            exp_annotations:
              summary: "Agent a1 runs, but is not registered with a leader."
              runbook_url: "docs/guides/runbook.md#trimastagentcutoff"
  - interval: 15s
    input_series:
      - {series: 'trimast_agent_launcher_up{instance="a1"}', values: "1x4 0x20"}
    alert_rule_test:
      - {eval_time: 1m, alertname: TrimastLauncherDown}
      - eval_time: 3m
        alertname: TrimastLauncherDown
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a1}
            exp_annotations:
              summary: "Agent a1 has no launcher, and starts no tasks."
              runbook_url: "docs/guides/runbook.md#trimastlauncherdown"
  - interval: 1m
    input_series:
      - {series: 'trimast_agent_reports_unacknowledged{instance="a1"}', values: "5x60"}
      - {series: 'trimast_agent_reports_taken_total{instance="a1"}', values: "0+9x20 180x40"}
    alert_rule_test:
      - {eval_time: 25m, alertname: TrimastReportsStuck}
      - eval_time: 45m
        alertname: TrimastReportsStuck
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a1}
            exp_annotations:
              summary: "No master acknowledges the 5 task reports of agent a1."
              runbook_url: "docs/guides/runbook.md#trimastreportsstuck"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_tasks_ended_total{cluster="c", state="lost", instance="m1"}', values: "0x10 3x10"}
      - {series: 'trimast_master_tasks_ended_total{cluster="c", state="finished", instance="m1"}', values: "0+9x20"}
    alert_rule_test:
      - {eval_time: 10m, alertname: TrimastTasksLost}
      - eval_time: 15m
        alertname: TrimastTasksLost
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "c lost or could not start 3 tasks in ten minutes."
              runbook_url: "docs/guides/runbook.md#trimasttaskslost"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_job_wait_seconds{cluster="c", instance="m1"}', values: "0+60x80"}
      - {series: 'trimast_log_has_leader{cluster="c", instance="m1"}', values: "1x80"}
    alert_rule_test:
      - {eval_time: 62m, alertname: TrimastJobsWaitTooLong}
      - eval_time: 70m
        alertname: TrimastJobsWaitTooLong
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "A job of c has been waiting for 1h 10m 0s."
              runbook_url: "docs/guides/runbook.md#trimastjobswaittoolong"
  - interval: 1m
    input_series:
      - {series: 'trimast_agent_disk_full{instance="a1"}', values: "0x4 1x85 0x10"}
      - {series: 'trimast_log_disk_free_inodes{instance="h1"}', values: "5000x4 7x95"}
      - {series: 'trimast_master_info{instance="h1", master="m1"}', values: "1x100"}
    alert_rule_test:
      - {eval_time: 4m, alertname: TrimastAgentDiskFull}
      - {eval_time: 4m, alertname: TrimastMasterInodesShort}
      - eval_time: 90m
        alertname: TrimastAgentDiskFull
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a1}
            exp_annotations:
              summary: "The disk of agent a1 is out of space or inodes."
              runbook_url: "docs/guides/runbook.md#trimastagentdiskfull"
      - eval_time: 90m
        alertname: TrimastMasterInodesShort
        exp_alerts:
          - exp_labels: {severity: ticket, instance: h1, master: m1}
            exp_annotations:
              summary: "The disk of master m1 has room for 7 more files."
              runbook_url: "docs/guides/runbook.md#trimastmasterinodesshort"
      - {eval_time: 95m, alertname: TrimastAgentDiskFull}
  - interval: 1m
    input_series:
      - {series: 'trimast_agent_disk_free_bytes{role="agent", instance="a1"}', values: "10000000x60 10000000-100000x60"}
      - {series: 'trimast_build_info{role="agent", instance="a1"}', values: "1x120"}
    alert_rule_test:
      - {eval_time: 1h, alertname: TrimastDiskFillsUp}
      - eval_time: 100m
        alertname: TrimastDiskFillsUp
        exp_alerts:
          - exp_labels: {severity: ticket, role: agent, instance: a1}
            exp_annotations:
              summary: "The disk of agent a1 will be full in less than four hours."
              runbook_url: "docs/guides/runbook.md#trimastdiskfillsup"
  - interval: 1m
    input_series:
      - {series: 'trimast_event_loop_late_seconds_bucket{cluster="c", role="master", instance="h1", le="0.25"}', values: "0x30"}
      - {series: 'trimast_event_loop_late_seconds_bucket{cluster="c", role="master", instance="h1", le="0.5"}', values: "0+60x30"}
      - {series: 'trimast_event_loop_late_seconds_bucket{cluster="c", role="master", instance="h1", le="+Inf"}', values: "0+60x30"}
      - {series: 'trimast_master_info{cluster="c", instance="h1", master="m1"}', values: "1x60"}
    alert_rule_test:
      - {eval_time: 3m, alertname: TrimastEventLoopLate}
      - eval_time: 15m
        alertname: TrimastEventLoopLate
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, role: master, instance: h1, master: m1}
            exp_annotations:
              summary: "The master m1 reacts 497.5ms late."
              runbook_url: "docs/guides/runbook.md#trimasteventlooplate"
  - interval: 1m
    input_series:
      - {series: 'trimast_build_info{cluster="c", instance="m1", version="1"}', values: "1x100"}
      - {series: 'trimast_build_info{cluster="c", instance="m2", version="2"}', values: "1x100"}
    alert_rule_test:
      - {eval_time: 59m, alertname: TrimastMixedVersions}
      - eval_time: 61m
        alertname: TrimastMixedVersions
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "c runs 2 versions."
              runbook_url: "docs/guides/runbook.md#trimastmixedversions"
  - interval: 1m
    input_series:
      - {series: 'trimast_clock_seconds{cluster="c", role="master", instance="h1"}', values: "0+60x5 3960+60x20"}
      - {series: 'trimast_clock_seconds{cluster="c", role="master", instance="m2"}', values: "2+60x25"}
      - {series: 'trimast_master_info{cluster="c", instance="h1", master="m1"}', values: "1x60"}
    alert_rule_test:
      - {eval_time: 7m, alertname: TrimastClockWrong}
      - eval_time: 10m
        alertname: TrimastClockWrong
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, role: master, instance: h1, master: m1}
            exp_annotations:
              summary: "The clock of master m1 is wrong by 1h 0m 0s."
              runbook_url: "docs/guides/runbook.md#trimastclockwrong"
  - interval: 1m
    input_series:
      - {series: 'trimast_agent_gpu_broken{instance="a1", gpu="0"}', values: "0x10"}
      - {series: 'trimast_agent_gpu_broken{instance="a1", gpu="1"}', values: "0x4 1x5"}
    alert_rule_test:
      - {eval_time: 4m, alertname: TrimastGpuBroken}
      - eval_time: 7m
        alertname: TrimastGpuBroken
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a1, gpu: "1"}
            exp_annotations:
              summary: "GPU 1 of agent a1 takes no tasks. `trimast agents` says why."
              runbook_url: "docs/guides/runbook.md#trimastgpubroken"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_failure_tolerance{cluster="c", instance="h1"}', values: "1x5 0x15"}
      - {series: 'trimast_log_members{cluster="c", instance="h1"}', values: "3x20"}
      - {series: 'trimast_master_member_healthy{cluster="c", instance="h1", master="m3"}', values: "1x5 0x15"}
    alert_rule_test:
      - {eval_time: 6m, alertname: TrimastMasterDown}
      - {eval_time: 10m, alertname: TrimastQuorumAtRisk}
      - eval_time: 8m
        alertname: TrimastMasterDown
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, master: m3}
            exp_annotations:
              summary: "Master m3 of c is down, or does not keep up."
              runbook_url: "docs/guides/runbook.md#trimastmasterdown"
      - eval_time: 12m
        alertname: TrimastQuorumAtRisk
        exp_alerts:
          - exp_labels: {severity: page, cluster: c}
            exp_annotations:
              summary: "If one more master of c fails, quorum is lost."
              runbook_url: "docs/guides/runbook.md#trimastquorumatrisk"
  # The disks of two masters hang. The leader still has a quorum for its heartbeats.
  - interval: 1m
    input_series:
      - {series: 'trimast_log_has_leader{cluster="c", instance="h1"}', values: "1x20"}
      - {series: 'trimast_log_can_commit{cluster="c", instance="h1"}', values: "1x5 0x15"}
      - {series: 'trimast_master_member_healthy{cluster="c", instance="h1", master="m3"}', values: "1x5 0x15"}
      - series: 'trimast_master_member_impaired{cluster="c", instance="h1", master="m3", reason="disk_stalled"}'
        values: "0x5 1x15"
    alert_rule_test:
      - {eval_time: 5m, alertname: TrimastCannotCommit}
      - {eval_time: 5m, alertname: TrimastMasterImpaired}
      - {eval_time: 8m, alertname: TrimastMasterDown}
      - eval_time: 8m
        alertname: TrimastCannotCommit
        exp_alerts:
          - exp_labels: {severity: page, cluster: c}
            exp_annotations:
              summary: "c has a leader, but too few masters can write: nothing is launched."
              runbook_url: "docs/guides/runbook.md#trimastcannotcommit"
      - eval_time: 8m
        alertname: TrimastMasterImpaired
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, master: m3, reason: disk_stalled}
            exp_annotations:
              summary: "Master m3 of c runs, but is impaired: disk_stalled."
              runbook_url: "docs/guides/runbook.md#trimastmasterimpaired"
  # A spare cannot be promoted. Its scrapes do not hide that those of a voter fail.
  - interval: 1m
    input_series:
      - {series: 'trimast_master_autopilot_waiting{cluster="c", instance="h1", reason="changing"}', values: "1x5 0x9"}
      - {series: 'trimast_master_autopilot_waiting{cluster="c", instance="h1", reason="backoff"}', values: "0x5 1x9"}
      - {series: 'trimast_master_member_healthy{cluster="c", instance="h1", master="m1"}', values: "1x15"}
      - {series: 'trimast_master_member_healthy{cluster="c", instance="h1", master="m2"}', values: "1x15"}
      - {series: 'trimast_master_spare_healthy{cluster="c", instance="h1", master="m4"}', values: "1x15"}
      - {series: 'trimast_master_info{cluster="c", instance="h1", master="m1"}', values: "1x15"}
      - {series: 'trimast_master_info{cluster="c", instance="h4", master="m4"}', values: "1x15"}
    alert_rule_test:
      - {eval_time: 9m, alertname: TrimastAutopilotStuck}
      - {eval_time: 11m, alertname: TrimastMasterDown}
      - eval_time: 11m
        alertname: TrimastAutopilotStuck
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "The autopilot of c cannot complete a change of the voters."
              runbook_url: "docs/guides/runbook.md#trimastautopilotstuck"
      - eval_time: 11m
        alertname: TrimastScrapesFail
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, role: master}
            exp_annotations:
              summary: "Prometheus cannot scrape 1 masters of c that are running."
              runbook_url: "docs/guides/runbook.md#trimastscrapesfail"
  # A master was replaced, and Prometheus still has the old one as a target.
  - interval: 1m
    input_series:
      - {series: 'up{job="trimast", role="master", cluster="c", instance="h1"}', values: "1x20"}
      - {series: 'up{job="trimast", role="master", cluster="c", instance="h2"}', values: "1x20"}
      - {series: 'up{job="trimast", role="master", cluster="c", instance="old"}', values: "0x20"}
      - {series: 'trimast_master_member_healthy{cluster="c", instance="h1", master="m1"}', values: "1x20"}
      - {series: 'trimast_master_member_healthy{cluster="c", instance="h1", master="m2"}', values: "1x20"}
      - {series: 'trimast_master_info{cluster="c", instance="h1", master="m1"}', values: "1x20"}
      - {series: 'trimast_master_info{cluster="c", instance="h2", master="m2"}', values: "1x20"}
      - {series: 'trimast_master_failure_tolerance{cluster="c", instance="h1"}', values: "1x20"}
      - {series: 'trimast_log_members{cluster="c", instance="h1"}', values: "3x20"}
    alert_rule_test:
      - {eval_time: 15m, alertname: TrimastMasterDown}
      - {eval_time: 15m, alertname: TrimastQuorumAtRisk}
      - {eval_time: 15m, alertname: TrimastScrapesFail}
      - {eval_time: 15m, alertname: TrimastNoTargets}
  - interval: 1m
    input_series:
      - {series: 'trimast_master_member_healthy{cluster="c", instance="h1", master="m1"}', values: "1x20"}
      - {series: 'trimast_master_member_healthy{cluster="c", instance="h1", master="m2"}', values: "1x20"}
      - {series: 'trimast_master_info{cluster="c", instance="h1", master="m1"}', values: "1x20"}
    alert_rule_test:
      - {eval_time: 4m, alertname: TrimastScrapesFail}
      - eval_time: 6m
        alertname: TrimastScrapesFail
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, role: master}
            exp_annotations:
              summary: "Prometheus cannot scrape 1 masters of c that are running."
              runbook_url: "docs/guides/runbook.md#trimastscrapesfail"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_agents_connected{cluster="c", instance="h1"}', values: "3x20"}
      - {series: 'up{job="trimast", role="agent", cluster="c", instance="a1"}', values: "1x20"}
    alert_rule_test:
      - eval_time: 6m
        alertname: TrimastScrapesFail
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, role: agent}
            exp_annotations:
              summary: "Prometheus cannot scrape 2 agents of c that are running."
              runbook_url: "docs/guides/runbook.md#trimastscrapesfail"
  # A firewall hides the masters from Prometheus, but an agent is registered.
  - interval: 1m
    input_series:
      - {series: 'up{job="trimast", role="master", cluster="c", instance="h1"}', values: "0x20"}
      - {series: 'up{job="trimast", role="master", cluster="c", instance="h2"}', values: "0x20"}
      - {series: 'trimast_agent_link_up{cluster="c", instance="a1"}', values: "1x20"}
    alert_rule_test:
      - {eval_time: 6m, alertname: TrimastNoLeader}
      - eval_time: 6m
        alertname: TrimastScrapesFail
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, role: master}
            exp_annotations:
              summary: "Prometheus cannot scrape 2 masters of c that are running."
              runbook_url: "docs/guides/runbook.md#trimastscrapesfail"
  - interval: 1m
    input_series:
      - {series: 'up{job="trimast", role="master", cluster="c", instance="h1"}', values: "1x5 stale"}
      - {series: 'up{job="trimast", role="master", cluster="other", instance="h1"}', values: "1x20"}
    alert_rule_test:
      - {eval_time: 5m, alertname: TrimastNoTargets}
      - eval_time: 9m
        alertname: TrimastNoTargets
        exp_alerts:
          - exp_labels: {severity: page, cluster: c}
            exp_annotations:
              summary: "Prometheus has discovered no master: all are down, or they refuse its certificate."
              runbook_url: "docs/guides/runbook.md#trimastnotargets"
  # The loss of a single agent never pages.
  - interval: 1m
    input_series:
      - {series: 'trimast_master_agents{cluster="c", state="unreachable", instance="h1"}', values: "1x9"}
      - {series: 'trimast_master_agents{cluster="c", state="active", instance="h1"}', values: "2x9"}
      - {series: 'trimast_log_has_leader{cluster="c", instance="h1"}', values: "1x9"}
    alert_rule_test:
      - {eval_time: 5m, alertname: TrimastManyAgentsGone}
  - interval: 1m
    input_series:
      - {series: 'trimast_certificate_expiry_timestamp_seconds{cluster="c", role="master", instance="h1", certificate="own"}', values: "1209900x30"}
      - {series: 'trimast_certificate_expiry_timestamp_seconds{cluster="c", role="master", instance="h1", certificate="scraper"}', values: "1209900x30"}
      - {series: 'trimast_certificate_expiry_timestamp_seconds{cluster="c", role="master", instance="h1", certificate="authority"}', values: "2592300x30"}
      - {series: 'trimast_master_info{cluster="c", instance="h1", master="m1"}', values: "1x30"}
    alert_rule_test:
      - {eval_time: 4m, alertname: TrimastCertificateExpires}
      - {eval_time: 4m, alertname: TrimastAuthorityExpires}
      - {eval_time: 4m, alertname: TrimastScrapeCertificateExpires}
      - eval_time: 11m
        alertname: TrimastCertificateExpires
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, role: master, instance: h1, master: m1, certificate: own}
            exp_annotations:
              summary: "The certificate of master m1 expires in 13d 23h 54m 0s."
              runbook_url: "docs/guides/runbook.md#trimastcertificateexpires"
      - eval_time: 6m
        alertname: TrimastAuthorityExpires
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "The certificate authority of c expires in 29d 23h 59m 0s."
              runbook_url: "docs/guides/runbook.md#trimastauthorityexpires"
      - eval_time: 6m
        alertname: TrimastScrapeCertificateExpires
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "The certificate with which Prometheus scrapes c expires in 13d 23h 59m 0s."
              runbook_url: "docs/guides/runbook.md#trimastscrapecertificateexpires"
      - {eval_time: 20m, alertname: TrimastExpiryImminent}
  - interval: 1m
    input_series:
      - {series: 'trimast_certificate_expiry_timestamp_seconds{cluster="c", instance="h1", certificate="agent_token"}', values: "259500x30"}
      - {series: 'trimast_certificate_expiry_timestamp_seconds{cluster="c", instance="h1", certificate="own"}', values: "259500x30"}
      - {series: 'trimast_certificate_expiry_timestamp_seconds{cluster="c", instance="h1", certificate="scraper"}', values: "259500x30"}
      - {series: 'trimast_certificate_expiry_timestamp_seconds{cluster="d", instance="h1", certificate="authority"}', values: "605100x30"}
      - {series: 'trimast_certificate_expiry_timestamp_seconds{cluster="d", instance="h1", certificate="own"}', values: "259500x30"}
    alert_rule_test:
      - {eval_time: 9m, alertname: TrimastExpiryImminent}
      - eval_time: 11m
        alertname: TrimastAgentTokenExpires
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "A token with which agents join c expires in 2d 23h 54m 0s."
              runbook_url: "docs/guides/runbook.md#trimastagenttokenexpires"
      - eval_time: 11m
        alertname: TrimastExpiryImminent
        exp_alerts:
          - exp_labels: {severity: page, cluster: c, certificate: agent_token}
            exp_annotations:
              summary: "A credential of c (agent_token) expires in 2d 23h 54m 0s."
              runbook_url: "docs/guides/runbook.md#trimastexpiryimminent"
          - exp_labels: {severity: page, cluster: c, certificate: own}
            exp_annotations:
              summary: "A credential of c (own) expires in 2d 23h 54m 0s."
              runbook_url: "docs/guides/runbook.md#trimastexpiryimminent"
          - exp_labels: {severity: page, cluster: c, certificate: scraper}
            exp_annotations:
              summary: "A credential of c (scraper) expires in 2d 23h 54m 0s."
              runbook_url: "docs/guides/runbook.md#trimastexpiryimminent"
          - exp_labels: {severity: page, cluster: d, certificate: authority}
            exp_annotations:
              summary: "A credential of d (authority) expires in 6d 23h 54m 0s."
              runbook_url: "docs/guides/runbook.md#trimastexpiryimminent"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_drill_failed{cluster="c", instance="h1"}', values: "0x4 1x10 0x20"}
      - {series: 'trimast_master_drill_overdue{cluster="c", instance="h1"}', values: "0x4 1x10 0x20"}
      - {series: 'trimast_master_orders_not_sent_total{cluster="c", instance="h1"}', values: "0x4 1x30"}
      - {series: 'trimast_master_service_instances_missing{cluster="c", instance="h1", name="db", owner="ann"}', values: "1x14 stale"}
      - {series: 'trimast_log_has_leader{cluster="c", instance="h1"}', values: "1x35"}
      - {series: 'trimast_master_leading{cluster="c", instance="h1"}', values: "1x35"}
    alert_rule_test:
      - {eval_time: 3m, alertname: TrimastDrillFailed}
      - eval_time: 8m
        alertname: TrimastDrillFailed
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "A drill of c has failed, and no further one is scheduled."
              runbook_url: "docs/guides/runbook.md#trimastdrillfailed"
      - {eval_time: 30m, alertname: TrimastDrillFailed}
      - {eval_time: 3m, alertname: TrimastDrillOverdue}
      - eval_time: 8m
        alertname: TrimastDrillOverdue
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "A scheduled drill of c is overdue."
              runbook_url: "docs/guides/runbook.md#trimastdrilloverdue"
      - {eval_time: 30m, alertname: TrimastDrillOverdue}
      - {eval_time: 3m, alertname: TrimastOrdersNotSent}
      - eval_time: 8m
        alertname: TrimastOrdersNotSent
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "The leader of c cannot send some orders to its agents."
              runbook_url: "docs/guides/runbook.md#trimastordersnotsent"
      - {eval_time: 30m, alertname: TrimastOrdersNotSent}
      - {eval_time: 3m, alertname: TrimastServiceLacksInstances}
      - eval_time: 8m
        alertname: TrimastServiceLacksInstances
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, name: db, owner: ann}
            exp_annotations:
              summary: "Service db of c has fewer instances than are wanted."
              runbook_url: "docs/guides/runbook.md#trimastservicelacksinstances"
      - {eval_time: 30m, alertname: TrimastServiceLacksInstances}
  - interval: 1m
    input_series:
      - {series: 'trimast_master_job_failing{cluster="c", instance="h1", name="web", owner="ann", kind="crash_loop"}', values: "1x20"}
      - {series: 'trimast_master_job_failing{cluster="c", instance="h1", name="api", owner="ann", kind="update"}', values: "1x20"}
      - {series: 'trimast_master_job_failing{cluster="c", instance="h1", name="report", owner="ann", kind="cron"}', values: "1x20"}
      - {series: 'trimast_master_job_failing{cluster="c", instance="h1", name="sync", owner="ann", kind="cron_skipped"}', values: "1x20"}
      - {series: 'trimast_log_has_leader{cluster="c", instance="h1"}', values: "1x20"}
    alert_rule_test:
      - {eval_time: 5m, alertname: TrimastServiceCrashLoops}
      - eval_time: 7m
        alertname: TrimastServiceCrashLoops
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, name: web, owner: ann}
            exp_annotations:
              summary: "Service web of c keeps crashing."
              runbook_url: "docs/guides/runbook.md#trimastservicecrashloops"
      - eval_time: 2m
        alertname: TrimastServiceUpdateFailed
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, name: api, owner: ann}
            exp_annotations:
              summary: "The rolling update of service api of c has failed."
              runbook_url: "docs/guides/runbook.md#trimastserviceupdatefailed"
      - eval_time: 2m
        alertname: TrimastCronJobFails
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, name: report, owner: ann}
            exp_annotations:
              summary: "The last run of cron job report of c has failed."
              runbook_url: "docs/guides/runbook.md#trimastcronjobfails"
      - eval_time: 2m
        alertname: TrimastCronJobSkipsRuns
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, name: sync, owner: ann}
            exp_annotations:
              summary: "Cron job sync of c has skipped several runs in a row."
              runbook_url: "docs/guides/runbook.md#trimastcronjobskipsruns"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_agents_unavailable{cluster="c", instance="h1", reason="unhealthy"}', values: "2x10"}
    alert_rule_test:
      - {eval_time: 4m, alertname: TrimastAgentUnhealthy}
      - eval_time: 6m
        alertname: TrimastAgentUnhealthy
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "The health check fails on 2 agents of c."
              runbook_url: "docs/guides/runbook.md#trimastagentunhealthy"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_open_files_short{cluster="c", instance="h1"}', values: "0x2 1x5"}
      - {series: 'trimast_master_info{cluster="c", instance="h1", master="m1"}', values: "1x8"}
    alert_rule_test:
      - {eval_time: 2m, alertname: TrimastOpenFilesShort}
      - eval_time: 5m
        alertname: TrimastOpenFilesShort
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, instance: h1, master: m1}
            exp_annotations:
              summary: "Master m1 is running out of file descriptors."
              runbook_url: "docs/guides/runbook.md#trimastopenfilesshort"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_backup_only_local{cluster="c", instance="h1"}', values: "1x65"}
      - {series: 'trimast_log_has_leader{cluster="c", instance="h1"}', values: "1x65"}
    alert_rule_test:
      - {eval_time: 59m, alertname: TrimastBackupsOnlyLocal}
      - eval_time: 62m
        alertname: TrimastBackupsOnlyLocal
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "The last backup of c is only on the disk of a master."
              runbook_url: "docs/guides/runbook.md#trimastbackupsonlylocal"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_backup_failing{cluster="c", instance="h1"}', values: "1x20"}
      - {series: 'trimast_master_restore_hold{cluster="c", instance="h1"}', values: "1x20"}
      - {series: 'trimast_log_has_leader{cluster="c", instance="h1"}', values: "1x20"}
    alert_rule_test:
      - {eval_time: 4m, alertname: TrimastBackupsFail}
      - eval_time: 6m
        alertname: TrimastBackupsFail
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "The scheduled backups of c fail."
              runbook_url: "docs/guides/runbook.md#trimastbackupsfail"
      - eval_time: 6m
        alertname: TrimastRestoreOnHold
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "c was restored from a backup, and its work is still on hold."
              runbook_url: "docs/guides/runbook.md#trimastrestoreonhold"
  - interval: 1m
    input_series:
      - {series: 'trimast_master_agents_foreign{cluster="c", instance="h1"}', values: "2x20"}
    alert_rule_test:
      - {eval_time: 1m, alertname: TrimastForeignAgents}
      - eval_time: 4m
        alertname: TrimastForeignAgents
        exp_alerts:
          - exp_labels: {severity: page, cluster: c}
            exp_annotations:
              summary: "Agents of another cluster connect to c. Its masters may have lost their data."
              runbook_url: "docs/guides/runbook.md#trimastforeignagents"
  # The leader is hidden from minute 4 to 20. Only it knows of stalled agents.
  - interval: 1m
    input_series:
      - {series: 'up{job="trimast", role="master", cluster="c", instance="h1"}', values: "1x3 0x15 1x5"}
      - {series: 'trimast_master_leading{cluster="c", instance="h1"}', values: "1x3 stale _x15 1x5"}
      - {series: 'trimast_master_agents_stalled{cluster="c", instance="h1"}', values: "2x3 stale _x15 0x5"}
      - {series: 'trimast_master_registration_backlog{cluster="c", instance="h1"}', values: "9x3 stale"}
      - {series: 'trimast_master_agents_stalled{cluster="c", instance="h2"}', values: "0x25"}
      - {series: 'trimast_log_has_leader{cluster="c", instance="h2"}', values: "1x25"}
    alert_rule_test:
      - eval_time: 19m
        alertname: TrimastLeaderNotScraped
        exp_alerts:
          - exp_labels: {severity: page, cluster: c}
            exp_annotations:
              summary: "Prometheus cannot scrape the leader of c, so some alerts cannot fire or resolve."
              runbook_url: "docs/guides/runbook.md#trimastleadernotscraped"
      - eval_time: 19m
        alertname: TrimastAgentStalled
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c}
            exp_annotations:
              summary: "2 agents of c are connected, but cannot start tasks."
              runbook_url: "docs/guides/runbook.md#trimastagentstalled"
      # This one was only pending.
      - {eval_time: 19m, alertname: TrimastRegistrationBacklog}
      - {eval_time: 22m, alertname: TrimastAgentStalled}
      - {eval_time: 22m, alertname: TrimastLeaderNotScraped}
  # A master with a problem cannot be scraped from minute 3 on. It is removed in minute 10, but stays a target.
  - interval: 15s
    input_series:
      - {series: 'up{job="trimast", role="master", cluster="c", instance="h2"}', values: "1x11 0x40"}
      - {series: 'trimast_master_open_files_short{cluster="c", instance="h2"}', values: "1x11 stale"}
      - {series: 'trimast_master_info{cluster="c", instance="h2", master="m2"}', values: "1x11 stale"}
      - {series: 'trimast_master_leading{cluster="c", instance="h1"}', values: "1x50"}
      - {series: 'trimast_master_member_healthy{cluster="c", instance="h1", master="m2"}', values: "1x39 stale"}
    alert_rule_test:
      - eval_time: 9m
        alertname: TrimastOpenFilesShort
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, instance: h2, master: m2}
            exp_annotations:
              summary: "Master m2 is running out of file descriptors."
              runbook_url: "docs/guides/runbook.md#trimastopenfilesshort"
      - {eval_time: 11m, alertname: TrimastOpenFilesShort}
  # A burst, as at a reboot, stays in the window of a quantile for five minutes after it has ended.
  - interval: 15s
    input_series:
      - {series: 'trimast_event_loop_late_seconds_bucket{cluster="c", role="master", instance="h1", le="0.25"}', values: "0x4 150+150x60"}
      - {series: 'trimast_event_loop_late_seconds_bucket{cluster="c", role="master", instance="h1", le="0.5"}', values: "0+40x4 310+150x60"}
      - {series: 'trimast_event_loop_late_seconds_bucket{cluster="c", role="master", instance="h1", le="+Inf"}', values: "0+40x4 310+150x60"}
      - {series: 'trimast_log_sync_duration_seconds_bucket{cluster="c", instance="h1", le="0.1"}', values: "0x4 150+150x60"}
      - {series: 'trimast_log_sync_duration_seconds_bucket{cluster="c", instance="h1", le="0.5"}', values: "0+40x4 310+150x60"}
      - {series: 'trimast_log_sync_duration_seconds_bucket{cluster="c", instance="h1", le="+Inf"}', values: "0+40x4 310+150x60"}
      - {series: 'trimast_master_info{cluster="c", instance="h1", master="m1"}', values: "1x65"}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname=~"TrimastEventLoopLate|TrimastSlowDisk", alertstate="firing"}[15m])
        eval_time: 15m
        exp_samples: []

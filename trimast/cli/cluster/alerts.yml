# Alerts. rules_test.yml shows when each one fires, docs/runbook.md what to do about it.
#
# page: needs an operator at once, also at night. ticket: can wait until the next working day.
groups:
  - name: trimast-masters
    rules:
      - alert: TrimastNoLeader
        expr: >
          max by (cluster) (trimast_log_has_leader) == 0
          or sum by (cluster) (up{job="trimast", role="master"}) == 0
        for: 15s
        labels: {severity: page}
        annotations:
          summary: "No master of {{ $labels.cluster }} leads: nothing is launched. Running tasks continue."
      - alert: TrimastTwoLeaders
        expr: sum by (cluster) (trimast_master_leading) > 1
        for: 15s
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} masters of {{ $labels.cluster }} claim to be the leader."
      - alert: TrimastQuorumAtRisk
        expr: >
          sum by (cluster) (up{job="trimast", role="master"})
          <= floor(max by (cluster) (trimast_log_members) / 2) + 1
          and max by (cluster) (trimast_log_members) > 1
          or sum by (cluster) (up{job="trimast", role="master"}) == 0
          and count by (cluster) (up{job="trimast", role="master"}) > 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.cluster }} has {{ $value }} masters left: quorum is lost, or one more failure loses it."
      - alert: TrimastMasterDown
        expr: up{job="trimast", role="master"} == 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Master {{ $labels.instance }} is down."
      - alert: TrimastStateDiverged
        expr: max by (cluster, master) (trimast_log_state_is_wrong) == 1
        labels: {severity: page}
        annotations:
          summary: "Master {{ $labels.master }} of {{ $labels.cluster }} has diverged from the majority."
      - alert: TrimastStateDisputed
        expr: >
          sum by (cluster) (increase(trimast_log_state_digests_mismatched_total[1h])) > 0
          unless max by (cluster) (max_over_time(trimast_log_state_is_wrong[70m])) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Two masters of {{ $labels.cluster }} have different states, and no majority can break the tie."
      - alert: TrimastInternalErrors
        expr: sum by (cluster, instance) (increase(trimast_master_internal_errors_total[10m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "Master {{ $labels.instance }} hit an internal error {{ $value | printf \"%.0f\" }} times in ten minutes."
      - alert: TrimastLeadershipFlaps
        # Each change of the set of masters ends with an election.
        expr: >
          max by (cluster) (increase(trimast_log_leader_changes_total[30m])
          - changes(trimast_log_configuration[30m])) > 4
        labels: {severity: ticket}
        annotations:
          summary: "The leader of {{ $labels.cluster }} changed {{ $value | printf \"%.0f\" }} times in half an hour."
      - alert: TrimastFollowerBehind
        expr: trimast_log_entries_behind > 1000
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Master {{ $labels.instance }} is {{ $value }} log entries behind."
      - alert: TrimastSlowDisk
        expr: >
          histogram_quantile(0.99, sum by (le, cluster, instance)
          (rate(trimast_log_sync_duration_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Master {{ $labels.instance }} waits {{ $value | humanizeDuration }} for its disk."
      - alert: TrimastMasterDiskNearlyFull
        expr: trimast_log_disk_free_bytes < 512 * 1024 * 1024
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Master {{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left."
      - alert: TrimastSnapshotsFail
        expr: increase(trimast_log_snapshots_failed_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "Master {{ $labels.instance }} cannot write snapshots, and its log grows."
      - alert: TrimastCertificateExpires
        expr: trimast_raft_link_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "The certificate of master {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
      - alert: TrimastUnknownPeers
        # Masters that wait to be added, and removed ones, connect too.
        expr: >
          sum by (cluster, instance) (increase(
          trimast_raft_link_frames_rejected_total{cause!~"not_a_member|refused_by_peer"}[10m])) > 5
        labels: {severity: ticket}
        annotations:
          summary: "A process that is not a master of this cluster connects to the Raft port of {{ $labels.instance }}."
      - alert: TrimastBackupTooOld
        expr: >
          time() - max by (cluster) (max_over_time(trimast_master_last_backup_timestamp_seconds[7d]))
          > 2 * 86400
          and time() - min by (cluster) (process_start_time_seconds{job="trimast", role="master"})
          > 2 * 86400
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.cluster }} has had no backup for more than two days."
  - name: trimast-agents
    rules:
      - alert: TrimastAgentUnreachable
        expr: max by (cluster) (trimast_master_agents{state="unreachable"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} agents of {{ $labels.cluster }} are unreachable, and so are their tasks."
      - alert: TrimastManyAgentsGone
        expr: >
          max by (cluster) (trimast_master_agents{state="unreachable"})
          / sum by (cluster) (max by (cluster, state) (trimast_master_agents{state!="retired"})) > 0.1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the agents of {{ $labels.cluster }} are unreachable."
      - alert: TrimastAgentCutOff
        expr: trimast_agent_link_up == 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Agent {{ $labels.instance }} runs, but is not registered with a leader."
      - alert: TrimastLauncherDown
        expr: trimast_agent_launcher_up == 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Agent {{ $labels.instance }} has no launcher, and starts no tasks."
      - alert: TrimastGpuBroken
        expr: trimast_agent_gpu_broken == 1
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "GPU {{ $labels.gpu }} of agent {{ $labels.instance }} takes no tasks. `trimast agents` says why."
      - alert: TrimastReportsStuck
        expr: >
          trimast_agent_reports_unacknowledged > 0
          and increase(trimast_agent_reports_taken_total[10m]) == 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "No master acknowledges the {{ $value }} task reports of agent {{ $labels.instance }}."
  - name: trimast-cluster
    rules:
      - alert: TrimastTasksLost
        expr: >
          sum by (cluster)
          (increase(trimast_master_tasks_ended_total{state=~"lost|gone|dropped"}[10m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.cluster }} lost {{ $value | printf \"%.0f\" }} tasks in ten minutes."
      - alert: TrimastJobsWaitTooLong
        expr: max by (cluster) (trimast_master_job_wait_seconds) > 3600
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "A job of {{ $labels.cluster }} has been waiting for {{ $value | humanizeDuration }}."
      - alert: TrimastDiskFillsUp
        expr: >
          predict_linear(trimast_log_disk_free_bytes[1h], 4 * 3600) < 0
          or predict_linear(trimast_agent_disk_free_bytes[1h], 4 * 3600) < 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The disk of {{ $labels.role }} {{ $labels.instance }} will be full in less than four hours."
      - alert: TrimastEventLoopLate
        expr: >
          histogram_quantile(0.99, sum by (le, cluster, role, instance)
          (rate(trimast_event_loop_late_seconds_bucket[5m]))) > 0.25
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The {{ $labels.role }} {{ $labels.instance }} reacts {{ $value | humanizeDuration }} late."
      - alert: TrimastClockWrong
        # The timestamp is that of Prometheus.
        expr: abs(trimast_clock_seconds - timestamp(trimast_clock_seconds)) > 30
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "The clock of {{ $labels.role }} {{ $labels.instance }} is wrong by {{ $value | humanizeDuration }}."
      - alert: TrimastMixedVersions
        expr: count by (cluster) (count by (cluster, version) (trimast_build_info)) > 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.cluster }} runs {{ $value }} versions."

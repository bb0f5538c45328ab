# Alerts. rules_test.yml shows when each one fires, docs/runbook.md what to do about it.
#
# page: needs an operator at once, also at night. ticket: can wait until the next working day.
groups:
  - name: trimast-masters
    rules:
      - alert: TrimastNoLeader
        # If Prometheus reaches no master, a registered agent proves that one leads.
        expr: >
          max by (cluster) (trimast_log_has_leader) == 0
          or max by (cluster) (up{job="trimast", role="master"}) == 0
          unless max by (cluster) (trimast_agent_link_up) == 1
        for: 15s
        labels: {severity: page}
        annotations:
          summary: "No master of {{ $labels.cluster }} leads: nothing is launched. Running tasks continue."
          runbook_url: "docs/runbook.md#trimastnoleader"
      - alert: TrimastCannotCommit
        expr: >
          max by (cluster) (trimast_log_can_commit) == 0
          and max by (cluster) (trimast_log_has_leader) == 1
        for: 15s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.cluster }} has a leader, but too few masters can write: nothing is launched."
          runbook_url: "docs/runbook.md#trimastcannotcommit"
      - alert: TrimastNoTargets
        expr: >
          absent(up{job="trimast", role="master"})
          or count by (cluster) (max_over_time(up{job="trimast", role="master"}[1h]))
          unless count by (cluster) (up{job="trimast", role="master"})
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Prometheus has discovered no master: all are down, or they refuse its certificate."
          runbook_url: "docs/runbook.md#trimastnotargets"
      - alert: TrimastTwoLeaders
        expr: sum by (cluster) (trimast_master_leading) > 1
        for: 15s
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} masters of {{ $labels.cluster }} claim to be the leader."
          runbook_url: "docs/runbook.md#trimasttwoleaders"
      - alert: TrimastQuorumAtRisk
        # A restart takes less than five minutes, so a rolling upgrade does not page.
        expr: >
          min by (cluster) (trimast_master_failure_tolerance) == 0
          and max by (cluster) (trimast_log_members) > 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "If one more master of {{ $labels.cluster }} fails, quorum is lost."
          runbook_url: "docs/runbook.md#trimastquorumatrisk"
      - alert: TrimastMasterDown
        # This is the leader's view. Prometheus may still have masters that were replaced as targets.
        expr: >
          max by (cluster, master) (trimast_master_member_healthy) == 0
          unless max by (cluster, master) (trimast_master_member_impaired) == 1
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Master {{ $labels.master }} of {{ $labels.cluster }} is down, or does not keep up."
          runbook_url: "docs/runbook.md#trimastmasterdown"
      - alert: TrimastMasterImpaired
        # A full disk has its own alert, which fires earlier.
        expr: max by (cluster, master, reason) (trimast_master_member_impaired{reason!="disk_full"}) == 1
        for: 30s
        labels: {severity: ticket}
        annotations:
          summary: "Master {{ $labels.master }} of {{ $labels.cluster }} runs, but is impaired: {{ $labels.reason }}."
          runbook_url: "docs/runbook.md#trimastmasterimpaired"
      - alert: TrimastScrapesFail
        expr: >
          label_replace(sum by (cluster) (max by (cluster, master) (trimast_master_member_healthy))
          - count by (cluster) (trimast_master_info), "role", "master", "", "") > 0
          or label_replace(max by (cluster) (trimast_master_agents_connected)
          - sum by (cluster) (up{job="trimast", role="agent"}), "role", "agent", "", "") > 0
          or label_replace(max by (cluster) (trimast_master_agents_connected)
          unless count by (cluster) (up{job="trimast", role="agent"}), "role", "agent", "", "") > 0
          or count by (cluster, role) (up{job="trimast", role="master"})
          unless on (cluster) trimast_master_info and on (cluster) trimast_agent_link_up == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Prometheus cannot scrape {{ $value }} {{ $labels.role }}s of {{ $labels.cluster }} that are running."
          runbook_url: "docs/runbook.md#trimastscrapesfail"
      - alert: TrimastStateDiverged
        expr: max by (cluster, master) (trimast_log_state_is_wrong) == 1
        labels: {severity: page}
        annotations:
          summary: "Master {{ $labels.master }} of {{ $labels.cluster }} has diverged from the majority."
          runbook_url: "docs/runbook.md#trimaststatediverged"
      - alert: TrimastStateDisputed
        expr: >
          sum by (cluster) (increase(trimast_log_state_digests_mismatched_total[1h])) > 0
          unless max by (cluster) (max_over_time(trimast_log_state_is_wrong[70m])) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Two masters of {{ $labels.cluster }} have different states, and no majority can break the tie."
          runbook_url: "docs/runbook.md#trimaststatedisputed"
      - alert: TrimastInternalErrors
        expr: >
          (sum by (cluster, instance) (increase(trimast_master_internal_errors_total[10m])) > 0)
          * on (cluster, instance) group_left (master) trimast_master_info
        labels: {severity: ticket}
        annotations:
          summary: "Master {{ $labels.master }} hit an internal error {{ $value | printf \"%.0f\" }} times in ten minutes."
          runbook_url: "docs/runbook.md#trimastinternalerrors"
      - alert: TrimastLeadershipFlaps
        # Transfers and drills are planned.
        expr: >
          max by (cluster) (sum without (cause)
          (increase(trimast_master_leader_changes_total{cause=~"failure|impairment"}[30m]))) > 4
        labels: {severity: ticket}
        annotations:
          summary: "The leader of {{ $labels.cluster }} failed {{ $value | printf \"%.0f\" }} times in half an hour."
          runbook_url: "docs/runbook.md#trimastleadershipflaps"
      - alert: TrimastFollowerBehind
        expr: >
          (trimast_log_entries_behind > 1000)
          * on (cluster, instance) group_left (master) trimast_master_info
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Master {{ $labels.master }} is {{ $value }} log entries behind."
          runbook_url: "docs/runbook.md#trimastfollowerbehind"
      - alert: TrimastSlowDisk
        expr: >
          (histogram_quantile(0.99, sum by (le, cluster, instance)
          (rate(trimast_log_sync_duration_seconds_bucket[5m]))) > 0.1)
          * on (cluster, instance) group_left (master) trimast_master_info
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Master {{ $labels.master }} waits {{ $value | humanizeDuration }} for its disk."
          runbook_url: "docs/runbook.md#trimastslowdisk"
      - alert: TrimastMasterDiskNearlyFull
        expr: >
          (trimast_log_disk_free_bytes < 512 * 1024 * 1024)
          * on (cluster, instance) group_left (master) trimast_master_info
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Master {{ $labels.master }} has {{ $value | humanize1024 }}B of disk left."
          runbook_url: "docs/runbook.md#trimastmasterdisknearlyfull"
      - alert: TrimastOpenFilesShort
        expr: >
          (trimast_master_open_files_short == 1)
          * on (cluster, instance) group_left (master) trimast_master_info
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Master {{ $labels.master }} is running out of file descriptors."
          runbook_url: "docs/runbook.md#trimastopenfilesshort"
      - alert: TrimastSnapshotsFail
        expr: >
          (increase(trimast_log_snapshots_failed_total[1h]) > 0)
          * on (cluster, instance) group_left (master) trimast_master_info
        labels: {severity: ticket}
        annotations:
          summary: "Master {{ $labels.master }} cannot write snapshots, and its log grows."
          runbook_url: "docs/runbook.md#trimastsnapshotsfail"
      - alert: TrimastUnknownPeers
        # Masters that wait to be added, and removed ones, connect too.
        expr: >
          (sum by (cluster, instance) (increase(
          trimast_raft_link_frames_rejected_total{cause!~"not_a_member|refused_by_peer"}[10m])) > 5)
          * on (cluster, instance) group_left (master) trimast_master_info
        labels: {severity: ticket}
        annotations:
          summary: "A process that is not a master of this cluster connects to the Raft port of {{ $labels.master }}."
          runbook_url: "docs/runbook.md#trimastunknownpeers"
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
          runbook_url: "docs/runbook.md#trimastbackuptooold"
      - alert: TrimastBackupsFail
        expr: >
          max by (cluster) (trimast_master_backup_failing
          and on (cluster, instance) trimast_log_has_leader == 1) == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The scheduled backups of {{ $labels.cluster }} fail."
          runbook_url: "docs/runbook.md#trimastbackupsfail"
      - record: trimast:problem
        labels: {alertname: TrimastBackupsOnlyLocal}
        expr: >
          max by (cluster) (trimast_master_backup_only_local
          and on (cluster, instance) trimast_log_has_leader == 1) == 1
      - alert: TrimastBackupsOnlyLocal
        expr: trimast:problem{alertname="TrimastBackupsOnlyLocal"} or trimast:held{alertname="TrimastBackupsOnlyLocal"}
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "The last backup of {{ $labels.cluster }} is only on the disk of a master."
          runbook_url: "docs/runbook.md#trimastbackupsonlylocal"
      - alert: TrimastRestoreOnHold
        expr: >
          max by (cluster) (trimast_master_restore_hold
          and on (cluster, instance) trimast_log_has_leader == 1) == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.cluster }} was restored from a backup, and its work is still on hold."
          runbook_url: "docs/runbook.md#trimastrestoreonhold"
  - name: trimast-agents
    rules:
      - alert: TrimastAgentUnreachable
        # A master without a leader has an outdated registry.
        expr: >
          max by (cluster) (trimast_master_agents{state="unreachable"}
          and on (cluster, instance) trimast_log_has_leader == 1) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} agents of {{ $labels.cluster }} are unreachable, and so are their tasks."
          runbook_url: "docs/runbook.md#trimastagentunreachable"
      - alert: TrimastManyAgentsGone
        expr: >
          (max by (cluster) (trimast_master_agents{state="unreachable"}
          and on (cluster, instance) trimast_log_has_leader == 1) > 1)
          / sum by (cluster) (max by (cluster, state) (trimast_master_agents{state!="retired"})) > 0.1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the agents of {{ $labels.cluster }} are unreachable."
          runbook_url: "docs/runbook.md#trimastmanyagentsgone"
      - alert: TrimastAgentStopped
        # A reboot takes less time.
        expr: >
          max by (cluster) (trimast_master_agents{state="stopped"}
          and on (cluster, instance) trimast_log_has_leader == 1) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} agents of {{ $labels.cluster }} were shut down, and have not returned."
          runbook_url: "docs/runbook.md#trimastagentstopped"
      - alert: TrimastResultsLost
        expr: max by (cluster) (trimast_master_jobs_with_lost_results) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} finished jobs of {{ $labels.cluster }} have lost results."
          runbook_url: "docs/runbook.md#trimastresultslost"
      - alert: TrimastBrakeEngaged
        # The only agent of a cluster is left to TrimastAgentUnreachable.
        expr: >
          max by (cluster) (trimast_master_agents_unresponsive
          and on (cluster, instance) trimast_master_brake_engaged == 1) > 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} agents of {{ $labels.cluster }} are unresponsive, and their tasks are not replaced."
          runbook_url: "docs/runbook.md#trimastbrakeengaged"
      - alert: TrimastPoolPaused
        expr: max by (cluster, pool) (trimast_master_pool_paused) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Pool {{ $labels.pool }} of {{ $labels.cluster }} is paused, because its machines fail."
          runbook_url: "docs/runbook.md#trimastpoolpaused"
      - alert: TrimastRegistrationBacklog
        expr: max by (cluster) (trimast_master_registration_backlog) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} agents of {{ $labels.cluster }} wait for the leader to register them."
          runbook_url: "docs/runbook.md#trimastregistrationbacklog"
      - alert: TrimastLeaderOverloaded
        expr: >
          max by (cluster) (rate(trimast_master_deadlines_paused_seconds_total[5m])
          and on (cluster, instance) trimast_master_leading == 1) > 0.5
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The leader of {{ $labels.cluster }} is overloaded, and detects lost machines late."
          runbook_url: "docs/runbook.md#trimastleaderoverloaded"
      - alert: TrimastAgentStalled
        expr: max by (cluster) (trimast_master_agents_stalled) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} agents of {{ $labels.cluster }} are connected, but cannot start tasks."
          runbook_url: "docs/runbook.md#trimastagentstalled"
      - alert: TrimastAgentCutOff
        expr: >
          trimast_agent_link_up == 0 and on (cluster) trimast_master_leading == 1
          unless on (cluster) trimast_master_registration_backlog > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Agent {{ $labels.instance }} runs, but is not registered with a leader."
          runbook_url: "docs/runbook.md#trimastagentcutoff"
      - alert: TrimastLauncherDown
        expr: trimast_agent_launcher_up == 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Agent {{ $labels.instance }} has no launcher, and starts no tasks."
          runbook_url: "docs/runbook.md#trimastlauncherdown"
      - alert: TrimastGpuBroken
        expr: trimast_agent_gpu_broken == 1
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "GPU {{ $labels.gpu }} of agent {{ $labels.instance }} takes no tasks. `trimast agents` says why."
          runbook_url: "docs/runbook.md#trimastgpubroken"
      - alert: TrimastReportsStuck
        expr: >
          trimast_agent_reports_unacknowledged > 0
          and increase(trimast_agent_reports_taken_total[10m]) == 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "No master acknowledges the {{ $value }} task reports of agent {{ $labels.instance }}."
          runbook_url: "docs/runbook.md#trimastreportsstuck"
  - name: trimast-cluster
    rules:
      # 1 for each process. Masters have their id in the label `master`, which alerts copy.
      - record: trimast:process:info
        expr: >
          max by (cluster, instance, master) (trimast_master_info
          or on (cluster, instance) trimast_build_info)
      - alert: TrimastTasksLost
        expr: >
          sum by (cluster)
          (increase(trimast_master_tasks_ended_total{state=~"lost|gone|dropped"}[10m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.cluster }} lost {{ $value | printf \"%.0f\" }} tasks in ten minutes."
          runbook_url: "docs/runbook.md#trimasttaskslost"
      - alert: TrimastJobsWaitTooLong
        expr: >
          max by (cluster) (trimast_master_job_wait_seconds
          and on (cluster, instance) trimast_log_has_leader == 1) > 3600
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "A job of {{ $labels.cluster }} has been waiting for {{ $value | humanizeDuration }}."
          runbook_url: "docs/runbook.md#trimastjobswaittoolong"
      - alert: TrimastServiceCrashLoops
        # An instance that has recovered leaves its crash loop after five minutes.
        expr: >
          max by (cluster, name, owner) (trimast_master_job_failing{kind="crash_loop"}
          and on (cluster, instance) trimast_log_has_leader == 1)
        for: 6m
        labels: {severity: ticket}
        annotations:
          summary: "Service {{ $labels.name }} of {{ $labels.cluster }} keeps crashing."
          runbook_url: "docs/runbook.md#trimastservicecrashloops"
      - alert: TrimastServiceUpdateFailed
        expr: >
          max by (cluster, name, owner) (trimast_master_job_failing{kind="update"}
          and on (cluster, instance) trimast_log_has_leader == 1)
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "The rolling update of service {{ $labels.name }} of {{ $labels.cluster }} has failed."
          runbook_url: "docs/runbook.md#trimastserviceupdatefailed"
      - alert: TrimastCronJobFails
        expr: >
          max by (cluster, name, owner) (trimast_master_job_failing{kind="cron"}
          and on (cluster, instance) trimast_log_has_leader == 1)
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "The last run of cron job {{ $labels.name }} of {{ $labels.cluster }} has failed."
          runbook_url: "docs/runbook.md#trimastcronjobfails"
      - alert: TrimastCertificateExpires
        expr: >
          (trimast_certificate_expiry_timestamp_seconds{certificate="own"} - time() < 14 * 86400)
          * on (cluster, instance) group_left (master) trimast:process:info
          unless on (cluster) trimast_certificate_expiry_timestamp_seconds{certificate="authority"} - time() < 14 * 86400
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The certificate of {{ $labels.role }} {{ or $labels.master $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook_url: "docs/runbook.md#trimastcertificateexpires"
      - alert: TrimastAuthorityExpires
        expr: >
          min by (cluster) (trimast_certificate_expiry_timestamp_seconds{certificate="authority"})
          - time() < 30 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "The certificate authority of {{ $labels.cluster }} expires in {{ $value | humanizeDuration }}."
          runbook_url: "docs/runbook.md#trimastauthorityexpires"
      - alert: TrimastScrapeCertificateExpires
        expr: >
          min by (cluster) (trimast_certificate_expiry_timestamp_seconds{certificate="scraper"})
          - time() < 14 * 86400
          unless on (cluster) trimast_certificate_expiry_timestamp_seconds{certificate="authority"} - time() < 14 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "The certificate with which Prometheus scrapes {{ $labels.cluster }} expires in {{ $value | humanizeDuration }}."
          runbook_url: "docs/runbook.md#trimastscrapecertificateexpires"
      - alert: TrimastDiskFillsUp
        expr: >
          (predict_linear(trimast_log_disk_free_bytes[1h], 4 * 3600) < 0
          or predict_linear(trimast_agent_disk_free_bytes[1h], 4 * 3600) < 0)
          * on (cluster, instance) group_left (master) trimast:process:info
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The disk of {{ $labels.role }} {{ or $labels.master $labels.instance }} will be full in less than four hours."
          runbook_url: "docs/runbook.md#trimastdiskfillsup"
      - alert: TrimastEventLoopLate
        expr: >
          (histogram_quantile(0.99, sum by (le, cluster, role, instance)
          (rate(trimast_event_loop_late_seconds_bucket[5m]))) > 0.25)
          * on (cluster, instance) group_left (master) trimast:process:info
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The {{ $labels.role }} {{ or $labels.master $labels.instance }} reacts {{ $value | humanizeDuration }} late."
          runbook_url: "docs/runbook.md#trimasteventlooplate"
      - alert: TrimastClockWrong
        # The timestamp is that of Prometheus.
        expr: >
          (abs(trimast_clock_seconds - timestamp(trimast_clock_seconds)) > 30)
          * on (cluster, instance) group_left (master) trimast:process:info
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "The clock of {{ $labels.role }} {{ or $labels.master $labels.instance }} is wrong by {{ $value | humanizeDuration }}."
          runbook_url: "docs/runbook.md#trimastclockwrong"
      - alert: TrimastMixedVersions
        expr: count by (cluster) (count by (cluster, version) (trimast_build_info)) > 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.cluster }} runs {{ $value }} versions."
          runbook_url: "docs/runbook.md#trimastmixedversions"

# Alerts for `outlive serve --metrics` and `outlive manager --metrics`. Name this file under
# `rule_files` in prometheus.yml, and call the job that scrapes them "outlive", or something that
# begins so. docs/reference/health.md explains each alert.
groups:
  - name: outlive
    rules:
      # The process, its host, or the way to it: which one, this cannot tell. Pairs that are served
      # go on without a manager.
      - alert: OutliveNotScraped
        expr: up{job=~"outlive.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer: `outlive serve` or `outlive manager` has ended there, or cannot be reached"
      # All managers are standbys. A single one that is gone is OutliveNotScraped.
      - alert: OutliveNoManager
        expr: sum by (job) (outlive_manager_at_work) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No manager of {{ $labels.job }} is active: no region can be opened until most units can be reached again"
      - alert: OutliveUnitUnreachable
        expr: outlive_unit_reachable == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The manager at {{ $labels.instance }} has no unit; nothing can be committed or opened until `outlive unit` is back
      - alert: OutliveEtcdAway
        expr: outlive_etcd_reachable == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The manager at {{ $labels.instance }} does not reach etcd; no region can be created, and no other manager can take over
      # One of several units.
      - alert: OutliveUnitAway
        expr: outlive_unit_away == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The unit on {{ $labels.host }} does not answer its manager; start `outlive unit` there again, or replace it
      - alert: OutliveRegionStopped
        expr: 2 * outlive_region_voting_members <= outlive_region_members or outlive_region_whole_copies == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: Region {{ $labels.region }} has lost too many of its units to be opened; `outlive status` says which ones must come back
      - alert: OutliveRegionCommitsWait
        expr: outlive_region_whole_copies > 0 and outlive_region_whole_copies < outlive_region_min_copies
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: Commits to region {{ $labels.region }} wait, because too few of its copies are in sync; `outlive status` says what to do
      - alert: OutliveRegionUnmirrored
        expr: outlive_region_unmirrored == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: Region {{ $labels.region }} has one copy; `outlive region mirror` adds one, or says with --copies 1 that one is enough
      - alert: OutliveRegionOneCopy
        expr: outlive_region_whole_copies < outlive_region_copies
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Region {{ $labels.region }} has fewer copies than it should; `outlive status` says why
      - alert: OutliveRegionNoSpare
        expr: 2 * (outlive_region_voting_members - 1) <= outlive_region_members
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: One more loss stops the commits of region {{ $labels.region }}; `outlive status` says which unit is missing
      - alert: OutliveUnitFailed
        expr: outlive_unit_healthy == 0
        labels: { severity: critical }
        annotations:
          summary: The medium of unit {{ $labels.unit }} has failed; it acknowledges nothing any more
      - alert: OutliveCrashLoop
        expr: changes(outlive_start_time_seconds[15m]) > 2 or changes(outlive_unit_incarnation[15m]) > 2
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} was started again {{ $value }} times within 15 minutes; its log says why it ends"
      - alert: OutliveUnitNearlyFull
        expr: outlive_unit_free_bytes < 0.1 * outlive_unit_media_bytes unless outlive_unit_free_bytes + 0.9 * outlive_unit_growable_bytes >= 0.1 * outlive_unit_media_bytes
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Less than a tenth of unit {{ $labels.unit }} is free for regions
      - alert: OutliveDamage
        expr: outlive_scrub_problems > 0 or outlive_unit_superblock_damaged > 0
        labels: { severity: critical }
        annotations:
          summary: Unit {{ $labels.unit }} holds damaged bytes; `outlive status` names them
      - alert: OutliveCopyDamaged
        expr: outlive_unit_damaged_copies > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: A copy on {{ $labels.host }} is damaged and was not repaired; `outlive status` names its region
      - alert: OutliveCopyRepaired
        expr: increase(outlive_unit_repairs_total[1d]) > 0
        labels: { severity: warning }
        annotations:
          summary: A copy on {{ $labels.host }} had to be repaired; its disk may be failing
      # A large unit takes hours to verify its data after a start.
      - alert: OutliveUnverified
        expr: outlive_problem{kind="unverified"}
        for: 12h
        labels: { severity: warning }
        annotations:
          summary: The unit on {{ $labels.subject }} is still verifying its data; raise its --scrub-rate
      - alert: OutliveScrubIncomplete
        expr: outlive_scrub_incomplete > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: The last scrub of unit {{ $labels.unit }} did not read everything; `outlive status` says why
      - alert: OutlivePairWithoutPrimary
        # The manager remembers members that have ended. One that was started again does not, so
        # the members of the last hour count, too. Nothing is known of pairs whose manager
        # does not answer, or has no unit: other alerts are about that. A primary that still owns
        # its region may serve, although the manager misses it: that is OutliveProblem.
        # The last line of this rule and of those below is for heaps, which have no members here.
        expr: >
          group by (job, instance, pair) (outlive_pair_members or max_over_time(outlive_member_sequence[1h]))
          unless on (pair) (
            outlive_member_sequence{role="primary"}
            and on (pair, member) outlive_member_silent_milliseconds{role="primary"} < 15000
          )
          and on (job, instance) outlive_manager_generation
          unless on (job, pair) label_replace(outlive_problem{kind="primary_unheard"}, "pair", "$1", "subject", "(.*)")
          unless on (job, instance, pair) last_over_time(outlive_pair_stopped[1h]) == 1
          or on (job, instance, pair) label_replace(outlive_problem{kind="no_primary"}, "pair", "$1", "subject", "(.*)")
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: Nobody serves for pair {{ $labels.pair }}
      - alert: OutlivePairHolding
        expr: >
          outlive_pair_members{role="holding"} > 0
          unless on (job, instance, pair) outlive_pair_members{role="primary"} > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: The state of pair {{ $labels.pair }} is only in its members' memory, so do not end them; `outlive status` says what they lack
      - alert: OutlivePairWithoutBackup
        expr: >
          outlive_member_sequence{role="primary"} unless on (pair) outlive_member_sequence{role="backup"}
          or on (job, instance, pair) label_replace(outlive_problem{kind="no_backup"}, "pair", "$1", "subject", "(.*)")
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Nobody would take over from the primary of pair {{ $labels.pair }}
      - alert: OutlivePairCrashLoop
        expr: max_over_time(outlive_pair_generation[15m]) - min_over_time(outlive_pair_generation[15m]) > 3
        labels: { severity: critical }
        annotations:
          summary: Pair {{ $labels.pair }} changed its primary {{ $value }} times within 15 minutes; its members' logs say why they end
      - alert: OutlivePairFull
        expr: >
          outlive_member_state_bytes > outlive_member_max_state_bytes
          or on (job, instance, pair) label_replace(outlive_problem{kind="pair_full"}, "pair", "$1", "subject", "(.*)")
        labels: { severity: critical }
        annotations:
          summary: The state of pair {{ $labels.pair }} has outgrown its region; it only reads and deletes
      - alert: OutlivePairNearlyFull
        expr: >
          outlive_member_state_bytes > 0.8 * outlive_member_max_state_bytes
          or on (job, instance, pair) label_replace(outlive_problem{kind="pair_nearly_full"}, "pair", "$1", "subject", "(.*)")
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The state of pair {{ $labels.pair }} takes more than four fifths of what its region can hold
      # Reported by the unit that holds the copy.
      - alert: OutliveCopyStopped
        expr: outlive_copy_running == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Nothing copies into region {{ $labels.region }} at {{ $labels.instance }} any more; start `outlive copy --follow` again
      - alert: OutliveCopyOld
        expr: outlive_copy_age_milliseconds / 1000 > 15 * 60
        labels: { severity: critical }
        annotations:
          summary: The copy in region {{ $labels.region }} at {{ $labels.instance }} is {{ $value | humanizeDuration }} old
      # For a backup that runs by a timer, add a rule on its age (docs/operating/backups.md).
      - alert: OutliveBackupOld
        expr: outlive_problem{kind="backup_old"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The backup of region {{ $labels.subject }} fails or is behind; `outlive status` says why
      - alert: OutliveDirectoryFull
        expr: outlive_problem{kind="directory_full"}
        labels: { severity: critical }
        annotations:
          summary: The directory of program {{ $labels.subject }} is full; its writes fail with ENOSPC
      - alert: OutliveCertificateExpiring
        expr: outlive_problem{kind=~"expiring|expired"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The certificate of {{ $labels.subject }} is {{ $labels.kind }}; `outlive status` says when, and why it is not renewed
      - alert: OutliveUpgradeUnfinished
        # A week leaves time to try the new release.
        expr: outlive_problem{kind="upgrade_unfinished"}
        for: 7d
        labels: { severity: warning }
        annotations:
          summary: The site still keeps to the formats of an earlier release; `outlive upgrade finish` ends that
      # The problems of `outlive status` that have no alert of their own.
      - alert: OutliveProblem
        expr: outlive_problem{kind=~"slow_disk|one_host|one_zone|not_ready|paused|member_warning|no_owner|went_back|restoring|no_standby|etcd_no_spare|access_ending|untrusted|primary_unheard|unknown|standby_lost"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.subject }}: `outlive status` says what is wrong, and what to do"

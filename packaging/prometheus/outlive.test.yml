# What the alerts say in each situation: `promtool test rules outlive.test.yml`. Each series has a
# value every 15 seconds; `_` is a scrape that failed.
rule_files: [outlive.rules.yml]
evaluation_interval: 15s
tests:
  - name: all is well
    interval: 15s
    input_series:
      - { series: 'up{job="outlive",instance="a"}', values: "1x80" }
      - { series: 'outlive_start_time_seconds{job="outlive",instance="a"}', values: "1000x80" }
      - { series: 'outlive_unit_reachable{job="outlive",instance="a"}', values: "1x80" }
      - { series: 'outlive_unit_healthy{job="outlive",instance="a",unit="u"}', values: "1x80" }
      - { series: 'outlive_unit_incarnation{job="outlive",instance="a",unit="u"}', values: "7x80" }
      - { series: 'outlive_manager_generation{job="outlive",instance="a"}', values: "3x80" }
      - { series: 'outlive_pair_generation{job="outlive",instance="a",pair="orders"}', values: "4x80" }
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="orders",member="one",role="primary"}', values: "1+1x80" }
      - { series: 'outlive_member_silent_milliseconds{job="outlive",instance="a",pair="orders",member="one",role="primary"}', values: "9000x80" }
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="orders",member="two",role="backup"}', values: "1+1x80" }
      - { series: 'outlive_copy_running{job="outlive",instance="a",region="orders"}', values: "1x80" }
      - { series: 'outlive_copy_age_milliseconds{job="outlive",instance="a",region="orders"}', values: "100x80" }
    promql_expr_test:
      - { expr: "count(ALERTS)", eval_time: 20m, exp_samples: [] }

  - name: a server that does not answer is all that is known
    interval: 15s
    input_series:
      - { series: 'up{job="outlive",instance="a"}', values: "1x20 0x60" }
      - { series: 'outlive_start_time_seconds{job="outlive",instance="a"}', values: "1000x20 stale" }
      - { series: 'outlive_unit_reachable{job="outlive",instance="a"}', values: "1x20 stale" }
      - { series: 'outlive_manager_generation{job="outlive",instance="a"}', values: "3x20 stale" }
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="orders",member="one",role="primary"}', values: "1+1x20 stale" }
      - { series: 'outlive_member_silent_milliseconds{job="outlive",instance="a",pair="orders",member="one",role="primary"}', values: "9x20 stale" }
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="orders",member="two",role="backup"}', values: "1+1x20 stale" }
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 8m
        exp_samples:
          - { labels: 'ALERTS{alertname="OutliveNotScraped",alertstate="firing",instance="a",job="outlive",severity="critical"}', value: 1 }
      - { expr: 'count(ALERTS{alertname="OutliveNotScraped",alertstate="firing"})', eval_time: 20m, exp_samples: [{ labels: "{}", value: 1 }] }

  - name: a scrape that fails now and then is nothing
    interval: 15s
    input_series:
      - { series: 'up{job="outlive",instance="a"}', values: "1x20 0 1x10 0x2 1x20" }
      - { series: 'outlive_manager_generation{job="outlive",instance="a"}', values: "3x20 stale 3x10 stale _ 3x20" }
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="orders",member="one",role="primary"}', values: "1x20 stale 1x10 stale _ 1x20" }
      - { series: 'outlive_member_silent_milliseconds{job="outlive",instance="a",pair="orders",member="one",role="primary"}', values: "1x20 stale 1x10 stale _ 1x20" }
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="orders",member="two",role="backup"}', values: "1x20 stale 1x10 stale _ 1x20" }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[10m])', eval_time: 10m, exp_samples: [] }

  - name: managers that all stand by, because most units are gone
    interval: 15s
    input_series:
      - { series: 'up{job="outlive",instance="a"}', values: "1x80" }
      - { series: 'up{job="outlive",instance="b"}', values: "1x80" }
      - { series: 'outlive_manager_at_work{job="outlive",instance="a"}', values: "1x20 0x60" }
      - { series: 'outlive_manager_at_work{job="outlive",instance="b"}', values: "0x80" }
    promql_expr_test:
      - { expr: "count(ALERTS)", eval_time: 5m, exp_samples: [] }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 8m
        exp_samples:
          - { labels: 'ALERTS{alertname="OutliveNoManager",alertstate="firing",job="outlive",severity="critical"}', value: 1 }

  - name: a unit that is away from its manager
    interval: 15s
    input_series:
      - { series: 'up{job="outlive",instance="a"}', values: "1x80" }
      - { series: 'outlive_unit_reachable{job="outlive",instance="a"}', values: "1x20 0x60" }
      - { series: 'outlive_manager_generation{job="outlive",instance="a"}', values: "3x20 stale" }
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="orders",member="one",role="primary"}', values: "1+1x20 stale" }
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 10m
        exp_samples:
          - { labels: 'ALERTS{alertname="OutliveUnitUnreachable",alertstate="firing",instance="a",job="outlive",severity="critical"}', value: 1 }

  - name: three units, of which one is away, and then another one
    interval: 15s
    input_series:
      - { series: 'outlive_unit_away{job="outlive",instance="a",unit="u",host="b"}', values: "0x20 1x60" }
      - { series: 'outlive_region_copies{job="outlive",instance="a",region="orders"}', values: "2x80" }
      - { series: 'outlive_region_whole_copies{job="outlive",instance="a",region="orders"}', values: "2x20 1x60" }
      - { series: 'outlive_region_members{job="outlive",instance="a",region="orders"}', values: "3x80" }
      - { series: 'outlive_region_voting_members{job="outlive",instance="a",region="orders"}', values: "3x20 2x40 1x20" }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 5m, exp_samples: [] }
      - { expr: 'count(ALERTS{alertstate="firing"})', eval_time: 12m, exp_samples: [{ labels: "{}", value: 3 }] }
    alert_rule_test:
      - eval_time: 12m
        alertname: OutliveUnitAway
        exp_alerts:
          - exp_labels: { severity: warning, job: outlive, instance: a, unit: u, host: b }
            exp_annotations:
              summary: The unit on b does not answer its manager; start `outlive unit` there again, or replace it
      - eval_time: 12m
        alertname: OutliveRegionOneCopy
        exp_alerts:
          - exp_labels: { severity: warning, job: outlive, instance: a, region: orders }
            exp_annotations:
              summary: Region orders has fewer copies than it should; `outlive status` says why
      - eval_time: 12m
        alertname: OutliveRegionNoSpare
        exp_alerts:
          - exp_labels: { severity: warning, job: outlive, instance: a, region: orders }
            exp_annotations:
              summary: One more loss stops the commits of region orders; `outlive status` says which unit is missing
      - { eval_time: 15m, alertname: OutliveRegionStopped, exp_alerts: [] }
      - eval_time: 16m
        alertname: OutliveRegionStopped
        exp_alerts:
          - exp_labels: { severity: critical, job: outlive, instance: a, region: orders }
            exp_annotations:
              summary: Region orders has lost too many of its units to be opened; `outlive status` says which ones must come back

  - name: a medium that failed
    interval: 15s
    input_series:
      - { series: 'outlive_unit_healthy{job="outlive",instance="a",unit="u"}', values: "1x10 0x10" }
    alert_rule_test:
      - eval_time: 3m
        alertname: OutliveUnitFailed
        exp_alerts:
          - exp_labels: { severity: critical, job: outlive, instance: a, unit: u }
            exp_annotations:
              summary: The medium of unit u has failed; it acknowledges nothing any more

  - name: a server in a crash loop, beside one that was restarted twice
    interval: 15s
    input_series:
      - { series: 'outlive_start_time_seconds{job="outlive",instance="a"}', values: "100 120 _ 130 150 180x20" }
      - { series: 'outlive_start_time_seconds{job="outlive",instance="b"}', values: "100x5 200x5 300x20" }
      - { series: 'outlive_unit_incarnation{job="outlive",instance="c",unit="u"}', values: "1 2 3x4 4x20" }
    alert_rule_test:
      - eval_time: 5m
        alertname: OutliveCrashLoop
        exp_alerts:
          - exp_labels: { severity: critical, job: outlive, instance: a }
            exp_annotations:
              summary: a was started again 4 times within 15 minutes; its log says why it ends
          - exp_labels: { severity: critical, job: outlive, instance: c, unit: u }
            exp_annotations:
              summary: c was started again 3 times within 15 minutes; its log says why it ends

  - name: a pair that nobody serves, one whose primary was killed, one that was taken over
    interval: 15s
    input_series:
      - { series: 'outlive_manager_generation{job="outlive",instance="a"}', values: "3x80" }
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="ended",member="one",role="primary"}', values: "1x20 stale" }
      - { series: 'outlive_member_silent_milliseconds{job="outlive",instance="a",pair="ended",member="one",role="primary"}', values: "1x20 stale" }
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="stopped",member="one",role="primary"}', values: "1x20 stale" }
      - { series: 'outlive_pair_stopped{job="outlive",instance="a",pair="stopped"}', values: "0x20 1 1 stale" }
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="killed",member="one",role="primary"}', values: "1x80" }
      - { series: 'outlive_member_silent_milliseconds{job="outlive",instance="a",pair="killed",member="one",role="primary"}', values: "1x20 15000+15000x60" }
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="taken",member="one",role="primary"}', values: "1x20 stale" }
      - { series: 'outlive_member_silent_milliseconds{job="outlive",instance="a",pair="taken",member="one",role="primary"}', values: "1x20 stale" }
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="taken",member="two",role="backup"}', values: "1x20 stale" }
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="taken",member="two",role="primary"}', values: "_x21 1x60" }
      - { series: 'outlive_member_silent_milliseconds{job="outlive",instance="a",pair="taken",member="two",role="primary"}', values: "_x21 1x60" }
    alert_rule_test:
      - eval_time: 7m
        alertname: OutlivePairWithoutPrimary
        exp_alerts:
          - exp_labels: { severity: critical, job: outlive, instance: a, pair: ended }
            exp_annotations: { summary: Nobody serves for pair ended }
          - exp_labels: { severity: critical, job: outlive, instance: a, pair: killed }
            exp_annotations: { summary: Nobody serves for pair killed }

  - name: a pair whose members ended long ago, and one whose members keep its state
    interval: 15s
    input_series:
      - { series: 'outlive_manager_generation{job="outlive",instance="a"}', values: "3x500" }
      - { series: 'outlive_pair_members{job="outlive",instance="a",pair="ended",role="primary"}', values: "0x500" }
      - { series: 'outlive_pair_members{job="outlive",instance="a",pair="ended",role="gone"}', values: "2x500" }
      - { series: 'outlive_pair_members{job="outlive",instance="a",pair="kept",role="primary"}', values: "0x500" }
      - { series: 'outlive_pair_members{job="outlive",instance="a",pair="kept",role="holding"}', values: "2x500" }
      - { series: 'outlive_pair_members{job="outlive",instance="a",pair="served",role="primary"}', values: "1x500" }
      - { series: 'outlive_pair_members{job="outlive",instance="a",pair="served",role="holding"}', values: "1x500" }
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="served",member="one",role="primary"}', values: "1x500" }
      - { series: 'outlive_member_silent_milliseconds{job="outlive",instance="a",pair="served",member="one",role="primary"}', values: "1x500" }
    alert_rule_test:
      - eval_time: 2h
        alertname: OutlivePairWithoutPrimary
        exp_alerts:
          - exp_labels: { severity: critical, job: outlive, instance: a, pair: ended }
            exp_annotations: { summary: Nobody serves for pair ended }
          - exp_labels: { severity: critical, job: outlive, instance: a, pair: kept }
            exp_annotations: { summary: Nobody serves for pair kept }
      - eval_time: 2h
        alertname: OutlivePairHolding
        exp_alerts:
          - exp_labels: { severity: critical, job: outlive, instance: a, pair: kept, role: holding }
            exp_annotations:
              summary: The state of pair kept is only in its members' memory, so do not end them; `outlive status` says what they lack

  - name: a pair without a backup
    interval: 15s
    input_series:
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="orders",member="one",role="primary"}', values: "1x80" }
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="orders",member="two",role="backup"}', values: "1x20 stale" }
    alert_rule_test:
      - { eval_time: 9m, alertname: OutlivePairWithoutBackup, exp_alerts: [] }
      - eval_time: 11m
        alertname: OutlivePairWithoutBackup
        exp_alerts:
          - exp_labels: { severity: warning, job: outlive, instance: a, pair: orders, member: one, role: primary }
            exp_annotations: { summary: Nobody would take over from the primary of pair orders }

  - name: a pair in a crash loop, beside one that was switched over twice
    interval: 15s
    input_series:
      - { series: 'outlive_pair_generation{job="outlive",instance="a",pair="orders"}', values: "4x10 5 6 8x40" }
      - { series: 'outlive_pair_generation{job="outlive",instance="a",pair="stock"}', values: "4x10 5x10 6x40" }
    alert_rule_test:
      - eval_time: 5m
        alertname: OutlivePairCrashLoop
        exp_alerts:
          - exp_labels: { severity: critical, job: outlive, instance: a, pair: orders }
            exp_annotations:
              summary: Pair orders changed its primary 4 times within 15 minutes; its members' logs say why they end

  - name: a copy that nobody keeps any more, and how old it is
    interval: 15s
    input_series:
      - { series: 'outlive_copy_running{job="outlive",instance="b",region="orders"}', values: "1x20 0x80" }
      - { series: 'outlive_copy_age_milliseconds{job="outlive",instance="b",region="orders"}', values: "100x20 15000+15000x80" }
    alert_rule_test:
      - { eval_time: 6m, alertname: OutliveCopyStopped, exp_alerts: [] }
      - eval_time: 8m
        alertname: OutliveCopyStopped
        exp_alerts:
          - exp_labels: { severity: warning, job: outlive, instance: b, region: orders }
            exp_annotations:
              summary: Nothing copies into region orders at b any more; start `outlive copy --follow` again
      - { eval_time: 19m, alertname: OutliveCopyOld, exp_alerts: [] }
      - eval_time: 21m
        alertname: OutliveCopyOld
        exp_alerts:
          - exp_labels: { severity: critical, job: outlive, instance: b, region: orders }
            exp_annotations: { summary: The copy in region orders at b is 16m 0s old }

  - name: a certificate ends soon
    interval: 15s
    input_series:
      - { series: 'outlive_problem{job="outlive",instance="a",kind="expiring",severity="notice",subject="alice"}', values: "1x40" }
    promql_expr_test:
      - expr: 'count by (alertname, subject) (ALERTS{alertstate="firing"})'
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="OutliveCertificateExpiring",subject="alice"}', value: 1 }

  - name: a backup is behind
    interval: 15s
    input_series:
      - { series: 'outlive_problem{job="outlive",instance="a",kind="backup_old",severity="warning",subject="shop"}', values: "1x40" }
    promql_expr_test:
      - expr: 'count by (alertname, subject) (ALERTS{alertstate="firing"})'
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="OutliveBackupOld",subject="shop"}', value: 1 }

  - name: etcd is away
    interval: 15s
    input_series:
      - { series: 'outlive_etcd_reachable{job="outlive",instance="a"}', values: "1x20 0x20" }
    alert_rule_test:
      - { eval_time: 5m, alertname: OutliveEtcdAway, exp_alerts: [] }
      - eval_time: 7m
        alertname: OutliveEtcdAway
        exp_alerts:
          - exp_labels: { severity: warning, job: outlive, instance: a }
            exp_annotations:
              summary: The manager at a does not reach etcd; no region can be created, and no other manager can take over

  - name: damage that stays, a repair, commits that wait, and a region with one copy
    interval: 15s
    input_series:
      - { series: 'outlive_unit_damaged_copies{job="outlive",instance="a",unit="u",host="b"}', values: "1x300" }
      - { series: 'outlive_unit_damaged_copies{job="outlive",instance="a",unit="v",host="c"}', values: "0x20 1 0x280" }
      - { series: 'outlive_unit_repairs_total{job="outlive",instance="a",unit="v",host="c"}', values: "0x21 1x280" }
      - { series: 'outlive_region_whole_copies{job="outlive",instance="a",region="orders"}', values: "1x300" }
      - { series: 'outlive_region_min_copies{job="outlive",instance="a",region="orders"}', values: "2x300" }
      - { series: 'outlive_region_unmirrored{job="outlive",instance="a",region="old"}', values: "1x300" }
      - { series: 'outlive_region_unmirrored{job="outlive",instance="a",region="scratch"}', values: "0x300" }
    promql_expr_test:
      - expr: 'count by (alertname, host, region) (ALERTS{alertstate="firing"})'
        eval_time: 70m
        exp_samples:
          - { labels: '{alertname="OutliveCopyDamaged",host="b"}', value: 1 }
          - { labels: '{alertname="OutliveCopyRepaired",host="c"}', value: 1 }
          - { labels: '{alertname="OutliveRegionCommitsWait",region="orders"}', value: 1 }
          - { labels: '{alertname="OutliveRegionUnmirrored",region="old"}', value: 1 }

  - name: a primary that only the manager misses is not known to be lost
    interval: 15s
    input_series:
      - { series: 'outlive_manager_generation{job="outlive",instance="a"}', values: "3x80" }
      - { series: 'outlive_pair_members{job="outlive",instance="a",pair="orders",role="gone"}', values: "1x80" }
      - { series: 'outlive_problem{job="outlive",instance="a",kind="primary_unheard",severity="unknown",subject="orders"}', values: "1x80" }
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 8m
        exp_samples:
          - { labels: 'ALERTS{alertname="OutliveProblem",alertstate="firing",instance="a",job="outlive",kind="primary_unheard",severity="warning",subject="orders"}', value: 1 }

  - name: a heap has the alerts of a pair, and a pair has each of them once
    interval: 15s
    input_series:
      - { series: 'outlive_manager_generation{job="outlive",instance="a"}', values: "3x80" }
      - { series: 'outlive_member_sequence{job="outlive",instance="a",pair="orders",member="one",role="primary"}', values: "1x80" }
      - { series: 'outlive_member_state_bytes{job="outlive",instance="a",pair="orders",member="one"}', values: "9x80" }
      - { series: 'outlive_member_max_state_bytes{job="outlive",instance="a",pair="orders",member="one"}', values: "8x80" }
      - { series: 'outlive_problem{job="outlive",instance="a",kind="no_primary",subject="grid"}', values: "1x80" }
      - { series: 'outlive_problem{job="outlive",instance="a",kind="no_backup",subject="grid"}', values: "1x80" }
      - { series: 'outlive_problem{job="outlive",instance="a",kind="pair_full",subject="grid"}', values: "1x80" }
      - { series: 'outlive_problem{job="outlive",instance="a",kind="pair_nearly_full",subject="grid"}', values: "1x80" }
      - { series: 'outlive_problem{job="outlive",instance="a",kind="no_primary",subject="orders"}', values: "1x80" }
      - { series: 'outlive_problem{job="outlive",instance="a",kind="no_backup",subject="orders"}', values: "1x80" }
      - { series: 'outlive_problem{job="outlive",instance="a",kind="pair_full",subject="orders"}', values: "1x80" }
      - { series: 'outlive_problem{job="outlive",instance="a",kind="pair_nearly_full",subject="orders"}', values: "1x80" }
      - { series: 'outlive_problem{job="outlive",instance="a",kind="went_back",subject="notes"}', values: "1x80" }
    promql_expr_test:
      - expr: 'count by (alertname, pair) (ALERTS{alertstate="firing"})'
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="OutlivePairWithoutPrimary",pair="grid"}', value: 1 }
          - { labels: '{alertname="OutlivePairWithoutBackup",pair="grid"}', value: 1 }
          - { labels: '{alertname="OutlivePairFull",pair="grid"}', value: 1 }
          - { labels: '{alertname="OutlivePairNearlyFull",pair="grid"}', value: 1 }
          - { labels: '{alertname="OutlivePairWithoutPrimary",pair="orders"}', value: 1 }
          - { labels: '{alertname="OutlivePairWithoutBackup",pair="orders"}', value: 1 }
          - { labels: '{alertname="OutlivePairFull",pair="orders"}', value: 1 }
          - { labels: '{alertname="OutlivePairNearlyFull",pair="orders"}', value: 1 }
          - { labels: '{alertname="OutliveProblem"}', value: 1 }

# Tests that span a day. They evaluate the rules less often than alerts_test.yaml, to save time.
rule_files: [alerts.yaml]
evaluation_interval: 5m

tests:
  - name: groups that fall behind, and others that do not
    interval: 1m
    input_series:
      # Its consumers die after an hour. After two, another broker coordinates it.
      - { series: 'logd_group_lag_records{job="logd",instance="a",group="dead",topic="t",partition="0"}', values: "3x59 0+600x60 _x1560" }
      - { series: 'logd_group_lag_records{job="logd",instance="b",group="dead",topic="t",partition="0"}', values: "_x120 36600+600x1560" }
      # One of its partitions is stuck behind a record, and nothing is produced any more.
      - { series: 'logd_group_lag_records{job="logd",instance="a",group="stuck",topic="t",partition="0"}', values: "0x59 5000x1620" }
      - { series: 'logd_group_lag_records{job="logd",instance="a",group="stuck",topic="t",partition="1"}', values: "0x1680" }
      # Commits every few seconds, and has much to read in between.
      - { series: 'logd_group_lag_records{job="logd",instance="a",group="busy",topic="t",partition="0"}', values: "90000-4000x20 90000-4000x20 90000-4000x20 90000-4000x20 90000-4000x20 90000-4000x20" }
      # Was sent back to the start after an hour, and catches up for two.
      - { series: 'logd_group_lag_records{job="logd",instance="a",group="again",topic="t",partition="0"}', values: "0x59 1200000-10000x120 0x1500" }
    alert_rule_test:
      - { alertname: LogdGroupFallsBehind, eval_time: 80m }
      - alertname: LogdGroupFallsBehind
        eval_time: 110m
        exp_alerts:
          - exp_labels: { job: logd, group: dead, severity: warning }
            exp_annotations:
              summary: "Consumer group dead lags by at least 21k records and is not catching up"
              description: "Its consumers are down, stuck or too slow, and will miss records that retention deletes first. `logctl group describe` shows its members and partitions."
              runbook: docs/alerts.md#logdgroupfallsbehind
          - exp_labels: { job: logd, group: stuck, severity: warning }
            exp_annotations: &stuck
              summary: "Consumer group stuck lags by at least 5k records and is not catching up"
              description: "Its consumers are down, stuck or too slow, and will miss records that retention deletes first. `logctl group describe` shows its members and partitions."
              runbook: docs/alerts.md#logdgroupfallsbehind
      # Another coordinator does not end it.
      - alertname: LogdGroupFallsBehind
        eval_time: 125m
        exp_alerts:
          - exp_labels: { job: logd, group: dead, severity: warning }
            exp_annotations:
              summary: "Consumer group dead lags by at least 30k records and is not catching up"
              description: "Its consumers are down, stuck or too slow, and will miss records that retention deletes first. `logctl group describe` shows its members and partitions."
              runbook: docs/alerts.md#logdgroupfallsbehind
          - exp_labels: { job: logd, group: stuck, severity: warning }
            exp_annotations: *stuck
      # A day later nobody has cared.
      - { alertname: LogdGroupFallsBehind, eval_time: 28h }

  - name: a new broker leads partitions, and is not scraped
    interval: 1m
    input_series:
      - { series: 'up{job="logd",instance="a"}', values: "1x20" }
      - { series: 'logd_ready{job="logd",instance="a"}', values: "1x20" }
      - { series: 'logd_cluster_live_brokers{job="logd",instance="a"}', values: "2x20" }
      - { series: 'logd_cluster_partitions{job="logd",instance="a"}', values: "9x20" }
      - { series: 'logd_partitions_leading{job="logd",instance="a"}', values: "5x20" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS)
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="LogdBrokerNotScraped"}', value: 1 }

  - name: a revocation list expires, and another is unusable for a moment
    interval: 5m
    input_series:
      - { series: 'logd_tls_revocation_list_problem{job="logd",instance="a",problem="expired"}', values: "1x3" }
      - { series: 'logd_tls_revocation_list_problem{job="logd",instance="a",problem="unusable"}', values: "0 0 1 0" }
    promql_expr_test:
      - expr: count by (problem) (ALERTS{alertname="LogdRevocationListStale",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{problem="expired"}', value: 1 }

  - name: one broker is cut off from the controller
    interval: 5m
    input_series:
      - { series: 'logd_metadata_age_seconds{job="logd",instance="a"}', values: "0 300 600" }
      - { series: 'logd_metadata_age_seconds{job="logd",instance="b"}', values: "0x2" }
      - { series: 'logd_controller_available{job="logd",instance="a"}', values: "1 0 0" }
      - { series: 'logd_controller_available{job="logd",instance="b"}', values: "1x2" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="LogdMetadataStale",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{instance="a"}', value: 1 }

  - name: one broker closes a port
    interval: 5m
    input_series:
      - { series: 'logd_ports_closed{job="logd",instance="a"}', values: "0 1 1" }
      - { series: 'logd_ports_closed{job="logd",instance="b"}', values: "0x2" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="LogdPortClosed",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{instance="a"}', value: 1 }

  - name: certificates that expire within a month, or have expired
    interval: 5m
    input_series:
      - { series: 'logd_tls_certificate_remaining_seconds{job="logd",instance="expiring"}', values: "2000000-300x13" }
      - { series: 'logd_tls_certificate_remaining_seconds{job="logd",instance="expired"}', values: "0x13" }
      - { series: 'logd_tls_certificate_remaining_seconds{job="logd",instance="renewed"}', values: "2000000x6 7000000x6" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="LogdCertificateExpires",alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - { labels: '{instance="expiring"}', value: 1 }
          - { labels: '{instance="expired"}', value: 1 }

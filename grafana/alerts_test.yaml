# promtool test rules grafana/alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: a broker goes down
    interval: 1m
    input_series:
      - { series: 'up{job="logd",instance="a"}', values: "1 1 0x9" }
      - { series: 'up{job="logd",instance="b"}', values: "1x11" }
      - { series: 'logd_partitions_leaderless{job="logd",instance="b"}', values: "0 0 0 3x7" }
      - { series: 'logd_partitions_under_replicated{job="logd",instance="b"}', values: "0 5x10" }
      - { series: 'logd_ready{job="logd",instance="b"}', values: "1x11" }
    alert_rule_test:
      - { alertname: LogdNodeDown, eval_time: 1m }
      - alertname: LogdNodeDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: { job: logd, instance: a, severity: critical }
            exp_annotations:
              summary: "Broker a is down"
              description: "Prometheus cannot scrape the broker: it has exited, hangs or is unreachable. Partitions stay online while a majority of their replicas is up."
              runbook: docs/alerts.md#logdnodedown
      - { alertname: LogdLeaderlessPartition, eval_time: 3m }
      - alertname: LogdLeaderlessPartition
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: logd, instance: b, severity: critical }
            exp_annotations:
              summary: "3 partitions are offline, as seen by b"
              description: "Produce and Fetch fail without a leader. A majority of each partition's replicas must be up and connected. `logctl cluster health` lists the partitions."
              runbook: docs/alerts.md#logdleaderlesspartition
      - { alertname: LogdUnderReplicated, eval_time: 5m }
      - alertname: LogdUnderReplicated
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: logd, instance: b, severity: warning }
            exp_annotations:
              summary: "5 partitions led by b are under-replicated"
              description: "A replica is outside the ISR: its broker is down, lagging or still catching up. One more failure may take the partitions offline. `logctl cluster health` lists them."
              runbook: docs/alerts.md#logdunderreplicated
      - { alertname: LogdNodeNotReady, eval_time: 10m }

  - name: a broker panics at its start, and again later
    interval: 1m
    input_series:
      - { series: 'logd_panics_total{job="logd",instance="a"}', values: "1x20 2x20" }
    alert_rule_test:
      - alertname: LogdPanic
        eval_time: 1m
        exp_alerts: &panic
          - exp_labels: { job: logd, instance: a, severity: warning }
            exp_annotations:
              summary: "a has panicked"
              description: "The broker has hit a bug. Its log says where, and which task was restarted."
              runbook: docs/alerts.md#logdpanic
      - { alertname: LogdPanic, eval_time: 19m }
      - { alertname: LogdPanic, eval_time: 22m, exp_alerts: *panic }
      - { alertname: LogdPanic, eval_time: 40m }

  - name: storage tasks are blocked
    interval: 1m
    input_series:
      - { series: 'logd_storage_tasks_blocked{job="logd",instance="a",task="writes",cause="wal_full"}', values: "1x11 0" }
      - { series: 'logd_storage_tasks_blocked{job="logd",instance="a",task="retention",cause="future_timestamp"}', values: "1x11 0" }
    alert_rule_test:
      - { alertname: LogdWritesBlocked, eval_time: 0m }
      - alertname: LogdWritesBlocked
        eval_time: 11m
        exp_alerts:
          - exp_labels: { job: logd, instance: a, task: writes, cause: wal_full, severity: critical }
            exp_annotations:
              summary: "a holds back Produce requests (wal_full)"
              description: "The write-ahead log is full, or the disk does not keep up. `logctl doctor` says why."
              runbook: docs/alerts.md#logdwritesblocked
      - { alertname: LogdWritesBlocked, eval_time: 12m }
      - { alertname: LogdCleanupBlocked, eval_time: 9m }
      - alertname: LogdCleanupBlocked
        eval_time: 11m
        exp_alerts:
          - exp_labels: { job: logd, instance: a, task: retention, cause: future_timestamp, severity: warning }
            exp_annotations:
              summary: "retention is blocked on a (future_timestamp)"
              description: "Disk space is not being freed. `logctl doctor` names the partitions and says why."
              runbook: docs/alerts.md#logdcleanupblocked
      - { alertname: LogdCleanupBlocked, eval_time: 12m }

  - name: partitions with two replicas continue on one
    interval: 1m
    input_series:
      - { series: 'logd_partitions_single_copy{job="logd",instance="b"}', values: "0 4x10" }
    alert_rule_test:
      - { alertname: LogdSingleCopy, eval_time: 5m }
      - alertname: LogdSingleCopy
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: logd, instance: b, severity: critical }
            exp_annotations:
              summary: "4 partitions run on a single copy on b"
              description: "Their new records are on one disk and are lost with it. Start or replace the other broker. `logctl cluster health` lists the partitions."
              runbook: docs/alerts.md#logdsinglecopy

  - name: offline partitions that no broker reports, then loss of the metadata quorum
    interval: 1m
    input_series:
      - { series: 'logd_cluster_partitions{job="logd",instance="a"}', values: "9x10" }
      - { series: 'logd_partitions_leaderless{job="logd",instance="a"}', values: "0x10" }
      - { series: 'logd_partitions_leading{job="logd",instance="a"}', values: "5x10" }
      - { series: 'logd_partitions_leading{job="logd",instance="b"}', values: "4 3 4 4 0x6" }
      - { series: 'logd_controller_available{job="logd",instance="a"}', values: "1x6 0x3" }
      - { series: 'logd_controller_available{job="logd",instance="b"}', values: "0x10" }
    alert_rule_test:
      - { alertname: LogdLeaderlessPartition, eval_time: 1m }
      - alertname: LogdLeaderlessPartition
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: logd, severity: critical }
            exp_annotations:
              summary: "4 partitions are offline, as seen by Prometheus"
              description: "Produce and Fetch fail without a leader. A majority of each partition's replicas must be up and connected. `logctl cluster health` lists the partitions."
              runbook: docs/alerts.md#logdleaderlesspartition
      - { alertname: LogdNoController, eval_time: 6m }
      - alertname: LogdNoController
        eval_time: 9m
        exp_alerts:
          - exp_labels: { job: logd, severity: critical }
            exp_annotations:
              summary: "The cluster has no active controller"
              description: "Topics, configuration, ACLs and replica assignments cannot change until a majority of the metadata quorum is up and connected. Partitions with a majority stay online."
              runbook: docs/alerts.md#logdnocontroller

  - name: a disk that fills up
    interval: 2m
    input_series:
      - { series: 'logd_storage_disk_total_bytes{job="logd",instance="a"}', values: "100x300" }
      - { series: 'logd_storage_disk_total_bytes{job="logd",instance="b"}', values: "100x300" }
      # Ten hours to go from 30; from then on it is full.
      - { series: 'logd_storage_disk_free_bytes{job="logd",instance="a"}', values: "30-0.1x300" }
      # As full, and stays so.
      - { series: 'logd_storage_disk_free_bytes{job="logd",instance="b"}', values: "25x300" }
      - { series: 'logd_storage_disk_alert{job="logd",instance="a"}', values: "0x299 1" }
    alert_rule_test:
      - { alertname: LogdDiskLow, eval_time: 5m }
      - alertname: LogdDiskLow
        eval_time: 2h
        exp_alerts:
          - exp_labels: { job: logd, instance: a, severity: warning }
            exp_annotations:
              summary: "a has 24% free disk space"
              description: "Less than 10% is free, or the disk will fill within 24 hours at the current rate. A nearly full disk rejects Produce requests. Reduce retention or delete a topic."
              runbook: docs/alerts.md#logddisklow
      - { alertname: LogdDiskFull, eval_time: 9h }
      - alertname: LogdDiskFull
        eval_time: 10h
        exp_alerts:
          - exp_labels: { job: logd, instance: a, severity: critical }
            exp_annotations:
              summary: "a rejects Produce requests: its disk is nearly full"
              description: "Fetch, deletion and retention continue. Produce resumes as soon as space is freed."
              runbook: docs/alerts.md#logddiskfull

  - name: restarts after a disk failure, a kill and a clean shutdown
    interval: 1m
    input_series:
      - { series: 'logd_unclean_start{job="logd",instance="a"}', values: "0x9 1x50" }
      - { series: 'logd_uptime_seconds{job="logd",instance="a"}', values: "6000+60x9 0+60x50" }
      - { series: 'logd_storage_previous_run_failed{job="logd",instance="a"}', values: "0x9 1x50" }
      # Killed.
      - { series: 'logd_unclean_start{job="logd",instance="c"}', values: "1x60" }
      - { series: 'logd_storage_previous_run_failed{job="logd",instance="c"}', values: "0x60" }
      - { series: 'logd_uptime_seconds{job="logd",instance="c"}', values: "0+60x60" }
      # Clean shutdown.
      - { series: 'logd_unclean_start{job="logd",instance="b"}', values: "0x60" }
      - { series: 'logd_uptime_seconds{job="logd",instance="b"}', values: "0+60x60" }
    alert_rule_test:
      - { alertname: LogdDiskFailed, eval_time: 9m }
      - alertname: LogdDiskFailed
        eval_time: 12m
        exp_alerts:
          - exp_labels: { job: logd, instance: a, severity: critical }
            exp_annotations:
              summary: "a restarted after a disk failure"
              description: "The broker exited after a storage error; its log before this start names the operation. Acknowledged records had been fsynced. Check or replace the disk."
              runbook: docs/alerts.md#logddiskfailed
      - { alertname: LogdDiskFailed, eval_time: 45m }
      - alertname: LogdUncleanShutdown
        eval_time: 12m
        exp_alerts:
          - exp_labels: { job: logd, instance: c, severity: warning }
            exp_annotations:
              summary: "c restarted after an unclean shutdown"
              description: "The broker crashed, was killed, lost power, or had a disk failure that it could not record. See its log before this start. Acknowledged records had been fsynced."
              runbook: docs/alerts.md#logduncleanshutdown
      - { alertname: LogdUncleanShutdown, eval_time: 45m }

  - name: slow produce
    interval: 1m
    input_series:
      # Half of a's hundred a minute take more than 500 ms; all of b's take less than 5 ms; c has next to none.
      - { series: 'logd_kafka_request_duration_seconds_bucket{job="logd",instance="a",api="Produce",le="0.5"}', values: "0+50x30" }
      - { series: 'logd_kafka_request_duration_seconds_bucket{job="logd",instance="a",api="Produce",le="1"}', values: "0+100x30" }
      - { series: 'logd_kafka_request_duration_seconds_bucket{job="logd",instance="a",api="Produce",le="+Inf"}', values: "0+100x30" }
      - { series: 'logd_kafka_requests_total{job="logd",instance="a",api="Produce"}', values: "0+100x30" }
      - { series: 'logd_kafka_request_duration_seconds_bucket{job="logd",instance="b",api="Produce",le="0.005"}', values: "0+100x30" }
      - { series: 'logd_kafka_request_duration_seconds_bucket{job="logd",instance="b",api="Produce",le="+Inf"}', values: "0+100x30" }
      - { series: 'logd_kafka_requests_total{job="logd",instance="b",api="Produce"}', values: "0+100x30" }
      - { series: 'logd_kafka_request_duration_seconds_bucket{job="logd",instance="c",api="Produce",le="1"}', values: "0x30" }
      - { series: 'logd_kafka_request_duration_seconds_bucket{job="logd",instance="c",api="Produce",le="2.5"}', values: "0+1x30" }
      - { series: 'logd_kafka_request_duration_seconds_bucket{job="logd",instance="c",api="Produce",le="+Inf"}', values: "0+1x30" }
      - { series: 'logd_kafka_requests_total{job="logd",instance="c",api="Produce"}', values: "0+1x30" }
    alert_rule_test:
      - { alertname: LogdProduceP99High, eval_time: 8m }
      - alertname: LogdProduceP99High
        eval_time: 25m
        exp_alerts:
          - exp_labels: { instance: a, severity: warning }
            exp_annotations:
              summary: "p99 Produce latency on a is 990ms"
              description: "See the dashboard panels for Produce latency by stage and WAL fsync latency."
              runbook: docs/alerts.md#logdproducep99high

  - name: writes that are not committed
    interval: 30s
    input_series:
      # A failover, and later a stall that lasts.
      - { series: 'logd_partitions_stalled{job="logd",instance="a"}', values: "0 3 0x7 2x10" }
    alert_rule_test:
      - { alertname: LogdPartitionStalled, eval_time: 2m }
      - alertname: LogdPartitionStalled
        eval_time: 8m
        exp_alerts:
          - exp_labels: { job: logd, instance: a, severity: critical }
            exp_annotations:
              summary: "2 partitions on a commit none of their writes"
              description: "This broker reaches no majority with working disks. `logctl cluster health` lists the partitions, and any dead brokers or slow disks."
              runbook: docs/alerts.md#logdpartitionstalled

  - name: leaders that change
    interval: 1m
    input_series:
      - { series: 'logd_cluster_partitions{job="logd",instance="a"}', values: "10x40" }
      # A start, then quiet, then ten elections a minute.
      - { series: 'logd_raft_elections_total{job="logd",instance="a"}', values: "0 11x19 21+10x19" }
      - { series: 'logd_partitions_failed{job="logd",instance="a"}', values: "0x34 1x5" }
      - { series: 'process_open_fds{job="logd",instance="a"}', values: "100x40" }
      - { series: 'process_max_fds{job="logd",instance="a"}', values: "1000x40" }
    alert_rule_test:
      - { alertname: LogdElectionStorm, eval_time: 10m }
      - alertname: LogdElectionStorm
        eval_time: 30m
        exp_alerts:
          - exp_labels: { job: logd, severity: warning }
            exp_annotations:
              summary: "100 leader elections in 10 minutes"
              description: "A broker start causes one election per partition. More indicate missed heartbeats: slow disks, a slow network or restarting brokers."
              runbook: docs/alerts.md#logdelectionstorm
      - { alertname: LogdPartitionFailed, eval_time: 30m }
      - alertname: LogdPartitionFailed
        eval_time: 36m
        exp_alerts:
          - exp_labels: { job: logd, instance: a, severity: critical }
            exp_annotations:
              summary: "1 replicas on a have failed"
              description: "`logctl cluster health` and the broker log give the partitions, the cause and the remedy. `logctl debug verify` checks the data directory for corruption."
              runbook: docs/alerts.md#logdpartitionfailed
      - { alertname: LogdOpenFilesLow, eval_time: 30m }

  - name: a hanging transaction, and normal ones
    interval: 1m
    input_series:
      - { series: 'logd_transaction_open_seconds{job="logd",instance="a"}', values: "0x9 0+60x20" }
      - { series: 'logd_transaction_open_seconds{job="logd",instance="b"}', values: "0 50 2 0 40 1 0x30" }
    alert_rule_test:
      - { alertname: LogdTransactionOpen, eval_time: 19m }
      - alertname: LogdTransactionOpen
        eval_time: 25m
        exp_alerts:
          - exp_labels: { job: logd, instance: a, severity: warning }
            exp_annotations:
              summary: "An open transaction on a has blocked read_committed consumers for 15m 0s"
              description: "The last stable offset cannot advance past the transaction's first record. `logctl txn list` shows its transactional id."
              runbook: docs/alerts.md#logdtransactionopen

  - name: dead letters that keep failing, and one failure in a failover
    interval: 1m
    input_series:
      - { series: 'logd_share_dead_letter_failures_total{job="logd",instance="a"}', values: "0+30x20" }
      - { series: 'logd_share_dead_letter_failures_total{job="logd",instance="b"}', values: "0x7 1x13" }
    alert_rule_test:
      - alertname: LogdDeadLettersFail
        eval_time: 9m
        exp_alerts:
          - exp_labels: { job: logd, instance: a, severity: warning }
            exp_annotations:
              summary: "a cannot write a share group's dead letters"
              description: "Failed records stay unfinished, and their partition stops at its lock limit. The broker's log names the group, the topic and the cause."
              runbook: docs/alerts.md#logddeadlettersfail

  - name: discarded queue records, also in a counter's first sample, but not rejected ones
    interval: 1m
    input_series:
      - { series: 'logd_share_discarded_records_total{job="logd",instance="a",reason="delivery_limit"}', values: "0x64 3x70" }
      - { series: 'logd_share_discarded_records_total{job="logd",instance="a",reason="deleted"}', values: "0x135" }
      - { series: 'logd_share_discarded_records_total{job="logd",instance="a",reason="rejected"}', values: "0+5x135" }
      - { series: 'logd_share_discarded_records_total{job="logd",instance="b",reason="deleted"}', values: "_x65 90x70" }
    alert_rule_test:
      - alertname: LogdQueueDiscardsRecords
        eval_time: 70m
        exp_alerts:
          - exp_labels: { job: logd, instance: a, reason: delivery_limit, severity: warning }
            exp_annotations:
              summary: "A share group on a has discarded records (delivery_limit)"
              description: "No consumer accepted them, and they have no dead letters. The broker's log names the group and the partition."
              runbook: docs/alerts.md#logdqueuediscardsrecords
          - exp_labels: { job: logd, instance: b, reason: deleted, severity: warning }
            exp_annotations:
              summary: "A share group on b has discarded records (deleted)"
              description: "No consumer accepted them, and they have no dead letters. The broker's log names the group and the partition."
              runbook: docs/alerts.md#logdqueuediscardsrecords
      - alertname: LogdQueueDiscardsRecords
        eval_time: 130m
        exp_alerts: []

  - name: the ZooKeeper tree fails over, and later loses its leader
    interval: 1m
    input_series:
      - { series: 'logd_zookeeper_connections_closed_total{job="logd",instance="a",reason="no_leader"}', values: "0 0 50x8 60+10x10" }
      - { series: 'logd_zookeeper_connections_closed_total{job="logd",instance="a",reason="login"}', values: "0+10x21" }
    alert_rule_test:
      - { alertname: LogdZooKeeperUnavailable, eval_time: 3m }
      - { alertname: LogdZooKeeperUnavailable, eval_time: 5m }
      - { alertname: LogdZooKeeperUnavailable, eval_time: 6m }
      - alertname: LogdZooKeeperUnavailable
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: logd, severity: critical }
            exp_annotations:
              summary: "ZooKeeper clients are disconnected because no broker serves the tree"
              description: "Their sessions and locks are in doubt. `logctl cluster health` shows whether __tree has a leader; otherwise the broker logs give the reason."
              runbook: docs/alerts.md#logdzookeeperunavailable

  - name: the ZooKeeper tree fills up and is cleaned, then its watches grow
    interval: 1m
    input_series:
      - { series: 'logd_zookeeper_tree_bytes{job="logd",instance="a"}', values: "50x4 100x9 50x15" }
      - { series: 'logd_zookeeper_tree_bytes_max{job="logd",instance="a"}', values: "100x30" }
      - { series: 'logd_zookeeper_watch_bytes{job="logd",instance="a"}', values: "1x19 9x10" }
      - { series: 'logd_zookeeper_watch_bytes_max{job="logd",instance="a"}', values: "10x30" }
      - { series: 'logd_zookeeper_writes_refused_total{job="logd",instance="a"}', values: "0x4 1+1x9 10x15" }
    alert_rule_test:
      - { alertname: LogdZooKeeperMemoryHigh, eval_time: 4m }
      - alertname: LogdZooKeeperMemoryHigh
        eval_time: 11m
        exp_alerts:
          - exp_labels: { job: logd, severity: warning }
            exp_annotations:
              summary: "The ZooKeeper tree or its watches use 100% of their memory limit"
              description: "Delete unused nodes, or raise zookeeper.max_tree_bytes or zookeeper.max_watch_bytes."
              runbook: docs/alerts.md#logdzookeepermemoryhigh
      - { alertname: LogdZooKeeperMemoryHigh, eval_time: 18m }
      - alertname: LogdZooKeeperMemoryHigh
        eval_time: 27m
        exp_alerts:
          - exp_labels: { job: logd, severity: warning }
            exp_annotations:
              summary: "The ZooKeeper tree or its watches use 90% of their memory limit"
              description: "Delete unused nodes, or raise zookeeper.max_tree_bytes or zookeeper.max_watch_bytes."
              runbook: docs/alerts.md#logdzookeepermemoryhigh
      - { alertname: LogdZooKeeperWritesRefused, eval_time: 4m }
      - alertname: LogdZooKeeperWritesRefused
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: logd, severity: critical }
            exp_annotations:
              summary: "Writes to the ZooKeeper tree are refused"
              description: "Creates and sets fail, so no lock can be acquired. The tree is at its memory limit, or the leader's disk is full."
              runbook: docs/alerts.md#logdzookeeperwritesrefused
      - { alertname: LogdZooKeeperWritesRefused, eval_time: 25m }

  - name: S3 fails over while a client tries unsupported operations, and later a disk is full
    interval: 1m
    input_series:
      - { series: 'logd_s3_requests_total{job="logd",instance="a",status="200"}', values: "0+60x25" }
      - { series: 'logd_s3_requests_total{job="logd",instance="a",status="501"}', values: "0+30x25" }
      - { series: 'logd_s3_requests_total{job="logd",instance="a",status="503"}', values: "0 0 50x23" }
      - { series: 'logd_s3_requests_total{job="logd",instance="a",status="507"}', values: "0x10 30+30x14" }
    alert_rule_test:
      - { alertname: LogdS3RequestsFailing, eval_time: 4m }
      - { alertname: LogdS3RequestsFailing, eval_time: 9m }
      - alertname: LogdS3RequestsFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: logd, severity: critical }
            exp_annotations:
              summary: "25% of S3 requests fail with a server error"
              description: "Clients may be unable to store or read objects. `logctl cluster health` shows whether __object_index and __object_data have leaders and disk space."
              runbook: docs/alerts.md#logds3requestsfailing

  - name: the object index grows towards its limit
    interval: 1m
    input_series:
      - { series: 'logd_object_store_index_bytes{job="logd",instance="a"}', values: "1073741824x19 1879048192x20" }
    alert_rule_test:
      - { alertname: LogdObjectIndexLarge, eval_time: 19m }
      - alertname: LogdObjectIndexLarge
        eval_time: 38m
        exp_alerts:
          - exp_labels: { job: logd, severity: warning }
            exp_annotations:
              summary: "The object index uses 1.75GiB of a broker's memory"
              description: "Uploads are refused when a partition of __object_index reaches 2 GiB. `logctl bucket list` shows which buckets have the most objects."
              runbook: docs/alerts.md#logdobjectindexlarge

  - name: the schema registry fails over while it refuses incompatible schemas, and later has no leader
    interval: 1m
    input_series:
      - { series: 'logd_schema_registry_requests_total{job="logd",instance="a",status="200"}', values: "0+60x25" }
      - { series: 'logd_schema_registry_requests_total{job="logd",instance="a",status="409"}', values: "0+30x25" }
      - { series: 'logd_schema_registry_requests_total{job="logd",instance="a",status="500"}', values: "0 0 50x8 80+30x14" }
    alert_rule_test:
      - { alertname: LogdSchemaRegistryRequestsFailing, eval_time: 4m }
      - { alertname: LogdSchemaRegistryRequestsFailing, eval_time: 9m }
      - alertname: LogdSchemaRegistryRequestsFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: logd, severity: critical }
            exp_annotations:
              summary: "25% of schema registry requests fail with a server error"
              description: "Serializers may be unable to register or read schemas. `logctl schema status` prints the reason."
              runbook: docs/alerts.md#logdschemaregistryrequestsfailing

  - name: the schema registry grows towards its limit, and its coordinator moves
    interval: 1m
    input_series:
      - { series: 'logd_schema_registry_usage_ratio{job="logd",instance="a"}', values: "0.5x19 0.9x9 0x10" }
      - { series: 'logd_schema_registry_usage_ratio{job="logd",instance="b"}', values: "0x29 0.9x10" }
    alert_rule_test:
      - { alertname: LogdSchemaRegistryNearLimit, eval_time: 19m }
      - alertname: LogdSchemaRegistryNearLimit
        eval_time: 38m
        exp_alerts:
          - exp_labels: { job: logd, severity: warning }
            exp_annotations:
              summary: "The schema registry is at 90% of its limit"
              description: "New schemas are refused at the limit. `logctl schema status` shows the number of versions and their size."
              runbook: docs/alerts.md#logdschemaregistrynearlimit

  - name: an object is found damaged before the first scrape, and its loss is acknowledged later
    interval: 1m
    input_series:
      - { series: 'logd_remote_damaged_objects_total{job="logd",instance="a"}', values: "1x90" }
      - { series: 'logd_remote_unacknowledged_losses{job="logd",instance="a"}', values: "1x80 0x9" }
    alert_rule_test:
      - alertname: LogdRemoteObjectDamaged
        eval_time: 5m
        exp_alerts:
          - exp_labels: { job: logd, instance: a, severity: critical }
            exp_annotations:
              summary: "a found a missing or damaged object in remote storage"
              description: "Its records cannot be read from the bucket or restored. `logctl backup verify` names the objects."
              runbook: docs/alerts.md#logdremoteobjectdamaged
      - { alertname: LogdRemoteObjectDamaged, eval_time: 70m }
      - alertname: LogdRemoteDataLoss
        eval_time: 70m
        exp_alerts:
          - exp_labels: { job: logd, severity: critical }
            exp_annotations:
              summary: "Records were lost in remote storage or in a restore"
              description: "`logctl backup status` names the offsets, until `logctl backup acknowledge`."
              runbook: docs/alerts.md#logdremotedataloss
      - { alertname: LogdRemoteDataLoss, eval_time: 85m }

  - name: the bucket fails briefly, then for good, and an object is damaged; broker b only reads
    interval: 1m
    input_series:
      - { series: 'logd_remote_upload_interval_seconds{job="logd",instance="a"}', values: "600x40" }
      - { series: 'logd_remote_upload_lag_seconds{job="logd",instance="a"}', values: "0+60x40" }
      - { series: 'logd_remote_failing_tasks{job="logd",instance="a"}', values: "1x3 0x5 2x30" }
      - { series: 'logd_remote_requests_total{job="logd",instance="b",operation="get",result="ok"}', values: "0+60x15 900x24" }
      - { series: 'logd_remote_requests_total{job="logd",instance="b",operation="get",result="error"}', values: "0+6x40" }
      - { series: 'logd_remote_damaged_objects_total{job="logd",instance="a"}', values: "0x29 1x10" }
    alert_rule_test:
      - { alertname: LogdRemoteUploadLag, eval_time: 24m }
      - alertname: LogdRemoteUploadLag
        eval_time: 35m
        exp_alerts:
          - exp_labels: { job: logd, instance: a, severity: warning }
            exp_annotations:
              summary: "Records on a have waited 35m 0s for their upload"
              description: "A restore would lose them, and local retention cannot delete them. `logctl backup status` shows why they wait."
              runbook: docs/alerts.md#logdremoteuploadlag
      - { alertname: LogdRemoteStorageFailing, eval_time: 12m }
      - alertname: LogdRemoteStorageFailing
        eval_time: 35m
        exp_alerts:
          - exp_labels: { job: logd, instance: a, severity: warning }
            exp_annotations:
              summary: "Requests from a to remote storage keep failing"
              description: "Backups may fall behind, and consumers of old records may stall. `logctl backup status` and the broker log show the errors."
              runbook: docs/alerts.md#logdremotestoragefailing
          - exp_labels: { job: logd, instance: b, severity: warning }
            exp_annotations:
              summary: "Requests from b to remote storage keep failing"
              description: "Backups may fall behind, and consumers of old records may stall. `logctl backup status` and the broker log show the errors."
              runbook: docs/alerts.md#logdremotestoragefailing
      - { alertname: LogdRemoteObjectDamaged, eval_time: 24m }
      - alertname: LogdRemoteObjectDamaged
        eval_time: 35m
        exp_alerts:
          - exp_labels: { job: logd, instance: a, severity: critical }
            exp_annotations:
              summary: "a found a missing or damaged object in remote storage"
              description: "Its records cannot be read from the bucket or restored. `logctl backup verify` names the objects."
              runbook: docs/alerts.md#logdremoteobjectdamaged

  - name: a source fails briefly, then for good while the leader moves; another link cannot sync, and a producer stays behind
    interval: 1m
    input_series:
      - { series: 'logd_mirror_lag_seconds{job="logd",instance="a",link="old"}', values: "0x10 60+60x30" }
      - { series: 'logd_mirror_lag_seconds{job="logd",instance="b",link="other"}', values: "1x40" }
      - { series: 'logd_mirror_failing_partitions{job="logd",instance="a",link="old"}', values: "1x3 0x6 2x21 0x7" }
      - { series: 'logd_mirror_failing_partitions{job="logd",instance="b",link="old"}', values: "0x32 2x7" }
      - { series: 'logd_mirror_failing_partitions{job="logd",instance="b",link="other"}', values: "0x40" }
      - { series: 'logd_mirror_sync_errors{job="logd",instance="a",link="other"}', values: "0x20 1x19" }
      - { series: 'logd_mirror_missed_records_total{job="logd",instance="a",link="old"}', values: "0x29 50x10" }
      - { series: 'logd_mirror_stranded_records{job="logd",instance="a",link="other"}', values: "0x29 7x10" }
    alert_rule_test:
      - { alertname: LogdMirrorLag, eval_time: 19m }
      - alertname: LogdMirrorLag
        eval_time: 35m
        exp_alerts:
          - exp_labels: { job: logd, link: old, severity: warning }
            exp_annotations:
              summary: "Link old is 25m 0s behind its source"
              description: "A failover would lose the newer records. `logctl mirror status` shows which topics lag."
              runbook: docs/alerts.md#logdmirrorlag
      - { alertname: LogdMirrorFailing, eval_time: 3m }
      - alertname: LogdMirrorFailing
        eval_time: 35m
        exp_alerts:
          - exp_labels: { job: logd, link: old, severity: warning }
            exp_annotations:
              summary: "Link old keeps failing"
              description: "Records, topics or group offsets are not being copied. `logctl mirror status` shows the errors."
              runbook: docs/alerts.md#logdmirrorfailing
          - exp_labels: { job: logd, link: other, severity: warning }
            exp_annotations:
              summary: "Link other keeps failing"
              description: "Records, topics or group offsets are not being copied. `logctl mirror status` shows the errors."
              runbook: docs/alerts.md#logdmirrorfailing
      - { alertname: LogdMirrorMissedRecords, eval_time: 19m }
      - alertname: LogdMirrorMissedRecords
        eval_time: 35m
        exp_alerts:
          - exp_labels: { job: logd, link: old, severity: critical }
            exp_annotations:
              summary: "The source of link old deleted records before they were copied"
              description: "Neither cluster has them now. `logctl mirror status --partitions` names the partitions."
              runbook: docs/alerts.md#logdmirrormissedrecords
      - { alertname: LogdMirrorStrandedRecords, eval_time: 19m }
      - alertname: LogdMirrorStrandedRecords
        eval_time: 35m
        exp_alerts:
          - exp_labels: { job: logd, link: other, severity: critical }
            exp_annotations:
              summary: "Promoted topics of link other have 7 records only on the source"
              description: "A producer may still write to the old cluster. `logctl mirror status` names the topics."
              runbook: docs/alerts.md#logdmirrorstrandedrecords

  - name: a mirror's losses precede the first scrape, and are acknowledged after two hours
    interval: 1m
    input_series:
      - { series: 'logd_mirror_missed_records_total{job="logd",instance="a",link="other"}', values: "90x130" }
      - { series: 'logd_mirror_obstacles{job="logd",instance="a",link="old",kind="missed"}', values: "1x120 0x9" }
      - { series: 'logd_mirror_obstacles{job="logd",instance="a",link="old",kind="refused"}', values: "1x120 0x9" }
      - { series: 'logd_mirror_obstacles{job="logd",instance="a",link="old",kind="waiting"}', values: "3x130" }
    alert_rule_test:
      - alertname: LogdMirrorMissedRecords
        eval_time: 1m
        exp_alerts:
          - exp_labels: { job: logd, link: old, severity: critical }
            exp_annotations:
              summary: "The source of link old deleted records before they were copied"
              description: "Neither cluster has them now. `logctl mirror status --partitions` names the partitions."
              runbook: docs/alerts.md#logdmirrormissedrecords
          - exp_labels: { job: logd, link: other, severity: critical }
            exp_annotations:
              summary: "The source of link other deleted records before they were copied"
              description: "Neither cluster has them now. `logctl mirror status --partitions` names the partitions."
              runbook: docs/alerts.md#logdmirrormissedrecords
      - alertname: LogdMirrorRefusedWrites
        eval_time: 119m
        exp_alerts:
          - exp_labels: { job: logd, link: old, severity: critical }
            exp_annotations:
              summary: "Mirror topics of link old refused a producer's records"
              description: "An application moved before its topic was promoted. `logctl mirror status` names the client."
              runbook: docs/alerts.md#logdmirrorrefusedwrites
      - { alertname: LogdMirrorMissedRecords, eval_time: 125m }
      - { alertname: LogdMirrorRefusedWrites, eval_time: 125m }

  - name: elections are compared with all partitions, also offline ones
    interval: 1m
    input_series:
      - { series: 'logd_cluster_partitions{job="logd",instance="a"}', values: "38x10" }
      - { series: 'logd_partitions_leading{job="logd",instance="a"}', values: "38x4 0x5" }
      - { series: 'logd_raft_elections_total{job="logd",instance="a"}', values: "0 0 31x8" }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="LogdElectionStorm",alertstate="firing"})
        eval_time: 9m
        exp_samples: []

  - name: series that start above zero
    interval: 1m
    input_series:
      - { series: 'logd_zookeeper_writes_refused_total{job="logd",instance="a"}', values: "3x50" }
      - { series: 'logd_group_lag_records{job="logd",instance="a",group="g",topic="t",partition="0"}', values: "5000+10x50" }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="LogdZooKeeperWritesRefused",alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - { labels: '{job="logd"}', value: 1 }
      - expr: count by (job) (ALERTS{alertname="LogdZooKeeperWritesRefused",alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - expr: count by (group) (ALERTS{alertname="LogdGroupFallsBehind",alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - { labels: '{group="g"}', value: 1 }

  - name: counters that are as high after a restart as before
    interval: 1m
    input_series:
      - { series: 'logd_uptime_seconds{job="logd",instance="a"}', values: "9000+60x64 30+60x2" }
      - { series: 'logd_share_discarded_records_total{job="logd",instance="a",reason="deleted"}', values: "1x67" }
      - { series: 'logd_mirror_missed_records_total{job="logd",instance="a",link="old"}', values: "1x67" }
      - { series: 'logd_zookeeper_writes_refused_total{job="logd",instance="a"}', values: "1x67" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname=~"LogdQueueDiscardsRecords|LogdMirrorMissedRecords|LogdZooKeeperWritesRefused",alertstate="firing"})
        eval_time: 63m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertname=~"LogdQueueDiscardsRecords|LogdMirrorMissedRecords|LogdZooKeeperWritesRefused",alertstate="firing"})
        eval_time: 66m
        exp_samples:
          - { labels: '{alertname="LogdQueueDiscardsRecords"}', value: 1 }
          - { labels: '{alertname="LogdMirrorMissedRecords"}', value: 1 }
          - { labels: '{alertname="LogdZooKeeperWritesRefused"}', value: 1 }

  - name: groups on quiet topics
    interval: 1m
    input_series:
      - { series: 'logd_group_lag_records{job="logd",instance="a",group="stopped",topic="t",partition="0"}', values: "0x10 1x49 0x9" }
      - { series: 'logd_group_lag_seconds{job="logd",instance="a",group="stopped",topic="t",partition="0"}', values: "0x10 30+60x49 0x9" }
      - { series: 'logd_group_lag_records{job="logd",instance="a",group="stopped-before",topic="t",partition="0"}', values: "3x70" }
      - { series: 'logd_group_lag_seconds{job="logd",instance="a",group="stopped-before",topic="t",partition="0"}', values: "9000+60x70" }
      - { series: 'logd_group_lag_records{job="logd",instance="a",group="steady",topic="t",partition="0"}', values: "5x70" }
      - { series: 'logd_group_lag_seconds{job="logd",instance="a",group="steady",topic="t",partition="0"}', values: "2x70" }
      - { series: 'logd_group_lag_records{job="logd",instance="a",group="marker",topic="t",partition="0"}', values: "1x70" }
      - { series: 'logd_group_lag_seconds{job="logd",instance="a",group="marker",topic="t",partition="0"}', values: "0x70" }
      - { series: 'logd_group_lag_records{job="logd",instance="a",group="backfill",topic="t",partition="0"}', values: "900-10x70" }
      - { series: 'logd_group_lag_seconds{job="logd",instance="a",group="backfill",topic="t",partition="0"}', values: "9000+60x70" }
      - { series: 'logd_group_lag_records{job="logd",instance="a",group="replay",topic="t",partition="0"}', values: "100+1x70" }
      - { series: 'logd_group_lag_seconds{job="logd",instance="a",group="replay",topic="t",partition="0"}', values: "90000-600x70" }
      - { series: 'logd_group_lag_records{job="logd",instance="a",group="moved",topic="t",partition="0"}', values: "1x30 stale" }
      - { series: 'logd_group_lag_seconds{job="logd",instance="a",group="moved",topic="t",partition="0"}', values: "0+60x30 stale" }
      - { series: 'logd_group_lag_records{job="logd",instance="b",group="moved",topic="t",partition="0"}', values: "_x33 1x37" }
      - { series: 'logd_group_lag_seconds{job="logd",instance="b",group="moved",topic="t",partition="0"}', values: "_x33 1980+60x37" }
      - { series: 'logd_group_lag_records{job="logd",instance="a",group="no-timestamps",topic="t",partition="0"}', values: "0+1x70" }
    promql_expr_test:
      - expr: count by (group) (ALERTS{alertname="LogdGroupStalled",alertstate="firing"})
        eval_time: 25m
        exp_samples: []
      - expr: count by (group) (ALERTS{alertname="LogdGroupStalled",alertstate="firing"})
        eval_time: 55m
        exp_samples:
          - { labels: '{group="stopped"}', value: 1 }
          - { labels: '{group="stopped-before"}', value: 1 }
          - { labels: '{group="moved"}', value: 1 }
          - { labels: '{group="no-timestamps"}', value: 1 }
      - expr: count by (group) (ALERTS{alertname="LogdGroupStalled",alertstate="firing"})
        eval_time: 63m
        exp_samples:
          - { labels: '{group="stopped-before"}', value: 1 }
          - { labels: '{group="moved"}', value: 1 }
          - { labels: '{group="no-timestamps"}', value: 1 }

  - name: records are deleted before they are read
    interval: 1m
    input_series:
      - { series: 'logd_group_deleted_records{job="logd",instance="a",group="resumed",topic="t",partition="0"}', values: "0 80 0x68" }
      - { series: 'logd_group_deleted_records{job="logd",instance="a",group="stopped",topic="t",partition="0"}', values: "80x70" }
      - { series: 'logd_group_deleted_records{job="logd",instance="a",group="current",topic="t",partition="0"}', values: "0x70" }
      - { series: 'logd_kafka_errors_total{job="logd",instance="a",code="OFFSET_OUT_OF_RANGE"}', values: "_ _ 1x65 2x2" }
    promql_expr_test:
      - expr: count by (group) (ALERTS{alertname="LogdGroupMissedRecords",alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{group="resumed"}', value: 1 }
          - { labels: '{group="stopped"}', value: 1 }
      - expr: count by (group) (ALERTS{alertname="LogdGroupMissedRecords",alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - { labels: '{group="stopped"}', value: 1 }
      - expr: count by (job) (ALERTS{alertname="LogdOffsetOutOfRange",alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - { labels: '{job="logd"}', value: 1 }
      - expr: count by (job) (ALERTS{alertname="LogdOffsetOutOfRange",alertstate="firing"})
        eval_time: 65m
        exp_samples: []
      - expr: count by (job) (ALERTS{alertname="LogdOffsetOutOfRange",alertstate="firing"})
        eval_time: 69m
        exp_samples:
          - { labels: '{job="logd"}', value: 1 }

  - name: a link cannot catch up by itself
    interval: 1m
    input_series:
      - { series: 'logd_mirror_obstacles{job="logd",instance="a",link="old",kind="loss"}', values: "1x6" }
      - { series: 'logd_mirror_obstacles{job="logd",instance="a",link="old",kind="blocked"}', values: "1x6" }
      - { series: 'logd_mirror_obstacles{job="logd",instance="a",link="old",kind="waiting"}', values: "1x6" }
    promql_expr_test:
      - expr: count by (kind) (ALERTS{alertname="LogdMirrorIncomplete",alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (kind) (ALERTS{alertname="LogdMirrorIncomplete",alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{kind="loss"}', value: 1 }
          - { labels: '{kind="blocked"}', value: 1 }

  - name: placements that stay fragile alert once for the cluster
    interval: 1m
    input_series:
      - { series: 'logd_partitions_misplaced{job="logd",instance="a",problem="racks",repair="automatic"}', values: "9x10 0x30" }
      - { series: 'logd_partitions_misplaced{job="logd",instance="a",problem="racks",repair="manual"}', values: "4x40" }
      - { series: 'logd_partitions_misplaced{job="logd",instance="b",problem="racks",repair="manual"}', values: "4x40" }
      - { series: 'logd_partitions_misplaced{job="logd",instance="a",problem="internal",repair="automatic"}', values: "50x40" }
    alert_rule_test:
      - { alertname: LogdRackExposure, eval_time: 29m }
      - alertname: LogdRackExposure
        eval_time: 31m
        exp_alerts:
          - exp_labels: { job: logd, repair: manual, severity: warning }
            exp_annotations:
              summary: "4 partitions needlessly depend on one rack"
              description: "The loss of one rack would take them offline, and another placement would avoid that. `logctl cluster health` names the topics and says why they have not been repaired."
              runbook: docs/alerts.md#logdrackexposure
      - { alertname: LogdInternalTopicReplicas, eval_time: 29m }
      - alertname: LogdInternalTopicReplicas
        eval_time: 31m
        exp_alerts:
          - exp_labels: { job: logd, repair: automatic, severity: warning }
            exp_annotations:
              summary: "50 partitions of internal topics have too few replicas"
              description: "They were created in a smaller cluster, so consumer groups or transactions can stop with one broker. `logctl cluster health` names the topics and says why they have not been repaired."
              runbook: docs/alerts.md#logdinternaltopicreplicas

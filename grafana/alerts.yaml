# Prometheus alert rules. The scrape job is called logd, as in docker/prometheus.yml.
# To test them: promtool test rules grafana/*_test.yaml
#
# increase() misses a counter's first sample, and a restart after which the counter is as high as before. Rules for single
# events therefore also fire for a counter above zero whose series or process is new.
groups:
  - name: logd
    rules:
      - alert: LogdNodeDown
        expr: up{job="logd"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Broker {{ $labels.instance }} is down"
          description: "Prometheus cannot scrape the broker: it has exited, hangs or is unreachable. Partitions stay online while a majority of their replicas is up."
          runbook: "docs/alerts.md#logdnodedown"

      - alert: LogdNodeNotReady
        expr: logd_ready{job="logd"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Broker {{ $labels.instance }} is running but not ready"
          description: "The broker is starting, recovering its logs or shutting down. /readyz shows the phase and its progress."
          runbook: "docs/alerts.md#logdnodenotready"

      - alert: LogdBrokerNotScraped
        expr: max by (job) (logd_cluster_live_brokers{job="logd"}) - count by (job) (up{job="logd"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} live brokers are not among Prometheus's targets"
          description: "Dashboards and alerts miss them. Add them to the job logd; `logctl node list -o wide` shows all brokers."
          runbook: "docs/alerts.md#logdbrokernotscraped"

      - alert: LogdNoController
        expr: max by (job) (logd_controller_available{job="logd"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The cluster has no active controller"
          description: "Topics, configuration, ACLs and replica assignments cannot change until a majority of the metadata quorum is up and connected. Partitions with a majority stay online."
          runbook: "docs/alerts.md#logdnocontroller"

      # Without a controller, every broker's metadata ages, and LogdNoController fires.
      - alert: LogdMetadataStale
        expr: logd_metadata_age_seconds{job="logd"} > 30 and on (job) max by (job) (logd_controller_available{job="logd"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The metadata of {{ $labels.instance }} was last known to be current {{ $value | humanizeDuration }} ago"
          description: "The broker is cut off from the other brokers. It misses changes of topics, users and ACLs, and serves no client if it knows of one."
          runbook: "docs/alerts.md#logdmetadatastale"

      # The second term covers partitions that no broker reports, such as those of a broker that is stuck in start-up.
      # It needs the metrics of every live broker.
      - alert: LogdLeaderlessPartition
        expr: >-
          logd_partitions_leaderless{job="logd"} > 0
          or on (job)
          max by (job) (logd_cluster_partitions{job="logd"}) - sum by (job) (logd_partitions_leading{job="logd"}) > 0
          unless max by (job) (logd_cluster_live_brokers{job="logd"}) > count by (job) (logd_ready{job="logd"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions are offline, as seen by {{ or $labels.instance `Prometheus` }}"
          description: "Produce and Fetch fail without a leader. A majority of each partition's replicas must be up and connected. `logctl cluster health` lists the partitions."
          runbook: "docs/alerts.md#logdleaderlesspartition"

      - alert: LogdUnderReplicated
        expr: logd_partitions_under_replicated{job="logd"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} partitions led by {{ $labels.instance }} are under-replicated"
          description: "A replica is outside the ISR: its broker is down, lagging or still catching up. One more failure may take the partitions offline. `logctl cluster health` lists them."
          runbook: "docs/alerts.md#logdunderreplicated"

      - alert: LogdRackExposure
        expr: max by (job, repair) (logd_partitions_misplaced{job="logd", problem="racks"}) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} partitions needlessly depend on one rack"
          description: "The loss of one rack would take them offline, and another placement would avoid that. `logctl cluster health` names the topics and says why they have not been repaired."
          runbook: "docs/alerts.md#logdrackexposure"

      - alert: LogdInternalTopicReplicas
        expr: max by (job, repair) (logd_partitions_misplaced{job="logd", problem="internal"}) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} partitions of internal topics have too few replicas"
          description: "They were created in a smaller cluster, so consumer groups or transactions can stop with one broker. `logctl cluster health` names the topics and says why they have not been repaired."
          runbook: "docs/alerts.md#logdinternaltopicreplicas"

      - alert: LogdSingleCopy
        expr: logd_partitions_single_copy{job="logd"} > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions run on a single copy on {{ $labels.instance }}"
          description: "Their new records are on one disk and are lost with it. Start or replace the other broker. `logctl cluster health` lists the partitions."
          runbook: "docs/alerts.md#logdsinglecopy"

      - alert: LogdPartitionStalled
        expr: logd_partitions_stalled{job="logd"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} commit none of their writes"
          description: "This broker reaches no majority with working disks. `logctl cluster health` lists the partitions, and any dead brokers or slow disks."
          runbook: "docs/alerts.md#logdpartitionstalled"

      - alert: LogdPartitionFailed
        expr: logd_partitions_failed{job="logd"} > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} have failed"
          description: "`logctl cluster health` and the broker log give the partitions, the cause and the remedy. `logctl debug verify` checks the data directory for corruption."
          runbook: "docs/alerts.md#logdpartitionfailed"

      - alert: LogdPanic
        # The second part finds a panic before the first scrape.
        expr: >-
          increase(logd_panics_total{job="logd"}[15m]) > 0
          or (logd_panics_total{job="logd"} > 0 unless logd_panics_total{job="logd"} offset 15m)
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has panicked"
          description: "The broker has hit a bug. Its log says where, and which task was restarted."
          runbook: "docs/alerts.md#logdpanic"

      - alert: LogdWritesBlocked
        expr: logd_storage_tasks_blocked{job="logd",task="writes"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} holds back Produce requests ({{ $labels.cause }})"
          description: "The write-ahead log is full, or the disk does not keep up. `logctl doctor` says why."
          runbook: "docs/alerts.md#logdwritesblocked"

      - alert: LogdCleanupBlocked
        expr: logd_storage_tasks_blocked{job="logd",task!="writes"} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.task }} is blocked on {{ $labels.instance }} ({{ $labels.cause }})"
          description: "Disk space is not being freed. `logctl doctor` names the partitions and says why."
          runbook: "docs/alerts.md#logdcleanupblocked"

      - alert: LogdDiskLow
        expr: >-
          logd_storage_disk_free_bytes{job="logd"} / logd_storage_disk_total_bytes{job="logd"} < 0.10
          or (
            logd_storage_disk_free_bytes{job="logd"} / logd_storage_disk_total_bytes{job="logd"} < 0.30
            and predict_linear(logd_storage_disk_free_bytes{job="logd"}[6h], 24 * 3600) < 0
          )
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} free disk space"
          description: "Less than 10% is free, or the disk will fill within 24 hours at the current rate. A nearly full disk rejects Produce requests. Reduce retention or delete a topic."
          runbook: "docs/alerts.md#logddisklow"

      - alert: LogdDiskFull
        expr: logd_storage_disk_alert{job="logd"} == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} rejects Produce requests: its disk is nearly full"
          description: "Fetch, deletion and retention continue. Produce resumes as soon as space is freed."
          runbook: "docs/alerts.md#logddiskfull"

      # A broker whose disk fails exits before it can be scraped, so its next run reports the failure.
      - alert: LogdDiskFailed
        expr: logd_storage_previous_run_failed{job="logd"} == 1 and logd_uptime_seconds{job="logd"} < 1800
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} restarted after a disk failure"
          description: "The broker exited after a storage error; its log before this start names the operation. Acknowledged records had been fsynced. Check or replace the disk."
          runbook: "docs/alerts.md#logddiskfailed"

      - alert: LogdUncleanShutdown
        expr: >-
          logd_unclean_start{job="logd"} == 1 and logd_uptime_seconds{job="logd"} < 1800
          unless logd_storage_previous_run_failed{job="logd"} == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} restarted after an unclean shutdown"
          description: "The broker crashed, was killed, lost power, or had a disk failure that it could not record. See its log before this start. Acknowledged records had been fsynced."
          runbook: "docs/alerts.md#logduncleanshutdown"

      - alert: LogdProduceP99High
        expr: >-
          histogram_quantile(0.99, sum by (instance, le) (rate(logd_kafka_request_duration_seconds_bucket{job="logd",api="Produce"}[5m]))) > 0.5
          and sum by (instance) (rate(logd_kafka_requests_total{job="logd",api="Produce"}[5m])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "p99 Produce latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: "See the dashboard panels for Produce latency by stage and WAL fsync latency."
          runbook: "docs/alerts.md#logdproducep99high"

      - alert: LogdElectionStorm
        expr: >-
          sum by (job) (increase(logd_raft_elections_total{job="logd"}[10m]))
          > 5 * max by (job) (max_over_time(logd_cluster_partitions{job="logd"}[10m])) + 10
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} leader elections in 10 minutes"
          description: "A broker start causes one election per partition. More indicate missed heartbeats: slow disks, a slow network or restarting brokers."
          runbook: "docs/alerts.md#logdelectionstorm"

      - alert: LogdOpenFilesLow
        expr: process_open_fds{job="logd"} / process_max_fds{job="logd"} > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptor limit"
          description: "At the limit, new connections are rejected. Raise it (LimitNOFILE, ulimit -n), or look for clients that leak connections."
          runbook: "docs/alerts.md#logdopenfileslow"

      - alert: LogdCertificateExpires
        expr: logd_tls_certificate_remaining_seconds{job="logd"} < 30 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The TLS certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "After that, new connections from clients and other brokers fail. Replace the certificate files; the broker reloads them without a restart."
          runbook: "docs/alerts.md#logdcertificateexpires"

      - alert: LogdRevocationListStale
        expr: logd_tls_revocation_list_problem{job="logd"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A revocation list of {{ $labels.instance }} is {{ $labels.problem }}"
          description: "The earlier revocations stay in force, but newer ones may be missing. `logctl security certificates` names the cause."
          runbook: "docs/alerts.md#logdrevocationliststale"

      - alert: LogdPortClosed
        expr: logd_ports_closed{job="logd"} > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has closed {{ $value }} of its ports"
          description: "The broker cannot enforce a security setting there, and refuses every client. `logctl cluster health` names the port and the cause."
          runbook: "docs/alerts.md#logdportclosed"

      - alert: LogdTransactionOpen
        expr: logd_transaction_open_seconds{job="logd"} > 600
        labels: { severity: warning }
        annotations:
          summary: "An open transaction on {{ $labels.instance }} has blocked read_committed consumers for {{ $value | humanizeDuration }}"
          description: "The last stable offset cannot advance past the transaction's first record. `logctl txn list` shows its transactional id."
          runbook: "docs/alerts.md#logdtransactionopen"

      - alert: LogdDeadLettersFail
        expr: rate(logd_share_dead_letter_failures_total{job="logd"}[2m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write a share group's dead letters"
          description: "Failed records stay unfinished, and their partition stops at its lock limit. The broker's log names the group, the topic and the cause."
          runbook: "docs/alerts.md#logddeadlettersfail"

      - alert: LogdQueueDiscardsRecords
        expr: >-
          increase(logd_share_discarded_records_total{job="logd",reason!="rejected"}[1h]) > 0
          or (logd_share_discarded_records_total{job="logd",reason!="rejected"} > 0
          unless last_over_time(logd_share_discarded_records_total{job="logd"}[1h] offset 1h))
          or (logd_share_discarded_records_total{job="logd",reason!="rejected"} > 0
          and on (job, instance) logd_uptime_seconds{job="logd"} < 3600)
        labels: { severity: warning }
        annotations:
          summary: "A share group on {{ $labels.instance }} has discarded records ({{ $labels.reason }})"
          description: "No consumer accepted them, and they have no dead letters. The broker's log names the group and the partition."
          runbook: "docs/alerts.md#logdqueuediscardsrecords"

      # Per partition: the lag has not fallen for 30 minutes, and is over ten times its minimum of the last 24 hours.
      # The second condition resolves the alert for an abandoned group within a day. A younger series has the minimum 0.
      - alert: LogdGroupFallsBehind
        expr: >-
          sum by (job, group) (
            min_over_time((max without (instance) (logd_group_lag_records{job="logd"}))[15m:1m])
            >= max_over_time((max without (instance) (logd_group_lag_records{job="logd"}))[15m:1m] offset 15m)
            > 1000
            > (
              10 * min_over_time((max without (instance) (logd_group_lag_records{job="logd"}))[1d:10m])
              and max without (instance) (last_over_time(logd_group_lag_records{job="logd"}[1h] offset 1d))
              or 0 * max without (instance) (last_over_time(logd_group_lag_records{job="logd"}[15m]))
            )
          )
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Consumer group {{ $labels.group }} lags by at least {{ $value | humanize }} records and is not catching up"
          description: "Its consumers are down, stuck or too slow, and will miss records that retention deletes first. `logctl group describe` shows its members and partitions."
          runbook: "docs/alerts.md#logdgroupfallsbehind"

      # Progress is a lag that falls, or an oldest record that ages less than the clock. The range bridges a coordinator change.
      - alert: LogdGroupStalled
        expr: >-
          sum by (job, group, topic) (
            max without (instance) (last_over_time(logd_group_lag_records{job="logd"}[5m])) > 0
            unless max without (instance) (logd_group_lag_records{job="logd"})
              < max without (instance) (logd_group_lag_records{job="logd"} offset 10m)
            unless max without (instance) (logd_group_lag_seconds{job="logd"})
              < max without (instance) (logd_group_lag_seconds{job="logd"} offset 10m) + 480
          )
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.group }} has stopped reading {{ $labels.topic }}, with {{ $value | humanize }} records left"
          description: "Its consumers are down or stuck. `logctl group describe` shows its members and partitions."
          runbook: "docs/alerts.md#logdgroupstalled"

      # The gauge returns to 0 when the group commits past the gap.
      - alert: LogdGroupMissedRecords
        expr: >-
          sum by (job, group, topic) (max without (instance) (max_over_time(logd_group_deleted_records{job="logd"}[1h]))) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} records of {{ $labels.topic }} were deleted before group {{ $labels.group }} read them"
          description: "Retention or DeleteRecords passed its committed offset. `logctl group describe` names the partitions."
          runbook: "docs/alerts.md#logdgroupmissedrecords"

      # A running consumer can skip deleted records and commit between two measurements of its lag.
      - alert: LogdOffsetOutOfRange
        expr: >-
          sum by (job) (
            increase(logd_kafka_errors_total{job="logd",code="OFFSET_OUT_OF_RANGE"}[1h]) > 0
            or (logd_kafka_errors_total{job="logd",code="OFFSET_OUT_OF_RANGE"} > 0
            unless last_over_time(logd_kafka_errors_total{job="logd",code="OFFSET_OUT_OF_RANGE"}[1h] offset 1h))
            or (logd_kafka_errors_total{job="logd",code="OFFSET_OUT_OF_RANGE"} > 0
            and on (job, instance) logd_uptime_seconds{job="logd"} < 3600)
          )
        labels: { severity: warning }
        annotations:
          summary: "A client asked for an offset that its partition does not have"
          description: "A consumer may have skipped deleted records. Look for an offset reset in the consumers' logs."
          runbook: "docs/alerts.md#logdoffsetoutofrange"

      # A failover closes connections once, which stays in the range for two minutes.
      - alert: LogdZooKeeperUnavailable
        expr: sum by (job) (rate(logd_zookeeper_connections_closed_total{job="logd",reason="no_leader"}[2m])) > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "ZooKeeper clients are disconnected because no broker serves the tree"
          description: "Their sessions and locks are in doubt. `logctl cluster health` shows whether __tree has a leader; otherwise the broker logs give the reason."
          runbook: "docs/alerts.md#logdzookeeperunavailable"

      - alert: LogdZooKeeperMemoryHigh
        expr: >-
          max by (job) (logd_zookeeper_tree_bytes{job="logd"} / logd_zookeeper_tree_bytes_max{job="logd"}) > 0.8
          or
          max by (job) (logd_zookeeper_watch_bytes{job="logd"} / logd_zookeeper_watch_bytes_max{job="logd"}) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The ZooKeeper tree or its watches use {{ $value | humanizePercentage }} of their memory limit"
          description: "Delete unused nodes, or raise zookeeper.max_tree_bytes or zookeeper.max_watch_bytes."
          runbook: "docs/alerts.md#logdzookeepermemoryhigh"

      - alert: LogdZooKeeperWritesRefused
        expr: >-
          sum by (job) (
            increase(logd_zookeeper_writes_refused_total{job="logd"}[5m]) > 0
            or (logd_zookeeper_writes_refused_total{job="logd"} > 0
            unless last_over_time(logd_zookeeper_writes_refused_total{job="logd"}[5m] offset 5m))
            or (logd_zookeeper_writes_refused_total{job="logd"} > 0 and logd_uptime_seconds{job="logd"} < 300)
          )
        labels: { severity: critical }
        annotations:
          summary: "Writes to the ZooKeeper tree are refused"
          description: "Creates and sets fail, so no lock can be acquired. The tree is at its memory limit, or the leader's disk is full."
          runbook: "docs/alerts.md#logdzookeeperwritesrefused"

      # 501 is the answer to an unsupported operation. A failover stays in the range for two minutes.
      - alert: LogdS3RequestsFailing
        expr: >-
          (
            sum by (job) (rate(logd_s3_requests_total{job="logd",status=~"500|503|507"}[2m]))
            /
            sum by (job) (rate(logd_s3_requests_total{job="logd"}[2m]))
          ) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of S3 requests fail with a server error"
          description: "Clients may be unable to store or read objects. `logctl cluster health` shows whether __object_index and __object_data have leaders and disk space."
          runbook: "docs/alerts.md#logds3requestsfailing"

      - alert: LogdObjectIndexLarge
        expr: max by (job) (logd_object_store_index_bytes{job="logd"}) > 0.8 * 2 * 2^30
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The object index uses {{ $value | humanize1024 }}B of a broker's memory"
          description: "Uploads are refused when a partition of __object_index reaches 2 GiB. `logctl bucket list` shows which buckets have the most objects."
          runbook: "docs/alerts.md#logdobjectindexlarge"

      # A failover stays in the range for two minutes.
      - alert: LogdSchemaRegistryRequestsFailing
        expr: >-
          (
            sum by (job) (rate(logd_schema_registry_requests_total{job="logd",status=~"5.."}[2m]))
            /
            sum by (job) (rate(logd_schema_registry_requests_total{job="logd"}[2m]))
          ) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of schema registry requests fail with a server error"
          description: "Serializers may be unable to register or read schemas. `logctl schema status` prints the reason."
          runbook: "docs/alerts.md#logdschemaregistryrequestsfailing"

      - alert: LogdSchemaRegistryNearLimit
        expr: max by (job) (logd_schema_registry_usage_ratio{job="logd"}) > 0.8
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The schema registry is at {{ $value | humanizePercentage }} of its limit"
          description: "New schemas are refused at the limit. `logctl schema status` shows the number of versions and their size."
          runbook: "docs/alerts.md#logdschemaregistrynearlimit"

      - alert: LogdRemoteUploadLag
        expr: logd_remote_upload_lag_seconds{job="logd"} > logd_remote_upload_interval_seconds{job="logd"} + 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Records on {{ $labels.instance }} have waited {{ $value | humanizeDuration }} for their upload"
          description: "A restore would lose them, and local retention cannot delete them. `logctl backup status` shows why they wait."
          runbook: "docs/alerts.md#logdremoteuploadlag"

      - alert: LogdRemoteStorageFailing
        expr: >-
          logd_remote_failing_tasks{job="logd"} > 0
          or
          sum without (operation, result) (rate(logd_remote_requests_total{job="logd",result="error"}[2m]))
          /
          sum without (operation, result) (rate(logd_remote_requests_total{job="logd"}[2m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Requests from {{ $labels.instance }} to remote storage keep failing"
          description: "Backups may fall behind, and consumers of old records may stall. `logctl backup status` and the broker log show the errors."
          runbook: "docs/alerts.md#logdremotestoragefailing"

      - alert: LogdRemoteDataLoss
        expr: max by (job) (logd_remote_unacknowledged_losses{job="logd"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "Records were lost in remote storage or in a restore"
          description: "`logctl backup status` names the offsets, until `logctl backup acknowledge`."
          runbook: "docs/alerts.md#logdremotedataloss"

      - alert: LogdRemoteObjectDamaged
        expr: >-
          increase(logd_remote_damaged_objects_total{job="logd"}[1h]) > 0
          or (logd_remote_damaged_objects_total{job="logd"} > 0
          unless last_over_time(logd_remote_damaged_objects_total{job="logd"}[1h] offset 1h))
          or (logd_remote_damaged_objects_total{job="logd"} > 0 and logd_uptime_seconds{job="logd"} < 3600)
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} found a missing or damaged object in remote storage"
          description: "Its records cannot be read from the bucket or restored. `logctl backup verify` names the objects."
          runbook: "docs/alerts.md#logdremoteobjectdamaged"

      - alert: LogdMirrorLag
        expr: max by (job, link) (logd_mirror_lag_seconds{job="logd"}) > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Link {{ $labels.link }} is {{ $value | humanizeDuration }} behind its source"
          description: "A failover would lose the newer records. `logctl mirror status` shows which topics lag."
          runbook: "docs/alerts.md#logdmirrorlag"

      - alert: LogdMirrorFailing
        expr: >-
          sum by (job, link) (logd_mirror_failing_partitions{job="logd"}) > 0
          or
          sum by (job, link) (logd_mirror_sync_errors{job="logd"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Link {{ $labels.link }} keeps failing"
          description: "Records, topics or group offsets are not being copied. `logctl mirror status` shows the errors."
          runbook: "docs/alerts.md#logdmirrorfailing"

      - alert: LogdMirrorMissedRecords
        expr: >-
          max by (job, link) (logd_mirror_obstacles{job="logd",kind="missed"}) > 0
          or
          sum by (job, link) (increase(logd_mirror_missed_records_total{job="logd"}[1h])) > 0
          or
          sum by (job, link) (logd_mirror_missed_records_total{job="logd"} unless last_over_time(logd_mirror_missed_records_total{job="logd"}[1h] offset 1h)) > 0
          or
          sum by (job, link) (logd_mirror_missed_records_total{job="logd"} and on (job, instance) logd_uptime_seconds{job="logd"} < 3600) > 0
        labels: { severity: critical }
        annotations:
          summary: "The source of link {{ $labels.link }} deleted records before they were copied"
          description: "Neither cluster has them now. `logctl mirror status --partitions` names the partitions."
          runbook: "docs/alerts.md#logdmirrormissedrecords"

      - alert: LogdMirrorIncomplete
        expr: >-
          max by (job, link, kind) (logd_mirror_obstacles{job="logd",kind=~"blocked|loss"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Link {{ $labels.link }} lacks data of its source ({{ $labels.kind }})"
          description: "The link cannot catch up by itself. `logctl mirror status` names the topics and the reasons."
          runbook: "docs/alerts.md#logdmirrorincomplete"

      - alert: LogdMirrorRefusedWrites
        expr: max by (job, link) (logd_mirror_obstacles{job="logd",kind="refused"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "Mirror topics of link {{ $labels.link }} refused a producer's records"
          description: "An application moved before its topic was promoted. `logctl mirror status` names the client."
          runbook: "docs/alerts.md#logdmirrorrefusedwrites"

      - alert: LogdMirrorStrandedRecords
        expr: max by (job, link) (logd_mirror_stranded_records{job="logd"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "Promoted topics of link {{ $labels.link }} have {{ $value }} records only on the source"
          description: "A producer may still write to the old cluster. `logctl mirror status` names the topics."
          runbook: "docs/alerts.md#logdmirrorstrandedrecords"

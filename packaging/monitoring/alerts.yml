# Prometheus alert rules. Test them with: promtool test rules alerts.test.yml
groups:
  - name: ottla
    rules:
      - alert: OttlaNodeDown
        expr: up{job=~".*ottla.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "Prometheus cannot scrape a node."}
      - alert: OttlaNodeNotReady
        expr: ottla_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "A node is not ready; its /readyz says why."}
      - alert: OttlaNoActiveController
        expr: sum by (job) (ottla_active_controller) != 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The cluster does not have exactly one active controller."}
      - alert: OttlaOfflinePartitions
        expr: max by (job) (ottla_offline_partitions_count) > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Partitions have no leader."}
      - alert: OttlaUnderMinIsr
        expr: ottla_under_min_isr_partition_count > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Partitions refuse writes with acks=all."}
      - alert: OttlaUnderReplicated
        expr: ottla_under_replicated_partitions > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Replicas are out of sync."}
      - alert: OttlaStoreFailing
        expr: max by (job) (ottla_health_problems{check="store"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "Brokers cannot use the object store; ottla status says why."}
      - alert: OttlaBackupStale
        expr: max by (job) (ottla_health_problems{check="backup"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The backup is stale or incomplete."}
      - alert: OttlaMirrorFailing
        expr: max by (job) (ottla_health_problems{check="mirrors"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "A mirror has stopped copying or lacks records; ottla mirror status says why."}
      - alert: OttlaMirrorBehind
        expr: max by (job, mirror) (ottla_mirror_lag_seconds > 300 or ottla_mirror_fetch_age_seconds > 300)
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A failover would lose more than five minutes of records."}
      - alert: OttlaMoveStuck
        expr: max by (job) (ottla_health_problems{check="moves"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "A reassignment is stuck, or the balancer cannot move a replica."}
      - alert: OttlaDeadLettersWaiting
        expr: max by (job) (ottla_health_problems{check="dead_letters"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A share group cannot write its dead letters."}
      - alert: OttlaUnhealthy
        expr: max by (job, check) (ottla_health_problems{check!~"replication|store|backup|moves|dead_letters"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "ottla status reports a problem."}
      - alert: OttlaDiskAlmostFull
        expr: ottla_log_directory_usable_bytes / ottla_log_directory_total_bytes < 0.15
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Less than 15 % of a log volume is free."}
      - alert: OttlaDiskStuck
        expr: ottla_log_directory_stall_seconds >= 10
        labels: {severity: critical}
        annotations: {summary: "A log directory does not respond."}
      - alert: OttlaDiskSlow
        expr: >-
          histogram_quantile(0.99, rate(ottla_log_directory_write_duration_seconds_bucket[5m])) > 0.5
          or histogram_quantile(0.9, rate(ottla_log_directory_sync_duration_seconds_bucket[5m])) > 2
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Writes or syncs in a log directory take seconds."}
      - alert: OttlaConsumerLag
        expr: max by (job, group) (ottla_group_lag_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A consumer group is more than 10 minutes behind."}
      - alert: OttlaHangingTransaction
        expr: ottla_oldest_open_transaction_seconds > 900
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A transaction has blocked read_committed consumers for 15 minutes."}
      - alert: OttlaCertificateExpiring
        expr: ottla_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A TLS certificate expires within 14 days."}
      - alert: OttlaServiceRestarting
        expr: sum by (job, instance, service) (increase(ottla_service_restarts_total[10m])) > 2
        labels: {severity: warning}
        annotations: {summary: "A service restarts repeatedly; its node's /readyz says why."}
      - alert: OttlaPipelineProblem
        expr: max by (job, kind, name, code) (ottla_finding{severity="problem",kind!~"cluster|broker|controller",code!="mirror_failing"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Data does not flow; ottla status has the cause and a remedy."}
      - alert: OttlaPipelineWarning
        expr: max by (job, kind, name, code) (ottla_finding{severity="warning",kind!~"cluster|broker|groups?|transaction"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Records were left out, or a connector has nothing to read; ottla status says why."}
      - alert: OttlaConnectorTaskFailed
        expr: max by (job, connector) (connect_task_status{status="FAILED"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "A connector task has failed."}
      - alert: OttlaQueryFailed
        expr: max by (job, query) (ksql_query_status{status="ERROR"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A persistent SQL query has failed."}
      - alert: OttlaQuerySkipsRecords
        expr: sum by (job, query) (increase(ksql_query_skipped_records_total[15m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "A persistent SQL query leaves out records or values; EXPLAIN shows why."}

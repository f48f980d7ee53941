# Each input is healthy for 20 minutes and then unhealthy.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="ottla",instance="a"}', values: 1+0x19 0+0x20}
    alert_rule_test:
      - {alertname: OttlaNodeDown, eval_time: 19m}
      - alertname: OttlaNodeDown
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: critical, job: ottla, instance: a}
            exp_annotations: {summary: "Prometheus cannot scrape a node."}
  - interval: 1m
    input_series:
      - {series: 'ottla_ready{job="ottla",instance="a"}', values: 1+0x19 0+0x20}
    alert_rule_test:
      - {alertname: OttlaNodeNotReady, eval_time: 19m}
      - alertname: OttlaNodeNotReady
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: critical, job: ottla, instance: a}
            exp_annotations: {summary: "A node is not ready; its /readyz says why."}
  - interval: 1m
    input_series:
      - {series: 'ottla_health_problems{job="ottla",instance="a",check="store"}', values: 0+0x19 1+0x20}
    alert_rule_test:
      - {alertname: OttlaStoreFailing, eval_time: 19m}
      - alertname: OttlaStoreFailing
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: critical, job: ottla}
            exp_annotations: {summary: "Brokers cannot use the object store; ottla status says why."}
  - interval: 1m
    input_series:
      - {series: 'ottla_health_problems{job="ottla",instance="a",check="backup"}', values: 0+0x19 1+0x20}
    alert_rule_test:
      - {alertname: OttlaBackupStale, eval_time: 19m}
      - alertname: OttlaBackupStale
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla}
            exp_annotations: {summary: "The backup is stale or incomplete."}
  - interval: 1m
    input_series:
      - {series: 'ottla_health_problems{job="ottla",instance="a",check="moves"}', values: 0+0x19 1+0x20}
    alert_rule_test:
      - {alertname: OttlaMoveStuck, eval_time: 19m}
      - alertname: OttlaMoveStuck
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla}
            exp_annotations: {summary: "A reassignment is stuck, or the balancer cannot move a replica."}
  - interval: 1m
    input_series:
      - {series: 'ottla_health_problems{job="ottla",instance="a",check="dead_letters"}', values: 0+0x19 1+0x20}
    alert_rule_test:
      - {alertname: OttlaDeadLettersWaiting, eval_time: 19m}
      - alertname: OttlaDeadLettersWaiting
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla}
            exp_annotations: {summary: "A share group cannot write its dead letters."}
  - interval: 1m
    input_series:
      - {series: 'ottla_health_problems{job="ottla",instance="a",check="integrity"}', values: 0+0x19 1+0x20}
    alert_rule_test:
      - {alertname: OttlaUnhealthy, eval_time: 19m}
      - alertname: OttlaUnhealthy
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla, check: integrity}
            exp_annotations: {summary: "ottla status reports a problem."}
  - interval: 1m
    input_series:
      - {series: 'ottla_active_controller{job="ottla",instance="a"}', values: 1+0x19 0+0x20}
    alert_rule_test:
      - {alertname: OttlaNoActiveController, eval_time: 19m}
      - alertname: OttlaNoActiveController
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: critical, job: ottla}
            exp_annotations: {summary: "The cluster does not have exactly one active controller."}
  - interval: 1m
    input_series:
      - {series: 'ottla_offline_partitions_count{job="ottla",instance="a"}', values: 0+0x19 2+0x20}
    alert_rule_test:
      - {alertname: OttlaOfflinePartitions, eval_time: 19m}
      - alertname: OttlaOfflinePartitions
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: critical, job: ottla}
            exp_annotations: {summary: "Partitions have no leader."}
  - interval: 1m
    input_series:
      - {series: 'ottla_under_min_isr_partition_count{job="ottla",instance="a"}', values: 0+0x19 2+0x20}
    alert_rule_test:
      - {alertname: OttlaUnderMinIsr, eval_time: 19m}
      - alertname: OttlaUnderMinIsr
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: critical, job: ottla, instance: a}
            exp_annotations: {summary: "Partitions refuse writes with acks=all."}
  - interval: 1m
    input_series:
      - {series: 'ottla_under_replicated_partitions{job="ottla",instance="a"}', values: 0+0x19 2+0x20}
    alert_rule_test:
      - {alertname: OttlaUnderReplicated, eval_time: 19m}
      - alertname: OttlaUnderReplicated
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla, instance: a}
            exp_annotations: {summary: "Replicas are out of sync."}
  - interval: 1m
    input_series:
      - {series: 'ottla_log_directory_usable_bytes{job="ottla",instance="a"}', values: 50+0x19 10+0x20}
      - {series: 'ottla_log_directory_total_bytes{job="ottla",instance="a"}', values: 100+0x40}
    alert_rule_test:
      - {alertname: OttlaDiskAlmostFull, eval_time: 19m}
      - alertname: OttlaDiskAlmostFull
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla, instance: a}
            exp_annotations: {summary: "Less than 15 % of a log volume is free."}
  - interval: 1m
    input_series:
      - {series: 'ottla_group_lag_seconds{job="ottla",instance="a"}', values: 3+0x19 900+0x20}
    alert_rule_test:
      - {alertname: OttlaConsumerLag, eval_time: 19m}
      - alertname: OttlaConsumerLag
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla}
            exp_annotations: {summary: "A consumer group is more than 10 minutes behind."}
  - interval: 1m
    input_series:
      - {series: 'ottla_oldest_open_transaction_seconds{job="ottla",instance="a"}', values: 1+0x19 1000+0x20}
    alert_rule_test:
      - {alertname: OttlaHangingTransaction, eval_time: 19m}
      - alertname: OttlaHangingTransaction
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla, instance: a}
            exp_annotations: {summary: "A transaction has blocked read_committed consumers for 15 minutes."}
  - interval: 1m
    input_series:
      - {series: 'ottla_tls_certificate_expiry_timestamp_seconds{job="ottla",instance="a"}', values: 9000000+0x19 500000+0x20}
    alert_rule_test:
      - {alertname: OttlaCertificateExpiring, eval_time: 19m}
      - alertname: OttlaCertificateExpiring
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla, instance: a}
            exp_annotations: {summary: "A TLS certificate expires within 14 days."}
  - interval: 1m
    input_series:
      - {series: 'connect_task_status{job="ottla",instance="a",status="FAILED"}', values: 0+0x19 1+0x20}
    alert_rule_test:
      - {alertname: OttlaConnectorTaskFailed, eval_time: 19m}
      - alertname: OttlaConnectorTaskFailed
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla}
            exp_annotations: {summary: "A connector task has failed."}
  - interval: 1m
    input_series:
      - {series: 'ksql_query_status{job="ottla",instance="a",status="ERROR"}', values: 0+0x19 1+0x20}
    alert_rule_test:
      - {alertname: OttlaQueryFailed, eval_time: 19m}
      - alertname: OttlaQueryFailed
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla}
            exp_annotations: {summary: "A persistent SQL query has failed."}
  - interval: 1m
    input_series:
      - {series: 'ksql_query_skipped_records_total{job="ottla",instance="a"}', values: 0+0x24 1+0x15}
    alert_rule_test:
      - {alertname: OttlaQuerySkipsRecords, eval_time: 19m}
      - alertname: OttlaQuerySkipsRecords
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla}
            exp_annotations: {summary: "A persistent SQL query leaves out records or values; EXPLAIN shows why."}
  - interval: 1m
    input_series:
      - {series: 'ottla_service_restarts_total{job="ottla",instance="a",service="sql",reason="memory"}', values: 0+0x9 1+0x9 2+1x20}
    alert_rule_test:
      - {alertname: OttlaServiceRestarting, eval_time: 15m}
      - alertname: OttlaServiceRestarting
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla, instance: a, service: sql}
            exp_annotations: {summary: "A service restarts repeatedly; its node's /readyz says why."}
  - interval: 1m
    input_series:
      - {series: 'ottla_health_problems{job="ottla",instance="a",check="mirrors"}', values: 0+0x9 1+0x30}
      - {series: 'ottla_mirror_lag_seconds{job="ottla",instance="a",mirror="east",topic="t"}', values: 0+0x40}
      - {series: 'ottla_mirror_fetch_age_seconds{job="ottla",instance="a",mirror="east",topic="t"}', values: 0+0x9 60+60x30}
    alert_rule_test:
      - {alertname: OttlaMirrorFailing, eval_time: 9m}
      - alertname: OttlaMirrorFailing
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: critical, job: ottla}
            exp_annotations: {summary: "A mirror has stopped copying or lacks records; ottla mirror status says why."}
      - {alertname: OttlaMirrorBehind, eval_time: 14m}
      - alertname: OttlaMirrorBehind
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla, mirror: east}
            exp_annotations: {summary: "A failover would lose more than five minutes of records."}
  - interval: 1m
    input_series:
      - {series: 'ottla_finding{job="ottla",instance="a",kind="view",name="totals",code="view_stopped",severity="problem"}', values: _x20 1+0x20}
      - {series: 'ottla_finding{job="ottla",instance="b",kind="view",name="totals",code="view_stopped",severity="problem"}', values: _x20 1+0x20}
      - {series: 'ottla_finding{job="ottla",instance="a",kind="connector",name="lake",code="records_skipped",severity="warning"}', values: _x20 1+0x20}
      - {series: 'ottla_finding{job="ottla",instance="a",kind="cluster",name="",code="under_replicated",severity="problem"}', values: 1+0x40}
      - {series: 'ottla_finding{job="ottla",instance="a",kind="controller",name="2",code="controller_lagging",severity="problem"}', values: 1+0x40}
      - {series: 'ottla_finding{job="ottla",instance="a",kind="group",name="billing",code="group_stalled",severity="warning"}', values: 1+0x40}
    alert_rule_test:
      - {alertname: OttlaPipelineProblem, eval_time: 19m}
      - alertname: OttlaPipelineProblem
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: critical, job: ottla, kind: view, name: totals, code: view_stopped}
            exp_annotations: {summary: "Data does not flow; ottla status has the cause and a remedy."}
      - {alertname: OttlaPipelineWarning, eval_time: 19m}
      - alertname: OttlaPipelineWarning
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla, kind: connector, name: lake, code: records_skipped}
            exp_annotations: {summary: "Records were left out, or a connector has nothing to read; ottla status says why."}
  - interval: 1m
    input_series:
      - {series: 'ottla_log_directory_stall_seconds{job="ottla",directory="/a"}', values: 3+0x19 30+60x20}
      - {series: 'ottla_log_directory_write_duration_seconds_bucket{job="ottla",directory="/a",le="0.1"}', values: 0+100x19 1900+50x20}
      - {series: 'ottla_log_directory_write_duration_seconds_bucket{job="ottla",directory="/a",le="4"}', values: 0+100x40}
      - {series: 'ottla_log_directory_write_duration_seconds_bucket{job="ottla",directory="/a",le="+Inf"}', values: 0+100x40}
      - {series: 'ottla_log_directory_sync_duration_seconds_bucket{job="ottla",directory="/b",le="0.1"}', values: 0+100x19 1900+50x20}
      - {series: 'ottla_log_directory_sync_duration_seconds_bucket{job="ottla",directory="/b",le="4"}', values: 0+100x40}
      - {series: 'ottla_log_directory_sync_duration_seconds_bucket{job="ottla",directory="/b",le="+Inf"}', values: 0+100x40}
    alert_rule_test:
      - {alertname: OttlaDiskStuck, eval_time: 19m}
      - alertname: OttlaDiskStuck
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: critical, job: ottla, directory: /a}
            exp_annotations: {summary: "A log directory does not respond."}
      - {alertname: OttlaDiskSlow, eval_time: 19m}
      - alertname: OttlaDiskSlow
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla, directory: /a}
            exp_annotations: {summary: "Writes or syncs in a log directory take seconds."}
          - exp_labels: {severity: warning, job: ottla, directory: /b}
            exp_annotations: {summary: "Writes or syncs in a log directory take seconds."}

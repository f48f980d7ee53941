//! Metrics, logs and client telemetry of real processes, read by a real Prometheus.

use std::process::Command;

use base::error_code::ErrorCode;
use protocol::api::ApiKey;
use protocol::messages::get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest;
use protocol::messages::get_telemetry_subscriptions_response::GetTelemetrySubscriptionsResponse;
use protocol::messages::push_telemetry_request::PushTelemetryRequest;
use protocol::messages::push_telemetry_response::PushTelemetryResponse;
use serde_json::Value;
use testkit::Cluster;

use crate::manual::run_isolated;
use crate::wire::Connection;

const MONITORING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/monitoring");

/// Three nodes with metrics on 9701 to 9703, and the services on the first.
const CLUSTER: &str = r#"
until_ok() { for _ in $(seq 300); do "$@" && return; sleep 0.2; done; echo "timed out: $*"; return 1; }
for id in 1 2 3; do
  cat >$id.properties <<END
node.id=$id
process.roles=broker,controller
listeners=PLAINTEXT://127.0.0.1:$((9091 + id)),CONTROLLER://127.0.0.1:$((9100 + id))
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:9101,2@127.0.0.1:9102,3@127.0.0.1:9103
log.dirs=data-$id
offsets.topic.num.partitions=3
transaction.state.log.num.partitions=3
ottla.http.address=127.0.0.1:970$id
ottla.http.metrics.compatibility=kafka_exporter,strimzi
ottla.services=$([ $id = 1 ] && echo "$SERVICES")
END
  ottla storage format -t bW9uaXRvcmluZy10ZXN0cw -c $id.properties
  OTTLA_LOG_FORMAT=json ottla server $id.properties 2>>$id.log &
  pids[id]=$!
done
for id in 1 2 3; do until_ok curl -sf 127.0.0.1:970$id/readyz; done
scrape() { curl -sf 127.0.0.1:970{1,2,3}/metrics >metrics; }
"#;

fn sum(page: &str, prefix: &str, label: &str) -> f64 {
    let samples = page.lines().filter(|line| {
        line.strip_prefix(prefix).is_some_and(|rest| rest.starts_with([' ', '{'])) && line.contains(label)
    });
    samples.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

#[test]
fn traffic_and_lag_add_up_over_a_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let script = r#"
        ottla kafka-topics --create --topic orders --partitions 6 --replication-factor 1
        seq 600 | sed 's/.*/&:v/' | ottla kafka-console-producer --topic orders --reader-property parse.key=true --reader-property key.separator=:
        ottla kafka-consumer-groups --group 'a"b' --topic orders --reset-offsets --to-offset 10 --execute
        ottla kafka-console-consumer --topic orders --group done --from-beginning --max-messages 600 >/dev/null
        ottla kafka-topics --create --topic orders 2>/dev/null || true
        sleep 2
        is_complete() { scrape && [ "$(grep -c ^ottla_group_lag_seconds metrics)" = 12 ]; }
        until_ok is_complete"#;
    let Some(_) = run_isolated(directory.path(), &format!("{CLUSTER}{script}")) else { return };
    let read = |name| std::fs::read_to_string(directory.path().join(name)).unwrap();
    let page = read("metrics");
    let check = |name, label, expected| assert_eq!(sum(&page, name, label), expected, "{name} {label}");
    check("ottla_topic_records_in_total", "orders", 600.0);
    check("kafka_server_brokertopicmetrics_messagesin_total", "orders", 600.0);
    check("ottla_topic_bytes_in_total", "orders", sum(&page, "ottla_log_size_bytes", "orders"));
    check("kafka_topic_partition_current_offset", "orders", 600.0);
    check("ottla_group_lag_records", r#"group="a\"b""#, 540.0);
    check("kafka_consumergroup_lag_sum", "orders", 540.0);
    check("ottla_group_lag_seconds", "done", 0.0);
    check("kafka_brokers", "", 3.0);
    check("kafka_log_log_logendoffset", "orders", 600.0);
    check("kafka_server_kafkaserver_brokerstate", "", 9.0);
    assert_eq!(page.matches(r#"kafka_cluster_partition_underminisr{topic="orders""#).count(), 6);
    check("kafka_topic_partitions", "orders", 6.0);
    check("ottla_active_controller", "", 1.0);
    check(
        "ottla_request_duration_seconds_count",
        "\"Produce\"",
        sum(&page, "ottla_requests_total", "\"Produce\""),
    );
    assert!(sum(&page, "ottla_request_duration_seconds_sum", "\"Produce\"") > 0.0);
    assert!(
        sum(&page, "ottla_topic_bytes_out_total", "orders")
            >= sum(&page, "ottla_topic_bytes_in_total", "orders")
    );
    assert!(sum(&page, "ottla_request_errors_total", "TOPIC_ALREADY_EXISTS") >= 1.0);
    assert!(sum(&page, "ottla_group_lag_seconds", "orders") >= 6.0 * 2.0);
    let log: Vec<Value> = read("1.log").lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    assert!(
        log.iter().any(|line| line["message"] == "serving"
            && line["level"] == "INFO"
            && line["address"] == "127.0.0.1:9092"),
        "{log:?}"
    );
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn every_dashboard_query_has_data_and_every_alert_fires_in_its_test() {
    testkit::long_test!(Tools);
    let Some(tested) = testkit::require(
        Command::new("promtool")
            .args(["test", "rules", "alerts.test.yml"])
            .current_dir(MONITORING)
            .output()
            .map_err(|_| "Prometheus is not installed"),
    ) else {
        return;
    };
    assert!(tested.status.success(), "{tested:?}");
    let read = |name| std::fs::read_to_string(format!("{MONITORING}/{name}")).unwrap();
    for (_, alert) in read("alerts.yml").lines().filter_map(|line| line.split_once("- alert: ")) {
        assert!(read("alerts.test.yml").contains(&format!("- alertname: {alert}\n")), "{alert} has no test");
    }
    let dashboard: Value = serde_json::from_str(&read("dashboard.json")).unwrap();
    let targets = dashboard["panels"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|panel| panel["targets"].as_array())
        .flatten();
    let queries: Vec<_> = targets
        .map(|target| {
            target["expr"].as_str().unwrap().replace("$job", "ottla").replace("$__rate_interval", "5m") + "\n"
        })
        .collect();
    assert!(queries.len() > 20);
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("queries"), queries.concat()).unwrap();
    let script = r#"
        echo 'scrape_configs: [{job_name: ottla, scrape_interval: 1s, static_configs: [{targets: ["127.0.0.1:9701", "127.0.0.1:9702", "127.0.0.1:9703", "127.0.0.1:8083", "127.0.0.1:8088"]}]}]' >prometheus.yml
        prometheus --config.file prometheus.yml --storage.tsdb.path tsdb --web.listen-address 127.0.0.1:9090 2>prometheus.log &
        ottla sql --execute "CREATE STREAM a (v INT) WITH (kafka_topic='a', value_format='json', partitions=3, replicas=3); CREATE STREAM b AS SELECT * FROM a;
          CREATE SINK CONNECTOR c WITH ('connector.class'='FileStreamSink', 'topics'='B', 'file'='out');"
        for n in $(seq 600); do echo "{\"v\": $n}"; sleep 0.1; done | ottla kafka-console-producer --topic a &
        has_data() { curl -sf 127.0.0.1:9090/api/v1/query --data-urlencode "query=$1" | grep -q '"value":\[[0-9.]*,"[0-9]'; }
        while read -r query; do until_ok has_data "$query"; done <queries
        until_ok has_data 'sum(up) == 5'
        kill -9 "${pids[3]}"
        until_ok has_data 'sum(ottla_under_replicated_partitions) > 0 and max(ottla_fenced_brokers) == 1'"#;
    run_isolated(directory.path(), &format!("SERVICES=all{CLUSTER}{script}"));
}

#[test]
fn a_java_client_pushes_its_metrics() {
    testkit::long_test!(Tools);
    let Some(oracle) = testkit::oracle() else { return };
    let jars = String::from_utf8(Command::new(oracle).arg("jars").output().unwrap().stdout).unwrap();
    let script = format!(
        r#"ottla server 2>server.log &
        until grep -qs serving server.log; do sleep 0.1; done
        ottla kafka-configs --alter --entity-type client-metrics --entity-name all --add-config 'metrics=org.apache.kafka.producer.,interval.ms=200,match=[client_software_name=.*java]'
        java -XX:TieredStopAtLevel=1 -cp '{}/*' org.apache.kafka.tools.ProducerPerformance --bootstrap-server 127.0.0.1:9092 --topic t --num-records 2000 --record-size 9 --throughput 20 >/dev/null 2>&1 &
        for _ in $(seq 450); do curl -sf localhost:9644/metrics | grep -m1 '^ottla_client_producer_record_send_total' && break; sleep 0.2; done"#,
        jars.trim()
    );
    let Some(output) = run_isolated(tempfile::tempdir().unwrap().path(), &script) else { return };
    assert!(output.contains(r#"client_id="perf-producer-client""#), "{output}");
}

/// CVE-2026-111073.
#[test]
fn a_compressed_oversized_early_or_stale_push_is_refused() {
    let node = Cluster::standalone(&["telemetry.max.bytes=100"]).started();
    let mut connection = Connection::dial(node.servers());
    let wanted: GetTelemetrySubscriptionsResponse = connection
        .ask(ApiKey::GET_TELEMETRY_SUBSCRIPTIONS, 0, &GetTelemetrySubscriptionsRequest::default())
        .unwrap();
    assert!(wanted.accepted_compression_types.is_empty() && wanted.requested_metrics.is_empty());
    for (compression_type, size, stale, expected) in [
        (4, 1, 0, ErrorCode::UNSUPPORTED_COMPRESSION_TYPE),
        (0, 101, 0, ErrorCode::TELEMETRY_TOO_LARGE),
        (0, 1, 1, ErrorCode::UNKNOWN_SUBSCRIPTION_ID),
        (0, 1, 0, ErrorCode::NONE),
        (0, 1, 0, ErrorCode::THROTTLING_QUOTA_EXCEEDED),
    ] {
        let (client_instance_id, subscription_id) =
            (wanted.client_instance_id, wanted.subscription_id ^ stale);
        let request = PushTelemetryRequest {
            client_instance_id,
            subscription_id,
            terminating: false,
            compression_type,
            metrics: vec![0; size].into(),
        };
        assert_eq!(
            connection
                .ask::<_, PushTelemetryResponse>(ApiKey::PUSH_TELEMETRY, 0, &request)
                .unwrap()
                .error_code,
            expected
        );
    }
}

#[test]
fn socket_buffers_are_set_only_on_request() {
    let script = r#"
        for setting in num.partitions=1 socket.receive.buffer.bytes=50000; do
          ottla server --override $setting 2>server.log >/dev/null &
          until grep -qs serving server.log; do sleep 0.1; done
          ss -ltmH 'sport = 9092' | grep -o 'rb[0-9]*' | uniq
          kill $!; wait $!; rm server.log
        done"#;
    let Some(output) = run_isolated(tempfile::tempdir().unwrap().path(), script) else { return };
    // Linux doubles the value.
    assert_eq!(output.lines().map(|line| line == "rb100000").collect::<Vec<_>>(), [false, true], "{output}");
}

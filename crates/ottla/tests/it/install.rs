//! Starts nodes as the Kafka images and Kafka's scripts do, in namespaces where the default ports are free.

use crate::manual::run_isolated;

/// `start VARIABLE=VALUE…` runs `ottla server` until it is ready, `refused` expects it to fail, and both print its log.
const PRELUDE: &str = r#"
trap 'echo "failed: $BASH_COMMAND"; cat log' ERR
export KAFKA_LOG_DIRS=$PWD/data
start() {
  : >log; env "$@" ottla server >log 2>&1 &
  until grep -q 'Transitioning from RECOVERY to RUNNING' log; do kill -0 $! || { cat log; exit 1; }; sleep 0.1; done
  cat log
}
stop() { kill $!; wait $!; }
refused() { status=0; env "$@" timeout 60 ottla server || status=$?; [ $status = 1 ]; }
round_trip() {
  echo "$1" | ottla kafka-console-producer --bootstrap-server localhost:9092 --topic t "${@:2}"
  ottla kafka-console-consumer --bootstrap-server localhost:9092 --topic t --from-beginning --max-messages 1 "${@:2}" | sed 's/^/read /'
}
KRAFT=(KAFKA_NODE_ID=4 KAFKA_PROCESS_ROLES=broker,controller KAFKA_CONTROLLER_QUORUM_VOTERS=4@localhost:9093
  KAFKA_LISTENERS=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093 KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0)
"#;

#[track_caller]
fn check(script: &str, expected: &[&str]) {
    let directory = tempfile::tempdir().unwrap();
    let Some(output) = run_isolated(directory.path(), &format!("{PRELUDE}{script}")) else { return };
    for text in expected {
        assert!(output.contains(text), "'{text}' is missing in:\n{output}");
    }
}

#[test]
fn variables_format_and_start_a_node_whose_cluster_id_then_stays() {
    check(
        r#"mkdir -p data/lost+found
        start "${KRAFT[@]}" CLUSTER_ID=first KAFKA_PORT=tcp://127.0.0.1:9092 KAFKA_NUM_PARTITONS=3 KAFKA_LOG4J_ROOT_LOGLEVEL=WARN
        if grep serving log; then false; fi
        round_trip hello
        stop
        snapshot() { find data -printf '%p %s %T@\n'; }
        snapshot >before
        refused "${KRAFT[@]}" CLUSTER_ID=second
        snapshot | diff before -
        start "${KRAFT[@]}"
        round_trip later | sed 's/$/ again/'"#,
        &[
            "[KafkaServer id=4] started",
            "KAFKA_NUM_PARTITONS",
            "num.partitions",
            "read hello again",
            "CLUSTER_ID is second",
            "belongs to the cluster first",
        ],
    );
}

#[test]
fn unusable_volumes_stop_the_start() {
    check(
        r#"mkdir -p data/orders-0 read-only
        refused "${KRAFT[@]}"
        [ "$(ls -A data)" = orders-0 ]
        unshare --mount sh -c 'mount -t tmpfs -o ro none read-only && ! KAFKA_LOG_DIRS=read-only/data timeout 60 ottla server'"#,
        &[
            "contains orders-0 but no meta.properties",
            "read-only/data is not writable: Read-only file system",
        ],
    );
}

#[test]
fn a_zookeeper_service_runs_only_if_it_is_a_single_broker() {
    check(
        r#"refused KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181 KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=3
        printf 'zookeeper.connect=zookeeper:2181\nbroker.id=2\n' >old.properties
        if timeout 60 ottla server old.properties; then false; fi
        start KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181 KAFKA_ADVERTISED_HOST_NAME=localhost KAFKA_CREATE_TOPICS=made:3:1:compact
        round_trip hello
        until grep -q 'topic.made' log; do sleep 0.1; done
        ottla kafka-topics --bootstrap-server localhost:9092 --describe --topic made"#,
        &[
            "offsets.topic.replication.factor is 3",
            "broker.id is 2",
            "set process.roles=broker,controller",
            "read hello",
            "PartitionCount: 3",
            "cleanup.policy=compact",
        ],
    );
}

#[test]
fn bitnami_users_log_in() {
    check(
        r#"printf 'secret\r\n' >password
        start KAFKA_CFG_NODE_ID=0 KAFKA_CFG_PROCESS_ROLES=controller,broker KAFKA_CFG_GROUP_INITIAL_REBALANCE_DELAY_MS=0 \
          KAFKA_CFG_LISTENERS=INTERNAL://localhost:9092,CONTROLLER://localhost:9093 \
          KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=INTERNAL:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT \
          KAFKA_CLIENT_USERS=alice KAFKA_CLIENT_PASSWORDS_FILE=password KAFKA_INTER_BROKER_PASSWORD=b KAFKA_CONTROLLER_PASSWORD=c
        login() {
          printf '%s\n' security.protocol=SASL_PLAINTEXT "sasl.mechanism=$1" \
            "sasl.jaas.config=org.apache.kafka.common.security.$2LoginModule required username=\"$3\" password=\"$4\";" >client
        }
        login PLAIN plain.Plain alice secret
        round_trip hello --command-config client
        login SCRAM-SHA-512 scram.Scram alice secret
        round_trip later --command-config client | sed 's/$/ with SCRAM/'
        login PLAIN plain.Plain user bitnami
        if ottla kafka-topics --bootstrap-server localhost:9092 --list --command-config client; then false; fi"#,
        &["read hello with SCRAM"],
    );
}

#[test]
fn kafkas_scripts_start_and_stop_a_node_and_ignore_variables() {
    check(
        r#"ottla install-aliases bin >/dev/null
        printf 'node.id=5\nlog.dirs=from-file\nlisteners=PLAINTEXT://localhost:9092\n' >server.properties
        LOG_DIR=out bin/kafka-server-start.sh -daemon server.properties --override num.partitions=2
        until grep -q 'Kafka Server started' out/kafkaServer.out; do sleep 0.1; done
        round_trip hello
        bin/kafka-topics --bootstrap-server localhost:9092 --describe
        [ -d from-file ]; [ ! -e data ]
        if bin/kafka-server-stop.sh --node-id=6; then false; fi
        bin/kafka-server-stop --process-role=controller,broker
        until grep -q stopped out/kafkaServer.out; do sleep 0.1; done"#,
        &["read hello", "PartitionCount: 2", "No kafka server to stop"],
    );
}

//! Runs each runbook of a cluster on one that has had its disaster.

use super::{check_script, script_of};

/// `cluster COUNT SETTINGS…` starts brokers on 9092 and the next ports. The first is the controller; the second has two disks.
const HELPERS: &str = r#"
until_ok() { for _ in $(seq 300); do "$@" && return; sleep 0.2; done; echo "timed out: $*"; ottla status; return 1; }
says() { ottla status 2>&1 | grep -q "$1"; }
cluster() {
  count=$1; shift
  for id in $(seq "$count"); do
    printf '%s\n' node.id=$id process.roles=broker listeners=PLAINTEXT://127.0.0.1:$((9091 + id)) log.dirs=data-$id \
      controller.listener.names=CONTROLLER controller.quorum.voters=1@127.0.0.1:9101 \
      ottla.http.address=127.0.0.1:$((9643 + id)) "$@" >$id.properties
    case $id in
      1) printf '%s\n' process.roles=broker,controller listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9101 ;;
      2) printf '%s\n' log.dirs=disk,data-2 metadata.log.dir=data-2 ;;
    esac >>$id.properties
    ottla kafka-storage format -t cnVuYm9va3MtY2x1c3Rlcg -c $id.properties
    ottla server $id.properties 2>>server.log &
    pids[id]=$!
  done
  for id in $(seq "$count"); do until_ok curl -sf 127.0.0.1:$((9643 + id))/readyz; done
}
"#;

/// Where the page says "Stop the broker", the second one is stopped.
fn rehearse(title: &str, disaster: &str) {
    let steps_of = |page: &str| -> Vec<String> {
        let section =
            page.split("\n## ").find(|section| section.starts_with(title)).expect("the page has it");
        section.split("Stop the broker").map(script_of).collect()
    };
    for steps in testkit::in_each_manual(testkit::Area::Replication, "docs/runbooks-cluster.md", steps_of) {
        check_script(&format!("{HELPERS}{disaster}\n{}", steps.join("\nkill ${pids[2]}; wait ${pids[2]}\n")));
    }
}

#[test]
fn a_lost_broker() {
    testkit::long_test!(Replication);
    rehearse(
        "A lost broker",
        "cluster 4
        ottla kafka-topics --create --topic orders --replica-assignment 1:2:4,4:3:1
        ottla kafka-topics --create --topic scratch --replica-assignment 4
        seq 100 | ottla kafka-console-producer --topic orders
        kill -9 ${pids[4]}
        until_ok says 'broker 4 is away'",
    );
}

#[test]
fn a_failed_disk() {
    testkit::long_test!(Replication);
    rehearse(
        "A failed disk",
        "cluster 3 log.initial.task.delay.ms=0 log.flush.offset.checkpoint.interval.ms=200
        ottla kafka-topics --create --topic orders --replica-assignment 1:2:3
        seq 100 | ottla kafka-console-producer --topic orders
        until_ok test -d disk/orders-0
        mv disk broken
        until_ok says '2 has it in a failed log directory'",
    );
}

#[test]
fn a_stuck_move() {
    testkit::long_test!(Replication);
    rehearse(
        "A stuck move",
        r#"cluster 2 replica.lag.time.max.ms=1000 replica.fetch.max.bytes=100000
        ottla kafka-topics --create --topic orders --replica-assignment 1
        ottla kafka-producer-perf-test --topic orders --num-records 200 --record-size 10000 --throughput -1
        timeout 300 ottla cluster replicate 2 orders --throttle 100 --sample 0 &
        until_ok says 'the move is stuck'
        kill $!; wait $! || true"#,
    );
}

#[test]
fn waiting_dead_letters() {
    testkit::long_test!(Replication);
    rehearse(
        "Waiting dead letters",
        "cluster 1 {offsets.topic,share.coordinator.state.topic}.{replication.factor,num.partitions}=1 \
          share.coordinator.state.topic.min.isr=1
        ottla kafka-topics --create --topic jobs
        ottla kafka-configs --alter --entity-type groups --entity-name workers \
          --add-config share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name=dlq.jobs
        echo job | ottla kafka-console-producer --topic jobs
        ottla kafka-console-share-consumer --group workers --topic jobs --max-messages 1 --reject
        until_ok says 'dead letters are waiting'",
    );
}

#[test]
fn a_stale_backup() {
    testkit::long_test!(Replication);
    rehearse(
        "A stale backup",
        "cluster 1 remote.log.storage.system.enable=true rsm.config.storage.root=bucket ottla.backup.interval.ms=300 \
          remote.log.manager.task.interval.ms=200 rlmm.config.remote.log.metadata.topic.{num.partitions,replication.factor}=1
        cp 1.properties server.properties
        ottla kafka-topics --create --topic events --config remote.storage.enable=true
        until_ok compgen -G 'bucket/ottla-backup/*/cluster.json'
        mount --bind bucket/ottla-backup bucket/ottla-backup
        until_ok mount -o remount,bind,ro bucket/ottla-backup
        until_ok says 'the backup is stale'",
    );
}

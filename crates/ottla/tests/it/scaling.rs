//! Balancing, decommissioning and raising replication factors, on real processes.

mod obstacles;

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use client::{Producer, Record};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use testkit::{CONTROLLER, eventually, ottla, ottla_path};

use crate::rig::Rig;

const SETTINGS: &str = "min.insync.replicas=2 offsets.topic.num.partitions=3 broker.session.timeout.ms=4000 broker.heartbeat.interval.ms=500";

/// Formats all nodes, and starts the controllers and the first three brokers.
fn rig(controllers: i32, brokers: i32, settings: &str) -> Rig {
    let mut rig = Rig::new(controllers, brokers, &format!("{SETTINGS} {settings}"));
    (1..=brokers).for_each(|id| rig.set(id, &format!("broker.rack=r{}", id % 3)));
    (1..=brokers).chain(CONTROLLER..CONTROLLER + controllers).for_each(|id| rig.format(id));
    rig.start(&(CONTROLLER..CONTROLLER + controllers).chain(1..=3).collect::<Vec<_>>());
    rig
}

fn cluster(rig: &Rig, line: &str) -> (bool, String) {
    ottla(&format!("cluster {line} --yes -b {}", rig.address(1)))
}

fn spawn(rig: &Rig, line: &str) -> Child {
    let line = format!("cluster {line} --yes -b {}", rig.address(1));
    Command::new(ottla_path())
        .args(line.split(' '))
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

fn await_moves(rig: &Rig) {
    let list = || rig.tool("kafka-reassign-partitions --list");
    eventually("moves are in progress", list, |output| output.contains("Current partition"));
}

fn assignments(rig: &Rig, topic: &str) -> Vec<Vec<i32>> {
    rig.partitions(topic).into_iter().map(|partition| partition.replica_nodes).collect()
}

fn fill(rig: &Rig, partitions: u32, factor: u32, records: u32) {
    rig.tool(&format!(
        "kafka-topics --create --topic t --partitions {partitions} --replication-factor {factor}"
    ));
    rig.tool(&format!(
        "kafka-producer-perf-test --topic t --num-records {records} --record-size 10000 --throughput -1"
    ));
}

/// Checks the bytes on disk, the actual leaders, the racks and the absence of throttles.
#[track_caller]
fn assert_even(rig: &Rig, brokers: &[i32]) {
    let dirs = rig.tool("kafka-log-dirs --describe");
    let dirs: Value = serde_json::from_str(dirs.lines().last().unwrap()).unwrap();
    let size = |broker: &Value| {
        broker["logDirs"][0]["partitions"]
            .as_array()
            .unwrap()
            .iter()
            .map(|row| row["size"].as_f64().unwrap())
            .sum()
    };
    let bytes = dirs["brokers"]
        .as_array()
        .unwrap()
        .iter()
        .map(|broker| (broker["broker"].as_i64().unwrap() as i32, size(broker)))
        .collect();
    let mut leaders = BTreeMap::new();
    for partition in rig.partitions("t") {
        *leaders.entry(partition.leader_id).or_default() += 1.0;
        assert_eq!(partition.replica_nodes.iter().map(|id| id % 3).collect::<BTreeSet<_>>().len(), 3);
    }
    for values in [bytes, leaders] {
        let values: BTreeMap<i32, f64> = values;
        let mean = values.values().sum::<f64>() / brokers.len() as f64;
        assert!(
            values.keys().eq(brokers) && values.values().all(|value| (value - mean).abs() <= 0.1 * mean),
            "{values:?}"
        );
    }
    assert_unthrottled(rig);
}

#[track_caller]
fn assert_unthrottled(rig: &Rig) {
    for kind in ["topics", "brokers"] {
        let configs = || rig.tool(&format!("kafka-configs --describe --entity-type {kind}"));
        eventually("no throttle is left", configs, |output| !output.contains("throttled"));
    }
}

/// Writes numbers until it is stopped, and returns how many were acknowledged.
fn load(address: String, stop: Arc<AtomicBool>) -> std::thread::JoinHandle<u32> {
    std::thread::spawn(move || {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let (producer, mut count) = (Producer::builder(&address).build().await.unwrap(), 0);
            while !stop.load(Ordering::Relaxed) {
                producer
                    .send(Record::new("t").key(format!("{count}")).value(format!("n{count}")))
                    .await
                    .unwrap()
                    .await
                    .unwrap();
                count += 1;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            count
        })
    })
}

#[test]
fn a_loaded_cluster_grows_and_shrinks_through_controller_kills() {
    testkit::long_test!(Replication);
    let mut rig = rig(3, 6, "");
    fill(&rig, 36, 3, 1500);
    let stop = Arc::new(AtomicBool::new(false));
    let producer = load(rig.address(1), stop.clone());
    rig.start(&[4, 5, 6]);
    for (line, brokers) in
        [("balance --execute", &[1, 2, 3, 4, 5, 6][..]), ("decommission 4 5 6", &[1, 2, 3])]
    {
        let command = spawn(&rig, &format!("{line} --throttle 1500KB --sample 1"));
        await_moves(&rig);
        let status = rig.tool("kafka-metadata-quorum describe --status");
        let active: i32 =
            status.split("LeaderId:").nth(1).unwrap().split_whitespace().next().unwrap().parse().unwrap();
        rig.end(active, "-KILL");
        let output = command.wait_with_output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let partitions = || rig.partitions("t");
        eventually("the broker has the final metadata", partitions, |all| {
            all.iter().all(|one| one.replica_nodes.len() == 3 && one.leader_id == one.replica_nodes[0])
        });
        assert_even(&rig, brokers);
        assert!(cluster(&rig, "balance --sample 0").1.contains("Nothing to move."));
        rig.start(&[active]);
    }
    assert_eq!(rig.tool("kafka-cluster list-endpoints --include-fenced-brokers").lines().count(), 4);
    [4, 5, 6].into_iter().for_each(|id| rig.end(id, "-KILL"));
    stop.store(true, Ordering::Relaxed);
    let count = producer.join().unwrap();
    let read = rig.tool(&format!(
        "kafka-console-consumer --topic t --from-beginning --max-messages {} --timeout-ms 30000",
        1500 + count
    ));
    let mut numbers: Vec<u32> =
        read.lines().filter_map(|line| line.strip_prefix('n')?.parse().ok()).collect();
    numbers.sort();
    assert_eq!(
        (numbers, read.lines().filter(|line| line.len() == 10000).count()),
        ((0..count).collect(), 1500)
    );
}

#[test]
fn moves_are_refused_cancelled_and_resumed() {
    testkit::long_test!(Replication);
    let mut rig =
        rig(1, 3, "offsets.topic.replication.factor=1 min.insync.replicas=1 replica.fetch.max.bytes=100000");
    fill(&rig, 3, 1, 900);
    rig.tool("kafka-console-consumer --topic t --from-beginning --max-messages 1");
    for (line, reason) in [
        ("decommission 7", "There is no broker 7."),
        ("decommission 1 2 3", "No broker would be left"),
        ("replicate 4", "needs 4 replicas, and only 3 brokers"),
        ("replicate 2 missing", "There is no topic missing."),
    ] {
        let (is_ok, said) = cluster(&rig, &format!("{line} --sample 0"));
        assert!(!is_ok && said.contains(reason), "{line}: {said}");
    }
    let before = assignments(&rig, "t");
    let interrupt = |rig: &Rig| {
        let command = spawn(rig, "replicate 3 t --throttle 1000 --sample 0");
        await_moves(rig);
        kill_process(Pid::from_child(&command), Signal::INT).unwrap();
        let output = command.wait_with_output().unwrap();
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("again to resume"),
            "{output:?}"
        );
    };
    interrupt(&rig);
    assert!(cluster(&rig, "balance --cancel").0);
    eventually("the moves are reverted", || assignments(&rig, "t"), |now| *now == before);
    assert_unthrottled(&rig);

    interrupt(&rig);
    let (is_ok, said) = cluster(&rig, "replicate 3 --sample 0");
    assert!(is_ok && !said.contains("(0 in progress)"), "{said}");
    for topic in ["t", "__consumer_offsets"] {
        let isr_sizes = || rig.partitions(topic).iter().map(|one| one.isr_nodes.len()).collect::<Vec<_>>();
        eventually("all replicas are in sync", isr_sizes, |sizes| *sizes == [3, 3, 3]);
    }
    assert_unthrottled(&rig);

    rig.end(3, "-TERM");
    let plan = || cluster(&rig, "balance --sample 0").1;
    eventually("a plan is refused", plan, |output| output.contains("Broker 3 is down"));
    assert!(cluster(&rig, "decommission 3 --sample 0").1.contains("needs 3 replicas, and only 2 brokers"));
}

#[test]
fn the_balancer_replaces_the_replicas_of_a_lost_broker() {
    let mut rig = rig(
        1,
        4,
        "ottla.balancer.enable=true ottla.balancer.interval.ms=300 ottla.balancer.lost.broker.timeout.ms=500",
    );
    fill(&rig, 6, 3, 60);
    rig.start(&[4]);
    eventually("broker 4 gets replicas", || assignments(&rig, "t"), |all| all.concat().contains(&4));
    rig.end(1, "-KILL");
    let partitions = || rig.partitions("t");
    eventually("the lost replicas are replaced", partitions, |all| {
        all.iter().all(|one| one.isr_nodes.len() == 3 && !one.replica_nodes.contains(&1))
    });
    rig.await_log(2, "lost brokers [1]");
    assert!(
        rig.tool("kafka-console-consumer --topic t --from-beginning --max-messages 60 --timeout-ms 30000")
            .contains("60 messages")
    );
}

#[test]
fn the_number_of_replica_fetchers_changes_under_load() {
    let mut rig = rig(1, 3, "num.replica.fetchers=2");
    fill(&rig, 12, 3, 120);
    let stop = Arc::new(AtomicBool::new(false));
    let producer = load(rig.address(1), stop.clone());
    for count in [4, 2, 1, 2] {
        let assignments = |id| rig.log(id).matches("to the replica fetchers").count();
        let before = [1, 2, 3].map(assignments);
        rig.tool(&format!("kafka-configs --alter --entity-type brokers --entity-default --add-config num.replica.fetchers={count}"));
        let counts = || [1, 2, 3].map(assignments);
        eventually("every broker has reassigned its partitions", counts, |now| {
            now.iter().zip(&before).all(|(now, before)| now > before)
        });
        assert!(
            rig.log(3)
                .lines()
                .rfind(|line| line.contains("to the replica fetchers"))
                .unwrap()
                .contains(&format!("count={count}"))
        );
        rig.tool("kafka-producer-perf-test --topic t --num-records 120 --record-size 10000 --throughput -1");
    }
    stop.store(true, Ordering::Relaxed);
    let count = 600 + i64::from(producer.join().unwrap());
    assert!(rig.partitions("t").iter().all(|partition| partition.isr_nodes.len() == 3));
    for id in 1..=3 {
        let records = || (0..12).map(|partition| rig.records_of(id, partition)).sum::<i64>();
        eventually(&format!("broker {id} has {count} records"), records, |found| *found == count);
    }
    rig.end(2, "-TERM");
    assert!(rig.dir(2).join(".kafka_cleanshutdown").exists(), "the fetchers released the log directories");
}

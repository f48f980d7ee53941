//! Three combined nodes (controller and broker): the active controller is killed, and the next one takes
//! over.
//!
//! `OTTLA_CRASHES` sets the number of kills (3).

use std::collections::HashSet;
use std::process::Command;
use std::time::Duration;

use client::admin::{NewTopic, UpgradeType};
use client::{Acks, Admin, ClientOptions, Producer, Record};
use testkit::{Port, Process, eventually, ottla_path};
use tokio::sync::watch;

use crate::first_light::read_topic;

fn ottla(arguments: &[&str]) -> Command {
    let mut command = Command::new(ottla_path());
    command.arg("cluster").args(arguments);
    command
}

/// The partition count of each topic that is created while controllers are killed.
const PARTITIONS: usize = 3;

/// How often the active controller is killed.
fn kills() -> usize {
    std::env::var("OTTLA_CRASHES").ok().and_then(|text| text.parse().ok()).unwrap_or(3)
}

fn options(servers: &[String]) -> ClientOptions {
    let mut options = ClientOptions::new(&servers.join(","));
    options.retry_backoff = Duration::from_millis(20);
    options.reconnect_backoff = Duration::from_millis(20);
    options
}

fn replicated(name: impl Into<String>, partitions: usize) -> NewTopic {
    let topic = NewTopic::new(name).partitions(partitions as i32).replication_factor(3);
    topic.config("min.insync.replicas", "2")
}

/// Produces numbers until stopped, and publishes the acknowledged ones in `acked`.
async fn write(
    servers: String,
    topic: &'static str,
    acked: watch::Sender<Vec<String>>,
    stop: watch::Receiver<bool>,
) {
    let producer = Producer::builder(&servers).acks(Acks::All).idempotence(true).build().await.unwrap();
    let mut number = 0u64;
    while !*stop.borrow() {
        let (value, acked) = (number.to_string(), acked.clone());
        let record = Record::new(topic).partition(0).value(value.clone());
        let note = move |sent: client::error::Result<_>| {
            if sent.is_ok() {
                acked.send_modify(|all| all.push(value));
            }
        };
        producer.send_then(record, note).await.unwrap();
        number += 1;
        tokio::time::sleep(Duration::from_micros(500)).await;
    }
    producer.flush().await;
}

/// Creates topics until it is stopped and has created at least one. Returns the number of attempts and the
/// topics whose creation was acknowledged.
async fn make(admin: Admin, stop: watch::Receiver<bool>) -> (usize, Vec<String>) {
    let (mut asked, mut made) = (0, Vec::new());
    while !*stop.borrow() || made.is_empty() {
        let name = format!("made-{asked}");
        asked += 1;
        let answer = admin.create_topics(&[replicated(&name, PARTITIONS)], false).await;
        // A retry after a lost response fails although the topic exists, so it is not counted.
        if answer.is_ok_and(|made| made[0].is_ok()) {
            made.push(name);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    (asked, made)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whichever_controller_dies_nothing_is_lost_or_half_made() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().display().to_string();
    // The brokers have consecutive ports, and the controllers those 100 above.
    let reserved = Port::reserve_with(&[1, 2, 100, 101, 102]);
    let port = reserved.number();
    let text = port.to_string();
    let at = ["--dir", dir.as_str(), "--port", text.as_str()];
    let cluster = Process::spawn(&mut ottla(&[&["3"], &at[..]].concat()));
    let is_ready = |line: &str| line.contains("3 nodes") && line.contains("ready");
    eventually("the cluster is ready", || cluster.log(), |log| log.lines().any(is_ready));

    let servers: Vec<_> = (0..3).map(|place| format!("127.0.0.1:{}", port + place)).collect();
    let admin = Admin::connect(options(&servers)).await.unwrap();
    admin.create_topics(&[replicated("numbers", 1)], false).await.unwrap()[0].as_ref().unwrap();
    let (stop, stopped) = watch::channel(false);
    let (acked, mut acknowledged) = watch::channel(Vec::new());
    let writer = tokio::spawn(write(servers.join(","), "numbers", acked, stopped.clone()));
    let maker = Admin::connect(options(&servers)).await.unwrap();
    let made = tokio::spawn(make(maker, stopped));
    let mut led = Vec::new();
    for round in 0..kills() {
        // Each controller is killed under load.
        acknowledged.wait_for(|all| all.len() > 100 * (round + 1)).await.unwrap();
        let leader = admin.describe_quorum().await.unwrap().leader.to_string();
        let told = |order: &str| ottla(&[&[order, leader.as_str()], &at[..]].concat()).output().unwrap();
        assert!(told("kill").status.success());
        let topic = replicated(format!("round-{round}"), 2);
        let made = admin.create_topics(&[topic], false).await.unwrap();
        assert!(made[0].is_ok(), "{made:?}");
        assert!(told("start").status.success());
        led.push(leader);
    }
    let status = ottla(&[&["status"], &at[..]].concat()).output().unwrap();
    assert!(String::from_utf8_lossy(&status.stdout).contains("leads"), "{status:?}");
    stop.send(true).unwrap();
    writer.await.unwrap();
    let (written, (asked, made)) = (acknowledged.borrow().clone(), made.await.unwrap());
    assert!(written.len() > 100 * led.len(), "{} {}", written.len(), made.len());
    assert!(led.windows(2).all(|two| two[0] != two[1]), "the killed controller leads again: {led:?}");
    assert_eq!(admin.describe_quorum().await.unwrap().voters.len(), 3);

    let stored = read_topic(&servers.join(","), "numbers", written.len()).await;
    let unique: HashSet<&String> = stored.iter().collect();
    assert_eq!(unique.len(), stored.len(), "a record is duplicated");
    assert!(written.iter().all(|value| unique.contains(value)), "an acknowledged record is lost");
    let names = admin.list_topics(false).await.unwrap();
    assert!(made.iter().all(|made| names.iter().any(|name| **name == **made)), "a topic is lost: {names:?}");
    for topic in admin.describe_topics(&names).await.unwrap() {
        let topic = topic.unwrap();
        let expect = if topic.name.starts_with("made-") { PARTITIONS } else { topic.partitions.len() };
        assert_eq!(topic.partitions.len(), expect, "partially created: {topic:?}");
        assert!(topic.partitions.iter().all(|partition| partition.replicas.len() == 3), "{topic:?}");
    }
    println!(
        "{} kills, {} acknowledged, {asked} topics requested, {} acknowledged",
        led.len(),
        written.len(),
        made.len()
    );
    levels_change_whichever_node_is_asked(&servers).await;
}

/// Two of the three nodes must forward the request to the active controller.
async fn levels_change_whichever_node_is_asked(servers: &[String]) {
    for server in servers {
        let admin = Admin::connect(ClientOptions::new(server)).await.unwrap();
        for (level, way) in [(1, UpgradeType::SafeDowngrade), (2, UpgradeType::Upgrade)] {
            let levels = [("transaction.version".to_owned(), level)].into();
            admin.update_features(&levels, way, false).await.unwrap();
        }
    }
}

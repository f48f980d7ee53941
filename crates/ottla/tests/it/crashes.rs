//! kill -9 under load: no acknowledged record is lost or duplicated.
//!
//! `OTTLA_CRASHES` sets the number of kills (3). The page cache outlives the process, so this tests recovery,
//! not fsync, which the simulator covers. After every kill, `storage::verify` must find no errors in the
//! directory.

mod load;

use std::collections::HashSet;
use std::path::Path;
use std::time::{Duration, Instant};

use client::{Acks, Producer, Record};
use storage::disk::Disk;
use storage::disk::os::OsDisk;
use testkit::Cluster;
use tokio::sync::watch;

use self::load::Load;
use crate::first_light::read_topic;

/// Acknowledged records between two kills.
const BETWEEN: u64 = 2_000;
/// The minimum number of acknowledged records between two kills under the mixed load.
const BETWEEN_MIXED: u64 = 3_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kills_under_load_lose_and_double_nothing() {
    let crashes = crashes();
    let mut node = Cluster::standalone(&[]).started();
    let producer = Producer::builder(node.servers()).acks(Acks::All).idempotence(true).build().await.unwrap();
    let (acked, mut watched) = watch::channel(0u64);
    let (stop, stopped) = watch::channel(false);
    let load = tokio::spawn(async move {
        let mut deliveries = Vec::new();
        let mut index = 0u64;
        while !*stopped.borrow() {
            let record = Record::new("numbers").partition(0).value(index.to_string());
            let delivery = producer.send(record).await.unwrap();
            let acked = acked.clone();
            deliveries.push(tokio::spawn(async move {
                let delivered = delivery.await;
                acked.send_modify(|count| *count += 1);
                delivered.map(|_| ())
            }));
            index += 1;
        }
        producer.flush().await;
        let mut acknowledged = Vec::new();
        for (index, delivery) in deliveries.into_iter().enumerate() {
            if delivery.await.unwrap().is_ok() {
                acknowledged.push(index.to_string());
            }
        }
        acknowledged
    });
    for round in 1..=crashes {
        watched.wait_for(|count| *count >= round * BETWEEN).await.unwrap();
        node.kill(1);
        check_directory(&node.dir(1), "a kill");
        node.start(&[1]);
        check_noted(&node.dir(1));
    }
    stop.send(true).unwrap();
    let acknowledged = load.await.unwrap();
    assert!(acknowledged.len() as u64 >= crashes * BETWEEN);
    let stored = read_topic(node.servers(), "numbers", acknowledged.len()).await;
    let unique: HashSet<&String> = stored.iter().collect();
    assert_eq!(unique.len(), stored.len(), "a record is duplicated");
    assert!(acknowledged.iter().all(|value| unique.contains(value)), "an acknowledged record is lost");
    let numbers: Vec<u64> = stored.iter().map(|value| value.parse().unwrap()).collect();
    assert!(numbers.is_sorted(), "the records are not in send order");
    assert!(node.stop(1), "the node stops cleanly");
    check_directory(&node.dir(1), "a clean stop");
    println!("{crashes} kills, {} acknowledged, {} stored", acknowledged.len(), stored.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kills_under_mixed_load_lose_and_double_nothing() {
    let mut node = Cluster::standalone(&load::SETTINGS).started();
    let mut load = Load::start(node.servers()).await;
    let (mut compacted, mut slowest) = (0, Duration::ZERO);
    for round in 0..crashes() {
        let until = *load.acknowledged.borrow() + BETWEEN_MIXED + round * 37 % 2000;
        load.acknowledged.wait_for(|count| *count >= until).await.unwrap();
        node.kill(1);
        check_directory(&node.dir(1), "a kill");
        let cleaned =
            std::fs::read_to_string(node.dir(1).join("cleaner-offset-checkpoint")).unwrap_or_default();
        compacted += u64::from(cleaned.contains("latest 0 "));
        let begun = Instant::now();
        node.start(&[1]);
        slowest = slowest.max(begun.elapsed());
    }
    let said = load.finish().await.check(node.servers()).await;
    assert!(node.stop(1), "the node stops cleanly");
    check_directory(&node.dir(1), "a clean stop");
    println!("{} kills, {compacted} after a compaction, slowest start {slowest:?}; {said}", crashes());
}

fn crashes() -> u64 {
    std::env::var("OTTLA_CRASHES").ok().and_then(|text| text.parse().ok()).unwrap_or(3)
}

/// Checks that startup writes the incarnation file if the OS can prove that the page cache survived. The file
/// lets recovery after a kill read less of the log.
fn check_noted(dir: &Path) {
    let noted = std::fs::read_to_string(dir.join(".ottla_incarnation")).ok();
    let since = noted.as_deref().and_then(|noted| noted.lines().next());
    assert_eq!(since, OsDisk.incarnation(dir).unwrap().as_deref());
}

/// Asserts that `storage::verify` finds no errors, regardless of when the process was killed.
fn check_directory(dir: &Path, after: &str) {
    let report = storage::verify::verify(&OsDisk, dir).unwrap();
    let wrong: Vec<String> = report.wrong().map(ToString::to_string).collect();
    assert!(wrong.is_empty(), "after {after}: {wrong:#?}");
}

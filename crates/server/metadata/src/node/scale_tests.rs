//! A scale test with a hundred brokers and an in-memory disk: topic creation, broker failure, and writing and
//! loading a snapshot.
//!
//! `PARTITIONS=200000 cargo test --release -p metadata --lib scale -- --nocapture` prints what each takes.
#![expect(clippy::disallowed_methods, reason = "it measures")]

use std::time::Instant;

use base::ids::NodeId;
use protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};

use crate::controller::ControllerRequestBody;
use crate::image::Image;
use crate::testing::Harness;

const BROKERS: i32 = 100;
const LOST: NodeId = NodeId(BROKERS);
const PARTITIONS_OF_A_TOPIC: usize = 100;

fn create(harness: &mut Harness, name: String) {
    let num_partitions = PARTITIONS_OF_A_TOPIC as i32;
    let topics = vec![CreatableTopic { name, num_partitions, replication_factor: 3, ..Default::default() }];
    harness.call(ControllerRequestBody::CreateTopics(CreateTopicsRequest { topics, ..Default::default() }));
    harness.published.clear();
}

fn led_by(image: &Image, broker: NodeId) -> usize {
    image
        .topics()
        .flat_map(|topic| topic.partitions.values())
        .filter(|partition| partition.leader == broker)
        .count()
}

fn timed(what: &str, deed: impl FnOnce()) {
    let begin = Instant::now();
    deed();
    println!("{what}: {:?}", begin.elapsed());
}

/// Returns this process's resident memory, if the operating system reports it.
fn resident_kib() -> Option<i64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?.split_whitespace().next()?.parse().ok()
}

#[test]
fn a_fenced_brokers_partitions_get_new_leaders_that_survive_a_snapshot() {
    let partitions = std::env::var("PARTITIONS").ok().and_then(|text| text.parse().ok()).unwrap_or(1_000);
    let mut harness = Harness::serving();
    for broker in 2..=BROKERS {
        harness.register(broker, broker as u128);
        harness.heartbeat(broker);
    }
    let empty = resident_kib();
    (1..partitions / PARTITIONS_OF_A_TOPIC).for_each(|index| create(&mut harness, format!("topic{index}")));
    timed("one more topic", || create(&mut harness, "last".to_owned()));
    assert_eq!(harness.image().partition_count(), partitions);
    if let Some((empty, full)) = empty.zip(resident_kib()) {
        println!("image and disk of {partitions} partitions: {} MiB", (full - empty) >> 10);
    }

    harness.advance(5_000);
    (1..BROKERS).for_each(|broker| _ = harness.heartbeat(broker));
    let led = led_by(&harness.image(), LOST);
    harness.advance(4_500);
    timed(&format!("a session ends, {led} leaders are replaced"), || harness.run());
    let image = harness.image();
    assert!(led > 0);
    assert_eq!((led_by(&image, LOST), led_by(&image, NodeId::NONE)), (0, 0));

    let now = harness.now;
    timed("snapshot written", || harness.node().snapshot(now).expect("no disk fault"));
    harness.node = None;
    timed("snapshot loaded", || harness.open().expect("no disk fault"));
    harness.run();
    assert!(harness.image().topics().eq(image.topics()));
}

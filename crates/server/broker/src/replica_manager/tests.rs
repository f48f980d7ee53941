//! Tests of `ReplicaManager` on an in-memory disk, one metadata update at a time.

use std::cell::RefCell;
use std::task::Waker;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, LeaderEpoch, NodeId, Offset};
use base::time::WallTime;
use machine::contract::Stamp;
use metadata::controller::ControllerReply;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest};
use protocol::metadata_record::MetadataRecord;
use protocol::records::config_record::ConfigRecord;
use protocol::records::partition_change_record::PartitionChangeRecord;
use protocol::records::partition_record::PartitionRecord;
use protocol::records::register_broker_record::RegisterBrokerRecord;
use protocol::records::remove_topic_record::RemoveTopicRecord;
use protocol::records::topic_record::TopicRecord;
use replication::acks::Acks;
use replication::follower_progress::Fetched;
use storage::append::Origin;
use storage::disk::DirEntry;
use storage::disk::memory::MemoryDisk;
use storage::future_replica::MoveError;
use storage::partition_metadata;
use wire::builder::BatchBuilder;
use wire::compress::Compression;

use super::*;
use crate::controller_channel::Submission;
use crate::log_dir_moves::{MoveRequest, Outcome};
use crate::offset_lookup::lookup;
use crate::shard::{Append, Appender, Effects, FileJob, Shard};
use crate::testing::broker;

const NOW: Now = Now { mono: MonoTime(0), wall: WallTime(0) };

/// A node with two log directories, and the metadata that was published to it.
struct Node {
    disk: MemoryDisk,
    broker: Arc<Broker>,
    replica_manager: ReplicaManager,
    image: Image,
    dirs: [Arc<LogDirState>; 2],
    /// The contents of the first directory each time that checkpoints were written.
    checkpoints: RefCell<Vec<Vec<String>>>,
}

fn id(number: u128) -> Uuid {
    Uuid::from_u128(number)
}

/// Returns the records of a topic with one partition and no directory assignment.
fn topic(name: &str, number: u128) -> [MetadataRecord; 2] {
    [
        MetadataRecord::Topic(TopicRecord {
            name: name.to_owned(),
            topic_id: id(number),
            ..TopicRecord::default()
        }),
        MetadataRecord::Partition(PartitionRecord {
            topic_id: id(number),
            partition_id: 0,
            replicas: vec![1],
            isr: vec![1],
            leader: 1,
            directories: vec![DirectoryId::UNASSIGNED.0],
            ..PartitionRecord::default()
        }),
    ]
}

fn removal(number: u128) -> MetadataRecord {
    MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id: id(number), ..RemoveTopicRecord::default() })
}

impl Node {
    fn new() -> Self {
        let disk = MemoryDisk::new();
        let waker = || Waker::noop().clone();
        let dirs = ["/a", "/b"].map(|path| {
            disk.shared().create_dir_all(Path::new(path)).expect("the disk has no faults");
            let number = u128::from(path.as_bytes()[1]);
            Arc::new(LogDirState::new(path.into(), Some(DirectoryId(id(number))), path == "/a", waker()))
        });
        let broker = broker(&dirs);
        let hosted =
            |dir: &Arc<LogDirState>| HostedDir::new(dir.clone(), vec![Arc::new(ShardQueue::new(waker()))]);
        let replica_manager = ReplicaManager::new(
            broker.clone(),
            disk.shared(),
            dirs.iter().map(hosted).collect(),
            Arc::new(|| 9),
        );
        let image = Image::empty("cluster");
        Self { disk, broker, replica_manager, image, dirs, checkpoints: RefCell::default() }
    }

    /// Replays these records and publishes the resulting image.
    fn publish(&mut self, records: impl IntoIterator<Item = MetadataRecord>) {
        let (before, mut delta) = (self.image.clone(), Delta::default());
        for record in records {
            delta.note(&before, &record);
            let stamp = Stamp::new(Offset(self.image.offset().0 + 1), LeaderEpoch(1));
            self.image.replay(stamp, &record).expect("the record is valid");
        }
        let (disk, checkpoints) = (&self.disk, &self.checkpoints);
        self.replica_manager.publish(Arc::new(self.image.clone()), &delta, NOW, |_| {
            checkpoints.borrow_mut().push(partitions_in(disk, "/a"));
        });
    }

    fn hosts(&self, number: u128) -> bool {
        self.broker.hosted(TopicId(id(number)), PartitionIndex(0)).is_some()
    }
}

/// Lists the partition directories in a log directory, each with its topic id as a number.
fn partitions_in(disk: &MemoryDisk, dir: &str) -> Vec<String> {
    let disk = disk.shared();
    let mut found = Vec::new();
    for DirEntry { name, .. } in disk.list(Path::new(dir)).expect("the disk has no faults") {
        let path = Path::new(dir).join(&name).join(partition_metadata::FILE_NAME);
        let of = partition_metadata::read(&*disk, &path).expect("whole");
        found.push(format!("{name} of {}", of.expect("the topic id is stored").0.as_u128()));
    }
    found.sort();
    found
}

#[test]
fn topic_recreated_in_one_update_gets_a_new_log() {
    let mut node = Node::new();
    node.publish([]);
    node.publish(topic("t", 1));
    assert_eq!(partitions_in(&node.disk, "/a"), ["t-0 of 1"]);
    node.publish([removal(1)].into_iter().chain(topic("t", 2)));
    assert_eq!((node.hosts(1), node.hosts(2)), (false, true));
    let after = partitions_in(&node.disk, "/a");
    assert_eq!(after.len(), 2, "{after:?}");
    assert_eq!(after[0], "t-0 of 2");
    assert!(after[1].starts_with("t-0.") && after[1].ends_with("-delete of 1"), "{after:?}");
    assert_eq!(
        *node.checkpoints.borrow(),
        [&after[1..]],
        "checkpoints were rewritten before the new log was created"
    );
}

#[test]
fn a_replica_is_hosted_whenever_the_image_assigns_it() {
    let replicas = Some(vec![2]);
    let directories = Some(vec![DirectoryId::UNASSIGNED.0]);
    let reassignment = PartitionChangeRecord {
        topic_id: id(1),
        partition_id: 0,
        leader: 2,
        isr: replicas.clone(),
        replicas,
        directories,
        ..Default::default()
    };
    for ending in [removal(1), MetadataRecord::PartitionChange(reassignment)] {
        let mut node = Node::new();
        node.publish([]);
        let (sender, observed) = channel();
        let broker = node.broker.clone();
        let observe = move |step: &'static str| {
            let image = broker.image();
            let partition = image.partition(TopicId(id(1)), PartitionIndex(0));
            let is_assigned = partition.is_some_and(|partition| partition.replicas.contains(&NodeId(1)));
            sender.send((step, is_assigned)).unwrap();
        };
        let on_creation = observe.clone();
        node.replica_manager.create_logs_with(Box::new(move |specs, now| {
            specs.iter().for_each(|_| on_creation("log created"));
            specs.into_iter().map(|spec| Log::create(spec, now)).collect()
        }));
        // The directory of a removed replica gets a random name.
        node.replica_manager.random = Arc::new(move || {
            observe("log removed");
            9
        });
        node.publish(topic("t", 1));
        assert!(node.hosts(1));
        node.publish([ending]);
        assert!(!node.hosts(1));
        assert_eq!(observed.try_iter().collect::<Vec<_>>(), [("log created", false), ("log removed", false)]);
    }
}

#[test]
#[should_panic(expected = "the replica manager publishes a broker's images")]
fn nothing_else_publishes_the_image_of_a_broker() {
    Node::new().broker.set_image(Arc::new(Image::empty("cluster")));
}

#[test]
fn only_new_partitions_are_created_while_a_directory_is_offline() {
    let mut node = Node::new();
    node.dirs[1].fail("a test");
    let known_before: Vec<_> = topic("t", 1).into_iter().collect();
    node.publish(known_before);
    assert!(!node.hosts(1), "its log may be in the offline directory");
    node.publish(topic("u", 2));
    assert_eq!((node.hosts(1), node.hosts(2)), (false, true));
}

#[test]
fn missing_file_of_a_deleted_topic_does_not_fail_the_directory() {
    for is_deleted in [false, true] {
        let mut node = Node::new();
        node.publish([]);
        node.publish(topic("t", 1));
        let handle = node.broker.hosted(TopicId(id(1)), PartitionIndex(0)).expect("the partition is hosted");
        // Like an fsync in flight: the shard sees its failure before it sees the topic's deletion.
        let source = std::io::ErrorKind::NotFound.into();
        let gone = storage::Error::Io { action: "sync", path: "/a/t-0".into(), source };
        handle.shard.submit_one(Op::WithLog(handle.slot, Box::new(|_, _| Err(gone))));
        if is_deleted {
            node.publish([removal(1)]);
        }
        let effects = run(&mut Shard::new(1 << 20), &handle);
        assert_eq!((node.dirs[0].is_online(), effects.failures.is_empty()), (is_deleted, is_deleted));
    }
}

/// Creates topic `t` with one record, led by this node and followed by broker 2. Returns it with its shard.
fn replicated(node: &mut Node, isr: &[i32], min_in_sync: i32) -> (PartitionHandle, Shard) {
    let [name, MetadataRecord::Partition(partition)] = topic("t", 1) else { panic!("a topic, a partition") };
    let directories = vec![DirectoryId::UNASSIGNED.0; 2];
    let (replicas, isr) = (vec![1, 2], isr.to_vec());
    let partition = PartitionRecord { replicas, isr, directories, leader_epoch: 0, ..partition };
    let config = ConfigRecord {
        resource_type: ResourceType::Topic.number(),
        resource_name: "t".to_owned(),
        name: "min.insync.replicas".to_owned(),
        value: Some(min_in_sync.to_string()),
        ..ConfigRecord::default()
    };
    node.publish([]);
    node.publish([name, MetadataRecord::Config(config), MetadataRecord::Partition(partition)]);
    let handle = node.broker.hosted(TopicId(id(1)), PartitionIndex(0)).expect("the partition is hosted");
    let append = |log: &mut Log, now| {
        let mut batch = BatchBuilder::new(Compression::None);
        batch.append(5, None, Some(b"v"), &[]);
        log.stage(now, LeaderEpoch(0), batch.finish(), Origin::Client).expect("a good batch");
        log.write_staged(now)
    };
    handle.shard.submit_one(Op::WithLog(handle.slot, Box::new(append)));
    let mut shard = Shard::new(1 << 20);
    run(&mut shard, &handle);
    (handle, shard)
}

/// Runs the queued operations and their file jobs.
fn run(shard: &mut Shard, handle: &PartitionHandle) -> Effects {
    let mut ops = Vec::new();
    let mut effects = Effects::default();
    handle.shard.drain(&mut ops);
    while !ops.is_empty() {
        shard.run(&mut ops, NOW, &mut effects);
        ops.extend(effects.file_jobs.drain(..).map(FileJob::run));
    }
    effects
}

#[test]
fn a_parked_partition_keeps_its_order_and_holds_up_no_other() {
    let mut node = Node::new();
    node.publish([]);
    // The second topic goes to the other directory, and the third joins the first.
    node.publish(topic("t", 1).into_iter().chain(topic("u", 2)).chain(topic("v", 3)));
    let [parked, other] =
        [1, 3].map(|number| node.broker.hosted(TopicId(id(number)), PartitionIndex(0)).unwrap());
    let mut shard = Shard::new(1 << 20);
    run(&mut shard, &parked);
    let (sender, completed) = std::sync::mpsc::channel();
    let append = |handle: &PartitionHandle, name: &'static str| {
        let mut batch = BatchBuilder::new(Compression::None);
        batch.append(0, None, Some(b"v"), &[]);
        let sender = sender.clone();
        let appender = Appender::Broker(Box::new(move |code| sender.send((name, code)).unwrap()));
        Op::Append(Append { slot: handle.slot, batch: batch.finish(), acks: Acks::All, appender })
    };
    let mut step = |mut ops: Vec<Op>, expected: &[&str]| {
        let mut effects = Effects::default();
        let file_changes = node.disk.file_changes();
        shard.run(&mut ops, NOW, &mut effects);
        assert_eq!(node.disk.file_changes(), file_changes);
        effects.wake();
        let expected: Vec<_> = expected.iter().map(|name| (*name, ErrorCode::NONE)).collect();
        assert_eq!(completed.try_iter().collect::<Vec<_>>(), expected);
        effects.file_jobs
    };
    let roll = Op::WithLog(parked.slot, Box::new(|log, now| log.roll(now)));
    let first = step(vec![append(&parked, "before"), roll, append(&parked, "behind")], &["before"]);
    let roll = Op::WithLog(parked.slot, Box::new(|log, now| log.roll(now)));
    let later = vec![roll, append(&parked, "last"), append(&other, "other")];
    assert!(step(later, &["other"]).is_empty());
    let second = step(first.into_iter().map(FileJob::run).collect(), &["behind"]);
    assert!(step(second.into_iter().map(FileJob::run).collect(), &["last"]).is_empty());
    assert_eq!(
        (parked.shared.reader().segment_count(), parked.shared.reader().ends().log_end),
        (3, Offset(3))
    );
}

#[test]
fn barrier_completes_after_staged_batches_are_written() {
    let mut node = Node::new();
    let (handle, mut shard) = replicated(&mut node, &[1, 2], 1);
    let mut batch = BatchBuilder::new(Compression::None);
    batch.append(6, None, Some(b"v"), &[]);
    let appender = Appender::Broker(Box::new(|_| {}));
    let append = Append { slot: handle.slot, batch: batch.finish(), acks: Acks::All, appender };
    let (sender, log_end) = std::sync::mpsc::channel();
    let shared = handle.shared.clone();
    let barrier =
        Op::Barrier(handle.slot, Box::new(move || sender.send(shared.reader().ends().log_end).unwrap()));
    let mut effects = Effects::default();
    shard.run(&mut vec![Op::Append(append), barrier], NOW, &mut effects);
    effects.wake();
    assert_eq!(log_end.try_recv(), Ok(Offset(2)));
}

/// Returns a fetch by broker 2 at `offset`.
fn fetched(offset: i64) -> Fetched {
    let (epoch, log_start) = (BrokerEpoch(1), Offset::ZERO);
    Fetched { node: NodeId(2), epoch, offset: Offset(offset), log_start, is_alive: true }
}

#[test]
fn new_leader_returns_offset_not_available_until_its_high_watermark_catches_up() {
    let mut node = Node::new();
    let (handle, mut shard) = replicated(&mut node, &[1, 2], 1);
    // ListOffsets by replica id and timestamp.
    let broker = node.broker.clone();
    let list_offset = |replica_id: i32, timestamp: i64| {
        let request = ListOffsetsRequest { replica_id, ..Default::default() };
        let partition = ListOffsetsPartition { timestamp, current_leader_epoch: -1, ..Default::default() };
        lookup(&broker, 9, &request, "t", &partition).map(|found| found.map(|found| found.offset.0))
    };
    assert_eq!(
        (list_offset(-1, -1), list_offset(-1, 5), list_offset(-2, -1)),
        (Ok(Some(0)), Ok(None), Ok(Some(1))),
        "not committed"
    );

    let elected = PartitionChangeRecord { topic_id: id(1), partition_id: 0, leader: 1, ..Default::default() };
    node.publish([MetadataRecord::PartitionChange(elected)]);
    run(&mut shard, &handle);
    let unknown = Err(ErrorCode::OFFSET_NOT_AVAILABLE);
    assert_eq!(
        (list_offset(-1, -1), list_offset(-1, 5)),
        (unknown, unknown),
        "its predecessor may have committed the record"
    );
    assert_eq!((list_offset(-1, -2), list_offset(-2, -1)), (Ok(Some(0)), Ok(Some(1))));

    handle.shard.submit_one(Op::Fetched(handle.slot, handle.shared.leader_epoch(), fetched(1)));
    run(&mut shard, &handle);
    assert_eq!((list_offset(-1, -1), list_offset(-1, 5)), (Ok(Some(1)), Ok(Some(0))));
}

#[test]
fn high_watermark_does_not_advance_below_min_isr() {
    for (min_in_sync, alone) in [(1, 1), (2, 0)] {
        let mut node = Node::new();
        let (handle, mut shard) = replicated(&mut node, &[1], min_in_sync);
        let committed = || handle.shared.reader().ends().high_watermark.0;
        assert_eq!(committed(), alone, "the leader has it, and min.insync.replicas={min_in_sync}");
        handle.shard.submit_one(Op::Fetched(handle.slot, handle.shared.leader_epoch(), fetched(1)));
        run(&mut shard, &handle);
        assert_eq!(committed(), alone, "a follower outside the ISR does not count");
        let joined = PartitionChangeRecord {
            topic_id: id(1),
            partition_id: 0,
            isr: Some(vec![1, 2]),
            ..Default::default()
        };
        node.publish([MetadataRecord::PartitionChange(joined)]);
        run(&mut shard, &handle);
        assert_eq!(committed(), 1);
    }
}

#[test]
fn a_leader_throttles_only_a_follower_outside_the_isr() {
    let config = |kind: ResourceType, resource: &str, name: &str, value: &str| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: kind.number(),
            resource_name: resource.to_owned(),
            name: name.to_owned(),
            value: Some(value.to_owned()),
            ..ConfigRecord::default()
        })
    };
    for (isr, listed, expected) in [(&[1][..], "*", Some(1000)), (&[1], "0:2", None), (&[1, 2], "*", None)] {
        let mut node = Node::new();
        let (handle, _) = replicated(&mut node, isr, 1);
        node.publish([
            config(ResourceType::Broker, "1", "leader.replication.throttled.rate", "1000"),
            config(ResourceType::Topic, "t", "leader.replication.throttled.replicas", listed),
        ]);
        let rate = |fetcher| node.broker.throttled().rate(&node.broker, &handle, fetcher);
        assert_eq!(rate(NodeId(2)), expected, "ISR {isr:?}, throttled replicas {listed}");
        assert_eq!(rate(NodeId::NONE), None, "a consumer");
    }
}

#[test]
fn a_value_that_only_an_older_kafka_accepts_leaves_the_other_configs() {
    let config = |(name, value): (&str, &str)| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Topic.number(),
            resource_name: "t".to_owned(),
            name: name.to_owned(),
            value: Some(value.to_owned()),
            ..ConfigRecord::default()
        })
    };
    let mut node = Node::new();
    node.publish(topic("t", 1));
    node.publish(
        [("segment.bytes", "1024"), ("cleanup.policy", "compact"), ("retention.ms", "-1")].map(config),
    );
    let log = node.replica_manager.partition_config(&node.image, node.image.topic_by_name("t").unwrap()).log;
    assert!(log.cleanup_policy.compact && !log.cleanup_policy.delete);
    assert_eq!((log.retention_ms, log.segment_bytes), (-1, 1 << 30));
}

#[test]
fn the_first_of_a_swap_and_a_cancellation_takes_effect() {
    for (is_cancelled_first, expected, dir) in
        [(true, Outcome::Cancelled, "/a"), (false, Outcome::Swapped, "/b")]
    {
        let mut node = Node::new();
        let (handle, mut shard) = replicated(&mut node, &[1], 1);
        let on_done = Box::new(|codes: Vec<_>| assert_eq!(codes, [ErrorCode::NONE]));
        node.broker.moves().submit(MoveRequest { replicas: vec![("t".into(), 0, "/b".into())], on_done });
        node.replica_manager.start_requested_moves(NOW);
        let moved = node.broker.moves().all().remove(0);
        moved.turn(&node.broker, 1 << 20, NOW);
        let Some(Submission::Active(_, on_reply)) = node.broker.controller().drain().pop() else {
            panic!("the move assigns the target directory")
        };
        on_reply(Ok(ControllerReply::AssignReplicasToDirs(Default::default())));
        // This queues the swap on the shard.
        moved.turn(&node.broker, 1 << 20, NOW);
        if is_cancelled_first {
            moved.cancel();
        }
        run(&mut shard, &handle);
        assert_eq!(moved.cancel(), expected);
        assert_eq!(*handle.shared.reader().dir(), Path::new(dir).join("t-0"));
        assert_eq!(handle.shared.log_dir().path(), Path::new(dir));
    }
}

#[test]
fn missing_future_replica_of_a_deleted_topic_does_not_fail_the_target() {
    for is_deleted in [true, false] {
        let mut node = Node::new();
        node.publish([]);
        node.publish(topic("t", 1));
        let on_done = Box::new(|codes: Vec<_>| assert_eq!(codes, [ErrorCode::NONE]));
        node.broker.moves().submit(MoveRequest { replicas: vec![("t".into(), 0, "/b".into())], on_done });
        node.replica_manager.start_requested_moves(NOW);
        let moved = node.broker.moves().all().remove(0);
        let (path, source) = (moved.future.dir().to_path_buf(), std::io::ErrorKind::NotFound.into());
        node.publish(is_deleted.then(|| removal(1)));
        moved.fail(&MoveError::Target(storage::Error::Io { action: "sync", path, source }), &node.broker);
        assert_eq!(node.dirs[1].is_online(), is_deleted);
    }
}

#[test]
fn a_requested_directory_does_not_hide_a_log_in_an_offline_one() {
    let mut node = Node::new();
    node.dirs[1].fail("a test");
    node.replica_manager.preferred.insert(TopicPartition::new("t", 0), node.dirs[0].clone());
    node.publish(topic("t", 1));
    assert!(!node.hosts(1));
}

impl Node {
    /// Leaves an empty log of `t-0` in `/a`, as a previous process does.
    fn find_at_startup(&mut self, number: u128) {
        self.find_log("/a", number, &[], 0);
    }

    /// Leaves a log of `t-0` with one record for each of these leader epochs, of which `deleted` are deleted.
    fn find_log(&mut self, dir: &str, number: u128, epochs: &[i32], deleted: i64) {
        let spec = LogSpec {
            disk: self.disk.shared(),
            dir: Path::new(dir).join("t-0"),
            topic_partition: TopicPartition::new("t", 0),
            topic_id: Some(TopicId(id(number))),
            config: Arc::default(),
        };
        let mut log = Log::create(spec, NOW).expect("the disk has no faults");
        for epoch in epochs {
            let mut batch = BatchBuilder::new(Compression::None);
            batch.append(5, None, Some(b"v"), &[]);
            log.stage(NOW, LeaderEpoch(*epoch), batch.finish(), Origin::Client).expect("a good batch");
            log.write_staged(NOW).expect("the disk has no faults");
        }
        log.set_high_watermark(Offset(deleted));
        log.advance_log_start(Offset(deleted)).expect("the offset is committed");
        self.replica_manager.found(Box::new(log));
    }
}

#[test]
fn a_longer_copy_that_has_missed_a_deletion_is_stale() {
    let mut node = Node::new();
    node.find_log("/a", 1, &[0, 0], 1);
    node.find_log("/b", 1, &[0, 0, 0], 0);
    let [name, MetadataRecord::Partition(partition)] = topic("t", 1) else { panic!("a partition") };
    let partition = PartitionRecord { directories: vec![id(b'a'.into())], leader_epoch: 1, ..partition };
    node.publish([name, MetadataRecord::Partition(partition)]);
    assert_eq!(partitions_in(&node.disk, "/a"), ["t-0 of 1"]);
}

#[test]
fn of_two_copies_only_a_prefix_of_the_other_is_deleted() {
    // The epochs in each directory, the assigned directory, and what becomes of each copy.
    for (a, b, assigned, expected) in [
        (&[0, 0][..], &[0, 0][..], b'a', ["t-0", "-delete"]),
        (&[0, 0], &[0, 0], b'b', ["-delete", "t-0"]),
        (&[0], &[0, 0, 1], b'a', ["-delete", "t-0"]),
        (&[], &[0], b'a', ["-delete", "t-0"]),
        (&[0, 1], &[0, 0, 0], b'a', ["t-0", "-stray"]),
        (&[0, 0], &[0, 1, 1], b'a', ["t-0", "-stray"]),
        (&[0, 1], &[0, 0, 0], b'c', ["t-0", "-stray"]),
    ] {
        let mut node = Node::new();
        node.find_log("/a", 1, a, 0);
        node.find_log("/b", 1, b, 0);
        let [name, MetadataRecord::Partition(partition)] = topic("t", 1) else { panic!("a partition") };
        let partition =
            PartitionRecord { directories: vec![id(assigned.into())], leader_epoch: 1, ..partition };
        node.publish([name, MetadataRecord::Partition(partition)]);
        for (dir, ending) in ["/a", "/b"].into_iter().zip(expected) {
            let found = partitions_in(&node.disk, dir);
            assert!(found[0].ends_with(&format!("{ending} of 1")), "{a:?} {b:?}: {dir} has {found:?}");
        }
    }
}

#[test]
fn topic_recreated_while_the_broker_was_down_inherits_no_checkpoint() {
    let mut node = Node::new();
    node.find_at_startup(1);
    node.publish(topic("t", 2));
    let listed = node.checkpoints.borrow()[0].clone();
    assert!(matches!(&listed[..], [old] if old.ends_with("-stray of 1")), "{listed:?}");
}

#[test]
fn a_log_whose_creation_was_interrupted_is_deleted_only_with_its_topic() {
    for (deleted, suffix) in [(1, "-delete of 1"), (2, "-stray of 1")] {
        let mut node = Node::new();
        node.find_at_startup(1);
        node.replica_manager.delete_obsolete(&node.image, || [TopicId(id(deleted))].into(), NOW);
        node.publish([]);
        assert!(partitions_in(&node.disk, "/a")[0].ends_with(suffix));
    }
}

#[test]
fn a_future_replica_is_deleted_only_with_its_topic() {
    for (deleted, kept) in [(1, 0), (2, 1)] {
        let mut node = Node::new();
        let (topic_partition, kind) = (TopicPartition::new("t", 0), storage::file_names::DirKind::Future);
        let path = Path::new("/a").join(topic_partition.renamed_dir(kind, id(5)));
        node.disk.create_dir_all(&path).expect("the disk has no faults");
        partition_metadata::write(&node.disk, &path.join(partition_metadata::FILE_NAME), TopicId(id(1)))
            .expect("the disk has no faults");
        node.replica_manager.found_futures(vec![PartitionDir {
            topic_partition,
            path,
            kind,
            is_link: false,
        }]);
        node.replica_manager.delete_obsolete(&node.image, || [TopicId(id(deleted))].into(), NOW);
        node.publish([]);
        let left = partitions_in(&node.disk, "/a");
        assert!(left.len() == kept && left.iter().all(|name| name.ends_with("-stray of 1")), "{left:?}");
    }
}

#[test]
fn follower_joins_the_isr_whether_it_is_unfenced_before_or_after_its_only_fetch() {
    let registration = |fenced| {
        [MetadataRecord::RegisterBroker(RegisterBrokerRecord {
            broker_id: 2,
            broker_epoch: 1,
            fenced,
            ..Default::default()
        })]
    };
    for is_fenced in [true, false] {
        let mut node = Node::new();
        let (handle, mut shard) = replicated(&mut node, &[1], 1);
        node.publish(registration(is_fenced));
        handle.shard.submit_one(Op::Fetched(handle.slot, handle.shared.leader_epoch(), fetched(1)));
        run(&mut shard, &handle);
        assert_eq!(node.replica_manager.alter_partition_manager.next_timeout().is_none(), is_fenced);
        node.publish(registration(false));
        run(&mut shard, &handle);
        assert!(node.replica_manager.alter_partition_manager.next_timeout().is_some());
    }
}

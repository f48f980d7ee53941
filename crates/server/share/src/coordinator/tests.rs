use base::config::Layers;
use base::ids::{LeaderEpoch, PartitionIndex, TopicId};
use base::time::WallTime;
use base::uuid::Uuid;
use machine::{Output, ReplicatedState, Shard, Stamp};
use protocol::metadata_record::MetadataRecord;
use protocol::records::partition_record::PartitionRecord;
use protocol::records::topic_record::TopicRecord;

use super::*;
use crate::state::StateBatch;

const TOPIC: Uuid = Uuid::from_u128(77);
const INTERVAL_MS: i64 = 300_000;

/// A coordinator whose writes are committed at once.
struct Harness {
    shard: Shard<ShareCoordinator>,
    log: Vec<ShareRecord>,
    pruned: Offset,
    now: Now,
}

fn key(group: &str) -> Key {
    Key::new(group.into(), (TopicId(TOPIC), PartitionIndex(0)))
}

fn config() -> Arc<BrokerConfig> {
    let set = [
        ("node.id", "1"),
        ("process.roles", "broker"),
        ("controller.listener.names", "C"),
        ("share.coordinator.snapshot.update.records.per.snapshot", "3"),
    ];
    Arc::new(
        Layers::of_static(set.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect())
            .broker_config()
            .unwrap(),
    )
}

fn write(state_epoch: i32, leader_epoch: i32, start_offset: i64) -> Operation {
    Operation::Write(State::new(
        state_epoch,
        leader_epoch,
        start_offset,
        1,
        vec![StateBatch::new(100, 100, 2, 1)],
    ))
}

impl Harness {
    fn new() -> Self {
        let mut metadata = metadata::state::State::new(Image::empty("cluster"));
        let topic = MetadataRecord::Topic(TopicRecord {
            name: "t".to_owned(),
            topic_id: TOPIC,
            ..Default::default()
        });
        let partition = MetadataRecord::Partition(PartitionRecord {
            topic_id: TOPIC,
            partition_id: 0,
            replicas: vec![1],
            ..Default::default()
        });
        metadata.replay_all(Stamp::new(Offset(0), LeaderEpoch(0)), &[topic, partition]).unwrap();
        let shard =
            Shard::new(Store::default(), ShareCoordinator::new(Arc::new(metadata.image().clone()), config()));
        let mut harness = Self { shard, log: Vec::new(), pruned: Offset::ZERO, now: Now::default() };
        harness.step(|shard, now, out| shard.elected(LeaderEpoch(0), Offset::ZERO, now, out));
        harness
    }

    fn step(
        &mut self,
        act: impl FnOnce(&mut Shard<ShareCoordinator>, Now, &mut Vec<Output<ShareCoordinator>>),
    ) -> Option<Outcome> {
        let (mut out, mut reply) = (Vec::new(), None);
        act(&mut self.shard, self.now, &mut out);
        self.shard.committed_to(LeaderEpoch(0), self.shard.next_offset(), &mut out);
        for output in out {
            match output {
                Output::Append { records, .. } => self.log.extend(records),
                Output::Effect(offset) => self.pruned = offset,
                Output::Reply(_, outcome) => reply = outcome.ok(),
            }
        }
        reply
    }

    /// Returns the start offset of the outcome.
    fn run(&mut self, group: &str, operation: Operation) -> Result<i64, ErrorCode> {
        let outcome = self.step(|shard, now, out| {
            shard.submit(0, ShareCoordinatorRequest::Run(key(group), operation), now, out)
        });
        outcome.unwrap().map(|state| state.start_offset).map_err(|refusal| refusal.code)
    }

    fn wait(&mut self) {
        self.now =
            Now { mono: self.now.mono.plus_ms(INTERVAL_MS), wall: WallTime(self.now.wall.0 + INTERVAL_MS) };
        self.step(|shard, now, out| shard.tick(now, out));
    }
}

#[test]
fn stale_leaders_and_stale_resets_are_fenced() {
    let mut harness = Harness::new();
    assert_eq!(harness.run("g", Operation::Read(0)), Err(ErrorCode::INVALID_REQUEST));
    harness.run("g", Operation::Initialize { state_epoch: 2, start_offset: -1 }).unwrap();
    assert_eq!(harness.run("g", Operation::Read(5)), Ok(-1));
    assert_eq!(harness.run("g", Operation::Read(4)), Err(ErrorCode::FENCED_LEADER_EPOCH));
    assert_eq!(harness.run("g", write(2, 4, 9)), Err(ErrorCode::FENCED_LEADER_EPOCH));
    harness.run("g", Operation::Initialize { state_epoch: 3, start_offset: 7 }).unwrap();
    assert_eq!(harness.run("g", write(2, 5, 9)), Err(ErrorCode::FENCED_STATE_EPOCH));
    assert_eq!(
        harness.run("g", Operation::Initialize { state_epoch: 2, start_offset: 0 }),
        Err(ErrorCode::FENCED_STATE_EPOCH)
    );
    assert_eq!(harness.run("g", Operation::ReadSummary), Ok(7));
}

#[test]
fn late_duplicates_do_not_undo_progress() {
    let mut harness = Harness::new();
    for operation in [
        Operation::Initialize { state_epoch: 2, start_offset: -1 },
        write(2, 0, 5),
        write(2, 0, 9),
        write(2, 0, 5),
    ] {
        harness.run("g", operation).unwrap();
    }
    harness.run("g", Operation::Initialize { state_epoch: 2, start_offset: -1 }).unwrap();
    assert_eq!(harness.run("g", Operation::Read(0)), Ok(9));
}

#[test]
fn the_pruned_log_replays_to_the_same_state() {
    let mut harness = Harness::new();
    for group in ["idle", "busy"] {
        harness.run(group, Operation::Initialize { state_epoch: 1, start_offset: 3 }).unwrap();
    }
    for start in 4..40 {
        harness.run("busy", write(1, 0, start)).unwrap();
        if start % 6 == 0 {
            harness.wait();
        }
        let mut replayed = Store::default();
        replayed
            .replay_all(Stamp::new(harness.pruned, LeaderEpoch(0)), &harness.log[harness.pruned.0 as usize..])
            .unwrap();
        assert!(replayed.states().eq(harness.shard.committed().states()), "at {start}");
    }
    assert!(harness.pruned > Offset(10), "an idle group does not prevent pruning: {}", harness.pruned);
}

#[test]
fn the_state_of_a_deleted_topic_is_removed() {
    let mut harness = Harness::new();
    harness.run("g", Operation::Initialize { state_epoch: 1, start_offset: 3 }).unwrap();
    harness.step(|shard, now, out| {
        shard.submit(
            0,
            ShareCoordinatorRequest::Configure(Arc::new(Image::empty("cluster")), config()),
            now,
            out,
        )
    });
    harness.step(|shard, now, out| shard.tick(now, out));
    assert_eq!(harness.shard.committed().states().count(), 0);
}

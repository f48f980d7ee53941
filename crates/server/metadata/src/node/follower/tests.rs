//! Tests of an observer that follows a controller: after any fault, both end with the same image.

use std::path::Path;
use std::sync::mpsc::{Receiver, channel};

use base::ids::NodeId;
use protocol::messages::delete_topics_request::DeleteTopicsRequest;
use protocol::request::{Request, Response};
use quorum::{InboundRequest, RaftRequest, RaftResponse};
use storage::disk::memory::{Crash, MemoryDisk};

use super::*;
use crate::controller::{ControllerRequest, ControllerRequestBody};
use crate::image::Image;
use crate::node::tests::create;
use crate::node::{NodeEffect, NodeSettings};
use crate::testing::{Counting, Harness, endpoints, settings};

/// A broker-only node with its own disk.
struct Follower {
    disk: MemoryDisk,
    node: MetadataReplica,
    /// The delta of each published image.
    deltas: Vec<Delta>,
    /// The number of its last request.
    asked: u64,
    /// The response to its fetch that is delayed at the leader.
    waiting: Option<Receiver<RaftResponse>>,
}

fn follower_settings() -> NodeSettings {
    let dir = Path::new("/broker");
    NodeSettings {
        node_id: NodeId(2),
        endpoints: Vec::new(),
        servers: endpoints(),
        is_controller: false,
        ..settings(dir)
    }
}

fn open(disk: &MemoryDisk, now: Now) -> MetadataReplica {
    let random = Box::new(Counting(500));
    MetadataReplica::open(disk.shared(), follower_settings(), now, random).expect("it may follow")
}

impl Follower {
    fn new(now: Now) -> Self {
        let disk = MemoryDisk::new();
        Self { node: open(&disk, now), disk, deltas: Vec::new(), asked: 0, waiting: None }
    }

    /// Reopens the replica from its disk.
    fn restart(&mut self, now: Now) {
        self.node = open(&self.disk, now);
        self.waiting = None;
    }

    /// Fails the request in flight.
    fn fail_request(&mut self, now: Now) {
        self.waiting = None;
        self.node.on_response(self.asked, Err(RequestFailure::Unknown), now).expect("it asks again");
    }

    /// Fetches until the leader has no new data.
    fn catch_up(&mut self, leader: &mut Harness) {
        loop {
            leader.run();
            self.publish(leader.now);
            let reply = match self.waiting.take() {
                Some(waiting) => waiting,
                None => match self.ask(leader) {
                    Some(reply) => reply,
                    // The replica is backing off after a failed fetch.
                    None => {
                        leader.advance(1000);
                        continue;
                    }
                },
            };
            let Ok(replied) = reply.try_recv() else {
                self.waiting = Some(reply);
                return;
            };
            let response = match replied.content {
                quorum::fetch_messages::Payload::SnapshotChunk { .. } => {
                    Response::FetchSnapshot(replied.to_snapshot())
                }
                _ => Response::Fetch(replied.to_fetch()),
            };
            self.node.on_response(self.asked, Ok(response), leader.now).expect("it can go on");
        }
    }

    fn ask(&mut self, leader: &mut Harness) -> Option<Receiver<RaftResponse>> {
        let Message { number, to, request } = self.node.next_request(leader.now)?;
        assert_eq!(to.port, 9093);
        self.asked = number;
        let cluster_id = leader.settings.cluster_id.clone();
        let inbound = match &request {
            Request::Fetch(request) => InboundRequest::from_fetch(request, &cluster_id),
            Request::FetchSnapshot(request) => InboundRequest::from_snapshot(request, &cluster_id),
            other => panic!("{other:?}"),
        };
        let (told, response) = channel();
        let on_response = Box::new(move |response| drop(told.send(response)));
        let now = leader.now;
        leader.node().respond_to(inbound.expect("a valid request"), on_response, now).expect("a disk");
        Some(response)
    }

    fn publish(&mut self, now: Now) {
        let mut effects = Vec::new();
        self.node.run(now, &mut effects).expect("no disk fault");
        for effect in effects {
            match effect {
                NodeEffect::Publish { delta, .. } => self.deltas.push(delta),
                NodeEffect::Sync(job) => self.node.synced(job.run(), now).expect("no disk fault"),
                NodeEffect::Reply { .. } => panic!("it was asked nothing"),
            }
        }
    }

    fn names(&self) -> Vec<String> {
        self.node.image().topics().map(|topic| topic.name.to_string()).collect()
    }
}

/// Crashes and reopens the leader, with fsyncs enabled from now on.
fn restart(leader: &mut Harness, crash: Crash) {
    leader.node = None;
    leader.disk.crash(crash);
    leader.sync = true;
    leader.open().expect("what a crash leaves can be opened");
}

fn strays(follower: &Follower) -> usize {
    let entries = follower.disk.shared().list(&follower_settings().metadata_dir).expect("a disk");
    entries.iter().filter(|entry| entry.name.ends_with("-stray")).count()
}

/// Asserts that both have published the same image.
fn assert_same(follower: &Follower, leader: &mut Harness) {
    let image: Image = leader.image().as_ref().clone();
    assert_eq!(*follower.node.image(), image);
}

#[test]
fn a_broker_has_the_image_of_its_controller() {
    let mut leader = Harness::serving();
    let mut follower = Follower::new(leader.now);
    follower.catch_up(&mut leader);
    assert_same(&follower, &mut leader);
    assert_eq!(follower.deltas, [Delta::from_nothing(&leader.image())]);
    leader.submit(create("a", 3));
    follower.catch_up(&mut leader);
    assert_same(&follower, &mut leader);
    let topic = leader.image().topic_by_name("a").expect("created").id;
    assert_eq!(follower.deltas[1].topics_created, [topic].into_iter().collect());

    // After a restart it resumes from its log end offset.
    follower.restart(leader.now);
    leader.submit(create("b", 1));
    follower.catch_up(&mut leader);
    assert_same(&follower, &mut leader);
}

#[test]
fn uncommitted_records_are_never_published() {
    let mut leader = Harness::serving();
    let mut follower = Follower::new(leader.now);
    leader.sync = false;
    leader.submit(create("lost", 1));
    follower.catch_up(&mut leader);
    assert!(follower.names().is_empty(), "it is not durable");
    let fetched = follower.node.log.ends().log_end;

    restart(&mut leader, Crash::LoseUnsynced);
    leader.run();
    assert!(
        leader.node().log.reader().end_offset_for_epoch(LeaderEpoch(1)) < Some((LeaderEpoch(1), fetched))
    );
    follower.fail_request(leader.now);
    leader.submit(create("kept", 1));
    follower.catch_up(&mut leader);
    assert_eq!(follower.names(), ["kept"]);
    assert_same(&follower, &mut leader);
}

#[test]
fn a_truncation_before_the_first_commit_quarantines_only_after_a_restart() {
    for is_restarted in [false, true] {
        let mut leader = Harness::new();
        leader.sync = false;
        leader.open().expect("formatted");
        let mut follower = Follower::new(leader.now);
        follower.catch_up(&mut leader);
        if is_restarted {
            follower.restart(leader.now);
        }
        assert_eq!(follower.node.quorum.high_watermark(), None);
        assert!(follower.node.log.ends().log_end > Offset::ZERO);
        follower.node.truncate(LeaderEpoch(0), Offset::ZERO, leader.now).expect("nothing is committed");
        assert_eq!(strays(&follower), usize::from(is_restarted));
    }
}

#[test]
fn no_topic_seems_deleted_during_truncation_or_voter_changes() {
    for moves in [false, true] {
        let mut leader = Harness::serving();
        let mut follower = Follower::new(leader.now);
        leader.submit(create("kept", 1));
        follower.catch_up(&mut leader);
        leader.sync = false;
        leader.submit(create("open", 1));
        follower.catch_up(&mut leader);
        if moves {
            let endpoint = quorum::Endpoint { name: "OTHER".to_owned(), ..endpoints().remove(0) };
            leader.settings.endpoints.push(endpoint);
            restart(&mut leader, Crash::KeepAll);
            follower.fail_request(leader.now);
            follower.catch_up(&mut leader);
        } else {
            let end = follower.node.log.ends().log_end;
            follower.node.truncate(LeaderEpoch(1), end, leader.now).expect("no disk fault");
            follower.publish(leader.now);
        }
        assert!(follower.deltas.iter().all(|delta| delta.topics_deleted.is_empty()), "{:?}", follower.deltas);
        assert_same(&follower, &mut leader);
    }
}

#[test]
fn the_first_image_after_a_restart_has_all_committed_records() {
    let mut leader = Harness::serving();
    let mut follower = Follower::new(leader.now);
    leader.submit(create("a", 1));
    follower.catch_up(&mut leader);
    assert_eq!(follower.names(), ["a"]);
    // The replica restarts with uncommitted records in its log.
    leader.sync = false;
    leader.submit(create("b", 1));
    follower.catch_up(&mut leader);
    follower.restart(leader.now);
    follower.deltas.clear();
    follower.catch_up(&mut leader);
    assert!(follower.deltas.is_empty(), "an image without a would make strays of its logs");
    restart(&mut leader, Crash::KeepAll);
    follower.fail_request(leader.now);
    follower.catch_up(&mut leader);
    assert_eq!(follower.deltas.len(), 1);
    assert_eq!(follower.names(), ["a", "b"]);
    assert_same(&follower, &mut leader);
}

#[test]
fn a_broker_below_the_log_start_offset_fetches_a_snapshot() {
    let mut leader = Harness::new();
    leader.settings.snapshot_bytes = 1;
    leader.settings.retention_bytes = 1000;
    leader.open().expect("formatted");
    leader.run();
    let mut early = Follower::new(leader.now);
    early.catch_up(&mut leader);
    leader.register(1, 1);
    leader.heartbeat(1);
    leader.submit(create("gone", 1));
    early.catch_up(&mut leader);
    early.fail_request(leader.now);
    for round in 0..20 {
        leader.submit(create(&format!("t{round}"), 2));
    }
    let request = DeleteTopicsRequest { topic_names: vec!["gone".to_owned()], ..Default::default() };
    leader.submit(ControllerRequest::internal(ControllerRequestBody::DeleteTopics(request)));
    assert!(leader.node().log.ends().log_start > Offset::ZERO, "the log begins later");

    let before = early.node.image();
    early.catch_up(&mut leader);
    assert_same(&early, &mut leader);
    let gone = before.topic_by_name("gone").expect("it was there").id;
    let told: Vec<_> = early.deltas.iter().flat_map(|delta| delta.topics_deleted.keys()).collect();
    assert_eq!(told, [&gone], "what a snapshot leaves out is told as deleted");

    assert_eq!(strays(&early), 0, "it has followed this leader before");

    let mut late = Follower::new(leader.now);
    late.catch_up(&mut leader);
    assert_same(&late, &mut leader);
    // The replica restarts with a snapshot of all committed records, followed by uncommitted ones in its log.
    leader.sync = false;
    leader.submit(create("after", 1));
    late.catch_up(&mut leader);
    late.restart(leader.now);
    late.deltas.clear();
    late.catch_up(&mut leader);
    assert_eq!(late.deltas.len(), 1);
    restart(&mut leader, Crash::KeepAll);
    late.fail_request(leader.now);
    late.catch_up(&mut leader);
    assert_same(&late, &mut leader);
    let after = leader.image().topic_by_name("after").expect("it is committed").id;
    assert!(late.deltas[1..].iter().any(|delta| delta.topics_created.contains(&after)), "{:?}", late.deltas);
}

#[test]
fn a_cluster_id_mismatch_is_fatal() {
    let mut leader = Harness::serving();
    let mut follower = Follower::new(leader.now);
    let Message { number, request, .. } =
        follower.node.next_request(leader.now).expect("it looks for a leader");
    let Request::Fetch(request) = request else { panic!("a fetch") };
    let code = InboundRequest::from_fetch(&request, "another").expect_err("of another cluster");
    let response =
        protocol::messages::fetch_response::FetchResponse { error_code: code, ..Default::default() };
    let replied = follower.node.on_response(number, Ok(Response::Fetch(response)), leader.now);
    assert!(replied.is_err_and(|error| error.to_string().contains("another cluster")));
    let RaftRequest::Fetch { epoch, .. } =
        InboundRequest::from_fetch(&request, &leader.settings.cluster_id).expect("of this one").body
    else {
        panic!("a fetch")
    };
    assert_eq!((epoch, leader.node().leader().1), (LeaderEpoch(0), LeaderEpoch(1)));
}

#[test]
fn an_undecodable_record_is_not_appended() {
    let mut leader = Harness::serving();
    let mut follower = Follower::new(leader.now);
    follower.catch_up(&mut leader);
    let end = follower.node.log.ends().log_end;
    let mut batch = wire::builder::BatchBuilder::new(wire::compress::Compression::None)
        .base_offset(end)
        .partition_leader_epoch(LeaderEpoch(1));
    batch.append(0, None, Some(&[1, 99, 0, 0]), &[]);
    let error = follower.node.replicate(batch.finish(), leader.now).expect_err("an unknown record type");
    assert!(error.to_string().contains("unknown record type 99"), "{error}");
    follower.restart(leader.now);
    assert_eq!(follower.node.log.ends().log_end, end);
}

/// Returns a snapshot with these record values.
fn snapshot(id: SnapshotId, values: &[&[u8]], now: Now) -> Vec<u8> {
    let mut writer = quorum::snapshot::SnapshotWriter::new(id.epoch, now.wall, now.wall, None);
    values.iter().for_each(|value| writer.append(value));
    writer.finish()
}

#[test]
fn an_undecodable_snapshot_is_not_stored() {
    let mut leader = Harness::serving();
    let mut follower = Follower::new(leader.now);
    let id = SnapshotId { end_offset: Offset(100), epoch: LeaderEpoch(1) };
    let bytes = snapshot(id, &[&[1, 99, 0, 0]], leader.now);
    let error = follower.node.install_snapshot(id, bytes, leader.now).expect_err("an unknown record type");
    assert!(error.to_string().contains("unknown record type 99"), "{error}");
    follower.restart(leader.now);
    follower.catch_up(&mut leader);
    assert_same(&follower, &mut leader);
}

#[test]
fn committed_records_are_never_discarded() {
    for is_snapshot in [false, true] {
        let mut leader = Harness::serving();
        let mut follower = Follower::new(leader.now);
        follower.catch_up(&mut leader);
        let (end, now) = (follower.node.log.ends().log_end, leader.now);
        let result = if is_snapshot {
            let id = SnapshotId { end_offset: Offset(1), epoch: LeaderEpoch(2) };
            follower.node.install_snapshot(id, snapshot(id, &[], now), now)
        } else {
            // The diverging epoch ends above the high watermark in the leader's log, but at 0 in this one.
            follower.node.truncate(LeaderEpoch(0), end.next(), now)
        };
        let error = result.expect_err("the leader lacks committed records");
        assert!(error.to_string().contains("were committed here"), "{error}");
        assert_halted(&follower.disk, end, now);
    }
}

/// The quorum was restored from an old copy, and has grown exactly as far as the follower's log.
#[test]
fn a_snapshot_that_ends_at_a_committed_record_of_another_epoch_halts() {
    let mut leader = Harness::serving();
    let mut follower = Follower::new(leader.now);
    leader.submit(create("kept", 1));
    follower.catch_up(&mut leader);
    follower.publish(leader.now);
    follower.restart(leader.now);
    let end = follower.node.log.ends().log_end;
    let id = SnapshotId { end_offset: end, epoch: LeaderEpoch(9) };
    let installed = follower.node.install_snapshot(id, snapshot(id, &[], leader.now), leader.now);
    assert!(installed.is_err_and(|error| error.to_string().contains("has epoch 9")));
    assert_halted(&follower.disk, end, leader.now);
}

/// The quorum was restored from an old copy, and has grown past the follower and deleted that part of its log.
#[test]
fn a_snapshot_of_another_history_does_not_destroy_committed_metadata() {
    for is_provable in [false, true] {
        let mut leader = Harness::serving();
        let mut follower = Follower::new(leader.now);
        leader.submit(create("kept", 1));
        follower.catch_up(&mut leader);
        follower.publish(leader.now);
        follower.restart(leader.now);
        let (end, now) = (follower.node.log.ends().log_end, leader.now);
        let broker = leader.image().brokers().next().expect("it is registered").clone();
        assert!(broker.epoch.0 > 0);
        let older = protocol::records::register_broker_record::RegisterBrokerRecord {
            broker_id: broker.id.0,
            broker_epoch: broker.epoch.0 - 1,
            ..Default::default()
        };
        let mut out = wire::output::Output::new();
        MetadataRecord::RegisterBroker(older).encode(0, &mut out).expect("a valid record");
        let older = out.to_bytes().expect("no file is referenced");
        let id = SnapshotId { end_offset: end.plus(100), epoch: LeaderEpoch(9) };
        let values: &[&[u8]] = if is_provable { &[&older] } else { &[] };
        let installed = follower.node.install_snapshot(id, snapshot(id, values, now), now);
        if is_provable {
            assert!(installed.is_err_and(|error| error.to_string().contains("an older state of broker")));
            assert_halted(&follower.disk, end, now);
            continue;
        }
        installed.expect("the topic may have been deleted");
        let (disk, dir) = (follower.disk.shared(), follower_settings().metadata_dir);
        let stray = disk.list(&dir).expect("a disk").into_iter().find(|entry| entry.name.ends_with("-stray"));
        let stray = dir.join(stray.expect("a copy of the log").name);
        let (log, _) = crate::node::open_log(&disk, &stray, None, Offset::ZERO, now).expect("an intact log");
        assert_eq!(log.ends().log_end, end);
    }
}

/// Asserts that the replica refuses to start, and that its log still ends at `end`.
fn assert_halted(disk: &MemoryDisk, end: Offset, now: Now) {
    let opened = MetadataReplica::open(disk.shared(), follower_settings(), now, Box::new(Counting(500)));
    assert!(opened.is_err_and(|error| error.to_string().contains("recover-quorum")));
    let dir = crate::node::log_dir(&follower_settings().metadata_dir);
    let (log, _) =
        crate::node::open_log(&disk.shared(), &dir, None, Offset::ZERO, now).expect("an intact log");
    assert_eq!(log.ends().log_end, end);
}

/// The wiped leader has the same epoch. With more topics, its log also has the follower's end offset.
#[test]
fn a_restarted_follower_does_not_follow_a_wiped_leader() {
    for topics in [0, 5] {
        let mut leader = Harness::serving();
        let mut follower = Follower::new(leader.now);
        leader.submit(create("kept", 1));
        follower.catch_up(&mut leader);
        // The run after the fsync records the high watermark.
        follower.publish(leader.now);
        let end = follower.node.log.ends().log_end;
        let mut wiped = Harness::serving();
        (0..topics).for_each(|number| _ = wiped.submit(create(&format!("other{number}"), 1)));
        wiped.run();
        follower.restart(wiped.now);
        let halts = (0..5).any(|_| {
            follower.publish(wiped.now);
            let reply = follower.ask(&mut wiped).expect("a fetch is due");
            // A fetch at the end of the leader's log is delayed.
            wiped.advance(1_000);
            wiped.run();
            let response = reply.try_recv().expect("a response");
            follower
                .node
                .on_response(follower.asked, Ok(Response::Fetch(response.to_fetch())), wiped.now)
                .is_err()
        });
        assert!(halts, "{topics} topics");
        assert_halted(&follower.disk, end, wiped.now);
    }
}

/// Without an expected node, a connection that reached another controller would never be replaced.
#[test]
fn a_new_broker_expects_the_leader_at_its_reported_endpoint() {
    let mut leader = Harness::serving();
    let mut follower = Follower::new(leader.now);
    let endpoint = endpoints().remove(0);
    assert_eq!(follower.node.voter_at(&endpoint), None);
    let redirect = follower.ask(&mut leader).expect("a fetch").try_recv().expect("its epoch is stale");
    let response = Ok(Response::Fetch(redirect.to_fetch()));
    follower.node.on_response(follower.asked, response, leader.now).expect("no fatal error");
    assert!(follower.node.quorum.history().voters().is_empty());
    assert_eq!(follower.node.voter_at(&endpoint), Some(leader.settings.node_id));
}

#[test]
fn a_fetch_is_delayed_until_new_records_or_its_deadline() {
    let mut leader = Harness::serving();
    let mut follower = Follower::new(leader.now);
    let mut delayed_fetch = |leader: &mut Harness| {
        follower.catch_up(leader);
        let response = follower.waiting.take().expect("a delayed fetch");
        follower.fail_request(leader.now);
        response
    };
    let has_records = |response: &Receiver<RaftResponse>| {
        let content = response.try_recv().ok()?.content;
        Some(matches!(content, quorum::fetch_messages::Payload::Batches { bytes, .. } if !bytes.is_empty()))
    };

    let response = delayed_fetch(&mut leader);
    leader.advance(i64::from(MAX_WAIT_MS) - 1);
    leader.run();
    assert_eq!(has_records(&response), None);
    leader.advance(1);
    leader.run();
    assert_eq!(has_records(&response), Some(false));

    let response = delayed_fetch(&mut leader);
    leader.submit(create("a", 1));
    assert_eq!(has_records(&response), Some(true));
}

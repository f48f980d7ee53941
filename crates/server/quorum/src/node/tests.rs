//! Tests of a single replica: persisted state, elections and the high watermark.

use base::error_code::ErrorCode;
use base::ids::{DirectoryId, LeaderEpoch, NodeId, Offset};
use base::time::{MonoTime, Now, WallTime};
use base::uuid::Uuid;
use protocol::messages::describe_quorum_request::{DescribeQuorumRequest, PartitionData, TopicData};
use wire::batch::Batch;

use super::{Effect, Loaded, Quorum, Settings, Timing};
use crate::fetch_messages::{InboundRequest, Payload, RaftRequest, RaftResponse};
use crate::state_file::StateFile;
use crate::vote::VoteRequest;
use crate::voters::{Endpoint, ReplicaKey, Voter, VoterHistory, VoterSet};

const NOW: Now = Now { wall: WallTime(1_000), mono: MonoTime(0) };

fn voter(id: i32, port: u16) -> Voter {
    Voter {
        key: ReplicaKey::new(NodeId(id), DirectoryId(Uuid::from_u128(0xd00 + id as u128))),
        endpoints: vec![Endpoint { name: "CONTROLLER".to_owned(), host: "localhost".to_owned(), port }],
        kraft_versions: (0, 1),
    }
}

fn formatted(voters: &[Voter]) -> VoterHistory {
    let mut history = VoterHistory::default();
    history.set_kraft_version(Offset(-1), 1);
    history.set_voters(Offset(-1), voters.iter().cloned().collect());
    history
}

fn settings() -> Settings {
    let (local, timing) = (voter(1, 9093), Timing::default());
    Settings { local, servers: Vec::new(), is_controller: true, auto_join: false, timing, seed: 1 }
}

fn open(history: VoterHistory, state: Option<StateFile>, log_end: i64, last_epoch: i32) -> Quorum {
    let loaded = Loaded { state, history, log_end: Offset(log_end), last_epoch: LeaderEpoch(last_epoch) };
    Quorum::open(settings(), loaded).expect("the only voter")
}

/// Starts the replica. Returns one line per effect.
fn start(quorum: &mut Quorum) -> Vec<String> {
    let mut effects = Vec::new();
    quorum.start(NOW, &mut effects);
    effects.iter().map(describe).collect()
}

fn describe(effect: &Effect) -> String {
    match effect {
        Effect::WriteState(text) => text.replace('"', ""),
        Effect::Append { base, end, batch } => {
            let batch = Batch::parse(batch).expect("a whole batch");
            assert!(batch.is_crc_valid() && batch.attributes().is_control());
            assert_eq!((batch.base_offset(), batch.next_offset()), (*base, *end));
            format!("append {base}..{end} epoch {}", batch.partition_leader_epoch())
        }
        Effect::Elected(epoch) => format!("elected {epoch}"),
        Effect::HighWatermark(offset) => format!("high watermark {offset}"),
        other => format!("{other:?}"),
    }
}

fn durable(quorum: &mut Quorum, end: i64) -> Vec<String> {
    let mut effects = Vec::new();
    quorum.durable(Offset(end), &mut effects);
    effects.iter().map(describe).collect()
}

#[test]
fn the_first_start_bumps_the_epoch_and_writes_the_voters() {
    let mut quorum = open(formatted(&[voter(1, 9093)]), None, 0, 0);
    let directory = voter(1, 9093).key.directory;
    assert_eq!(
        start(&mut quorum),
        [
            format!("{{leaderId:-1,leaderEpoch:1,votedId:1,votedDirectoryId:{directory},data_version:1}}"),
            "{leaderId:1,leaderEpoch:1,votedId:-1,votedDirectoryId:AAAAAAAAAAAAAAAAAAAAAA,data_version:1}"
                .to_owned(),
            "append 0..3 epoch 1".to_owned(),
            "elected 1".to_owned(),
        ]
    );
    assert_eq!(quorum.leader(), Some(NodeId(1)));
    assert_eq!(quorum.history().voters_offset(), Some(Offset(2)));
}

#[test]
fn nothing_is_committed_before_it_is_durable() {
    let mut quorum = open(formatted(&[voter(1, 9093)]), None, 0, 0);
    start(&mut quorum);
    quorum.appended(Offset(10));
    assert_eq!(quorum.high_watermark(), None);
    assert!(durable(&mut quorum, 0).is_empty(), "the epoch's first record is not durable yet");
    assert_eq!(durable(&mut quorum, 3), ["high watermark 3"]);
    assert_eq!(durable(&mut quorum, 10), ["high watermark 10"]);
    assert!(durable(&mut quorum, 10).is_empty());
    assert!(durable(&mut quorum, 5).is_empty(), "a high watermark never falls");
    assert_eq!(quorum.high_watermark(), Some(Offset(10)));
}

#[test]
fn a_new_leader_reports_no_high_watermark_until_it_commits_in_its_epoch() {
    let mut quorum = open(formatted(&[voter(1, 9093)]), None, 45, 4);
    start(&mut quorum);
    // As it was known to the follower.
    quorum.high_watermark = Some(Offset(40));
    assert_eq!(quorum.leader_high_watermark(), None);
    let partitions = vec![PartitionData::default()];
    let topics = vec![TopicData { topic_name: crate::fetch_messages::TOPIC.to_owned(), partitions }];
    assert_eq!(
        quorum.describe(&DescribeQuorumRequest { topics }, NOW).topics[0].partitions[0].high_watermark,
        -1
    );
    durable(&mut quorum, 46);
    assert_eq!(quorum.leader_high_watermark(), Some(Offset(46)));
}

#[test]
fn a_later_start_writes_the_voters_only_when_they_changed() {
    let mut history = formatted(&[voter(1, 9093)]);
    history.set_voters(Offset(2), [voter(1, 9093)].into_iter().collect());
    let state = StateFile { leader_epoch: LeaderEpoch(4), leader_id: Some(NodeId(1)), voted: None };
    let mut same = open(history.clone(), Some(state), 45, 4);
    assert_eq!(start(&mut same)[2..], ["append 45..46 epoch 5", "elected 5"]);
    assert!(durable(&mut same, 45).is_empty(), "old epochs commit nothing by themselves");
    assert_eq!(durable(&mut same, 46), ["high watermark 46"]);

    history.set_voters(Offset(20), [voter(1, 1111)].into_iter().collect());
    let mut moved = open(history, Some(state), 45, 4);
    assert_eq!(start(&mut moved)[2..], ["append 45..48 epoch 5", "elected 5"]);
    assert_eq!(moved.history().voters().get(NodeId(1)), Some(&voter(1, 9093)));
}

#[test]
fn a_log_that_is_ahead_of_the_state_file_decides_the_epoch() {
    let state = StateFile { leader_epoch: LeaderEpoch(2), leader_id: Some(NodeId(1)), voted: None };
    assert_eq!(start(&mut open(formatted(&[voter(1, 9093)]), Some(state), 5, 7))[2], "append 5..8 epoch 8");
    assert_eq!(start(&mut open(formatted(&[voter(1, 9093)]), Some(state), 5, 1))[2], "append 5..8 epoch 3");
}

#[test]
fn static_voters_leave_no_trace_in_the_log() {
    let configured: VoterSet =
        [Voter { key: ReplicaKey::new(NodeId(1), DirectoryId::MIGRATING), ..voter(1, 9093) }]
            .into_iter()
            .collect();
    let mut quorum = open(VoterHistory::new(configured), None, 0, 0);
    let effects = start(&mut quorum);
    assert_eq!(
        effects[1],
        "{clusterId:,leaderId:1,leaderEpoch:1,votedId:-1,appliedOffset:0,currentVoters:[{voterId:1}],data_version:0}"
    );
    assert_eq!(effects[2], "append 0..1 epoch 1");
}

#[test]
fn describe_reports_directory_ids_only_for_dynamic_voters() {
    let inbound = PartitionData::default();
    let topic = TopicData { topic_name: crate::fetch_messages::TOPIC.to_owned(), partitions: vec![inbound] };
    let request = DescribeQuorumRequest { topics: vec![topic] };
    let directory = |history| {
        let mut quorum = open(history, None, 0, 0);
        start(&mut quorum);
        let response = quorum.describe(&request, NOW);
        DirectoryId(response.topics[0].partitions[0].current_voters[0].replica_directory_id)
    };
    let voter = voter(1, 9093);
    assert_eq!(directory(VoterHistory::new([voter.clone()].into_iter().collect())), DirectoryId::MIGRATING);
    assert_eq!(directory(formatted(std::slice::from_ref(&voter))), voter.key.directory);
}

#[test]
fn a_voter_set_that_cannot_elect_a_leader_is_rejected() {
    let check = |voters: &[Voter], expect: &str| {
        let loaded = Loaded {
            state: None,
            history: formatted(voters),
            log_end: Offset::ZERO,
            last_epoch: LeaderEpoch(0),
        };
        let error = Quorum::open(settings(), loaded).err().expect("refused");
        assert!(error.to_string().contains(expect), "{error}");
    };
    check(&[], "has no voter");
    check(&[voter(2, 9093)], "node 1 is not a voter");
    let other = Voter { key: ReplicaKey::new(NodeId(1), DirectoryId(Uuid::from_u128(7))), ..voter(1, 9093) };
    check(&[other], "knows its voter 1 with the directory");
}

#[test]
fn one_vote_per_epoch_survives_restart_and_stale_epochs_are_rejected() {
    let voters = [1, 2, 3].map(|id| voter(id, 9093));
    // The voter restarts from its persisted state before each request.
    let mut written = StateFile { leader_epoch: LeaderEpoch(5), leader_id: None, voted: None };
    let mut grants = |candidate, epoch| {
        let (epoch, log_end, last_epoch) = (LeaderEpoch(epoch), Offset(0), LeaderEpoch(0));
        let body =
            RaftRequest::Vote(VoteRequest { epoch, voter: None, log_end, last_epoch, is_pre_vote: false });
        let request = InboundRequest { body, key: voter(candidate, 9093).key, max_wait_ms: 0, max_bytes: 0 };
        let mut effects = Vec::new();
        let response = open(formatted(&voters), Some(written), 0, 0).on_request(&request, NOW, &mut effects);
        if let Some(Effect::WriteState(text)) = effects.last() {
            written = StateFile::from_json(text.as_bytes()).expect("whole");
        }
        response.content == Payload::Vote(true)
    };
    assert_eq!([grants(3, 4), grants(2, 5), grants(3, 5), grants(2, 5)], [false, true, false, true]);
}

fn at(ms: i64) -> Now {
    Now { mono: NOW.mono.plus_ms(ms), ..NOW }
}

/// Returns voter 1 of three at the start of its first pre-vote, and the effects so far.
fn prospective() -> (Quorum, Vec<Effect>) {
    let mut quorum = open(formatted(&[1, 2, 3].map(|id| voter(id, 9093))), None, 0, 0);
    let mut effects = Vec::new();
    quorum.start(NOW, &mut effects);
    quorum.tick(at(100), &mut effects);
    (quorum, effects)
}

#[test]
fn a_pre_vote_changes_no_persistent_state() {
    let (mut quorum, effects) = prospective();
    let request = quorum.next_request(at(100)).expect("a pre-vote request");
    assert!(matches!(request.body, RaftRequest::Vote(VoteRequest { is_pre_vote: true, .. })));
    assert_eq!((effects, quorum.state), (Vec::new(), StateFile::INITIAL));
}

#[test]
fn a_leader_resigns_when_a_majority_stops_fetching() {
    let (mut quorum, mut effects) = prospective();
    // One pre-vote and one vote are a majority together with its own.
    for _ in 0..2 {
        let request = quorum.next_request(at(100)).expect("a Vote request");
        let granted = RaftResponse { content: Payload::Vote(true), ..RaftResponse::refusal(ErrorCode::NONE) };
        quorum.on_response(request.number, granted, at(100), &mut effects).expect("no fatal error");
    }
    quorum.on_fetch_from(voter(2, 9093).key, Some(Offset::ZERO), at(1_000), &mut effects);
    quorum.tick(at(3_500), &mut effects);
    assert!(quorum.is_leader(), "one follower has fetched within 1.5 fetch timeouts");
    quorum.tick(at(4_000), &mut effects);
    assert_eq!((quorum.is_leader(), effects.last()), (false, Some(&Effect::Resigned)));
}

#[test]
fn a_request_cannot_use_up_the_epochs() {
    let (mut quorum, mut effects) = prospective();
    let mut codes = |epoch| {
        let (epoch, log_end, last_epoch) = (LeaderEpoch(epoch), Offset(0), LeaderEpoch(0));
        let questions = [
            RaftRequest::Vote(VoteRequest { epoch, voter: None, log_end, last_epoch, is_pre_vote: false }),
            RaftRequest::BeginEpoch { epoch, voter: None, endpoint: None },
            RaftRequest::EndEpoch { epoch, successors: Vec::new(), endpoint: None },
        ];
        questions.map(|body| {
            let request = InboundRequest { body, key: voter(2, 9093).key, max_wait_ms: 0, max_bytes: 0 };
            quorum.on_request(&request, at(100), &mut effects).leadership.code
        })
    };
    let (accepted, rejected) = ([ErrorCode::NONE; 3], [ErrorCode::INVALID_REQUEST; 3]);
    assert_eq!([codes(i32::MAX), codes(i32::MAX - 1)], [rejected; 2]);
    assert_eq!([codes(1 << 30), codes((1 << 30) + 1)], [accepted; 2], "elections continue past the limit");
}

#[test]
fn the_maximum_epoch_does_not_overflow() {
    let state = StateFile { leader_epoch: LeaderEpoch(i32::MAX), leader_id: Some(NodeId(1)), voted: None };
    for voters in [vec![voter(1, 9093)], vec![voter(1, 9093), voter(2, 9094)]] {
        let mut quorum = open(formatted(&voters), Some(state), 0, 0);
        let mut effects = Vec::new();
        quorum.start(NOW, &mut effects);
        quorum.tick(at(10_000), &mut effects);
        assert_eq!((effects, quorum.state, quorum.is_leader()), (Vec::new(), state, false));
    }
}

use std::collections::BTreeSet;
use std::sync::Arc;

use base::error_code::ErrorCode;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::streams_group_heartbeat_request::{
    CopartitionGroup, Subtopology, TaskIds, TopicInfo, Topology,
};

use super::group::{Task, Tasks, by_subtopology, task_set};
use super::*;
use crate::consumer::tests::cluster;
use crate::request::GroupRequest;
use crate::testing::Harness;

fn harness(standby_replicas: &str) -> Harness {
    let image = cluster(&[
        ("in", "ebtOc_zhTrqza7yG7t2fCg", 5),
        ("store", "cE16gLPyTzaqG5Wpx-M2EA", 5),
        ("nine", "f5Qov0z2TqKPtUYLRP6TJA", 9),
    ]);
    let configs = [
        ("group.streams.assignment.interval.ms", "0"),
        ("group.streams.initial.rebalance.delay.ms", "0"),
        ("group.streams.num.standby.replicas", standby_replicas),
    ];
    Harness::new(image, &configs)
}

fn subtopology(
    id: &str,
    sources: &[&str],
    repartitioned: &[&str],
    sinks: &[&str],
    changelogs: &[&str],
) -> Subtopology {
    let names = |names: &[&str]| names.iter().map(|name| name.to_string()).collect();
    let topics = |names: &[&str]| {
        names.iter().map(|name| TopicInfo { name: name.to_string(), ..Default::default() }).collect()
    };
    let joined = CopartitionGroup {
        source_topics: (0..sources.len() as i16).collect(),
        repartition_source_topics: (0..repartitioned.len() as i16).collect(),
        source_topic_regex: Vec::new(),
    };
    Subtopology {
        subtopology_id: id.to_owned(),
        source_topics: names(sources),
        repartition_source_topics: topics(repartitioned),
        repartition_sink_topics: names(sinks),
        state_changelog_topics: topics(changelogs),
        copartition_groups: vec![joined],
        source_topic_regex: Vec::new(),
    }
}

/// A member that takes what it is assigned at once.
#[derive(Default)]
struct Client {
    id: String,
    process: String,
    epoch: i32,
    owned: Tasks,
}

impl Client {
    fn new(id: impl ToString, process: impl ToString) -> Self {
        Self { id: id.to_string(), process: process.to_string(), ..Self::default() }
    }

    fn heartbeat(
        &mut self,
        harness: &mut Harness,
        subtopologies: &[Subtopology],
    ) -> Result<StreamsReply, ErrorCode> {
        let lists = |tasks| {
            Some(
                by_subtopology(tasks)
                    .map(|(subtopology_id, partitions)| TaskIds { subtopology_id, partitions })
                    .collect(),
            )
        };
        let request = StreamsGroupHeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: 10_000,
            process_id: Some(self.process.clone()),
            topology: (self.epoch == 0).then(|| Topology { epoch: 0, subtopologies: subtopologies.to_vec() }),
            active_tasks: lists(&self.owned.active),
            standby_tasks: lists(&self.owned.standby),
            warmup_tasks: Some(Vec::new()),
            ..Default::default()
        };
        validate(&request).unwrap();
        let ticket = harness.submit(0, GroupRequest::StreamsGroupHeartbeat(Box::new(request)));
        let Some(Ok(Reply::Streams(reply))) = harness.take_reply(ticket) else { panic!("no reply") };
        let reply = reply.map_err(|refusal| refusal.code)?;
        self.epoch = reply.response.member_epoch;
        if let (Some(active), Some(standby)) = (&reply.response.active_tasks, &reply.response.standby_tasks) {
            self.owned = Tasks { active: task_set!(active), standby: task_set!(standby) };
        }
        Ok(*reply)
    }
}

#[test]
fn internal_topics_follow_the_sources_and_the_joins() {
    let join = |subtopologies: &[Subtopology]| {
        let reply = Client::new("a", "p").heartbeat(&mut harness("0"), subtopologies)?;
        let missing =
            reply.missing_topics.iter().map(|topic| format!("{}:{}", topic.name, topic.num_partitions));
        Ok((reply.response.status.unwrap()[0].status_code, missing.collect::<Vec<_>>().join(" ")))
    };
    let chain = [
        subtopology("0", &[], &["b"], &[], &["c"]),
        subtopology("1", &[], &["a"], &["b"], &[]),
        subtopology("2", &["nine"], &[], &["a"], &[]),
    ];
    assert_eq!(join(&chain), Ok((3, "a:9 b:9 c:9".to_owned())));
    let joined =
        [subtopology("0", &["nine"], &[], &["a"], &[]), subtopology("1", &["in"], &["a"], &[], &["c"])];
    assert_eq!(join(&joined), Ok((3, "a:5 c:5".to_owned())));
    assert_eq!(join(&[subtopology("0", &["nothing"], &[], &[], &["c"])]), Ok((1, String::new())));
    assert_eq!(join(&[subtopology("0", &["in", "nine"], &[], &[], &[])]), Ok((2, String::new())));
    assert_eq!(join(&[subtopology("0", &["nine"], &[], &[], &["store"])]), Ok((2, String::new())));
    assert_eq!(join(&[subtopology("0", &[], &["a"], &["a"], &[])]), Err(ErrorCode::STREAMS_INVALID_TOPOLOGY));
    let mut out_of_range = subtopology("0", &["in"], &[], &[], &[]);
    out_of_range.copartition_groups[0].source_topics.push(-1);
    assert_eq!(join(&[out_of_range]), Err(ErrorCode::STREAMS_INVALID_TOPOLOGY));
}

#[test]
fn no_task_is_ever_active_twice_and_the_group_converges() {
    let topology =
        [subtopology("0", &["in"], &[], &[], &["store"]), subtopology("1", &["nine"], &[], &[], &[])];
    for seed in 1..30u64 {
        let (mut harness, mut clients, mut state) = (harness("1"), Vec::<Client>::new(), seed);
        let mut below = |bound: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % bound
        };
        for step in 0..160 {
            let is_settling = step >= 100;
            let mut index = if is_settling { step % clients.len() } else { below(clients.len().max(1)) };
            match below(12) {
                choice if clients.is_empty() || (choice < 2 && !is_settling && clients.len() < 6) => {
                    index = clients.len();
                    clients.push(Client::new(step, below(3)));
                }
                2 if !is_settling && clients.len() > 1 => clients[index].epoch = LEAVE_EPOCH,
                3 => harness.fail_over(),
                _ => {}
            }
            clients[index].heartbeat(&mut harness, &topology).unwrap();
            clients.retain(|client| client.epoch != LEAVE_EPOCH);
            let (mut active, mut in_process) = (BTreeSet::new(), BTreeSet::new());
            for client in &clients {
                assert!(
                    client.owned.active.iter().all(|task| active.insert(task)),
                    "seed {seed}, step {step}"
                );
                assert!(
                    client
                        .owned
                        .active
                        .iter()
                        .chain(&client.owned.standby)
                        .all(|task| in_process.insert((&client.process, task))),
                    "seed {seed}"
                );
            }
        }
        let sizes: Vec<usize> = clients.iter().map(|client| client.owned.active.len()).collect();
        assert!(
            sizes.iter().sum::<usize>() == 14
                && sizes.iter().max().unwrap() - sizes.iter().min().unwrap() <= 1,
            "seed {seed}: {sizes:?}"
        );
        let processes: BTreeSet<_> = clients.iter().map(|client| &client.process).collect();
        assert_eq!(
            clients.iter().map(|client| client.owned.standby.len()).sum::<usize>(),
            if processes.len() > 1 { 5 } else { 0 }
        );
        assert_eq!(
            harness.shard.replicated_state().streams["g"].state(),
            crate::list::GroupState::Stable,
            "seed {seed}"
        );
    }
}

#[test]
fn a_lost_assignment_is_sent_again() {
    let (mut harness, topology) = (harness("0"), [subtopology("0", &["in"], &[], &[], &[])]);
    let mut client = Client::new("a", "p");
    client.heartbeat(&mut harness, &topology).unwrap();
    client.owned = Tasks::default();
    client.heartbeat(&mut harness, &topology).unwrap();
    harness.wait_ms(5_000);
    client.heartbeat(&mut harness, &topology).unwrap();
    assert_eq!(client.owned.active.len(), 5);
}

#[test]
fn a_standby_takes_over_and_other_tasks_stay() {
    let tasks = |partitions: &[i32]| {
        partitions.iter().map(|partition| (Arc::from("0"), *partition)).collect::<BTreeSet<Task>>()
    };
    let had = |process, active: &[i32], standby: &[i32]| assign::Candidate {
        process,
        previous: Arc::new(Tasks { active: tasks(active), standby: tasks(standby) }),
    };
    let all = tasks(&[0, 1, 2, 3]).into_iter().map(|task| (task, true)).collect();
    let targets = assign::assign(&all, &[had("p", &[0], &[3]), had("q", &[1], &[2])], 1);
    assert_eq!((&targets[0].active, &targets[1].active), (&tasks(&[0, 3]), &tasks(&[1, 2])));
}

#[test]
fn an_old_epoch_commits_only_tasks_that_the_member_has_had_since() {
    let (mut harness, topology) = (harness("0"), [subtopology("0", &["in"], &[], &[], &[])]);
    let (mut a, mut b) = (Client::new("a", "p"), Client::new("b", "q"));
    a.heartbeat(&mut harness, &topology).unwrap();
    let old_epoch = a.epoch;
    b.heartbeat(&mut harness, &topology).unwrap();
    (0..2).for_each(|_| drop(a.heartbeat(&mut harness, &topology).unwrap()));
    assert!(a.epoch > old_epoch);
    for partition_index in 0..5 {
        let partitions = vec![OffsetCommitRequestPartition { partition_index, ..Default::default() }];
        let topics =
            vec![OffsetCommitRequestTopic { name: "in".to_owned(), partitions, ..Default::default() }];
        let request = OffsetCommitRequest {
            member_id: "a".to_owned(),
            generation_id_or_member_epoch: old_epoch,
            topics,
            ..Default::default()
        };
        let expected = if a.owned.active.contains(&("0".into(), partition_index)) {
            Ok(())
        } else {
            Err(ErrorCode::STALE_MEMBER_EPOCH)
        };
        assert_eq!(
            harness.shard.replicated_state().streams["g"].validate_commit(&request, 9, true),
            expected
        );
    }
}

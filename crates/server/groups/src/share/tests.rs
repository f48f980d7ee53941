use std::sync::Arc;

use base::uuid::Uuid;

use super::*;
use crate::consumer::tests::cluster;
use crate::request::GroupRequest;
use crate::testing::Harness;

fn harness() -> Harness {
    Harness::new(
        cluster(&[("t", "ebtOc_zhTrqza7yG7t2fCg", 2)]),
        &[("group.share.assignment.interval.ms", "0")],
    )
}

fn send(harness: &mut Harness, operation: ShareGroupRequest) -> Result<ShareReply, ErrorCode> {
    let ticket = harness.submit(1, GroupRequest::Share("g".into(), operation));
    match harness.take_reply(ticket) {
        Some(Ok(Reply::Share(reply))) => reply.map_err(|refusal| refusal.code),
        other => panic!("{other:?}"),
    }
}

fn heartbeat(harness: &mut Harness, member: &str, member_epoch: i32) -> Result<ShareReply, ErrorCode> {
    let subscribed_topic_names = Some(vec!["t".to_owned()]);
    let request = ShareGroupHeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: member.to_owned(),
        member_epoch,
        rack_id: None,
        subscribed_topic_names,
    };
    send(harness, ShareGroupRequest::Heartbeat(request))
}

fn assigned(reply: &ShareReply) -> Vec<i32> {
    reply
        .response
        .assignment
        .iter()
        .flat_map(|all| &all.topic_partitions)
        .flat_map(|topic| topic.partitions.clone())
        .collect()
}

#[test]
fn only_the_latest_initialization_lets_partitions_be_assigned() {
    let mut harness = harness();
    let first = heartbeat(&mut harness, "a", 0).unwrap();
    let epoch = first.response.member_epoch;
    assert_eq!((assigned(&first), heartbeat(&mut harness, "a", epoch).unwrap().initialize), (vec![], None));
    harness.wait_ms(30_000);
    let second = heartbeat(&mut harness, "a", epoch).unwrap().initialize.unwrap();
    let late = ShareGroupRequest::Initialized { done: first.initialize.unwrap(), is_fenced: false };
    assert_eq!(send(&mut harness, late), Err(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    assert_eq!(assigned(&heartbeat(&mut harness, "a", epoch).unwrap()), [0; 0]);
    send(&mut harness, ShareGroupRequest::Initialized { done: second, is_fenced: false }).unwrap();
    harness.fail_over();
    assert_eq!(assigned(&heartbeat(&mut harness, "a", epoch).unwrap()), [0, 1]);
}

#[test]
fn offsets_can_be_altered_only_after_the_last_session_expires() {
    let mut harness = harness();
    let epoch = heartbeat(&mut harness, "a", 0).unwrap().response.member_epoch;
    assert_eq!(heartbeat(&mut harness, "a", epoch + 1), Err(ErrorCode::FENCED_MEMBER_EPOCH));
    assert_eq!(send(&mut harness, ShareGroupRequest::BeginDelete(None)), Err(ErrorCode::NON_EMPTY_GROUP));
    harness.fail_over();
    harness.wait_ms(45_000);
    assert_eq!(heartbeat(&mut harness, "a", epoch), Err(ErrorCode::UNKNOWN_MEMBER_ID));
    assert_eq!(send(&mut harness, ShareGroupRequest::BeginDelete(None)).unwrap().delete.len(), 2);
    harness.submit(2, GroupRequest::DeleteGroups(vec!["g".to_owned()]));
    assert_eq!(harness.shard.replicated_state().type_of("g"), None);
}

#[test]
fn the_assignor_covers_all_partitions_and_members_evenly_and_is_stable() {
    for partitions in 1..9 {
        let all: Partitions =
            (0..partitions).map(|index| (TopicId(Uuid::ONE), PartitionIndex(index))).collect();
        let mut previous: BTreeMap<MemberId, Partitions> = BTreeMap::new();
        for members in (1..12).chain((1..11).rev()) {
            let subscriptions: Vec<_> =
                (0..members).map(|number| (MemberId::from(number.to_string()), all.clone())).collect();
            let assign = |previous: &BTreeMap<MemberId, Partitions>| -> BTreeMap<_, _> {
                assign::assign(&subscriptions, |id| Arc::new(previous.get(id).cloned().unwrap_or_default()))
                    .into_iter()
                    .collect()
            };
            previous = assign(&previous);
            let sizes: Vec<usize> = previous.values().map(BTreeSet::len).collect();
            let (least, most) = (*sizes.iter().min().unwrap(), *sizes.iter().max().unwrap());
            assert!(least >= 1 && most - least <= 1, "{partitions} partitions: {sizes:?}");
            assert_eq!(previous.values().flatten().copied().collect::<Partitions>(), all);
            assert_eq!(assign(&previous), previous);
        }
    }
}

#[test]
fn an_initialization_from_before_a_failover_does_not_complete_a_later_one() {
    let mut harness = harness();
    let old = heartbeat(&mut harness, "a", 0).unwrap().initialize.unwrap();
    harness.fail_over();
    let new = heartbeat(&mut harness, "b", 0).unwrap().initialize.unwrap();
    assert!(new.state_epoch > old.state_epoch);
    let late = ShareGroupRequest::Initialized { done: old, is_fenced: false };
    assert_eq!(send(&mut harness, late), Err(ErrorCode::COORDINATOR_NOT_AVAILABLE));
}

#[test]
fn no_state_is_initialized_while_a_deletion_could_erase_it() {
    let mut harness = harness();
    heartbeat(&mut harness, "a", 0).unwrap();
    heartbeat(&mut harness, "a", -1).unwrap();
    let deleting = send(&mut harness, ShareGroupRequest::BeginDelete(None)).unwrap().delete;
    let joined = heartbeat(&mut harness, "b", 0).unwrap();
    assert_eq!(joined.initialize, None);
    send(&mut harness, ShareGroupRequest::Deleted(deleting.iter().map(|(topic, _)| *topic).collect()))
        .unwrap();
    let initialize = heartbeat(&mut harness, "b", joined.response.member_epoch).unwrap().initialize;
    assert_eq!(initialize.unwrap().partitions, deleting);
}

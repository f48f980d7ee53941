//! Tests of which histories with a DeleteGroups excuse a missing offset.

use std::sync::Arc;

use base::time::MonoTime;
use metadata::image::Image;
use protocol::messages::delete_groups_response::DeletableGroupResult;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_commit_response::{
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};

use super::*;
use crate::cluster::groups::call::Incarnation;

const GROUP: &str = "group";
const TOPIC: &str = "topic";

/// An event after the arrival of the DeleteGroups.
enum Event {
    /// A commit arrives and is acknowledged.
    Commit,
    Response(ErrorCode),
    Disconnect,
}

fn ask(check: &mut Committed, id: CallId, body: GroupRequest) -> Call {
    let call = Call {
        id,
        client: 0,
        api_version: 0,
        question: Question::Decide(body),
        image: Arc::new(Image::empty("")),
        order: (0, id),
        life: (0, 0, 0),
        incarnation: Incarnation::After(0),
        asked_at: MonoTime(0),
    };
    check.asked(&call);
    call
}

fn commit(check: &mut Committed, id: CallId) {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset: id as i64, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: TOPIC.into(), partitions, ..Default::default() }];
    let request = OffsetCommitRequest { group_id: GROUP.into(), topics, ..Default::default() };
    let call = ask(check, id, GroupRequest::OffsetCommit(request.into()));
    let partitions = vec![OffsetCommitResponsePartition::default()];
    let topics = vec![OffsetCommitResponseTopic { name: TOPIC.into(), partitions, ..Default::default() }];
    let response = OffsetCommitResponse { topics, ..Default::default() };
    check.answered(&call, &Ok(Reply::OffsetCommit(response))).unwrap();
}

/// Returns whether the check accepts a fetch that finds no offset after a DeleteGroups and these events.
fn may_be_missing(events: &[Event]) -> bool {
    let mut check = Committed::default();
    let deletion = ask(&mut check, 1, GroupRequest::DeleteGroups(vec![GROUP.into()]));
    for (id, event) in (2..).zip(events) {
        match *event {
            Event::Commit => commit(&mut check, id),
            Event::Response(error_code) => {
                let results =
                    vec![DeletableGroupResult { group_id: GROUP.into(), error_code, error_message: None }];
                check.answered(&deletion, &Ok(Reply::DeleteGroups(results))).unwrap();
            }
            Event::Disconnect => check.unanswered(&deletion),
        }
    }
    let request = OffsetFetchRequestGroup { group_id: GROUP.into(), topics: None, ..Default::default() };
    let fetch = ask(&mut check, 100, GroupRequest::OffsetFetch(request));
    check.answered(&fetch, &Ok(Reply::OffsetFetch(OffsetFetchResponseGroup::default()))).is_ok()
}

#[test]
fn a_group_deletion_covers_only_concurrent_commits() {
    use Event::{Commit, Disconnect, Response};
    assert!(may_be_missing(&[Commit, Response(ErrorCode::NONE)]));
    assert!(may_be_missing(&[Disconnect, Commit]));
    assert!(!may_be_missing(&[Response(ErrorCode::NONE), Commit]));
    assert!(!may_be_missing(&[Commit, Response(ErrorCode::NONE), Commit]));
    assert!(!may_be_missing(&[Commit, Response(ErrorCode::NON_EMPTY_GROUP)]));
    assert!(!may_be_missing(&[Disconnect, Commit, Commit]));
}

//! A `GroupMember` with a `group.instance.id`.

use base::error_code::ErrorCode;
use base::ids::Offset;
use bytes::Bytes;
use client::membership::{GroupMember, MembershipOptions};
use client::{ClientOptions, Cluster, OffsetAndMetadata, TopicPartition};
use testkit::eventually_async;

use crate::node::Node;

async fn joined(node: &Node) -> GroupMember {
    let options = MembershipOptions {
        group_id: "g".to_owned(),
        protocol_type: "work".to_owned(),
        session_timeout: std::time::Duration::from_secs(60),
        rebalance_timeout: std::time::Duration::MAX,
    };
    let cluster = Cluster::connect(ClientOptions::new(node.address())).await.unwrap();
    let mut member = GroupMember::new(cluster, options).with_instance_id(Some("one".to_owned()));
    let join = async || member.join(&[("p", Bytes::new())]).await;
    eventually_async("the member has joined", join, Result::is_ok).await.unwrap();
    member.sync(vec![(member.id().to_owned(), Bytes::new())]).await.unwrap();
    member
}

#[tokio::test]
async fn a_replaced_static_member_learns_that_it_is_fenced() {
    let Some(node) = Node::start() else { return };
    node.create_with("t", 1, &[]).await;
    let offsets = [(TopicPartition::new("t", 0), OffsetAndMetadata::new(Offset(0)))].into();
    let (replaced, current) = (joined(&node).await, joined(&node).await);
    for (member, expected) in [(replaced, Some(ErrorCode::FENCED_INSTANCE_ID)), (current, None)] {
        let synced = member.sync(Vec::new()).await.map(drop);
        let results = [synced, member.heartbeat().await, member.commit_offsets(&offsets).await];
        assert_eq!(results.map(|result| result.err().map(|error| error.code().unwrap())), [expected; 3]);
    }
}

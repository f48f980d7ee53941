use base::ids::TopicId;
use base::uuid::Uuid;
use protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};

use super::*;
use crate::share::acquired_records::tests::batches;

/// A consumer of one topic whose partitions are all assigned.
struct Fixture {
    state: ShareConsumeState,
    metadata: Metadata,
    now: Instant,
}

fn topic_id() -> TopicId {
    TopicId(Uuid::from_random(1 << 100).unwrap())
}

impl Fixture {
    fn new(leaders: &[i32], mode: AcquireMode) -> Self {
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(100));
        let mut state = ShareConsumeState::new(
            ShareConsumerOptions::new("", "g").acquire_mode(mode),
            "m".to_owned(),
            backoff,
        );
        state.subscribe(["t".into()].into());
        state.assignment = (0..leaders.len() as i32).map(|index| (topic_id(), index)).collect();
        let mut fixture = Self { state, metadata: Metadata::default(), now: Instant::now() };
        fixture.lead(leaders);
        fixture
    }

    fn lead(&mut self, leaders: &[i32]) {
        let partition = |(partition_index, leader): (i32, &i32)| MetadataResponsePartition {
            partition_index,
            leader_id: *leader,
            ..Default::default()
        };
        let partitions = (0..).zip(leaders).map(partition).collect();
        self.metadata = self.metadata.with(MetadataResponse {
            brokers: [1, 2].map(|node_id| MetadataResponseBroker { node_id, ..Default::default() }).into(),
            topics: vec![MetadataResponseTopic {
                name: Some("t".to_owned()),
                topic_id: topic_id().0,
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        });
    }

    /// The requests after any backoff, as `node kind epoch [(partition, acknowledgement batches)]
    /// -[forgotten]`.
    fn requests(&mut self) -> Vec<String> {
        self.now += Duration::from_millis(200);
        let show = |(node, _, request)| match request {
            Request::Fetch(request) => {
                let rows = request.topics.iter().flat_map(|topic| &topic.partitions);
                let rows: Vec<_> =
                    rows.map(|row| (row.partition_index, row.acknowledgement_batches.len())).collect();
                let forgotten: Vec<_> =
                    request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions).collect();
                format!("{node} fetch {} {rows:?} -{forgotten:?}", request.share_session_epoch)
            }
            Request::Acknowledge(request) => format!("{node} acknowledge {}", request.share_session_epoch),
        };
        self.state.plan(self.now, &self.metadata).requests.into_iter().map(show).collect()
    }

    fn respond(&mut self, node: i32, rows: Result<Vec<PartitionResponse>>) {
        let response =
            rows.map(|rows| Response { is_fetch: true, lock_timeout: Some(Duration::from_secs(30)), rows });
        self.state.on_response(self.now, NodeId(node), response, &mut Decoder::new(true));
    }

    fn poll(&mut self) -> Option<Delivery> {
        self.state.poll(self.now).unwrap().map(|(delivery, _)| delivery)
    }

    fn accept(&mut self, mut delivery: Delivery) -> oneshot::Receiver<Result<()>> {
        delivery.accept_all();
        self.state.queue(&mut delivery, self.now).remove(0).1
    }

    /// Polls until node 1 has delivered records of partition 0.
    fn acquire(&mut self) -> Delivery {
        assert!(self.poll().is_none() && !self.requests().is_empty());
        self.respond(1, Ok(vec![records(0)]));
        self.poll().unwrap()
    }
}

fn records(partition: i32) -> PartitionResponse {
    let acquired = vec![AcquiredRecords { first_offset: 0, last_offset: 1, delivery_count: 1 }];
    PartitionResponse {
        key: (topic_id(), partition),
        acknowledged: Ok(()),
        fetched: Ok((batches(&[(0, 2)]).into(), acquired)),
    }
}

fn acknowledged(code: ErrorCode) -> Result<Vec<PartitionResponse>> {
    Ok(vec![PartitionResponse {
        key: (topic_id(), 0),
        acknowledged: Error::check(code, None),
        fetched: Ok(Default::default()),
    }])
}

#[test]
fn records_are_fetched_only_for_a_poll_and_acknowledged_with_the_next_fetch() {
    let mut fixture = Fixture::new(&[1, 1], AcquireMode::BatchOptimized);
    assert_eq!(fixture.requests(), [""; 0]);
    let delivery = fixture.acquire();
    assert_eq!(fixture.requests(), [""; 0]);
    let mut result = fixture.accept(delivery);
    fixture.poll();
    fixture.lead(&[1, 2]);
    assert_eq!(fixture.requests(), ["1 fetch 1 [(0, 1)] -[1]", "2 fetch 0 [(1, 0)] -[]"]);
    assert!(result.try_recv().is_err());
    fixture.respond(1, acknowledged(ErrorCode::NONE));
    assert_eq!(result.try_recv(), Ok(Ok(())));
    fixture.state.close();
    assert_eq!(fixture.requests(), ["1 acknowledge -1"]);
}

#[test]
fn acknowledgements_are_retried_unless_the_leader_changed() {
    let mut fixture = Fixture::new(&[1], AcquireMode::BatchOptimized);
    let delivery = fixture.acquire();
    let mut result = fixture.accept(delivery);
    assert_eq!(fixture.requests(), ["1 acknowledge 1"]);
    fixture.respond(1, acknowledged(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    fixture.lead(&[2]);
    assert_eq!(fixture.requests(), ["1 acknowledge 2"]);
    fixture.respond(1, acknowledged(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    assert_eq!(result.try_recv().unwrap().unwrap_err().code(), Some(ErrorCode::NOT_LEADER_OR_FOLLOWER));
}

#[test]
fn records_of_a_lost_session_cannot_be_acknowledged_in_the_next() {
    let mut fixture = Fixture::new(&[1], AcquireMode::BatchOptimized);
    let delivery = fixture.acquire();
    fixture.state.on_session_lost(fixture.now, NodeId(1), Error::Unavailable("reset".to_owned()));
    let error = fixture.accept(delivery).try_recv().unwrap().unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::SHARE_SESSION_NOT_FOUND));
    fixture.poll();
    assert_eq!(fixture.requests(), ["1 fetch 0 [(0, 0)] -[]"]);
}

#[test]
fn records_whose_locks_expired_are_not_returned() {
    let mut fixture = Fixture::new(&[1, 2], AcquireMode::BatchOptimized);
    fixture.acquire();
    fixture.respond(2, Ok(vec![records(1)]));
    fixture.now += Duration::from_secs(31);
    assert!(fixture.poll().is_none());
}

#[test]
fn with_a_record_limit_leaders_take_turns() {
    let mut fixture = Fixture::new(&[1, 2], AcquireMode::RecordLimit);
    fixture.poll();
    for (node, request) in
        [(1, "1 fetch 0 [(0, 0)] -[]"), (2, "2 fetch 0 [(1, 0)] -[]"), (1, "1 fetch 1 [] -[]")]
    {
        assert_eq!(fixture.requests(), [request]);
        assert_eq!(fixture.requests(), [""; 0]);
        fixture.respond(node, Ok(Vec::new()));
    }
}

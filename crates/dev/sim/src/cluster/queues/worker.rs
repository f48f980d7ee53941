//! A share consumer. It alternates between a heartbeat and a share session with the leader of one of its
//! partitions.

use base::error_code::ErrorCode;
use base::ids::PartitionIndex;
use base::time::MonoTime;
use base::uuid::Uuid;
use protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ShareFetchRequest,
};
use protocol::messages::share_fetch_response::ShareFetchResponse;
use protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use protocol::request::{Request, Response};

use super::history::{ACCEPT, Delivered, Leader, REJECT, RELEASE};
use super::{GROUP, LOCK_MS, Scene, TOPIC};
use crate::check::Violation;
use crate::cluster::link::{Connection, Link, leader};
use crate::cluster::machine::Machine;

const HEARTBEAT_INTERVAL_MS: i64 = 2_000;
/// One record in this many is a poison record, which fails each time it is processed.
const POISON_EVERY: u64 = 17;

pub(super) struct Worker {
    pub(super) link: Link,
    number: usize,
    coordinator: Option<usize>,
    epoch: i32,
    assigned: Vec<i32>,
    next_heartbeat: MonoTime,
    session: Option<Session>,
    is_fetching: bool,
}

struct Session {
    connection: Connection,
    topic_id: Uuid,
    partition: i32,
    epoch: i32,
    held: Vec<Delivered>,
    /// The acknowledgements of the request in flight.
    acknowledging: Vec<(Delivered, i8)>,
    /// When that request was sent, and the broker's leader epoch then.
    sent: (MonoTime, Leader),
}

impl Worker {
    pub(super) fn new(number: usize) -> Self {
        Self {
            link: Link::default(),
            number,
            coordinator: None,
            epoch: 0,
            assigned: Vec::new(),
            next_heartbeat: MonoTime(0),
            session: None,
            is_fetching: false,
        }
    }

    pub(super) fn step(&mut self, scene: &mut Scene<'_>) -> Result<(), Violation> {
        if self.link.is_in_flight() {
            return self.receive(scene);
        }
        if self.assigned.is_empty() || self.next_heartbeat <= scene.now.mono {
            self.heartbeat(scene);
        } else if self.session.is_some() {
            self.fetch(scene);
        } else {
            self.open_session(scene);
        }
        Ok(())
    }

    fn id(&self) -> String {
        format!("worker-{}", self.number)
    }

    fn heartbeat(&mut self, scene: &mut Scene<'_>) {
        self.next_heartbeat = scene.now.mono.plus_ms(HEARTBEAT_INTERVAL_MS);
        let (to, version, request) = match self.coordinator.take() {
            Some(to) => {
                let subscribed_topic_names = (self.epoch == 0).then(|| vec![TOPIC.to_owned()]);
                let request = ShareGroupHeartbeatRequest {
                    group_id: GROUP.to_owned(),
                    member_id: self.id(),
                    member_epoch: self.epoch,
                    rack_id: None,
                    subscribed_topic_names,
                };
                (to, 1, Request::ShareGroupHeartbeat(request))
            }
            None => {
                let request =
                    FindCoordinatorRequest { coordinator_keys: vec![GROUP.to_owned()], ..Default::default() };
                (Machine::any_broker(scene.machines, scene.random), 4, Request::FindCoordinator(request))
            }
        };
        if let Some(connection) = self.link.connect(scene, Some(to)) {
            self.link.send(scene, connection, version, &request);
            self.coordinator = (version == 1).then_some(to);
        }
    }

    fn open_session(&mut self, scene: &mut Scene<'_>) {
        let partition = *scene.random.pick(&self.assigned);
        let found = leader(scene, TOPIC, partition);
        if let Some((connection, (topic_id, _))) =
            self.link.connect(scene, found.map(|(_, to)| to)).zip(found)
        {
            let sent = Default::default();
            self.session = Some(Session {
                connection,
                topic_id,
                partition,
                epoch: 0,
                held: Vec::new(),
                acknowledging: Vec::new(),
                sent,
            });
            self.fetch(scene);
        }
    }

    /// Acknowledges what it holds and fetches more, or ends the session, gracefully or not.
    fn fetch(&mut self, scene: &mut Scene<'_>) {
        let member_id = Some(self.id());
        let Some(session) = &mut self.session else { return };
        scene.history.let_go(self.number);
        if session.epoch > 0 && scene.random.chance(1, 8) {
            if scene.random.chance(1, 2) && !scene.is_ending {
                return self.disconnect(scene);
            }
            session.epoch = -1;
        }
        let is_careless = !scene.is_ending && scene.random.chance(1, 3);
        for delivered in std::mem::take(&mut session.held) {
            let kind = match delivered.record.0.is_multiple_of(POISON_EVERY) {
                true => *scene.random.pick(&[RELEASE, RELEASE, REJECT]),
                false if is_careless && scene.random.chance(1, 8) => continue,
                false if is_careless && scene.random.chance(1, 4) => RELEASE,
                false => ACCEPT,
            };
            scene.history.acknowledging(&delivered, kind);
            session.acknowledging.push((delivered, kind));
        }
        let mut batches: Vec<AcknowledgementBatch> = Vec::new();
        for (Delivered { position: (_, offset), .. }, kind) in &session.acknowledging {
            match batches.last_mut().filter(|last| last.last_offset + 1 == *offset) {
                Some(last) => {
                    last.last_offset = *offset;
                    last.acknowledge_types.push(*kind);
                }
                None => batches.push(AcknowledgementBatch {
                    first_offset: *offset,
                    last_offset: *offset,
                    acknowledge_types: vec![*kind],
                }),
            }
        }
        let partitions =
            vec![FetchPartition { partition_index: session.partition, acknowledgement_batches: batches }];
        let request = ShareFetchRequest {
            group_id: Some(GROUP.to_owned()),
            member_id,
            share_session_epoch: session.epoch,
            max_wait_ms: *scene.random.pick(&[0, 100, 500]),
            min_bytes: 1,
            max_bytes: *scene.random.pick(&[1, 1 << 20]),
            max_records: *scene.random.pick(&[1, 5, 500]),
            batch_size: 10,
            share_acquire_mode: scene.random.below(2) as i8,
            topics: vec![FetchTopic { topic_id: session.topic_id, partitions }],
            ..Default::default()
        };
        session.sent = (scene.now.mono, session.leader(scene.machines));
        self.is_fetching = true;
        self.link.send(scene, session.connection, 2, &Request::ShareFetch(request));
    }

    fn disconnect(&mut self, scene: &mut Scene<'_>) {
        scene.history.let_go(self.number);
        if let Some(Session { connection: (to, id), .. }) = self.session.take() {
            scene.machines[to].network.close_by_client(id);
        }
        self.link.pause(scene, 100);
    }

    fn receive(&mut self, scene: &mut Scene<'_>) -> Result<(), Violation> {
        let is_fetching = std::mem::take(&mut self.is_fetching);
        match self.link.receive(scene, is_fetching) {
            Some(Response::ShareFetch(response)) if response.error_code.is_none() => {
                return self.fetched(response, scene);
            }
            _ if is_fetching => self.disconnect(scene),
            Some(Response::FindCoordinator(response)) if response.coordinators[0].error_code.is_none() => {
                (self.coordinator, self.next_heartbeat) =
                    (Some(response.coordinators[0].node_id as usize), scene.now.mono);
            }
            Some(Response::ShareGroupHeartbeat(response)) if response.error_code.is_none() => {
                self.epoch = response.member_epoch;
                if let Some(assignment) = response.assignment {
                    self.assigned =
                        assignment.topic_partitions.into_iter().flat_map(|topic| topic.partitions).collect();
                }
                self.link.pause(scene, if self.assigned.is_empty() { 300 } else { 0 });
            }
            other => {
                let is_fenced = |code| {
                    [
                        ErrorCode::UNKNOWN_MEMBER_ID,
                        ErrorCode::FENCED_MEMBER_EPOCH,
                        ErrorCode::GROUP_ID_NOT_FOUND,
                    ]
                    .contains(&code)
                };
                if matches!(other, Some(Response::ShareGroupHeartbeat(response)) if is_fenced(response.error_code))
                {
                    self.epoch = 0;
                }
                self.coordinator = None;
                self.link.pause(scene, 300);
            }
        }
        Ok(())
    }

    fn fetched(&mut self, response: ShareFetchResponse, scene: &mut Scene<'_>) -> Result<(), Violation> {
        let Some(session) = &mut self.session else { return Ok(()) };
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let acknowledged = std::mem::take(&mut session.acknowledging);
        if data.as_ref().is_some_and(|data| data.acknowledge_error_code.is_none()) {
            let leader = session.leader(scene.machines);
            acknowledged.iter().for_each(|(delivered, kind)| {
                scene.history.confirmed(delivered, *kind, leader, scene.now.mono)
            });
        }
        if let Some(data) = &data {
            session.held = scene.history.delivered(
                self.number,
                data,
                session.connection,
                session.sent,
                (scene.machines, scene.plan, scene.now),
            )?;
        }
        if session.epoch < 0 || data.is_some_and(|data| !data.error_code.is_none()) {
            self.disconnect(scene);
            return Ok(());
        }
        session.epoch += 1;
        let stalls = !session.held.is_empty() && !scene.is_ending && scene.random.chance(1, 12);
        self.link.pause(scene, if stalls { 2 * LOCK_MS } else { 30 });
        Ok(())
    }
}

impl Session {
    /// The partition's leader epoch as the session's broker knows it now.
    fn leader(&self, machines: &[Machine]) -> Leader {
        let image = machines[self.connection.0].image();
        image
            .and_then(|image| {
                Some(image.topic_by_name(TOPIC)?.partition(PartitionIndex(self.partition))?.leader_epoch.0)
            })
            .unwrap_or(-1)
    }
}

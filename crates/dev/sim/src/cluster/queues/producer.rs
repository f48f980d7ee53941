//! Configures the group, creates the topics, and then produces jobs. It never retries a batch.

use base::error_code::ErrorCode;
use base::ids::TopicId;
use metadata::image::ResourceType;
use protocol::request::{Request, Response};
use wire::builder::BatchBuilder;
use wire::compress::Compression;
use wire::record::RecordHeader;

use super::{DEAD_LETTERS, GROUP, QueuePlan, Scene, TIME_HEADER, TOPIC};
use crate::builders;
use crate::cluster::link::{Link, leader};
use crate::cluster::machine::Machine;
use crate::record::RecordId;

/// Batches that must be acknowledged after the last fault.
const LAST_BATCHES: u32 = 2;

#[derive(Clone, Copy, Default, PartialEq)]
enum Phase {
    /// First, so that a broker that knows the topics also knows the group's configs.
    #[default]
    Configuring,
    Creating,
    Producing,
}

#[derive(Default)]
pub(super) struct Producer {
    pub(super) link: Link,
    phase: Phase,
    next_record: u64,
    /// The partition and the records of the batch in flight.
    sent: (i32, Vec<RecordId>),
    last_batches: u32,
}

impl Producer {
    pub(super) fn waits_for(&self) -> Option<String> {
        (self.last_batches < LAST_BATCHES).then(|| "the producer waits for its last acks".to_owned())
    }

    pub(super) fn step(&mut self, scene: &mut Scene<'_>) {
        if self.link.is_in_flight() {
            return self.receive(scene);
        }
        if self.waits_for().is_none() {
            return self.link.stop();
        }
        let any = Machine::any_broker(scene.machines, scene.random);
        let (to, version, request) = match self.phase {
            Phase::Configuring => (any, 1, configure(scene.plan)),
            Phase::Creating => (any, 7, create_topics(scene.plan)),
            Phase::Producing => match self.produce(scene) {
                Some((to, request)) => (to, 13, request),
                None => return self.link.pause(scene, 300),
            },
        };
        if let Some(connection) = self.link.connect(scene, Some(to)) {
            self.link.send(scene, connection, version, &request);
        }
    }

    fn receive(&mut self, scene: &mut Scene<'_>) {
        match self.link.receive(scene, false) {
            Some(Response::IncrementalAlterConfigs(response))
                if response.responses[0].error_code.is_none() =>
            {
                self.phase = Phase::Creating
            }
            Some(Response::CreateTopics(response))
                if response.topics.iter().all(|topic| {
                    [ErrorCode::NONE, ErrorCode::TOPIC_ALREADY_EXISTS].contains(&topic.error_code)
                }) =>
            {
                self.phase = Phase::Producing;
            }
            Some(Response::Produce(response))
                if response.responses[0].partition_responses[0].error_code.is_none() =>
            {
                let base_offset = response.responses[0].partition_responses[0].base_offset;
                (base_offset..)
                    .zip(&self.sent.1)
                    .for_each(|(offset, record)| scene.history.produced((self.sent.0, offset), *record));
                self.last_batches += u32::from(scene.is_ending);
                self.link.pause(scene, 60);
            }
            _ => self.link.pause(scene, 300),
        }
    }

    fn produce(&mut self, scene: &mut Scene<'_>) -> Option<(usize, Request)> {
        let index = scene.random.below(scene.plan.partitions as u64) as i32;
        let (topic_id, to) = leader(scene, TOPIC, index)?;
        let count = *scene.random.pick(&[1, 1, 3, 8, 40]);
        self.sent = (index, (self.next_record..self.next_record + count).map(RecordId).collect());
        self.next_record += count;
        let mut batch = BatchBuilder::new(Compression::None);
        for record in &self.sent.1 {
            let is_delayed = scene.plan.has_delivery_times && scene.random.chance(1, 4);
            let due = is_delayed.then(|| {
                RecordHeader::new(
                    TIME_HEADER,
                    scene.now.wall.plus_ms(scene.random.range(0, 2_000)).to_string(),
                )
            });
            batch.append(scene.now.wall.0, None, Some(&record.value()), due.as_slice());
        }
        let batch = builders::by_id(TopicId(topic_id), index, batch.finish());
        Some((to, Request::Produce(builders::produce(None, -1, 10_000, [batch]))))
    }
}

fn configure(plan: QueuePlan) -> Request {
    let configs = [
        ("share.auto.offset.reset", if plan.starts_at_latest { "latest" } else { "earliest" }.to_owned()),
        ("share.delivery.count.limit", plan.delivery_limit.to_string()),
        ("share.redelivery.backoff.ms", plan.backoff_ms.to_string()),
        ("share.redelivery.backoff.max.ms", "500".to_owned()),
        ("share.delivery.time.header", if plan.has_delivery_times { TIME_HEADER } else { "" }.to_owned()),
        ("errors.deadletterqueue.topic.name", DEAD_LETTERS.to_owned()),
        ("errors.deadletterqueue.copy.record.enable", "true".to_owned()),
    ];
    Request::IncrementalAlterConfigs(builders::alter_configs(ResourceType::Group, GROUP, configs))
}

fn create_topics(plan: QueuePlan) -> Request {
    let opt_in = [("errors.deadletterqueue.group.enable", "true")];
    let dead_letters = builders::with_configs(builders::topic(DEAD_LETTERS, 1, 3), opt_in);
    Request::CreateTopics(builders::create_topics(
        10_000,
        [builders::topic(TOPIC, plan.partitions, 3), dead_letters],
    ))
}

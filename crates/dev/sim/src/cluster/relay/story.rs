//! Three healthy brokers under steady writes, with a store that is slow, then broken, then late. At the end a broker is
//! gone for good.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use base::config::replication_mode::MODE;
use base::error_code::ErrorCode;
use base::ids::PartitionIndex;
use base::time::MonoTime;
use broker::partition::PartitionShared;
use broker::relay::{BYPASS_MS, TIMEOUT_MS};
use metadata::image::Partition;
use protocol::api::ApiKey;
use protocol::messages::elect_leaders_request::ElectLeadersRequest;
use protocol::messages::produce_response::ProduceResponse;
use protocol::request::Request;
use wire::builder::BatchBuilder;
use wire::compress::Compression;
use wire::reader::Reader;

use super::{Reach, Relaying};
use crate::builders;
use crate::check::Violation;
use crate::cluster::client::{frame, produce, read};
use crate::cluster::machine::Machine;
use crate::cluster::operator::Order;
use crate::cluster::plan::Plan;
use crate::cluster::tiering::store::MemoryStore;
use crate::cluster::{self, CONTROLLER, Counts};
use crate::content;
use crate::network::ConnectionId;
use crate::node::RELAY_OBJECT_LIFETIME_MS;
use crate::plan::Options;
use crate::random::Random;
use crate::record::RecordId;
use crate::run::Run;
use crate::transcript::Transcript;

const RELAYED: &str = "relayed";
const COMPACTED: &str = "compacted";
const DIRECT: &str = "direct";
const BROKERS: [usize; 3] = [1, 2, 3];
const KEYS: u64 = 3;
const PRODUCE: (ApiKey, i16) = (ApiKey::PRODUCE, 13);
const LAG_MS: i64 = 3_000;
const RELAYED_ACK_MS_MAX: i64 = 3_000;
const DIRECT_ACK_MS_MAX: i64 = 50;

/// The story of one seed.
pub struct World {
    cluster: cluster::World,
    random: Random,
    record_count: u64,
    in_flight: Vec<Write>,
    /// The last record of each key of the compacted topic.
    latest: BTreeMap<u64, RecordId>,
    /// A record that was truncated before a follower had it.
    truncated: Option<RecordId>,
}

struct Write {
    topic: &'static str,
    record: RecordId,
    leader: usize,
    connection: ConnectionId,
    deadline: MonoTime,
}

fn require(holds: bool, check: &'static str, what: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation { check, what: what() }) }
}

impl Run for World {
    type Counts = Counts;

    fn new(options: &Options) -> Self {
        let mut random = Random::new(options.seed);
        let mut configs = super::configs("direct", 0, &mut random);
        let intervals = [
            ("replica.lag.time.max.ms", LAG_MS),
            ("log.cleaner.backoff.ms", 1_000),
            ("log.retention.check.interval.ms", 60_000),
            ("log.flush.offset.checkpoint.interval.ms", 60_000),
        ];
        configs.extend(intervals.map(|(name, value)| (name.to_owned(), value.to_string())));
        let plan = Plan {
            brokers: BROKERS.len(),
            writers: 0,
            session_ms: 9_000,
            configs,
            ..Plan::draw(&mut random)
        };
        let mut cluster = cluster::World::of(plan, random.fork(), options);
        let store = MemoryStore::reliable(random.fork(), *random.pick(&[1, 30, 150]));
        cluster.relaying = Some(Relaying::new(store, &mut cluster.machines, random.fork()));
        Self {
            cluster,
            random,
            record_count: 0,
            in_flight: Vec::new(),
            latest: BTreeMap::new(),
            truncated: None,
        }
    }

    fn run(&mut self) -> Result<(), Violation> {
        self.cluster.start_all()?;
        while self.cluster.waits_for().is_some() {
            self.cluster.step()?;
        }
        self.create(RELAYED, vec![1, 2, 3], &[(MODE, "store")])?;
        let compaction = [(MODE, "store"), ("cleanup.policy", "compact"), ("segment.ms", "1500")];
        let replicas = self.random.pick(&[[1, 2, 3], [2, 3, 1]]).to_vec();
        self.create(COMPACTED, replicas, &compaction)?;
        self.create(DIRECT, vec![1, 2, 3], &[])?;
        self.pass_ms(600)?;
        self.write_to_slow_store()?;
        self.write_to_broken_store()?;
        self.finish_upload_of_earlier_epoch()?;
        self.write_through_store(300)?;
        self.cluster.check_identical(RELAYED, 0)?;
        self.check_compacted()?;
        self.fail_the_last_deletions()?;
        self.write_through_store(300)?;
        let gone = *self.random.pick(&BROKERS);
        Machine::crash(&mut self.cluster.machines, gone, None, MonoTime(u64::MAX));
        self.cluster.await_cleanup()
    }

    fn transcript(&self) -> &Transcript {
        self.cluster.transcript()
    }

    fn counts(&self) -> Counts {
        self.cluster.counts()
    }
}

impl World {
    fn write_to_slow_store(&mut self) -> Result<(), Violation> {
        let delay_ms = self.random.range(300, 1_500);
        self.relaying().store.delay_puts(delay_ms);
        self.write_through_store(2 * LAG_MS)?;
        self.relaying().store.delay_puts(0);
        let partition = self.partition(RELAYED);
        require(partition.partition_epoch == 0, "a slow store shrinks no ISR", || format!("{partition:?}"))
    }

    fn write_to_broken_store(&mut self) -> Result<(), Violation> {
        let reach = *self.random.pick(&[Reach::Refused, Reach::Silent, Reach::Corrupting]);
        let affected = *self.random.pick(&[&BROKERS[..], &[1, 2], &[2], &[3]]);
        self.write(RELAYED);
        let pause_ms = self.random.range(0, 300);
        self.pass_ms(pause_ms)?;
        self.cluster.transcript.line(format_args!("the store is {reach:?} for {affected:?}"));
        affected.iter().for_each(|place| self.relaying().access[*place].set(reach));
        self.write_steadily(TIMEOUT_MS + 500)?;
        let bypasses: u64 =
            self.cluster.relay_counters().map(|counters| counters.bypasses.load(Relaxed)).sum();
        require(bypasses > 0, "a broken store is bypassed", || format!("{reach:?} for {affected:?}"))?;
        self.relaying().heal();
        self.pass_ms(BYPASS_MS + 1_000)
    }

    /// The leader leaves, truncates a record whose upload is in flight, and returns.
    fn finish_upload_of_earlier_epoch(&mut self) -> Result<(), Violation> {
        self.relaying().store.delay_puts(TIMEOUT_MS - 200);
        self.write(RELAYED);
        self.truncated = self.in_flight.pop().map(|write| write.record);
        self.pass_ms(260)?;
        for replicas in [[2, 1, 3], [1, 2, 3]] {
            self.order(Order::reassign(RELAYED, 0, Some(replicas.into())))?;
            let request =
                ElectLeadersRequest { topic_partitions: None, timeout_ms: 5_000, ..Default::default() };
            self.order(Order::new(&Request::ElectLeaders(request), 2, String::new()))?;
            assert_eq!(self.partition(RELAYED).leader.0, replicas[0]);
        }
        // Any earlier, a repetition of the upload could end within its epoch.
        self.relaying().store.delay_puts(0);
        self.write(RELAYED);
        self.await_acks()?;
        self.truncated = None;
        Ok(())
    }

    /// No write follows, so no later deletion can show that the store has recovered.
    fn fail_the_last_deletions(&mut self) -> Result<(), Violation> {
        self.relaying().access.iter().for_each(|access| access.set(Reach::Refused));
        self.pass_ms(RELAY_OBJECT_LIFETIME_MS + BYPASS_MS + 1_000)?;
        let findings = self.deletion_findings();
        require(!findings.is_empty(), "a failed deletion is a finding", || "there is none".to_owned())?;
        self.relaying().heal();
        self.pass_ms(BYPASS_MS + 1_000)?;
        let findings = self.deletion_findings();
        require(findings.is_empty(), "a finding ends with its cause", || findings.join("; "))
    }

    fn deletion_findings(&self) -> Vec<String> {
        let causes = self.cluster.findings().into_iter().map(|finding| finding.cause);
        causes.filter(|cause| cause.contains("leaves objects")).collect()
    }

    fn write_through_store(&mut self, duration_ms: i64) -> Result<(), Violation> {
        let direct_bytes = |world: &Self| -> u64 {
            world.cluster.relay_counters().map(|counters| counters.sent_directly_bytes.load(Relaxed)).sum()
        };
        let direct_before = direct_bytes(self);
        let downloads_before = self.relaying().downloads();
        self.write_steadily(duration_ms)?;
        let direct = direct_bytes(self) - direct_before;
        let holds = direct == 0 && self.relaying().downloads() > downloads_before;
        require(holds, "a healthy store carries the records", || format!("{direct} bytes went directly"))
    }

    fn write_steadily(&mut self, duration_ms: i64) -> Result<(), Violation> {
        let end = self.now().plus_ms(duration_ms);
        while self.now() < end {
            self.write(RELAYED);
            let other = *self.random.pick(&[COMPACTED, DIRECT]);
            self.write(other);
            let pause_ms = self.random.range(20, 300);
            self.pass_ms(pause_ms)?;
        }
        self.await_acks()
    }

    /// Sends a record. On a relayed topic, `acks=1` must promise as much as `acks=all`.
    fn write(&mut self, topic: &'static str) {
        self.record_count += 1;
        let record = RecordId(self.record_count);
        let key = self.random.below(KEYS);
        let now = self.cluster.clock.now();
        let leader = self.partition(topic).leader.0 as usize;
        let machine = &mut self.cluster.machines[leader];
        let id = machine.image().expect("it is up").topic_by_name(topic).expect("it was created").id;
        let acks = if topic == DIRECT { -1 } else { *self.random.pick(&[-1, 1]) };
        let mut request = produce(id, 0, record, acks, now);
        if topic == COMPACTED {
            let mut batch = BatchBuilder::new(Compression::None);
            batch.append(now.wall.0, Some(&key.to_be_bytes()), Some(&record.value()), &[]);
            request.topic_data[0].partition_data[0].records = Some(batch.finish().into());
            self.latest.insert(key, record);
        }
        let connection = machine.network.connect().expect("it is up");
        machine.network.send(connection, frame(PRODUCE, &request));
        let deadline = now.mono.plus_ms(if topic == DIRECT { DIRECT_ACK_MS_MAX } else { RELAYED_ACK_MS_MAX });
        self.in_flight.push(Write { topic, record, leader, connection, deadline });
    }

    fn await_acks(&mut self) -> Result<(), Violation> {
        while !self.in_flight.is_empty() {
            self.step()?;
        }
        Ok(())
    }

    fn pass_ms(&mut self, duration_ms: i64) -> Result<(), Violation> {
        let until = self.now().plus_ms(duration_ms);
        // A stall of nothing, whose end stops the clock.
        self.cluster.ways.stalled = vec![(CONTROLLER, CONTROLLER, until)];
        while self.now() < until {
            self.step()?;
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), Violation> {
        self.cluster.step()?;
        for write in std::mem::take(&mut self.in_flight) {
            let what = || format!("{} of {}", write.record, write.topic);
            require(self.now() <= write.deadline, "writes are acknowledged in time", what)?;
            let network = &mut self.cluster.machines[write.leader].network;
            if !network.readable(write.connection) {
                self.in_flight.push(write);
                continue;
            }
            let body = network.receive(write.connection).expect("no connection breaks");
            network.close_by_client(write.connection);
            let response: ProduceResponse = read(&mut Reader::new(body), PRODUCE);
            let result = &response.responses[0].partition_responses[0];
            require(result.error_code == ErrorCode::NONE, "writes succeed", what)?;
            let has_it = |place: &usize| {
                self.replica(*place, write.topic).reader().ends().log_end.0 > result.base_offset
            };
            require(BROKERS.iter().all(has_it), "the ISR has acked records", what)?;
            self.cluster.counts.acked += 1;
        }
        if !self.in_flight.is_empty() {
            require(!self.replica(1, RELAYED).has_suspect(), "the store starts no scrub", || {
                "m1 has one".to_owned()
            })?;
        }
        let Some(record) = self.truncated else { return Ok(()) };
        require(!self.has_record(3, RELAYED, record), "extents end with their epoch", || {
            format!("m3 has {record}")
        })
    }

    fn check_compacted(&self) -> Result<(), Violation> {
        for place in BROKERS {
            for record in self.latest.values() {
                let what = || format!("m{place} lacks {record}");
                require(self.has_record(place, COMPACTED, *record), "compaction keeps the last value", what)?;
            }
        }
        Ok(())
    }

    fn has_record(&self, place: usize, topic: &str, record: RecordId) -> bool {
        let (_, batches) = self.cluster.machines[place].batches(topic, 0).expect("it has a replica");
        // A batch has one record, which ends with its value and the number of its headers.
        let value = record.value();
        let mut candidates = batches.iter().filter(|batch| batch[..batch.len() - 1].ends_with(&value));
        candidates.any(|batch| content::read(batch, false).is_ok())
    }

    fn create(
        &mut self,
        name: &str,
        broker_ids: Vec<i32>,
        configs: &[(&str, &str)],
    ) -> Result<(), Violation> {
        let topic = builders::with_configs(builders::topic_on(name, broker_ids), configs.iter().copied());
        let request = builders::create_topics(5_000, [topic]);
        self.order(Order::new(&Request::CreateTopics(request), 7, String::new()))
    }

    fn order(&mut self, order: Order) -> Result<(), Violation> {
        self.cluster.operator.send(order, 1, &mut self.cluster.machines);
        self.pass_ms(200)
    }

    fn partition(&self, topic: &str) -> Partition {
        let image = self.cluster.machines[CONTROLLER].image().expect("it is up");
        Partition::clone(&image.topic_by_name(topic).expect("it was created").partitions[&PartitionIndex(0)])
    }

    fn replica(&self, place: usize, topic: &str) -> Arc<PartitionShared> {
        let node = self.cluster.machines[place].node().expect("it is up");
        node.hosted(topic, PartitionIndex(0)).expect("it has a replica").shared
    }

    fn relaying(&self) -> &Relaying {
        self.cluster.relaying.as_ref().expect("this world has a store")
    }

    fn now(&self) -> MonoTime {
        self.cluster.clock.now().mono
    }
}

use super::*;
use base::ids::ProducerId;
use protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use std::time::Duration;

const LEADER: NodeId = NodeId(1);

/// An accumulator with a manual clock and a topic `t`, whose two partitions have the same leader.
struct Fixture {
    accumulator: RecordAccumulator,
    metadata: Metadata,
    now: Instant,
    start: Instant,
}

impl Fixture {
    fn new(idempotent: bool) -> Self {
        let settings = AccumulatorSettings {
            batch_size: 200,
            linger: Duration::from_millis(5),
            compression: Compression::None,
            delivery_timeout: Duration::from_secs(10),
            max_request_size: 1000,
            idempotent,
            transactional: false,
            one_batch_in_flight: false,
            lost_records: None,
        };
        let partition = |partition_index| MetadataResponsePartition {
            partition_index,
            leader_id: LEADER.0,
            ..Default::default()
        };
        let metadata = Metadata::default().with(MetadataResponse {
            brokers: vec![MetadataResponseBroker { node_id: LEADER.0, ..Default::default() }],
            topics: vec![MetadataResponseTopic {
                name: Some("t".to_owned()),
                partitions: vec![partition(0), partition(1)],
                ..Default::default()
            }],
            ..Default::default()
        });
        let start = Instant::now();
        let mut accumulator = RecordAccumulator::new(settings, Rng::with_seed(3));
        accumulator.set_producer_id(producer(0));
        Self { accumulator, metadata, now: start, start }
    }

    fn append(&mut self, partition: i32, value: usize) -> bool {
        let record = Record::new("t").partition(partition).value(vec![b'x'; value]);
        let topic = self.metadata.topics["t"].clone();
        self.accumulator.append(&record, &topic, value, (self.now, 0), None).map(|done| done.wake).unwrap()
    }

    fn at(&mut self, ms: u64) -> &mut Self {
        self.now = self.start + Duration::from_millis(ms);
        self
    }

    /// Returns a fixture whose first batch for partition 0, with sequence 0, has been acknowledged.
    fn with_acked_batch() -> Self {
        let mut fixture = Self::new(true);
        fixture.append(0, 10);
        let first = fixture.at(5).drain().0.remove(0);
        fixture.accumulator.finish(&first, true);
        fixture
    }

    /// Appends `count` single-record batches to partition 0, and drains every batch that may be sent.
    fn send(&mut self, count: usize) -> Vec<ProducerBatch> {
        for _ in 0..count {
            self.append(0, 150);
        }
        let now = self.now + self.accumulator.settings.linger;
        self.now = now;
        let mut sent = Vec::new();
        loop {
            match self.drain().0 {
                batches if batches.is_empty() => return sent,
                batches => sent.extend(batches),
            }
        }
    }

    fn reenqueue(&mut self, batch: ProducerBatch) {
        self.accumulator.reenqueue(batch, self.now);
    }

    /// Drains once, and returns the ready batches in ID order with the rest of the result.
    fn drain(&mut self) -> (Vec<ProducerBatch>, DrainResult) {
        let mut plan = self.accumulator.drain(self.now, &self.metadata, false, |_| NodeReadiness::Ready);
        let mut batches: Vec<_> = std::mem::take(&mut plan.requests).into_values().flatten().collect();
        batches.sort_by_key(|batch| batch.id);
        (batches, plan)
    }

    fn wake_ms(&self, plan: &DrainResult) -> Option<u128> {
        plan.wake.map(|wake| (wake - self.start).as_millis())
    }
}

fn producer(epoch: i16) -> ProducerIdAndEpoch {
    ProducerIdAndEpoch { id: ProducerId(9), epoch: ProducerEpoch(epoch) }
}

fn serials(batches: &[ProducerBatch]) -> Vec<u64> {
    batches.iter().map(|batch| batch.id.serial).collect()
}

fn epochs_and_sequences(batches: &[ProducerBatch]) -> Vec<(i16, i32)> {
    batches
        .iter()
        .filter_map(|batch| batch.producer_state)
        .map(|(producer, sequence)| (producer.epoch.0, sequence.0))
        .collect()
}

#[test]
fn a_batch_goes_when_it_is_full_or_has_lingered() {
    let mut fixture = Fixture::new(false);
    assert!(fixture.append(0, 20), "a new batch sets a timer");
    assert!(!fixture.append(0, 20), "appending to it does not");
    let (batches, plan) = fixture.drain();
    assert_eq!((serials(&batches), fixture.wake_ms(&plan)), (vec![], Some(5)));
    let (batches, _) = fixture.at(5).drain();
    assert_eq!(serials(&batches), [1]);
    assert_eq!(batches[0].record_count(), 2);

    assert!(fixture.append(0, 100));
    assert!(fixture.append(0, 100), "the second does not fit into the first batch");
    assert_eq!(serials(&fixture.drain().0), [2], "the first is closed, the second still open");
    assert_eq!(serials(&fixture.at(10).drain().0), [3]);
}

#[test]
fn a_record_larger_than_a_batch_has_a_batch_of_its_own() {
    let mut fixture = Fixture::new(false);
    fixture.append(0, 10);
    assert!(fixture.append(0, 500));
    assert_eq!(serials(&fixture.drain().0), [1]);
    assert_eq!(serials(&fixture.drain().0), [2]);
}

#[test]
fn a_request_has_one_batch_of_each_partition_and_is_bounded() {
    let mut fixture = Fixture::new(false);
    for _ in 0..3 {
        fixture.append(0, 150);
        fixture.append(1, 150);
    }
    assert_eq!(serials(&fixture.drain().0), [1, 2]);
    assert_eq!(serials(&fixture.drain().0), [3, 4]);
    fixture.append(0, 600);
    fixture.append(1, 600);
    fixture.at(50);
    assert_eq!(serials(&fixture.drain().0), [5, 6]);
    assert_eq!(fixture.drain().0.len(), 1, "600 + 600 bytes are more than a request takes");
}

#[test]
fn retries_keep_the_order() {
    let mut fixture = Fixture::with_acked_batch();
    let mut sent = fixture.send(3);
    assert_eq!(epochs_and_sequences(&sent), [(0, 1), (0, 2), (0, 3)]);
    fixture.append(0, 150);
    // The second batch fails first. It and the fourth must wait for the first, which is still in flight.
    fixture.reenqueue(sent.remove(1));
    assert_eq!(serials(&fixture.drain().0), [0u64; 0]);
    fixture.reenqueue(sent.remove(0));
    let again = fixture.drain().0;
    assert_eq!((serials(&again), epochs_and_sequences(&again)), (vec![2], vec![(0, 1)]));
    assert_eq!(serials(&fixture.drain().0), [0u64; 0]);
    fixture.accumulator.finish(&again[0], true);
    assert_eq!(serials(&fixture.drain().0), [3]);
    assert_eq!(
        epochs_and_sequences(&fixture.at(50).drain().0),
        [(0, 4)],
        "the fourth follows with the next sequence"
    );
}

#[test]
fn the_first_batch_of_an_epoch_is_sent_alone() {
    let mut fixture = Fixture::new(true);
    let first = fixture.send(3);
    assert_eq!(
        epochs_and_sequences(&first),
        [(0, 0)],
        "the broker could append the second without the first"
    );
    fixture.accumulator.finish(&first[0], true);
    assert_eq!(epochs_and_sequences(&fixture.send(0)), [(0, 1), (0, 2)]);
    assert_eq!(Fixture::new(false).send(3).len(), 3);
}

#[test]
fn retries_stay_within_the_brokers_five_retained_batches() {
    let mut fixture = Fixture::with_acked_batch();
    let mut sent = fixture.send(7);
    assert_eq!(epochs_and_sequences(&sent), [(0, 1), (0, 2), (0, 3), (0, 4), (0, 5)]);
    // The broker appended all five batches, but the response for the first is lost.
    let oldest = sent.remove(0);
    sent.iter().for_each(|batch| fixture.accumulator.finish(batch, true));
    fixture.reenqueue(oldest);
    let again = fixture.send(0);
    assert_eq!(
        epochs_and_sequences(&again),
        [(0, 1)],
        "a sixth batch would evict its metadata on the broker"
    );
    assert!(
        !fixture.accumulator.request_epoch_bump(&again[0]),
        "a later batch was acknowledged, so there is no gap"
    );
    fixture.accumulator.finish(&again[0], true);
    assert_eq!(epochs_and_sequences(&fixture.send(0)), [(0, 6), (0, 7)]);
}

#[test]
fn a_retry_waits_for_its_backoff() {
    let mut fixture = Fixture::new(false);
    fixture.append(0, 10);
    let batch = fixture.at(5).drain().0.remove(0);
    let at = fixture.now + Duration::from_millis(100);
    fixture.accumulator.reenqueue(batch, at);
    let (batches, plan) = fixture.drain();
    assert_eq!((serials(&batches), fixture.wake_ms(&plan)), (vec![], Some(105)));
    assert_eq!(serials(&fixture.at(105).drain().0), [1]);
}

#[test]
fn a_new_epoch_starts_when_nothing_is_in_flight() {
    let mut fixture = Fixture::with_acked_batch();
    let mut sent = fixture.send(3);
    assert!(!fixture.accumulator.request_epoch_bump(&sent[1]), "the one before it may still arrive");
    assert!(fixture.accumulator.request_epoch_bump(&sent[0]));
    assert!(!fixture.accumulator.request_epoch_bump(&sent[0]), "once");
    fixture.reenqueue(sent.remove(0));
    fixture.reenqueue(sent.remove(0));
    assert!(fixture.send(0).is_empty(), "the third may still be appended under the old epoch");
    fixture.reenqueue(sent.remove(0));
    let again = fixture.send(0);
    assert_eq!((serials(&again), epochs_and_sequences(&again)), (vec![2], vec![(1, 0)]));
    fixture.accumulator.finish(&again[0], true);
    let again = fixture.drain().0;
    assert_eq!((serials(&again), epochs_and_sequences(&again)), (vec![3], vec![(1, 1)]));
    // The other partition starts with the bumped epoch.
    fixture.append(1, 150);
    assert_eq!(epochs_and_sequences(&fixture.at(100).drain().0), [(1, 0)]);
}

#[test]
fn after_a_failed_batch_the_epoch_is_bumped_only_on_a_sequence_gap() {
    for broker_has_it in [true, false] {
        let mut fixture = Fixture::with_acked_batch();
        let mut sent = fixture.send(2);
        fixture.accumulator.finish(&sent.remove(0), false);
        fixture.reenqueue(sent.remove(0));
        let mut again = fixture.send(1);
        assert_eq!(
            epochs_and_sequences(&again),
            [(0, 2)],
            "no new batch is sent while the sequence is unresolved"
        );
        if !broker_has_it {
            assert!(fixture.accumulator.request_epoch_bump(&again[0]));
            fixture.reenqueue(again.remove(0));
            again = fixture.send(0);
            assert_eq!(epochs_and_sequences(&again), [(1, 0)]);
        }
        fixture.accumulator.finish(&again[0], true);
        let expect = if broker_has_it { (0, 3) } else { (1, 1) };
        assert_eq!(epochs_and_sequences(&fixture.send(0)), [expect]);
    }
}

#[test]
fn nothing_goes_without_a_producer_id_or_a_leader() {
    let mut fixture = Fixture::new(true);
    fixture.accumulator.producer = None;
    fixture.append(0, 150);
    let (batches, plan) = fixture.at(5).drain();
    assert!(batches.is_empty() && plan.needs_producer_id);
    let mut fixture = Fixture::new(false);
    fixture.metadata.brokers.clear();
    fixture.append(0, 150);
    let (batches, plan) = fixture.at(5).drain();
    assert!(batches.is_empty() && plan.unknown_leader);
}

#[test]
fn batches_expire() {
    let mut fixture = Fixture::with_acked_batch();
    let sent = fixture.send(1);
    fixture.append(0, 10);
    let (batches, plan) = fixture.at(10_015).drain();
    assert_eq!((serials(&batches), serials(&plan.expired)), (vec![], vec![3]));
    // An expired batch that was sent may have been appended, so the partition bumps the epoch.
    fixture.reenqueue(sent.into_iter().next().unwrap());
    assert_eq!(serials(&fixture.drain().1.expired), [2]);
    assert_eq!(epochs_and_sequences(&fixture.send(1)), [(1, 0)]);
}

#[test]
fn flush_skips_linger_and_close_rejects_appends() {
    let mut fixture = Fixture::new(false);
    fixture.append(0, 10);
    let last = fixture.accumulator.begin_flush();
    assert!(fixture.accumulator.oldest_incomplete_up_to(last).is_some());
    let sent = fixture.drain().0;
    assert_eq!(serials(&sent), [1]);
    fixture.accumulator.finish(&sent[0], true);
    assert!(fixture.accumulator.oldest_incomplete_up_to(last).is_none());
    fixture.accumulator.end_flush();
    assert!(fixture.accumulator.is_empty());
    fixture.accumulator.close();
    let topic = fixture.metadata.topics["t"].clone();
    let refused = fixture.accumulator.append(&Record::new("t"), &topic, 0, (fixture.now, 0), None);
    assert!(matches!(refused.map(|_| ()), Err(Error::Closed)));
}

#[test]
fn an_unknown_partition_is_refused() {
    let mut fixture = Fixture::new(false);
    let topic = fixture.metadata.topics["t"].clone();
    let record = Record::new("t").partition(2);
    let refused = fixture.accumulator.append(&record, &topic, 0, (fixture.now, 0), None);
    assert!(matches!(refused.map(|_| ()), Err(Error::Invalid(_))));
}

#[test]
fn an_oversized_batch_is_split_and_retried() {
    let mut fixture = Fixture::with_acked_batch();
    for _ in 0..4 {
        fixture.append(0, 20);
    }
    let mut whole = fixture.at(10).drain().0.remove(0);
    let _ = whole.bytes(&mut wire::compress::Compressors::new());
    let behind = fixture.send(1).remove(0);
    assert_eq!(behind.producer_state.map(|(_, sequence)| sequence.0), Some(5));
    let (id, now) = (whole.id, fixture.now);
    let halves = whole.split(Compression::None, &mut wire::compress::Decompressors::new());
    fixture.accumulator.replace(id, halves, now);
    // The next batch failed as out of order. Its backoff must not delay the halves.
    let later = fixture.now + Duration::from_secs(1);
    fixture.accumulator.reenqueue(behind, later);
    let mut order = Vec::new();
    for _ in 0..3 {
        let sent = fixture.drain().0;
        order.extend(epochs_and_sequences(&sent));
        assert!(fixture.drain().0.is_empty(), "one after the other");
        fixture.accumulator.finish(&sent[0], true);
    }
    assert_eq!(order, [(0, 1), (0, 3), (0, 5)]);
    assert!(fixture.accumulator.is_empty());
}

#[test]
fn a_half_has_its_sequences_and_takes_no_more_records() {
    let mut fixture = Fixture::with_acked_batch();
    fixture.append(0, 20);
    fixture.append(0, 20);
    let mut whole = fixture.at(10).drain().0.remove(0);
    let _ = whole.bytes(&mut wire::compress::Compressors::new());
    let (id, now) = (whole.id, fixture.now);
    let halves = whole.split(Compression::None, &mut wire::compress::Decompressors::new());
    fixture.accumulator.replace(id, halves, now);
    assert!(fixture.append(0, 20), "the append creates a new batch");
    let first = fixture.drain().0;
    fixture.accumulator.finish(&first[0], true);
    let second = fixture.drain().0;
    assert_eq!(epochs_and_sequences(&second), [(0, 2)]);
    assert!(fixture.accumulator.request_epoch_bump(&second[0]), "it is the oldest unacknowledged batch");
}

#[test]
fn later_batches_take_the_sequence_numbers_of_a_skipped_one_unless_they_are_in_doubt() {
    for (is_in_doubt, expected) in [(false, 1), (true, 2)] {
        let mut fixture = Fixture::with_acked_batch();
        let mut sent = fixture.send(3);
        fixture.accumulator.skip(&sent.remove(0));
        for mut later in sent {
            assert!(!fixture.accumulator.request_epoch_bump(&later));
            assert!(fixture.drain().0.is_empty());
            later.is_in_doubt = is_in_doubt;
            fixture.reenqueue(later);
        }
        let retried = fixture.drain().0.remove(0);
        assert_eq!(retried.producer_state, Some((producer(0), base::ids::Sequence(expected))));
        assert!(
            fixture.accumulator.request_epoch_bump(&retried),
            "the gap explains no further sequence error"
        );
    }
}

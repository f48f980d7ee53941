//! Scripted tests of one transactional id: requests, replies and markers. `scenarios/transactions` compares
//! responses with Apache Kafka's; these tests cover what a client cannot trigger: failed appends, failovers
//! and epoch exhaustion.

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use base::time::{MonoTime, Now, WallTime};
use machine::{Output, Producer, Shard};

use super::*;

const ID: &str = "orders";

struct Harness {
    shard: Shard<TransactionCoordinator>,
    now: Now,
    /// Whether appended records are committed immediately.
    commits: bool,
    next_id: i64,
    next_ticket: u64,
    /// Marker writes in flight.
    markers_in_flight: Vec<WriteMarkers>,
    observed: Vec<String>,
}

impl Harness {
    fn new(transaction_version: i16) -> Self {
        let settings = Settings {
            transaction_version,
            abort_interval_ms: 10_000,
            expiration_ms: 604_800_000,
            expiry_interval_ms: 3_600_000,
            park_timeout_ms: 100,
        };
        let shard = Shard::new(Transactions::default(), TransactionCoordinator::new(settings));
        let now = Now { wall: WallTime(1_700_000_000_000), mono: MonoTime(0) };
        let (markers_in_flight, observed) = Default::default();
        let mut harness =
            Self { shard, now, commits: true, next_id: 1000, next_ticket: 0, markers_in_flight, observed };
        harness.step(|shard, now, out| shard.elected(LeaderEpoch(1), Offset(0), now, out));
        harness
    }

    /// Runs each step and compares the replies and markers that it produces with the expected text.
    fn check(&mut self, steps: &[(&str, &str)]) {
        for (step, expect) in steps {
            self.observed.clear();
            self.run_step(step);
            assert_eq!(self.observed.join(", "), *expect, "{step}");
        }
    }

    fn run_step(&mut self, step: &str) {
        let words: Vec<&str> = step.split(' ').collect();
        let id = TransactionalId::from(ID);
        match words[..] {
            ["another", "id", "inits"] => self.submit(TransactionRequest::InitProducerId {
                id: "other".into(),
                timeout_ms: 60_000,
                current_producer: None,
                new_id: Some(ProducerId(7)),
            }),
            ["init", ref current_producer @ ..] => {
                let current_producer =
                    current_producer.first().map(|current_producer| producer(current_producer));
                self.submit(TransactionRequest::InitProducerId {
                    id,
                    timeout_ms: 60_000,
                    current_producer,
                    new_id: None,
                });
            }
            ["add", sender, version, ref partitions @ ..] => self.submit(TransactionRequest::AddPartitions {
                id,
                producer: producer(sender),
                partitions: partitions.iter().map(|index| (TOPIC.into(), index.parse().unwrap())).collect(),
                version: version.parse().unwrap(),
                may_wait: true,
            }),
            ["end", sender, version, result] => self.submit(TransactionRequest::EndTxn {
                id,
                producer: producer(sender),
                committed: result == "commit",
                version: version.parse().unwrap(),
                new_id: None,
            }),
            ["markers", result @ ("written" | "overtaken")] => {
                for WriteMarkers { id, ending } in std::mem::take(&mut self.markers_in_flight) {
                    let done = ending.missing_partitions.into_iter().collect();
                    self.submit(TransactionRequest::MarkersWritten {
                        id,
                        producer: ending.producer,
                        coordinator_epoch: ending.coordinator_epoch,
                        done,
                        fenced: false,
                        is_overtaken: result == "overtaken",
                    });
                }
            }
            ["markers", "lost"] => {
                for WriteMarkers { id, ending } in std::mem::take(&mut self.markers_in_flight) {
                    let operation = TransactionRequest::MarkersWritten {
                        id,
                        producer: ending.producer,
                        coordinator_epoch: ending.coordinator_epoch,
                        done: vec![],
                        fenced: false,
                        is_overtaken: false,
                    };
                    self.submit(operation);
                }
            }
            ["wait", ms] => {
                let ms: i64 = ms.parse().unwrap();
                self.now = Now { wall: self.now.wall.plus_ms(ms), mono: self.now.mono.plus_ms(ms) };
                self.step(|shard, now, out| shard.tick(now, out));
            }
            ["nothing", "is", "committed"] => self.commits = false,
            ["all", "is", "committed"] => {
                self.commits = true;
                self.step(|_, _, _| {});
            }
            ["the", "append", "fails"] => {
                let (epoch, base) = (self.shard.leading().unwrap(), self.shard.high_watermark());
                self.step(|shard, now, out| shard.append_failed(epoch, base, now, out));
            }
            ["oldest", "markers", "fenced"] => {
                let WriteMarkers { id, ending } = self.markers_in_flight.remove(0);
                let (producer, coordinator_epoch) = (ending.producer, ending.coordinator_epoch);
                self.submit(TransactionRequest::MarkersWritten {
                    id,
                    producer,
                    coordinator_epoch,
                    done: vec![],
                    fenced: true,
                    is_overtaken: false,
                });
            }
            [leader @ ("another" | "this"), "leads"] => {
                if leader == "another" {
                    self.markers_in_flight.clear();
                }
                let epoch = LeaderEpoch(self.shard.leading().unwrap().0 + 1);
                self.step(|shard, _, out| shard.resigned(out));
                self.step(|shard, now, out| shard.elected(epoch, shard.next_offset(), now, out));
            }
            ["state"] => {
                let transaction = self.shard.replicated_state().get(ID);
                self.observed.push(transaction.map_or_else(
                    || "none".to_owned(),
                    |transaction| format!("{} {}", transaction.state.name(), show(transaction.producer)),
                ));
            }
            _ => panic!("{step}"),
        }
    }

    fn submit(&mut self, operation: TransactionRequest) {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        let retry = operation.clone();
        let mut wants_id = false;
        self.act(|shard, now, out| shard.submit(ticket, operation, now, out), &mut wants_id);
        if wants_id {
            let given = Some(ProducerId(self.next_id));
            self.next_id += 1;
            self.submit(match retry {
                TransactionRequest::InitProducerId { id, timeout_ms, current_producer, .. } => {
                    TransactionRequest::InitProducerId { id, timeout_ms, current_producer, new_id: given }
                }
                TransactionRequest::EndTxn { id, producer, committed, version, .. } => {
                    TransactionRequest::EndTxn { id, producer, committed, version, new_id: given }
                }
                other => panic!("{other:?} wants no id"),
            });
        }
    }

    fn step(&mut self, act: impl FnOnce(&mut Shard<TransactionCoordinator>, Now, &mut Outputs)) {
        self.act(act, &mut false);
    }

    fn act(
        &mut self,
        act: impl FnOnce(&mut Shard<TransactionCoordinator>, Now, &mut Outputs),
        wants_id: &mut bool,
    ) {
        let mut out = Vec::new();
        act(&mut self.shard, self.now, &mut out);
        if self.commits
            && let Some(epoch) = self.shard.leading()
        {
            self.shard.committed_to(epoch, self.shard.next_offset(), &mut out);
        }
        for output in out {
            match output {
                Output::Append { .. } => {}
                Output::Effect(markers) => {
                    let Ending { producer, committed, missing_partitions, .. } = &markers.ending;
                    let result = if *committed { "commit" } else { "abort" };
                    self.observed.push(format!(
                        "> {result} {} in {}",
                        show(*producer),
                        missing_partitions.len()
                    ));
                    self.markers_in_flight.push(markers);
                }
                Output::Reply(_, Ok(Reply::NeedsProducerId)) => *wants_id = true,
                Output::Reply(_, Ok(Reply::Producer(Ok(producer)))) => self.observed.push(show(producer)),
                Output::Reply(_, Ok(Reply::Producer(Err(code)) | Reply::Added(code))) => {
                    self.observed.push(code.name().unwrap_or("ok").to_owned());
                }
                Output::Reply(_, Ok(Reply::Done | Reply::Verified(_))) => {}
                Output::Reply(_, Err(failure)) => self.observed.push(format!("{failure:?}")),
            }
        }
    }
}

type Outputs = Vec<Output<TransactionCoordinator>>;

const TOPIC: &str = "t";

/// Parses `1000/3` as a producer id and epoch.
fn producer(text: &str) -> Producer {
    let (id, epoch) = text.split_once('/').unwrap();
    Producer { id: ProducerId(id.parse().unwrap()), epoch: ProducerEpoch(epoch.parse().unwrap()) }
}

fn show(Producer { id, epoch }: Producer) -> String {
    format!("{id}/{epoch}")
}

#[test]
fn the_next_transaction_waits_until_the_previous_one_completes() {
    Harness::new(2).check(&[
        ("init", "1000/0"),
        ("add 1000/0 2 0 1", "NONE"),
        ("end 1000/0 2 commit", "> commit 1000/1 in 2, 1000/1"),
        ("add 1000/1 2 0", ""),
        ("add 1000/1 2 1", ""),
        ("markers written", "NONE, NONE"),
        ("state", "Ongoing 1000/1"),
        ("end 1000/0 2 commit", "PRODUCER_FENCED"),
        ("end 1000/1 2 abort", "> abort 1000/2 in 2, 1000/2"),
        ("add 1000/2 2 0", ""),
        ("wait 100", "CONCURRENT_TRANSACTIONS"),
    ]);
}

#[test]
fn unwritten_markers_are_retried_also_after_a_failover() {
    Harness::new(2).check(&[
        ("init", "1000/0"),
        ("add 1000/0 2 0", "NONE"),
        ("end 1000/0 2 commit", "> commit 1000/1 in 1, 1000/1"),
        ("end 1000/1 2 abort", "CONCURRENT_TRANSACTIONS"),
        ("markers lost", ""),
        ("wait 100", "> commit 1000/1 in 1"),
        ("another leads", "> commit 1000/1 in 1"),
        ("markers written", ""),
        ("state", "CompleteCommit 1000/1"),
    ]);
}

#[test]
fn a_coordinator_that_a_partition_has_overtaken_issues_a_new_producer_id() {
    Harness::new(2).check(&[
        ("init", "1000/0"),
        ("add 1000/0 2 0", "NONE"),
        ("end 1000/0 2 abort", "> abort 1000/1 in 1, 1000/1"),
        ("markers overtaken", ""),
        ("add 1000/1 2 0", "PRODUCER_FENCED"),
        ("init", "1001/0"),
    ]);
}

#[test]
fn a_rollback_repeats_only_the_marker_requests_that_it_drops() {
    Harness::new(2).check(&[
        ("init", "1000/0"),
        ("add 1000/0 2 0", "NONE"),
        ("end 1000/0 2 commit", "> commit 1000/1 in 1, 1000/1"),
        ("markers lost", ""),
        ("nothing is committed", ""),
        ("another id inits", ""),
        ("wait 100", ""),
        ("the append fails", "AppendFailed, > commit 1000/1 in 1"),
        ("another id inits", ""),
        ("the append fails", "AppendFailed"),
        ("all is committed", ""),
        ("wait 100", ""),
        ("markers written", ""),
        ("state", "CompleteCommit 1000/1"),
    ]);
}

#[test]
fn a_marker_result_of_an_earlier_coordinator_epoch_is_ignored() {
    Harness::new(2).check(&[
        ("init", "1000/0"),
        ("add 1000/0 2 0", "NONE"),
        ("end 1000/0 2 commit", "> commit 1000/1 in 1, 1000/1"),
        ("this leads", "> commit 1000/1 in 1"),
        ("oldest markers fenced", ""),
        ("markers written", ""),
        ("state", "CompleteCommit 1000/1"),
    ]);
}

#[test]
fn no_marker_is_sent_before_the_prepare_record_is_committed() {
    Harness::new(2).check(&[
        ("init", "1000/0"),
        ("add 1000/0 2 0", "NONE"),
        ("nothing is committed", ""),
        ("end 1000/0 2 commit", ""),
        ("the append fails", "AppendFailed"),
        ("state", "Ongoing 1000/0"),
        ("end 1000/0 2 abort", ""),
        ("all is committed", "> abort 1000/1 in 1, 1000/1"),
        ("nothing is committed", ""),
        ("markers written", ""),
        ("the append fails", "AppendFailed"),
        ("state", "PrepareAbort 1000/1"),
        ("all is committed", ""),
        ("wait 100", ""),
        ("state", "CompleteAbort 1000/1"),
    ]);
}

#[test]
fn an_exhausted_epoch_gets_a_new_producer_id() {
    let mut harness = Harness::new(2);
    harness.check(&[("init", "1000/0")]);
    for epoch in 0..i16::MAX - 1 {
        harness.run_step(&format!("end 1000/{epoch} 2 abort"));
    }
    harness.check(&[
        ("state", "CompleteAbort 1000/32766"),
        ("add 1000/32766 2 0", "NONE"),
        ("end 1000/32766 2 commit", "> commit 1000/32767 in 1, 1001/0"),
        ("end 1000/32766 2 commit", "CONCURRENT_TRANSACTIONS"),
        ("add 1001/0 2 0", ""),
        ("markers written", "NONE"),
        ("state", "Ongoing 1001/0"),
        ("end 1001/0 2 commit", "> commit 1001/1 in 1, 1001/1"),
    ]);
}

#[test]
fn a_request_with_the_exhausted_epoch_can_be_retried() {
    let mut harness = Harness::new(2);
    harness.check(&[("init", "1000/0")]);
    for epoch in 0..i16::MAX - 1 {
        harness.run_step(&format!("end 1000/{epoch} 2 abort"));
    }
    harness.check(&[
        ("end 1000/32766 2 abort", "1001/0"),
        ("end 1000/32766 2 abort", "1001/0"),
        ("init 1000/32766", "1001/0"),
        ("init 1000/32765", "PRODUCER_FENCED"),
    ]);
}

#[test]
fn a_timed_out_transaction_fences_its_producer() {
    let check = |version, retry: &str| {
        Harness::new(version).check(&[
            ("init", "1000/0"),
            ("add 1000/0 0 0", "NONE"),
            ("wait 50000", ""),
            ("wait 20000", "> abort 1000/1 in 1"),
            ("markers written", ""),
            ("end 1000/0 0 commit", "PRODUCER_FENCED"),
            ("init 1000/0", retry),
        ]);
    };
    // Only with transaction version 2 can the coordinator tell a timed-out producer from a replaced one.
    check(0, "PRODUCER_FENCED");
    check(1, "PRODUCER_FENCED");
    check(2, "1000/1");
}

#[test]
fn unused_transactional_ids_expire() {
    Harness::new(2).check(&[
        ("init", "1000/0"),
        ("wait 604700000", ""),
        ("state", "Empty 1000/0"),
        ("wait 3600000", ""),
        ("state", "none"),
        ("end 1000/0 2 commit", "INVALID_PRODUCER_ID_MAPPING"),
        ("init 1000/0", "1001/0"),
    ]);
}

#[test]
fn a_record_survives_encoding_and_replay() {
    let check = |version: i16| {
        let partitions = [(Arc::from("t"), 3), (Arc::from("u"), 1), (Arc::from("t"), 0)];
        let transaction = Transaction::new(ProducerId(7), 500, WallTime(1))
            .with_partitions(&partitions, 2, WallTime(2))
            .prepared(true, 2, false, WallTime(3));
        let record = transaction.record(&ID.into(), version);
        let mut out = wire::output::Output::new();
        let begin = record.encode(&mut out).unwrap().unwrap();
        let bytes = out.to_bytes().unwrap();
        let read = Record::decode(bytes.slice(..begin), Some(bytes.slice(begin..))).unwrap().unwrap();
        assert_eq!(read, record);
        let mut state = Transactions::default();
        machine::ReplicatedState::replay(&mut state, machine::Stamp::new(Offset(0), LeaderEpoch(0)), &read)
            .unwrap();
        assert_eq!(state.get(ID).is_some_and(|read| *read == transaction), version > 0);
        assert_eq!(state.ending().count(), 1);
    };
    check(0);
    check(1);
    assert_eq!(ErrorCode::NONE.name(), Some("NONE"));
}

#[test]
fn a_compacted_log_replays_to_the_same_state() {
    let replay = |records: &[&Record]| {
        let mut state = Transactions::default();
        for (offset, record) in (0..).zip(records) {
            let stamp = machine::Stamp::new(Offset(offset), LeaderEpoch(offset as i32));
            machine::ReplicatedState::replay(&mut state, stamp, record).unwrap();
        }
        state
    };
    let empty = Transaction::new(ProducerId(7), 500, WallTime(1));
    let ongoing = empty.with_partitions(&[(Arc::from("t"), 3)], 2, WallTime(2));
    let other = Transaction::new(ProducerId(8), 900, WallTime(3)).with_partitions(
        &[(Arc::from("u"), 1)],
        1,
        WallTime(4),
    );
    let committing = Transaction { next_id: ProducerId(9), ..ongoing.prepared(true, 2, false, WallTime(5)) };
    let aborting = other.prepared(false, 1, true, WallTime(6));
    let committed = committing.completed(WallTime(7));
    let aborted = aborting.completed(WallTime(8));
    let dead = Transaction { state: State::Dead, ..aborted.clone() };
    let mut records = vec![Record { id: ID.into(), version: 1, value: None }];
    for transaction in [empty, ongoing, other, committing, aborting, committed, aborted, dead] {
        records.extend([0, 1].map(|version| transaction.record(&ID.into(), version)));
    }
    for earlier in &records {
        for last in &records {
            assert_eq!(replay(&[earlier, last]), replay(&[last]), "after {earlier:?}");
        }
    }
}

/// Returns a coordinator that has aborted a timed-out transaction at the last epoch that a producer can have.
fn timed_out_at_the_exhausted_epoch() -> Harness {
    let mut harness = Harness::new(2);
    harness.check(&[("init", "1000/0")]);
    for epoch in 0..i16::MAX - 1 {
        harness.run_step(&format!("end 1000/{epoch} 2 abort"));
    }
    harness.check(&[
        ("add 1000/32766 2 0", "NONE"),
        ("wait 70000", "> abort 1000/32767 in 1"),
        ("markers written", ""),
    ]);
    harness
}

#[test]
fn a_producer_that_times_out_at_the_exhausted_epoch_recovers_with_a_new_id() {
    timed_out_at_the_exhausted_epoch().check(&[
        ("init 1000/32766", "1001/0"),
        ("init 1000/32766", "1001/0"),
        ("add 1001/0 2 0", "NONE"),
        ("end 1001/0 2 commit", "> commit 1001/1 in 1, 1001/1"),
    ]);
}

/// Earlier releases gave a producer the fencing epoch.
#[test]
fn a_transaction_with_the_fencing_epoch_ends_without_overflow() {
    timed_out_at_the_exhausted_epoch().check(&[
        ("add 1000/32767 2 0", "NONE"),
        ("end 1000/32767 2 commit", "> commit 1000/32767 in 1, 1001/0"),
        ("markers written", ""),
        ("state", "CompleteCommit 1001/0"),
    ]);
}

#[test]
fn a_transaction_completes_after_a_rollback_that_follows_the_timeout_scan() {
    Harness::new(2).check(&[
        ("init", "1000/0"),
        ("add 1000/0 2 0", "NONE"),
        ("end 1000/0 2 commit", "> commit 1000/1 in 1, 1000/1"),
        ("nothing is committed", ""),
        ("markers written", ""),
        ("wait 10000", ""),
        ("the append fails", "AppendFailed, > commit 1000/1 in 1"),
        ("all is committed", ""),
        ("markers written", ""),
        ("state", "CompleteCommit 1000/1"),
    ]);
}

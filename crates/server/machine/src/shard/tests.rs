//! Tests of the runtime, using a counter as the state machine.

use base::ids::{LeaderEpoch, Offset};
use base::time::{MonoTime, Now};

use super::{Output, Shard};
use crate::contract::{Decision, LeaderState, ReplicatedState, Stamp, Ticket, TimerChange, View};

#[derive(Clone, Debug, Default, PartialEq)]
struct Total {
    sum: i64,
    last: Option<Offset>,
}

impl ReplicatedState for Total {
    type Record = i64;
    type Error = String;

    fn replay(&mut self, stamp: Stamp, record: &i64) -> Result<(), String> {
        self.sum = self.sum.checked_add(*record).ok_or("overflow")?;
        self.last = Some(stamp.offset);
        Ok(())
    }
}

#[derive(Default)]
struct Counter {
    decided: usize,
    restored: usize,
    parked: Vec<Ticket>,
}

enum Request {
    Add(Vec<i64>),
    Get,
    Park,
    ReplyToParked,
    RemindIn(i64),
    Forget,
}

impl LeaderState for Counter {
    type Replicated = Total;
    type Request = Request;
    type Reply = i64;
    type Effect = &'static str;
    type Timer = &'static str;

    fn decide(
        &mut self,
        view: View<'_, Total>,
        now: Now,
        ticket: Ticket,
        request: Request,
    ) -> Decision<Self> {
        self.decided += 1;
        match request {
            Request::Add(numbers) => {
                let sum = view.replicated.sum + numbers.iter().sum::<i64>();
                Decision { effects: vec!["added"], ..Decision::write(numbers, sum) }
            }
            Request::Get => Decision::reply(view.committed.sum),
            Request::Park => {
                self.parked.push(ticket);
                Decision::nothing()
            }
            Request::ReplyToParked => {
                let answers = self.parked.drain(..).map(|ticket| (ticket, view.replicated.sum)).collect();
                Decision { answers, ..Decision::write(vec![1], 0) }
            }
            Request::RemindIn(ms) => Decision {
                timers: vec![TimerChange::Arm("remind", now.mono.plus_ms(ms))],
                ..Decision::reply(0)
            },
            Request::Forget => Decision { timers: vec![TimerChange::Cancel("remind")], ..Decision::reply(0) },
        }
    }

    fn elected(&mut self, _: View<'_, Total>, _: Now) -> Decision<Self> {
        Decision { records: vec![1000], ..Decision::nothing() }
    }

    fn resigned(&mut self) -> Vec<Ticket> {
        self.decided = 0;
        std::mem::take(&mut self.parked)
    }

    fn restored(&mut self, _: View<'_, Total>, _: Now) -> Decision<Self> {
        self.restored += 1;
        Decision::nothing()
    }

    fn timer(&mut self, _: View<'_, Total>, _: Now, _: &'static str) -> Decision<Self> {
        Decision { records: vec![7], ..Decision::nothing() }
    }
}

const EPOCH: LeaderEpoch = LeaderEpoch(3);

/// Drives a shard, and renders the outputs of each step as text.
struct Driver {
    shard: Shard<Counter>,
    now: Now,
}

impl Driver {
    /// Returns a leader in epoch 3 whose first record is committed.
    fn elected() -> Self {
        let mut driver =
            Self { shard: Shard::new(Total::default(), Counter::default()), now: Now::default() };
        assert_eq!(
            driver.step(|shard, now, out| shard.elected(EPOCH, Offset(0), now, out)),
            "append 0 [1000]"
        );
        assert_eq!(driver.commit(1), "");
        driver
    }

    fn step(&mut self, act: impl FnOnce(&mut Shard<Counter>, Now, &mut Vec<Output<Counter>>)) -> String {
        let mut out = Vec::new();
        act(&mut self.shard, self.now, &mut out);
        let lines = out.into_iter().map(|output| match output {
            Output::Append { epoch, base, records, .. } => {
                assert_eq!(epoch, EPOCH);
                format!("append {base} {records:?}")
            }
            Output::Effect(effect) => effect.to_owned(),
            Output::Reply(ticket, Ok(reply)) => format!("reply {ticket}: {reply}"),
            Output::Reply(ticket, Err(failure)) => format!("reply {ticket}: {failure:?}"),
        });
        lines.collect::<Vec<_>>().join(", ")
    }

    fn submit(&mut self, ticket: u64, request: Request) -> String {
        self.step(|shard, now, out| shard.submit(ticket, request, now, out))
    }

    fn commit(&mut self, offset: i64) -> String {
        self.step(|shard, _, out| shard.committed_to(EPOCH, Offset(offset), out))
    }

    fn fail(&mut self, base: i64) -> String {
        self.step(|shard, now, out| shard.append_failed(EPOCH, Offset(base), now, out))
    }

    fn tick(&mut self, mono_ms: u64) -> String {
        self.now.mono = MonoTime(mono_ms * 1_000_000);
        self.step(|shard, now, out| shard.tick(now, out))
    }
}

#[test]
fn replies_wait_for_a_lagging_high_watermark_in_the_order_of_decisions() {
    let mut driver = Driver::elected();
    assert_eq!(driver.submit(1, Request::Add(vec![1, 2])), "append 1 [1, 2]");
    assert_eq!(driver.submit(2, Request::Get), "", "parked behind the write, though it writes nothing");
    assert_eq!(driver.submit(3, Request::Add(vec![4])), "append 3 [4]");
    assert_eq!(driver.shard.replicated_state().sum, 1007, "replay happened at append");
    assert_eq!(driver.shard.committed().sum, 1000);
    assert_eq!(driver.commit(2), "", "half a batch is not committed");
    assert_eq!(driver.shard.committed().sum, 1000);
    assert_eq!(driver.commit(3), "added, reply 1: 1003, reply 2: 1000");
    assert_eq!(driver.shard.committed().sum, 1003);
    assert_eq!(driver.commit(3), "");
    assert_eq!(driver.commit(4), "added, reply 3: 1007");
    assert_eq!(driver.submit(4, Request::Get), "reply 4: 1007", "nothing is written, nothing to wait for");
    assert_eq!(driver.submit(5, Request::Park), "", "the machine kept the ticket");
}

#[test]
fn a_failed_append_restores_the_state_before_it_and_fails_what_was_built_on_it() {
    let mut driver = Driver::elected();
    driver.submit(1, Request::Add(vec![1]));
    driver.submit(2, Request::Add(vec![2]));
    driver.submit(3, Request::Get);
    driver.submit(4, Request::Add(vec![4, 4]));
    assert_eq!(driver.fail(2), "reply 2: AppendFailed, reply 3: AppendFailed, reply 4: Undone");
    assert_eq!(driver.shard.replicated_state(), &Total { sum: 1001, last: Some(Offset(1)) });
    assert_eq!(driver.shard.next_offset(), Offset(2));
    assert_eq!(driver.shard.leader_state().restored, 1);
    assert_eq!(driver.submit(5, Request::Add(vec![8])), "append 2 [8]", "the offset is free again");
    assert_eq!(driver.commit(3), "added, reply 1: 1001, added, reply 5: 1009");
    assert_eq!(driver.fail(2), "", "what is committed cannot fail");
    assert_eq!(driver.shard.replicated_state().sum, 1009);
}

#[test]
fn other_epochs_have_no_effect() {
    let mut driver = Driver::elected();
    driver.submit(1, Request::Add(vec![1]));
    for epoch in [2, 4] {
        assert_eq!(driver.step(|shard, _, out| shard.committed_to(LeaderEpoch(epoch), Offset(9), out)), "");
        assert_eq!(
            driver.step(|shard, now, out| shard.append_failed(LeaderEpoch(epoch), Offset(1), now, out)),
            ""
        );
    }
    assert_eq!(driver.shard.replicated_state().sum, 1001);
    assert_eq!(driver.shard.high_watermark(), Offset(1));
}

#[test]
fn resigning_fails_pending_requests_and_restores_the_committed_state() {
    let mut driver = Driver::elected();
    driver.submit(1, Request::Add(vec![1]));
    driver.submit(2, Request::Get);
    driver.submit(3, Request::RemindIn(5));
    assert_eq!(
        driver.step(|shard, _, out| shard.resigned(out)),
        "reply 1: NotLeader, reply 2: NotLeader, reply 3: NotLeader"
    );
    assert_eq!(driver.shard.replicated_state().sum, 1000);
    assert_eq!(driver.shard.next_timeout(), None);
    assert_eq!(driver.submit(4, Request::Get), "reply 4: NotLeader");
    assert_eq!(driver.shard.leader_state().decided, 0);
    assert_eq!(driver.step(|shard, _, out| shard.resigned(out)), "");
}

#[test]
fn a_loaded_state_is_committed_only_up_to_the_high_watermark() {
    let mut shard = Shard::new(Total::default(), Counter::default());
    let committed = Total { sum: 5, last: Some(Offset(4)) };
    let all = Total { sum: 6, last: Some(Offset(5)) };
    shard.load(committed.clone(), Offset(5), all.clone(), Offset(6));
    let mut driver = Driver { shard, now: Now::default() };
    assert_eq!((driver.shard.committed(), driver.shard.replicated_state()), (&committed, &all));
    // The leader's own control batch lies between the loaded log and the machine's first record.
    assert_eq!(driver.step(|shard, now, out| shard.elected(EPOCH, Offset(7), now, out)), "append 7 [1000]");
    assert_eq!(driver.commit(7), "");
    assert_eq!(driver.shard.committed(), &all);
}

#[test]
fn timers_fire_once_and_can_be_armed_again_and_cancelled() {
    let mut driver = Driver::elected();
    driver.submit(1, Request::RemindIn(5));
    driver.submit(2, Request::RemindIn(10));
    assert_eq!(driver.shard.next_timeout(), Some(MonoTime(10_000_000)), "arming again replaces");
    assert_eq!(driver.tick(9), "");
    assert_eq!(driver.tick(10), "append 1 [7]");
    assert_eq!(driver.tick(20), "");
    driver.commit(2);
    driver.submit(3, Request::RemindIn(5));
    driver.submit(4, Request::Forget);
    assert_eq!(driver.shard.next_timeout(), None);
    assert_eq!(driver.tick(100), "");
}

#[test]
fn foreign_records_advance_the_offsets() {
    let mut driver = Driver::elected();
    driver.shard.skip_to(Offset(4));
    assert_eq!(driver.submit(1, Request::Add(vec![1])), "append 4 [1]");
    assert_eq!(driver.commit(5), "added, reply 1: 1001");
}

#[test]
fn a_deferred_request_gets_its_reply_from_a_later_decision_or_on_resignation() {
    let mut driver = Driver::elected();
    driver.submit(1, Request::Park);
    driver.submit(2, Request::Park);
    assert_eq!(driver.submit(3, Request::ReplyToParked), "append 1 [1]");
    driver.submit(4, Request::Park);
    assert_eq!(driver.commit(2), "reply 1: 1000, reply 2: 1000, reply 3: 0");
    assert_eq!(driver.step(|shard, _, out| shard.resigned(out)), "reply 4: NotLeader");
}

#[test]
fn a_reply_times_out_but_its_write_still_commits() {
    let mut driver = Driver::elected();
    driver.shard = std::mem::replace(&mut driver.shard, Shard::new(Total::default(), Counter::default()))
        .with_write_timeout_ms(10);
    driver.submit(1, Request::Add(vec![1]));
    assert_eq!(driver.shard.next_timeout(), Some(MonoTime(10_000_000)));
    assert_eq!(driver.tick(4), "");
    driver.submit(2, Request::Get);
    assert_eq!(driver.tick(10), "reply 1: TimedOut");
    assert_eq!(driver.shard.next_timeout(), Some(MonoTime(14_000_000)));
    assert_eq!(driver.commit(2), "added, reply 2: 1000");
    assert_eq!(driver.shard.committed().sum, 1001);
    assert_eq!(driver.shard.next_timeout(), None);
}

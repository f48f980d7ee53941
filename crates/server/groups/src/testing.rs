//! A test harness: a coordinator on an in-memory log, with a high watermark that can lag and appends that can
//! fail.

use std::sync::Arc;

use base::config::{Layers, Properties};
use base::ids::{LeaderEpoch, Offset};
use base::time::{MonoTime, Now, WallTime};
use base::uuid::Uuid;
use machine::{Failure, Output, Shard, Ticket};
use metadata::image::Image;
use protocol::group_record::GroupRecord;

use crate::coordinator::GroupCoordinator;
use crate::request::{Client, CoordinatorContext, GroupRequest, Reply, Request};
use crate::state::Groups;

/// An elected coordinator, with the records and replies that it has produced.
pub(crate) struct Harness {
    pub(crate) shard: Shard<GroupCoordinator>,
    pub(crate) now: Now,
    /// All appended records, committed or not.
    pub(crate) log: Vec<GroupRecord>,
    pub(crate) replies: Vec<(Ticket, Result<Reply, Failure>)>,
    /// Whether appended records are committed immediately.
    pub(crate) commits: bool,
    next: Ticket,
}

impl Harness {
    /// Creates an empty coordinator with these broker configs.
    pub(crate) fn new(image: Image, configs: &[(&str, &str)]) -> Self {
        let required =
            [("node.id", "1"), ("process.roles", "broker"), ("controller.listener.names", "CONTROLLER")];
        let configs = required.iter().chain(configs);
        let configs = configs.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let layers = Layers::of_static(configs.collect::<Properties>());
        let coordinator_context = CoordinatorContext {
            image: Arc::new(image),
            config: Arc::new(layers.broker_config().expect("the test's configs are valid")),
            layers: Arc::new(layers),
        };
        let mut harness = Self {
            shard: Shard::new(Groups::default(), GroupCoordinator::new(coordinator_context)),
            now: at_mono(MonoTime(0)),
            log: Vec::new(),
            replies: Vec::new(),
            commits: true,
            next: 0,
        };
        harness.step(|shard, now, out| shard.elected(LeaderEpoch(0), Offset(0), now, out));
        harness
    }

    /// Submits a request and returns its ticket.
    pub(crate) fn submit(&mut self, api_version: i16, body: GroupRequest) -> Ticket {
        self.next += 1;
        let ticket = self.next;
        let client = Client {
            id: "client".to_owned(),
            host: "/127.0.0.1".into(),
            api_version,
            fresh_id: Uuid::from_u128(u128::from(ticket)),
        };
        match crate::admit(&client, self.shard.leader_state().coordinator_context(), body) {
            Ok(body) => self.step(|shard, now, out| shard.submit(ticket, Request { client, body }, now, out)),
            Err(refusal) => self.replies.push((ticket, Ok(*refusal))),
        }
        ticket
    }

    /// Takes the reply for a ticket, if it has arrived.
    pub(crate) fn take_reply(&mut self, ticket: Ticket) -> Option<Result<Reply, Failure>> {
        let index = self.replies.iter().position(|(replied, _)| *replied == ticket)?;
        Some(self.replies.remove(index).1)
    }

    /// Advances the clock, firing each timer at its deadline.
    pub(crate) fn wait_ms(&mut self, ms: i64) {
        let until = self.now.mono.plus_ms(ms);
        while let Some(at) = self.shard.next_timeout()
            && at <= until
        {
            self.now = at_mono(at);
            self.step(|shard, now, out| shard.tick(now, out));
        }
        self.now = at_mono(until);
    }

    /// Advances the high watermark to the log end offset.
    pub(crate) fn commit(&mut self) {
        let end = self.shard.next_offset();
        let epoch = self.epoch();
        self.step(|shard, _, out| shard.committed_to(epoch, end, out));
    }

    /// Fails the append at `base` and all later ones.
    pub(crate) fn fail(&mut self, base: Offset) {
        self.log.truncate(base.0 as usize);
        let epoch = self.epoch();
        self.step(|shard, now, out| shard.append_failed(epoch, base, now, out));
    }

    /// Simulates a failover: truncates the log to the high watermark and elects the coordinator in a new
    /// epoch.
    pub(crate) fn fail_over(&mut self) {
        let epoch = LeaderEpoch(self.epoch().0 + 1);
        self.step(|shard, _, out| shard.resigned(out));
        self.log.truncate(self.shard.high_watermark().0 as usize);
        self.step(|shard, now, out| shard.elected(epoch, shard.next_offset(), now, out));
    }

    fn epoch(&self) -> LeaderEpoch {
        self.shard.leading().expect("it leads between any two steps")
    }

    fn step(
        &mut self,
        act: impl FnOnce(&mut Shard<GroupCoordinator>, Now, &mut Vec<Output<GroupCoordinator>>),
    ) {
        let mut out = Vec::new();
        act(&mut self.shard, self.now, &mut out);
        let mut wrote = false;
        for output in out {
            match output {
                Output::Append { records, .. } => {
                    self.log.extend(records);
                    wrote = true;
                }
                Output::Reply(ticket, reply) => self.replies.push((ticket, reply)),
                Output::Effect(never) => match never {},
            }
        }
        if wrote && self.commits {
            self.commit();
        }
    }
}

/// Returns both clocks at the monotonic time `mono`.
fn at_mono(mono: MonoTime) -> Now {
    let passed_ms = mono.since(MonoTime(0)).as_millis() as i64;
    Now { wall: WallTime(1_700_000_000_000).plus_ms(passed_ms), mono }
}

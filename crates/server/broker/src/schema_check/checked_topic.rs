//! A topic with schema validation: its cached verdicts, and its calls to the registry.
//!
//! A positive verdict applies until a refresh contradicts it, so producers go on while the registry is down. A
//! negative verdict refuses only batches that arrived before its lookup began, so a schema can be used as soon as it
//! is registered.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};

use base::config::schema_validation::{SubjectNameStrategy, ValidationAction, ValidationRules};
use base::sync::Mutex;
use base::time::MonoTime;
use bytes::Bytes;
use wire::schema_id::{Part, SchemaId};

use super::NO_REGISTRY;
use super::registry::{BodyCheck, BodyVerdict, IdLookup, IdVerdict, SchemaRegistry, Unavailable};
use super::statistics::Statistics;

/// The age at which a positive verdict is looked up again, to notice a deleted version.
const REFRESH_MS: i64 = 30_000;
/// How long a negative verdict applies with the action `count`, which must not slow a live topic down.
const COUNTED_VERDICT_MS: i64 = 1_000;
/// How long a failed call is a problem of the broker's health, if no other call follows.
const PROBLEM_MS: i64 = 60_000;
/// The maximum number of a topic's calls to the registry in flight. Further calls wait.
pub(super) const CALLS_IN_FLIGHT_MAX: usize = 64;
/// Ids without a positive verdict are dropped from the cache after this many lookups. The other ids are bounded by
/// what the registry has.
const LOOKUPS_PER_SWEEP: u64 = 1_024;

/// A topic with schema validation.
pub(crate) struct CheckedTopic {
    pub(super) name: Arc<str>,
    pub(super) rules: ValidationRules,
    pub(super) statistics: Arc<Mutex<Statistics>>,
    registry: Arc<OnceLock<Arc<dyn SchemaRegistry>>>,
    state: Mutex<State>,
}

/// Numbers a topic's lookups in the order in which they began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LookupNumber(u64);

/// A schema id in a key or in a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct UsedId {
    pub(super) part: Part,
    pub(super) id: SchemaId,
}

/// Where the result of a body check arrives.
pub(super) type BodyResult = Arc<Mutex<Option<Result<BodyVerdict, Unavailable>>>>;

#[derive(Default)]
struct State {
    ids: BTreeMap<UsedId, CachedId>,
    next_lookup: LookupNumber,
    calls_in_flight: usize,
    /// The connections to wake when the next call completes.
    waiters: Vec<Waker>,
    /// The start and the cause of the last call, if it failed.
    failure: Option<(MonoTime, Unavailable)>,
}

#[derive(Default)]
struct CachedId {
    /// The last verdict, if it lets any record pass.
    positive: Option<IdVerdict>,
    last_lookup: Option<CompletedLookup>,
    is_in_flight: bool,
}

struct CompletedLookup {
    number: LookupNumber,
    started: MonoTime,
    result: Result<IdVerdict, Unavailable>,
}

impl CheckedTopic {
    pub(crate) fn new(
        name: Arc<str>,
        rules: ValidationRules,
        registry: Arc<OnceLock<Arc<dyn SchemaRegistry>>>,
    ) -> Self {
        Self { name, rules, statistics: Arc::default(), registry, state: Mutex::default() }
    }

    /// Returns the same topic with other rules, to which the cached verdicts may not apply.
    pub(super) fn with_rules(&self, rules: ValidationRules) -> Self {
        Self {
            statistics: self.statistics.clone(),
            ..Self::new(self.name.clone(), rules, self.registry.clone())
        }
    }

    /// Returns the value of [`base::config::schema_validation::REPORT`].
    pub(crate) fn report(&self, now: MonoTime) -> String {
        let problem = self.problem(now);
        let report = self.statistics.lock().report(problem.as_deref());
        serde_json::to_string(&report).expect("a report has no map")
    }

    /// Returns why the registry gives no verdicts.
    pub(super) fn problem(&self, now: MonoTime) -> Option<String> {
        if let Err(Unavailable(cause)) = self.registry() {
            return Some(cause);
        }
        let (started, Unavailable(cause)) = self.state.lock().failure.clone()?;
        (now < started.plus_ms(PROBLEM_MS)).then_some(cause)
    }

    pub(super) fn strategy(&self, part: Part) -> Option<SubjectNameStrategy> {
        match part {
            Part::Key => self.rules.key,
            Part::Value => self.rules.value,
        }
    }

    pub(super) fn next_lookup(&self) -> LookupNumber {
        self.state.lock().next_lookup
    }

    /// Returns the cached verdict that lets records pass, and refreshes an old one in the background.
    pub(super) fn positive_verdict(self: &Arc<Self>, used: UsedId, now: MonoTime) -> Option<IdVerdict> {
        let state = self.state.lock();
        let cached = state.ids.get(&used)?;
        let verdict = cached.positive.clone()?;
        let is_old = cached.last_lookup.as_ref().is_some_and(|last| last.started.plus_ms(REFRESH_MS) <= now);
        drop(state);
        if is_old {
            self.start_lookup(used, now);
        }
        Some(verdict)
    }

    /// Returns the result of a lookup whose number is at least `since`, and starts one if there is none.
    pub(super) fn poll_lookup(
        self: &Arc<Self>,
        used: UsedId,
        since: LookupNumber,
        waker: &Waker,
        now: MonoTime,
    ) -> Poll<Result<IdVerdict, Unavailable>> {
        self.registry()?;
        let mut state = self.state.lock();
        if let Some(last) = state.ids.get(&used).and_then(|cached| cached.last_lookup.as_ref()) {
            let is_positive = last.result == Ok(IdVerdict::Registered);
            let is_recent = self.rules.action == ValidationAction::Count
                && now < last.started.plus_ms(COUNTED_VERDICT_MS);
            if last.number >= since || is_positive || is_recent {
                return Poll::Ready(last.result.clone());
            }
        }

        let outage = self.outage_to_skip(&state);
        if outage.is_none() {
            state.add_waiter(waker);
        }
        drop(state);
        self.start_lookup(used, now);
        outage.map_or(Poll::Pending, |cause| Poll::Ready(Err(cause)))
    }

    /// Sends a batch to the registry, as soon as there is room for another call. The arrival of the result wakes
    /// `waker`.
    pub(super) fn poll_start_body_check(
        self: &Arc<Self>,
        batch: &Bytes,
        waker: &Waker,
        now: MonoTime,
    ) -> Poll<Result<BodyResult, Unavailable>> {
        let registry = self.registry()?;
        let mut state = self.state.lock();

        // `outage` is the last call's failure, but only on a topic that merely counts invalid records, and so need not
        // wait for the registry.
        let outage = self.outage_to_skip(&state);

        // During an outage, one call at a time finds out whether it has ended.
        if let Some(cause) = &outage
            && state.calls_in_flight > 0
        {
            return Poll::Ready(Err(cause.clone()));
        }

        if state.calls_in_flight >= CALLS_IN_FLIGHT_MAX {
            state.add_waiter(waker);
            return Poll::Pending;
        }
        state.calls_in_flight += 1;
        drop(state);

        let destination = BodyResult::default();
        let done = {
            let topic = self.clone();
            let destination = destination.clone();
            let waker = waker.clone();
            move |result: Result<BodyVerdict, Unavailable>| {
                let waiters = topic.state.lock().end_call(now, result.as_ref().err());
                *destination.lock() = Some(result);
                waiters.into_iter().chain([waker]).for_each(Waker::wake);
            }
        };

        let check = BodyCheck {
            topic: self.name.clone(),
            key: self.rules.key,
            value: self.rules.value,
            batch: batch.clone(),
        };
        registry.check_bodies(check, Box::new(done));

        // During an outage the batch does not wait for this call, which only probes the registry.
        Poll::Ready(outage.map_or(Ok(destination), Err))
    }

    fn registry(&self) -> Result<&Arc<dyn SchemaRegistry>, Unavailable> {
        self.registry.get().ok_or_else(|| Unavailable(NO_REGISTRY.to_owned()))
    }

    /// Returns the failure of the last call, if the topic need not wait for the registry because of it. That holds for
    /// a topic that only counts invalid records.
    fn outage_to_skip(&self, state: &State) -> Option<Unavailable> {
        let (_, cause) = state.failure.as_ref()?;
        (self.rules.action == ValidationAction::Count).then(|| cause.clone())
    }

    /// Starts the lookup of an id. Does nothing if the id is being looked up, or if there is no room for another call.
    fn start_lookup(self: &Arc<Self>, used: UsedId, now: MonoTime) {
        let Some(registry) = self.registry.get() else { return };
        let Some(number) = self.state.lock().begin_lookup(used) else { return };
        let strategy = self.strategy(used.part).expect("only the ids of checked parts are read");
        let topic = self.clone();
        let done = move |result| {
            let waiters =
                topic.state.lock().end_lookup(used, CompletedLookup { number, started: now, result });
            waiters.into_iter().for_each(Waker::wake);
        };
        registry.look_up(
            IdLookup { topic: self.name.clone(), part: used.part, strategy, id: used.id },
            Box::new(done),
        );
    }
}

impl State {
    fn add_waiter(&mut self, waker: &Waker) {
        if !self.waiters.iter().any(|waiter| waiter.will_wake(waker)) {
            self.waiters.push(waker.clone());
        }
    }

    fn begin_lookup(&mut self, used: UsedId) -> Option<LookupNumber> {
        let is_in_flight = self.ids.get(&used).is_some_and(|cached| cached.is_in_flight);
        if is_in_flight || self.calls_in_flight >= CALLS_IN_FLIGHT_MAX {
            return None;
        }

        let number = self.next_lookup;
        if number.0.is_multiple_of(LOOKUPS_PER_SWEEP) {
            self.ids.retain(|_, cached| cached.is_in_flight || cached.positive.is_some());
        }
        self.ids.entry(used).or_default().is_in_flight = true;
        self.next_lookup.0 += 1;
        self.calls_in_flight += 1;
        Some(number)
    }

    /// Stores the result of a lookup. Returns the connections to wake.
    fn end_lookup(&mut self, used: UsedId, lookup: CompletedLookup) -> Vec<Waker> {
        let waiters = self.end_call(lookup.started, lookup.result.as_ref().err());
        let cached = self.ids.get_mut(&used).expect("an id stays cached during its lookup");
        assert!(cached.is_in_flight, "an id has one lookup at a time");
        cached.is_in_flight = false;
        match &lookup.result {
            Ok(IdVerdict::NotRegistered(_)) => cached.positive = None,
            Ok(verdict) => cached.positive = Some(verdict.clone()),
            Err(_) => {}
        }
        cached.last_lookup = Some(lookup);
        waiters
    }

    /// Notes the end of a call to the registry. Returns the connections to wake.
    fn end_call(&mut self, started: MonoTime, failure: Option<&Unavailable>) -> Vec<Waker> {
        self.calls_in_flight -= 1;
        self.failure = failure.map(|cause| (started, cause.clone()));
        std::mem::take(&mut self.waiters)
    }
}

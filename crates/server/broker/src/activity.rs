//! What each client and topic has done on this broker in the last seconds, for `ottla top`.
//!
//! A connection adds to the counters of its client. [`Activity::tick`] samples all totals at intervals, and a rate is
//! the growth since the older of the last two samples.
//!
//! Invariant: the table has at most [`ROWS_MAX`] rows, and one more, however many clients appear. Clients that get no
//! row of their own are counted under [`OTHERS`] (see the test `a_flood_of_client_ids_hides_no_other_client`).

mod connection;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use base::ids::TopicId;
use base::sync::Mutex;
use base::time::MonoTime;
use protocol::messages::describe_cluster_response::{ActiveClient, ActiveTopic};

use crate::metrics::{Metrics, Traffic};
pub(crate) use connection::ConnectionActivity;

const INTERVAL_MS: i64 = 5_000;
/// The maximum number of rows in the table at which a new client id still gets a row of its own.
const CLIENTS_MAX: usize = 8_000;
/// The maximum number of client ids with their own row for one user and address.
const CLIENTS_PER_ORIGIN_MAX: usize = 1_000;
const ROWS_MAX: usize = 10_000;
/// A client with no connection and at most this many requests is short-lived, and gives up its row to a new client.
const SHORT_LIVED_REQUESTS_MAX: u64 = 10;
/// A response has this many of the busiest rows by each measure.
const REPORTED_MAX: usize = 500;
const NAME_BYTES_MAX: usize = 128;
/// The name of a row that stands for several client ids or users.
const OTHERS: &str = "*";
/// The prefixes of the client ids that libraries generate with a counter. The number is dropped, because an
/// application that leaks clients would otherwise appear as many clients that do little.
const NUMBERED_PREFIXES: [&str; 5] =
    ["producer-", "consumer-", "adminclient-", "kafka-python-producer-", "aiokafka-producer-"];

/// What is counted for a client.
#[derive(Clone, Copy)]
pub(crate) enum Measure {
    BytesIn,
    BytesOut,
    Requests,
    Errors,
    ThrottleMs,
    ProducerIds,
}

const MEASURES: usize = Measure::ProducerIds as usize + 1;
const TOPIC_MEASURES: usize = 5;

/// The totals of one client. Each of its connections holds a reference.
#[derive(Default)]
struct Counters([AtomicU64; MEASURES]);

/// The recent activity on one broker.
#[derive(Default)]
pub struct Activity(Mutex<Table>);

/// A client that a quota has slowed down.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ThrottledClient {
    /// The name of the client's principal.
    pub user: String,
    /// The client id.
    pub client_id: String,
    /// The address from which the client connects.
    pub address: IpAddr,
    /// For how long the client's connections have been muted since it became active.
    pub throttle_ms: u64,
}

#[derive(Default)]
struct Table {
    origins: BTreeMap<Origin, OriginRows>,
    row_count: usize,
    topics: BTreeMap<TopicId, Samples<TOPIC_MEASURES>>,
    older_at: MonoTime,
    newer_at: MonoTime,
}

/// The user and the address that a client connects with.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Origin {
    user: String,
    address: IpAddr,
}

#[derive(Default)]
struct OriginRows {
    by_client_id: BTreeMap<String, Row>,
    /// Whether the last merge of short-lived clients freed few rows. No merge is then tried until the next interval.
    is_crowded: bool,
}

#[derive(Default)]
struct Row {
    counters: Arc<Counters>,
    library: String,
    samples: Samples<MEASURES>,
}

/// The totals at the last two ticks.
struct Samples<const N: usize> {
    older: [u64; N],
    newer: [u64; N],
}

impl<const N: usize> Default for Samples<N> {
    fn default() -> Self {
        Self { older: [0; N], newer: [0; N] }
    }
}

impl<const N: usize> Samples<N> {
    fn push(&mut self, totals: [u64; N]) {
        self.older = std::mem::replace(&mut self.newer, totals);
    }

    /// Returns the growth per second since the older sample, or `None` if no total has grown.
    fn rates(&self, totals: [u64; N], seconds: f64) -> Option<[f64; N]> {
        let rate = |index: usize| totals[index].saturating_sub(self.older[index]) as f64 / seconds;
        (totals != self.older).then(|| std::array::from_fn(rate))
    }
}

impl Counters {
    fn add(&self, measure: Measure, amount: u64) {
        self.0[measure as usize].fetch_add(amount, Relaxed);
    }

    fn totals(&self) -> [u64; MEASURES] {
        self.0.each_ref().map(|total| total.load(Relaxed))
    }
}

impl Row {
    fn connections(&self) -> usize {
        Arc::strong_count(&self.counters) - 1
    }

    fn absorb(&mut self, other: &Self) {
        for (index, total) in other.counters.totals().into_iter().enumerate() {
            self.counters.0[index].fetch_add(total, Relaxed);
            self.samples.older[index] += other.samples.older[index];
            self.samples.newer[index] += other.samples.newer[index];
        }
        self.library.clone_from(&other.library);
    }
}

impl OriginRows {
    /// Moves the counts of short-lived clients into the row of [`OTHERS`], which frees their rows.
    fn merge_short_lived_clients(&mut self) {
        let is_short_lived = |client_id: &String, row: &mut Row| {
            let requests = row.counters.totals()[Measure::Requests as usize];
            client_id != OTHERS && row.connections() == 0 && requests <= SHORT_LIVED_REQUESTS_MAX
        };
        let short_lived = Vec::from_iter(self.by_client_id.extract_if(.., is_short_lived));
        self.is_crowded = short_lived.len() < CLIENTS_PER_ORIGIN_MAX / 10;
        for (_, row) in &short_lived {
            self.by_client_id.entry(OTHERS.to_owned()).or_default().absorb(row);
        }
    }
}

impl Table {
    /// Returns the row of a client, or a shared [`OTHERS`] row if there is no room for it.
    fn row(&mut self, mut origin: Origin, mut client_id: String) -> &mut Row {
        let has_row = |table: &Self, origin: &Origin, client_id: &str| {
            table.origins.get(origin).is_some_and(|rows| rows.by_client_id.contains_key(client_id))
        };

        if !has_row(self, &origin, &client_id) && !self.make_room(&origin) {
            OTHERS.clone_into(&mut client_id);
            if !has_row(self, &origin, OTHERS) && self.row_count >= ROWS_MAX {
                origin = Origin { user: OTHERS.to_owned(), address: Ipv4Addr::UNSPECIFIED.into() };
            }
        }

        self.row_count += usize::from(!has_row(self, &origin, &client_id));
        assert!(self.row_count <= ROWS_MAX + 1, "the table is bounded");
        self.origins.entry(origin).or_default().by_client_id.entry(client_id).or_default()
    }

    /// Returns whether another client id of this origin can have a row.
    fn make_room(&mut self, origin: &Origin) -> bool {
        let Some(rows) = self.origins.get_mut(origin) else { return self.row_count < CLIENTS_MAX };
        if rows.by_client_id.len() >= CLIENTS_PER_ORIGIN_MAX && !rows.is_crowded {
            self.row_count -= rows.by_client_id.len();
            rows.merge_short_lived_clients();
            self.row_count += rows.by_client_id.len();
        }
        rows.by_client_id.len() < CLIENTS_PER_ORIGIN_MAX && self.row_count < CLIENTS_MAX
    }

    fn rows(&self) -> impl Iterator<Item = (&Origin, &String, &Row)> {
        self.origins.iter().flat_map(|(origin, rows)| {
            rows.by_client_id.iter().map(move |(client_id, row)| (origin, client_id, row))
        })
    }

    fn seconds(&self, now: MonoTime) -> f64 {
        now.since(self.older_at).as_secs_f64().max(1.0)
    }
}

impl Activity {
    /// Returns the counters of a client. The client counts as having one more connection until they are dropped.
    fn attach(&self, user: &str, address: IpAddr, client_id: &str, library: &str) -> Arc<Counters> {
        let origin = Origin { user: shortened(user).to_owned(), address: address.to_canonical() };
        let client_id = without_number(shortened(client_id));
        let mut table = self.0.lock();
        let row = table.row(origin, client_id);
        if !library.is_empty() {
            shortened(library).clone_into(&mut row.library);
        }
        row.counters.clone()
    }

    /// Ends the current interval if that is due, and forgets the clients that have left.
    pub(crate) fn tick(&self, metrics: &Metrics, now: MonoTime) {
        let mut table = self.0.lock();
        if now < table.newer_at.plus_ms(INTERVAL_MS) {
            return;
        }
        table.older_at = std::mem::replace(&mut table.newer_at, now);

        table.origins.retain(|_, rows| {
            rows.is_crowded = false;
            rows.by_client_id.retain(|_, row| {
                let is_connected = row.connections() > 0;
                row.samples.push(row.counters.totals());
                is_connected || row.samples.older != row.samples.newer
            });
            !rows.by_client_id.is_empty()
        });
        table.row_count = table.rows().count();

        let mut before = std::mem::take(&mut table.topics);
        for (id, traffic) in metrics.traffic() {
            let mut samples = before.remove(&id).unwrap_or_default();
            samples.push(totals_of(&traffic));
            table.topics.insert(id, samples);
        }
    }

    /// Returns the busiest clients by each measure.
    pub(crate) fn clients(&self, now: MonoTime) -> Vec<ActiveClient> {
        let table = self.0.lock();
        let describe = |(origin, client_id, row): (&Origin, &String, &Row)| {
            let rates = row.samples.rates(row.counters.totals(), table.seconds(now));

            // A client without recent activity has no rates. It is listed with rates of zero while it is connected.
            let rates = rates.or((row.connections() > 0).then(Default::default))?;
            let [bytes_in, bytes_out, requests, errors, throttle_ms, producer_ids] = rates;
            Some(ActiveClient {
                user: origin.user.clone(),
                client_id: client_id.clone(),
                address: origin.address.to_string(),
                library: row.library.clone(),
                connections: row.connections() as i32,
                bytes_in,
                bytes_out,
                requests,
                errors,
                throttle_ms,
                producer_ids,
            })
        };

        let clients = table.rows().filter_map(describe).collect();
        drop(table);
        busiest(clients, |client: &ActiveClient| {
            let connections = client.connections.into();
            [
                client.bytes_in,
                client.bytes_out,
                client.requests,
                client.errors,
                client.throttle_ms,
                client.producer_ids,
                connections,
            ]
        })
    }

    /// Returns the busiest of the topics for which `name_of` returns a name.
    pub(crate) fn topics(
        &self,
        metrics: &Metrics,
        name_of: impl Fn(TopicId) -> Option<String>,
        now: MonoTime,
    ) -> Vec<ActiveTopic> {
        let traffic = metrics.traffic();
        let table = self.0.lock();
        let rates_of = |(id, traffic): (TopicId, Arc<Traffic>)| {
            let samples = table.topics.get(&id);
            Some((id, samples.unwrap_or(&Samples::default()).rates(totals_of(&traffic), table.seconds(now))?))
        };
        let rates = Vec::from_iter(traffic.into_iter().filter_map(rates_of));
        drop(table);

        let topics =
            rates.into_iter().filter_map(|(id, [bytes_in, bytes_out, records_in, requests, errors])| {
                Some(ActiveTopic { name: name_of(id)?, bytes_in, bytes_out, records_in, requests, errors })
            });
        busiest(topics.collect(), |topic: &ActiveTopic| {
            [topic.bytes_in, topic.bytes_out, topic.records_in, topic.requests, topic.errors]
        })
    }

    /// Returns the active clients that were throttled.
    pub fn throttled_clients(&self) -> Vec<ThrottledClient> {
        let table = self.0.lock();
        let throttled = table.rows().filter_map(|(origin, client_id, row)| {
            let throttle_ms = row.counters.totals()[Measure::ThrottleMs as usize];
            (throttle_ms > 0).then(|| ThrottledClient {
                user: origin.user.clone(),
                client_id: client_id.clone(),
                address: origin.address,
                throttle_ms,
            })
        });
        throttled.collect()
    }
}

fn totals_of(traffic: &Traffic) -> [u64; TOPIC_MEASURES] {
    let refused = traffic.batches_refused.load(Relaxed);
    let requests = traffic.batches_in.load(Relaxed) + refused + traffic.fetches.load(Relaxed);
    let records_in = traffic.records_in.load(Relaxed);
    [traffic.bytes_in.load(Relaxed), traffic.bytes_out.load(Relaxed), records_in, requests, refused]
}

/// Keeps the rows that are among the first [`REPORTED_MAX`] by any measure.
fn busiest<T, const N: usize>(rows: Vec<T>, measures: impl Fn(&T) -> [f64; N]) -> Vec<T> {
    let mut values = Vec::from_iter(rows.iter().map(measures).enumerate());
    let mut kept = BTreeSet::<usize>::new();
    for measure in 0..N {
        values.sort_by(|(_, left), (_, right)| right[measure].total_cmp(&left[measure]));
        kept.extend(values.iter().take(REPORTED_MAX).map(|(index, _)| index));
    }
    rows.into_iter().enumerate().filter(|(index, _)| kept.contains(index)).map(|(_, row)| row).collect()
}

fn shortened(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
}

/// Turns `producer-17` into `producer-*`.
fn without_number(client_id: &str) -> String {
    let stem = client_id.trim_end_matches(|letter: char| letter.is_ascii_digit());
    let is_default = NUMBERED_PREFIXES.iter().any(|prefix| stem.starts_with(prefix));
    if is_default && stem.ends_with('-') && stem.len() < client_id.len() {
        format!("{stem}{OTHERS}")
    } else {
        client_id.to_owned()
    }
}

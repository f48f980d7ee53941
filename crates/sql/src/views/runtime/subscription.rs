//! SUBSCRIBE: the rows of a materialized view or a table, and then its changes.
//!
//! A subscriber is one more consumer of the topic, so it cannot slow the view. Each keeps its own copy of the rows, to
//! retract them.
//!
//! Invariant: the sum of the changes so far is the view's content at some offset of its topic.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::ConsumerRecord;
use standard_sql::Batch;
use standard_sql::views::json;
use tokio::sync::{mpsc, watch};

use super::latest_rows::LatestRows;
use crate::clock_and_random::{bits, now};
use crate::data::schema::{Column, Role};
use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::error::Error;
use crate::ksql::runtime::pull_query::{internal_error, spawn_query_thread};
use crate::server::permissions::Rejection;
use crate::server::push_query_registry::PushQuery;
use crate::server::results::{Found, Results, WAITING};
use crate::server::session::Session;
use crate::server::standard_request::StandardRequest;
use crate::server::topic_scan::{Ranges, TopicScan};
use crate::server::{Server, bounded_queue};
use crate::settings::limits::SUBSCRIBER_TIMEOUT;
use crate::views::View;
use crate::views::statement::Subscribe;

type Result<T> = std::result::Result<T, Rejection>;

/// The columns that precede the view's own. The names are those that Materialize's clients expect.
const CHANGE_COLUMNS: [&str; 2] = ["mz_timestamp", "mz_diff"];
const BIGINT_OID: u32 = 20;
/// How often a subscription checks that its view still runs.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

fn ended(code: &'static str, message: String) -> Rejection {
    Rejection::Coded(code, Error::statement(message))
}

/// Adds a row, or retracts it.
struct Change {
    timestamp: i64,
    diff: i64,
    row: Vec<Value>,
}

struct Subscription {
    server: Server,
    session: Session,
    view: Arc<View>,
    scan: TopicScan,
    /// The current row of each key, or `None` if rows are only appended.
    latest: Option<LatestRows>,
    /// The timestamp of the last change, which grows with each commit.
    timestamp: i64,
    /// The offset and the timestamp of the last record.
    last_record: Option<(i64, i64)>,
    /// The PostgreSQL types of the view's columns.
    type_ids: Vec<u32>,
    convert: fn(&mut Value, u32),
    sender: mpsc::Sender<crate::Result<Found>>,
    timeout: Duration,
}

impl Server {
    /// Starts SUBSCRIBE on a thread of its own, or only returns its columns if the request is not to be run. With a
    /// snapshot, the current rows come before the changes.
    pub(crate) async fn subscribe(&self, request: StandardRequest<'_>, session: &Session) -> Result<Results> {
        let Subscribe { name, has_snapshot } = Subscribe::parse(request.sql)?;
        let quoted = |name: &str| format!("\"{}\"", name.replace('"', "\"\""));
        let query = format!("SELECT * FROM {}.{}", quoted(&name.schema), quoted(&name.name));

        // Planning a query of the view, without running it (`false`), authorizes the subscription and finds the column
        // types.
        let mut results = self.select(request.of_query(&query, false), session).await?;
        let views = session.views(&self.views())?;
        let view =
            views.named(&name).filter(|view| view.own_topic().is_some() && session.sees_view(view, &views));
        let view = view.ok_or_else(|| ended("0A000", Subscribe::ONLY_STORED_ROWS.to_owned()))?.clone();

        // The query was planned before the view was looked up here, so the view may have been replaced in between.
        let type_ids = results.type_ids.take().expect("standard SQL has them");
        if type_ids.len() != view.columns.len() {
            return Err(ended("40001", format!("another session has just replaced {name}")));
        }

        let change_columns = CHANGE_COLUMNS.map(|name| Column {
            name: name.to_owned(),
            kind: SqlType::Bigint,
            role: Role::Value,
        });
        results.schema.0.splice(..0, change_columns);
        results.type_ids = Some([&[BIGINT_OID; CHANGE_COLUMNS.len()], &type_ids[..]].concat());
        results.is_endless = true;
        if !request.is_run {
            return Ok(results);
        }

        let tenant = self.0.tenants.of_session(session).await;
        let slot = tenant.slot().await?;

        // An exact scan fails if records are deleted before it reads them, so that the subscriber misses no change
        // unnoticed.
        let scan = TopicScan::connect_exact(self, &tenant.quotas).await?;
        let ranges = self.snapshot_ranges(&view, &scan, session, &mut results.notes).await?;

        // A session can lower the timeout, but not raise it.
        let own_timeout = self.engine(session).properties.limit(SUBSCRIBER_TIMEOUT);
        let timeout = self.read(|state| state.engine.properties.limit(SUBSCRIBER_TIMEOUT)).min(own_timeout);

        let (sender, rows) = mpsc::channel(WAITING);
        let subscription = Subscription {
            server: self.clone(),
            session: Session { definitions: Vec::new(), ..session.clone() },
            view,
            scan,
            latest: None,
            timestamp: now(),
            last_record: None,
            type_ids,
            convert: request.convert,
            sender,
            timeout: Duration::from_millis(timeout),
        };

        let (stop, stopped) = watch::channel(false);
        results.rows = rows;
        results.sqlstate = Arc::default();
        let sqlstate = results.sqlstate.clone();
        let runtime = tokio::runtime::Handle::current();
        results.id = format!("subscription_{}", bits() >> 1);
        let owner = session.user.as_ref().map(|user| user.principal.clone());
        let shown = PushQuery {
            id: results.id.clone(),
            sql: request.sql.to_owned(),
            owner,
            problems: results.problems.clone(),
        };
        self.0.clients.add(shown, stop);

        let (server, id) = (self.clone(), results.id.clone());
        spawn_query_thread(move || {
            let _slot = slot;
            subscription.run(&runtime, ranges, has_snapshot, stopped, &sqlstate);
            server.0.clients.remove(&id);
        })?;
        Ok(results)
    }

    /// Returns the offsets of the records that hold the rows that a query would find now.
    async fn snapshot_ranges(
        &self,
        view: &Arc<View>,
        scan: &TopicScan,
        session: &Session,
        warnings: &mut Vec<String>,
    ) -> Result<Ranges> {
        if view.table().is_some() {
            self.check_has_topic(view)?;
        }
        warnings.extend(self.wait_for_written_rows(view, session).await?);
        let readable = self.check_readable(view.id, session).await?;
        warnings.extend(readable.warnings);
        let mut ranges = scan.ranges(&view.topic(), &(0..=i64::MAX), 0).await?;
        if let Some(range) = ranges.values_mut().next() {
            range.end = range.end.max(readable.output_end);
        }
        Ok(ranges)
    }
}

impl Subscription {
    /// Blocks until the client leaves, or the subscription ends with an error, whose code is then put in `sqlstate`.
    /// `ranges` are the offsets of the current rows, which are sent first if `has_snapshot` is set.
    fn run(
        mut self,
        runtime: &tokio::runtime::Handle,
        ranges: Ranges,
        has_snapshot: bool,
        mut stopped: watch::Receiver<bool>,
        sqlstate: &OnceLock<&'static str>,
    ) {
        // An error must reach even a client that has stopped reading.
        let Ok(for_error) = self.sender.clone().try_reserve_owned() else { return };
        let client = self.sender.clone();
        let follow = async {
            tokio::select! {
                () = client.closed() => Ok(()),
                _ = stopped.wait_for(|is_stopped| *is_stopped) => Err(ended("57014", "The subscription was terminated.".to_owned())),
                outcome = self.follow(ranges, has_snapshot) => outcome,
            }
        };

        let outcome = catch_unwind(AssertUnwindSafe(|| runtime.block_on(follow)));

        // The subscription is dropped within the runtime's context, because its consumer closes on the runtime.
        let _context = runtime.enter();
        drop(self);
        if let Err(rejection) = outcome.unwrap_or_else(|_| Err(internal_error().into())) {
            if let Rejection::Coded(code, _) = &rejection {
                sqlstate.get_or_init(|| code);
            }
            for_error.send(Err(rejection.into_error()));
        }
    }

    /// Reads the current rows from the offsets in `ranges`, and sends them if `has_snapshot` is set. Then sends the
    /// changes after those offsets, and returns only with an error.
    async fn follow(&mut self, ranges: Ranges, has_snapshot: bool) -> Result<()> {
        if !self.view.only_appends() {
            self.latest = Some(LatestRows::create(&self.server.0.tables.spill_directory())?);
        }
        // The current rows are needed even without a snapshot, because a change retracts the old row.
        if has_snapshot || self.latest.is_some() {
            self.load(ranges.clone()).await?;
        }
        if has_snapshot {
            self.send_latest_rows().await?;
        }

        self.scan
            .add(ranges.into_iter().map(|(partition, range)| (partition, range.end..i64::MAX)).collect())?;
        let mut checked_at = Instant::now();
        loop {
            // A dropped view is reported in preference to the poll's error, since its topic is deleted too.
            let polled = self.scan.poll().await;
            if self.server.views().get(self.view.id).is_err() {
                return Err(ended("42P01", format!("{} was dropped.", self.view.name)));
            }
            let mut changes = Vec::new();
            for record in polled?.unwrap_or_default() {
                self.apply(&record, &mut changes)?;
            }
            self.send(changes).await?;
            if checked_at.elapsed() > CHECK_INTERVAL {
                checked_at = Instant::now();
                self.check_view().await?;
            }
        }
    }

    /// Fails as a query of the view would, rather than fall silent. An outage of the cluster only delays the changes.
    async fn check_view(&mut self) -> Result<()> {
        match self.server.check_readable(self.view.id, &self.session).await {
            Err(rejection @ Rejection::Coded(..)) => Err(rejection),
            _ => Ok(()),
        }
    }

    /// Reads the records of the snapshot. Rows that cannot change are sent at once.
    async fn load(&mut self, ranges: Ranges) -> Result<()> {
        self.scan.add(ranges)?;
        while let Some(records) = self.scan.next().await? {
            let Some(latest) = &mut self.latest else {
                self.send_snapshot(records.into_iter().filter_map(|record| record.value).collect()).await?;
                continue;
            };
            for record in records {
                if let Some(key) = &record.key {
                    latest.put(key, record.value.as_deref())?;
                }
            }
        }
        Ok(())
    }

    async fn send_latest_rows(&mut self) -> Result<()> {
        let mut last_key: Option<Bytes> = None;
        while let Some(latest) = &self.latest {
            let page = latest.page(last_key.as_deref())?;
            let Some((key, _)) = page.last() else { break };
            last_key = Some(key.clone());
            self.send_snapshot(page.into_iter().map(|(_, value)| value).collect()).await?;
        }
        Ok(())
    }

    async fn send_snapshot(&mut self, values: Vec<Bytes>) -> Result<()> {
        let change =
            |value: &Bytes| Ok(Change { timestamp: self.timestamp, diff: 1, row: self.decode(value)? });
        let changes = values.iter().map(change).collect::<Result<_>>()?;
        self.send(changes).await
    }

    fn decode(&self, value: &[u8]) -> Result<Vec<Value>> {
        let misfit =
            || format!("A record of {} does not have the columns of {}.", self.view.topic(), self.view.name);
        json::read_object(value, &self.view.columns).ok_or_else(|| ended("22000", misfit()))
    }

    /// Appends the changes that a record makes: the retraction of its key's old row, and the addition of the new row.
    fn apply(&mut self, record: &ConsumerRecord, changes: &mut Vec<Change>) -> Result<()> {
        // A new commit shows as the gap that a transaction's marker leaves. Other producers of a table may write no
        // markers, so a new timestamp counts there too.
        let is_same_commit = self.last_record.is_some_and(|(offset, timestamp)| {
            record.offset.0 == offset + 1 && (self.view.table().is_none() || record.timestamp == timestamp)
        });
        self.last_record = Some((record.offset.0, record.timestamp));
        if !is_same_commit {
            self.timestamp = record.timestamp.max(self.timestamp.saturating_add(1));
        }

        // `latest` holds the current row of each key, and is `None` if rows are only appended. Otherwise a record
        // without a key is ignored.
        let old = match (&mut self.latest, &record.key) {
            (None, _) => None,
            (Some(_), None) => return Ok(()),
            (Some(latest), Some(key)) => {
                let old = latest.get(key)?;
                latest.put(key, record.value.as_deref())?;
                old
            }
        };

        let old = old.map(|value| self.decode(&value)).transpose()?;
        let new = record.value.as_ref().map(|value| self.decode(value)).transpose()?;
        if old != new {
            let change = |(row, diff): (Option<Vec<Value>>, i64)| {
                Some(Change { timestamp: self.timestamp, diff, row: row? })
            };
            changes.extend([(old, -1), (new, 1)].into_iter().filter_map(change));
        }
        Ok(())
    }

    /// Sends each change as a row that starts with its timestamp and its diff, which is 1 for an added row and -1 for
    /// a retracted one. Fails if the client does not read in time.
    async fn send(&mut self, changes: Vec<Change>) -> Result<()> {
        if changes.is_empty() {
            return Ok(());
        }

        let (heads, rows): (Vec<_>, Vec<_>) =
            changes.into_iter().map(|change| ([change.timestamp, change.diff], change.row)).unzip();

        // The rows pass through a batch, which gives their values the form that a query of the view returns.
        let rows = Vec::from_iter(Batch::of_view(&self.view.columns, &rows)?.rows()?);
        for (head, mut row) in heads.into_iter().zip(rows) {
            for (value, oid) in row.iter_mut().zip(&self.type_ids) {
                (self.convert)(value, *oid);
            }

            let found =
                Found { values: head.map(Value::Bigint).into_iter().chain(row).collect(), is_gone: false };
            let size = found.size();
            if tokio::time::timeout(self.timeout, bounded_queue::send(&self.sender, Ok(found), size))
                .await
                .is_err()
            {
                let message = format!(
                    "The subscription has ended, because its client read no row for {} ms ({}). Subscribe again for the current rows.",
                    self.timeout.as_millis(),
                    SUBSCRIBER_TIMEOUT.0
                );
                return Err(ended("57014", message));
            }
        }
        Ok(())
    }
}

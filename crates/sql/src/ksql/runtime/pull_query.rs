//! Pull queries. A lookup by key runs on the caller's task; anything else gets a thread, which blocks while its client is slow.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use base::sync::Mutex;
use bytes::Bytes;
use security::quota::QuotaType;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use crate::budget::Budget;
use crate::data::schema::Schema;
use crate::data::value::{Value, memory_size};
use crate::error::{Error, Result};
use crate::ksql::catalog::Source;
use crate::ksql::pull_executor::{self, Outcome, RawRecord, Reader, Resources, Spill, Storage};
use crate::ksql::pull_plan::{Node, Plan, Scan};
use crate::processing_errors::Problems;
use crate::server::results::{Found, Results, WAITING};
use crate::server::tenants::{QuerySlot, Tenant};
use crate::server::throttle::Quotas;
use crate::server::topic_scan::{Ranges, TopicScan, deleted, with_raw};
use crate::server::{Server, bounded_queue};
use crate::settings::{Properties, limits};
use crate::storage::sorted_runs::{Block, Cursor, Merge};
use crate::storage::table_shards::{PageRequest, SHARDS, key_prefix, shard_of};
use crate::storage::table_store::row;
use crate::syntax::statement::Kind;

/// A lookup of more keys gets a thread.
const INLINE_KEYS_MAX: usize = 64;
/// A lookup whose results have more bytes gets a thread.
const INLINE_BYTES_MAX: usize = 4 << 20;
/// A scan's pages grow from the first size to the second, so that a small LIMIT reads little.
const PAGE_BYTES: (usize, usize) = (4 << 10, 256 << 10);
/// The fewest records that are worth a thread.
const RECORDS_PER_THREAD: i64 = 50_000;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);
/// A query fails when its client has taken no row for so long.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(600);

/// Returns the request for all rows of one key, in all its windows.
fn lookup_request(source: &Source, key: &[Value]) -> PageRequest {
    let from = key_prefix(key);
    // A window takes 16 bytes after the key, so 17 bytes of 0xff sort after every window.
    let to = Some([&from[..], &[0xff; 17]].concat());
    PageRequest { table: source.id, shard: shard_of(&from), from, to, budget: PAGE_BYTES.1, offset_min: 0 }
}

fn visit_rows<C: Cursor>(
    mut cursor: C,
    page: impl Fn(&C) -> &Bytes,
    visit: &mut dyn FnMut(RawRecord<'_>) -> Outcome,
) -> Outcome {
    while let Some((_, stored)) = cursor.entry() {
        row::visit(page(&cursor), stored, visit)?;
        cursor.advance()?;
    }
    Ok(())
}

/// The pages of a lookup.
struct Fetched(Vec<Bytes>);

impl Storage for Fetched {
    fn open<'a>(&'a self, _: &'a Scan, _: usize) -> Result<Vec<Reader<'a>>> {
        Ok(vec![Box::new(|visit| {
            self.0.iter().try_for_each(|page| visit_rows(Block::new(page.clone())?, Block::bytes, visit))
        })])
    }
}

impl Server {
    /// Runs a pull query: inline if it is a small lookup, and on a thread otherwise. `properties` are those of the
    /// session.
    pub(crate) async fn pull(
        &self,
        plan: Plan,
        schema: Schema,
        properties: &Properties,
        tenant: Tenant,
    ) -> Result<Results> {
        let mut problems = Arc::<Problems>::default();

        // `is_lookup` holds for every query that reads no stream, even for the scan of a whole table. Only a small
        // lookup, of a few keys, can run inline.
        let is_lookup = !plan.reads_stream();
        if !is_lookup && !properties.is("ksql.query.pull.stream.enabled", true) {
            return Err(Error::statement(
                "Pull queries on streams are disabled: ksql.query.pull.stream.enabled is false. Add EMIT CHANGES.",
            ));
        }

        // This refuses the table of a query that has stopped for good, because it holds partial totals.
        plan.scans().iter().try_for_each(|scan| self.check_current(&scan.source))?;

        // `fetch_keys` returns rows only for a small lookup. Brief expressions only copy and compare a few values, so
        // a worker of the runtime may evaluate them.
        let inline = match self.fetch_keys(&plan).await? {
            Some(fetched) => {
                tenant.quotas.pace(QuotaType::Fetch, fetched.0.iter().map(Bytes::len).sum()).await;
                let is_brief =
                    crate::budget::is_brief(plan.nodes().into_iter().flat_map(|node| match node {
                        Node::Filter(_, expressions) | Node::Project(_, expressions) => &expressions[..],
                        _ => &[],
                    }));
                tenant
                    .evaluate(is_brief, || run_inline(&plan, &fetched, &problems, properties.row_budget()))
                    .await?
            }
            None => None,
        };

        let rows = match inline {
            Some(rows) => rows,
            None => {
                // An inline attempt may have counted problems, which the thread would count again.
                problems = Arc::default();
                self.run_on_thread(plan, properties, problems.clone(), tenant).await?
            }
        };

        let mut results = Results::new(self, schema, rows, problems);
        results.is_lookup = is_lookup;
        Ok(results)
    }

    /// Fails for the table of a query that has stopped for good, because that table holds partial totals.
    pub(crate) fn check_current(&self, source: &Source) -> Result<()> {
        if source.kind != Kind::Table || !source.is_filled_by_query {
            return Ok(());
        }
        let writer = self.read(|state| {
            state
                .engine
                .queries
                .values()
                .find(|query| query.sink.name == source.name)
                .map(|query| query.id.clone())
        });
        match writer.filter(|id| self.0.queries.health(id).is_stopped) {
            None => Ok(()),
            Some(id) => Err(Error::statement(format!(
                "{} is incomplete, because its query has stopped. EXPLAIN {id} shows why. To read it anyway, PAUSE {id}.",
                source.name
            ))),
        }
    }

    /// Returns the rows of a small lookup, and `None` for any other plan.
    async fn fetch_keys(&self, plan: &Plan) -> Result<Option<Fetched>> {
        let nodes = plan.nodes();
        let Some((Node::Scan(Scan { source, keys: Some(keys), .. }), above)) = nodes.split_last() else {
            return Ok(None);
        };
        if keys.len() > INLINE_KEYS_MAX
            || !above
                .iter()
                .all(|node| matches!(node, Node::Filter(..) | Node::Project(..) | Node::Limit { .. }))
        {
            return Ok(None);
        }

        let mut pages = Vec::new();
        for key in keys {
            let page = self.0.tables.page(source, &lookup_request(source, key)).await?;
            if page.next.is_some() {
                return Ok(None);
            }
            pages.push(page.rows);
        }
        Ok(Some(Fetched(pages)))
    }

    async fn topic_id(&self, Source { topic, name, .. }: &Source) -> Result<String> {
        let found = crate::server::topics::describe(&self.0.admin, topic).await?;
        found
            .map(|found| found.id.to_string())
            .ok_or_else(|| Error::server(format!("The topic '{topic}' of {name} does not exist.")))
    }

    /// Waits until the user and the server may run another query, and returns the memory, threads and disk space that
    /// the query may use. `properties` are those of the session.
    pub(crate) async fn admit(&self, tenant: &Tenant, properties: &Properties) -> Result<Admission> {
        let slot = tenant.slot().await?;
        let permit = tokio::time::timeout(QUEUE_TIMEOUT, self.0.pull_permits.clone().acquire_owned())
            .await
            .map_err(|_| {
            Error::server(format!(
                "Too many pull queries are running: try again, or raise {}.",
                limits::CONCURRENCY.0
            ))
        })?;

        // A session can lower a limit, but not raise it.
        let limit =
            |limit| self.read(|state| state.engine.properties.limit(limit)).min(properties.limit(limit));
        let own = limit(limits::MEMORY);

        // A loan from the memory that all queries share extends the server's limit: as far as possible if no limit is
        // set, and otherwise only up to the session's value.
        let wanted =
            properties.get(limits::MEMORY.0).map_or(u64::MAX, |_| properties.limit(limits::MEMORY) - own);
        let loan = self.0.shared_memory.lend(wanted);
        let memory = (own + loan.bytes) as usize;

        let threads = limit(limits::THREADS) as usize;
        let threads = threads.min(std::thread::available_parallelism().map_or(1, usize::from));
        Ok(Admission {
            memory,
            threads,
            spill_bytes: limit(limits::SPILL),
            _permits: (slot, permit.ok()),
            _loan: loan,
        })
    }

    /// Starts a plan on a thread of its own, once the query is admitted. Returns the receiver of its rows. Dropping
    /// the receiver cancels the query.
    async fn run_on_thread(
        &self,
        plan: Plan,
        properties: &Properties,
        problems: Arc<Problems>,
        tenant: Tenant,
    ) -> Result<mpsc::Receiver<Result<Found>>> {
        pull_executor::check_supported(&plan)?;
        let admission = self.admit(&tenant, properties).await?;
        let Admission { memory, threads, spill_bytes, .. } = admission;
        let spill = Spill::new(self.0.tables.spill_directory(), spill_bytes);

        let (sender, rows) = mpsc::channel(WAITING);
        // A slot is reserved for the error. It must reach even a client that has stopped reading, or that client would
        // take the rows that it has for the whole result.
        let for_error = sender.clone().try_reserve_owned().expect("the channel is empty");
        let cluster = Arc::new(Cluster::new(self, sender, tenant.quotas));
        for scan in plan.scans() {
            cluster.check_topic(&scan.source).await?;
        }

        let budget = properties.row_budget();
        let run = move || {
            let client = cluster.clone();
            let resources = Resources {
                storage: &*cluster,
                problems: &problems,
                is_canceled: Arc::new(move || client.sender.is_closed()),
                spill: &spill,
                memory,
                threads,
                budget,
            };
            let outcome = catch_unwind(AssertUnwindSafe(|| {
                pull_executor::execute(&plan, &resources, &|row| cluster.send(row.to_vec()))
            }));
            cluster.server.0.spilled_bytes.fetch_add(spill.used(), std::sync::atomic::Ordering::Relaxed);
            drop(admission);
            if let Err(error) = outcome.unwrap_or_else(|_| Err(internal_error())) {
                for_error.send(Err(error));
            }
        };
        spawn_query_thread(run).map(|()| rows)
    }
}

/// The limits of a query, which counts as running until this is dropped.
pub(crate) struct Admission {
    pub(crate) memory: usize,
    pub(crate) threads: usize,
    pub(crate) spill_bytes: u64,
    _permits: (QuerySlot, Option<OwnedSemaphorePermit>),
    _loan: crate::server::shared_memory::Loan,
}

/// The error of a query that has panicked.
pub(crate) fn internal_error() -> Error {
    Error::server("Internal error: see the server's log.")
}

pub(crate) fn spawn_query_thread(run: impl FnOnce() + Send + 'static) -> Result<()> {
    let thread =
        std::thread::Builder::new().name("sql-query".into()).stack_size(crate::STACK_BYTES).spawn(|| {
            service_runtime::panics::unwind_on_this_thread();
            run();
        });
    thread.map(drop).map_err(|error| Error::server(format!("cannot start a thread: {error}")))
}

/// Runs a lookup on the caller's task. Returns `None` if the results are too large to be collected.
fn run_inline(
    plan: &Plan,
    storage: &Fetched,
    problems: &Arc<Problems>,
    budget: Budget,
) -> Result<Option<mpsc::Receiver<Result<Found>>>> {
    let (found, spill) = (Mutex::new((Vec::new(), 0)), Spill::default());

    // An inline plan only filters, projects and limits. No operator keeps rows, so none needs memory.
    let resources = Resources {
        storage,
        problems,
        is_canceled: Arc::new(|| false),
        spill: &spill,
        memory: 0,
        threads: 1,
        budget,
    };

    pull_executor::execute(plan, &resources, &|row| {
        let (rows, size) = &mut *found.lock();
        rows.push(row.to_vec());
        *size += memory_size(row);
        if *size > INLINE_BYTES_MAX { Err(pull_executor::Stop::Done) } else { Ok(()) }
    })?;

    let (found, size) = found.into_inner();
    if size > INLINE_BYTES_MAX {
        return Ok(None);
    }

    // The channel has room for all rows, so no send fails.
    let (sender, rows) = mpsc::channel(found.len().max(1));
    for values in found {
        drop(sender.try_send(Ok(Found { values, is_gone: false })));
    }
    Ok(Some(rows))
}

/// The topics and tables of the cluster, for threads outside the runtime.
pub(crate) struct Cluster {
    server: Server,
    runtime: Handle,
    sender: mpsc::Sender<Result<Found>>,
    quotas: Arc<Quotas>,
    /// The id that each topic had when the query started, by topic name.
    topic_ids: Mutex<BTreeMap<String, String>>,
    /// See [`PageRequest::offset_min`], by table.
    offsets_min: Mutex<BTreeMap<i64, i64>>,
}

impl Cluster {
    pub(crate) fn new(server: &Server, sender: mpsc::Sender<Result<Found>>, quotas: Arc<Quotas>) -> Self {
        Self {
            server: server.clone(),
            runtime: Handle::current(),
            sender,
            quotas,
            topic_ids: Mutex::default(),
            offsets_min: Mutex::default(),
        }
    }

    /// Fails unless the topic of a source exists, and is the one that the first call found.
    pub(crate) async fn check_topic(&self, source: &Source) -> Result<()> {
        let id = self.server.topic_id(source).await?;
        let mut known = self.topic_ids.lock();
        if *known.entry(source.topic.clone()).or_insert_with(|| id.clone()) != id {
            return Err(deleted(format_args!("the topic '{}' was created again", source.topic)));
        }
        Ok(())
    }

    /// Makes the reads of a table wait for replicas that have reached an offset.
    pub(crate) fn require_offset(&self, table: &Source, offset: i64) {
        self.offsets_min.lock().insert(table.id, offset);
    }

    /// Completes when the client is gone.
    pub(crate) async fn closed(&self) {
        self.sender.closed().await
    }

    /// Blocks until the future completes or the client is gone.
    fn wait<T>(&self, future: impl Future<Output = Result<T>>) -> Result<T> {
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = self.closed() => Err(pull_executor::canceled()),
                output = future => output,
            }
        })
    }

    /// Sends a row to the client, and blocks while the client's queue is full.
    pub(crate) fn send(&self, values: Vec<Value>) -> Outcome {
        let (size, found) = (memory_size(&values), Found { values, is_gone: false });
        let Err(error) = bounded_queue::try_send(&self.sender, Ok(found), size) else {
            return Ok(());
        };
        let stalled =
            |_| Error::server(format!("The client has read no row for {} s.", CLIENT_TIMEOUT.as_secs()));
        Ok(self.wait(async {
            let sent = tokio::time::timeout(
                CLIENT_TIMEOUT,
                bounded_queue::send(&self.sender, error.into_inner(), size),
            );
            sent.await.map_err(stalled)?.then_some(()).ok_or_else(pull_executor::canceled)
        })?)
    }

    pub(crate) fn read_table(&self, scan: &Scan, visit: &mut dyn FnMut(RawRecord<'_>) -> Outcome) -> Outcome {
        let offset_min = self.offsets_min.lock().get(&scan.source.id).copied().unwrap_or(0);
        let pages = |request| Pages::open(self, &scan.source, PageRequest { offset_min, ..request });
        if let Some(keys) = &scan.keys {
            return keys.iter().try_for_each(|key| {
                visit_rows(pages(lookup_request(&scan.source, key))?, |pages| pages.block.bytes(), visit)
            });
        }

        let scan_shard = |shard| {
            pages(PageRequest {
                table: scan.source.id,
                shard,
                from: Vec::new(),
                to: None,
                budget: PAGE_BYTES.0,
                offset_min,
            })
        };
        let merged = Merge::new((0..SHARDS).map(scan_shard).collect::<io::Result<_>>()?);
        visit_rows(merged, |merged| merged.current().expect("there is an entry").block.bytes(), visit)
    }

    /// Reads these ranges from the first timestamp of a scan on.
    pub(crate) fn read_topic_since(
        &self,
        scan: &Scan,
        mut ranges: Ranges,
        visit: &mut dyn FnMut(RawRecord<'_>) -> Outcome,
    ) -> Outcome {
        let connected = self.wait(TopicScan::connect_exact(&self.server, &self.quotas))?;
        let since = *scan.timestamps.start();
        if since > 0 {
            let from = |time| self.wait(connected.ranges(&scan.source.topic, &scan.partitions, time));
            // If the first remaining record matches, deleted ones may have matched too.
            for ((partition, later), remaining) in from(since)?.into_iter().zip(from(0)?.into_values()) {
                if later.start > remaining.start {
                    ranges.entry(partition).and_modify(|range| range.start = range.start.max(later.start));
                }
            }
        }
        self.read_topic(&scan.source, ranges, Some(connected), visit)
    }

    fn read_topic(
        &self,
        source: &Source,
        ranges: Ranges,
        connected: Option<TopicScan>,
        visit: &mut dyn FnMut(RawRecord<'_>) -> Outcome,
    ) -> Outcome {
        let mut scan =
            connected.map_or_else(|| self.wait(TopicScan::connect_exact(&self.server, &self.quotas)), Ok)?;
        scan.add(ranges)?;

        let mut tombstones = 0;
        while let Some(records) = self.wait(scan.next())? {
            for record in &records {
                match with_raw(record, &mut *visit) {
                    Some(outcome) => outcome?,
                    None => tombstones += 1,
                }
            }
        }

        if tombstones > 0 && source.is_undeclared {
            crate::expression::problem(format!(
                "tombstones of {} are not rows ({tombstones} skipped): CREATE TABLE gives the current value of each key",
                source.topic
            ));
        }
        Ok(self.wait(self.check_topic(source))?)
    }
}

/// Divides the offsets that a scan needs among at least one and at most `count` readers.
pub(crate) fn shares(mut ranges: Ranges, scan: &Scan, count: usize) -> Vec<Ranges> {
    for range in ranges.values_mut() {
        *range = range.start.max(*scan.offsets.start())..range.end.min(scan.offsets.end().saturating_add(1));
    }
    ranges.retain(|key, range| !range.is_empty() && scan.partitions.contains(&key.partition.0.into()));

    let records: i64 = ranges.values().map(|range| range.end - range.start).sum();
    let mut shares =
        vec![Ranges::new(); count.min(ranges.len()).min((records / RECORDS_PER_THREAD) as usize).max(1)];
    let count = shares.len();
    for (index, range) in ranges.into_iter().enumerate() {
        shares[index % count].extend([range]);
    }
    shares
}

impl Storage for Cluster {
    fn open<'a>(&'a self, scan: &'a Scan, count: usize) -> Result<Vec<Reader<'a>>> {
        if scan.source.kind == Kind::Table {
            return Ok(vec![Box::new(|visit| self.read_table(scan, visit))]);
        }
        let first = self.wait(TopicScan::connect_exact(&self.server, &self.quotas))?;
        let ranges =
            self.wait(first.ranges(&scan.source.topic, &scan.partitions, *scan.timestamps.start()))?;
        let connected = std::iter::once(Some(first)).chain(std::iter::repeat_with(|| None));
        let reader = |(ranges, connected)| -> Reader<'a> {
            Box::new(move |visit| self.read_topic(&scan.source, ranges, connected, visit))
        };
        Ok(shares(ranges, scan, count).into_iter().zip(connected).map(reader).collect())
    }
}

/// A cursor over a range of one shard. Each page is a request of its own, so a scan continues on a standby when the owner fails.
struct Pages<'a> {
    cluster: &'a Cluster,
    source: &'a Source,
    next: Option<PageRequest>,
    block: Block,
}

impl<'a> Pages<'a> {
    fn open(cluster: &'a Cluster, source: &'a Source, request: PageRequest) -> io::Result<Self> {
        let mut pages = Self { cluster, source, next: Some(request), block: Block::default() };
        pages.advance().map(|()| pages)
    }
}

impl Cursor for Pages<'_> {
    fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.block.entry()
    }

    fn advance(&mut self) -> io::Result<()> {
        self.block.advance()?;
        while self.block.entry().is_none()
            && let Some(request) = self.next.take()
        {
            let fetch = async {
                let page = self.cluster.server.0.tables.page(self.source, &request).await?;
                self.cluster.quotas.pace(QuotaType::Fetch, page.rows.len()).await;
                Ok(page)
            };
            let page = self.cluster.wait(fetch).map_err(io::Error::other)?;
            self.next = page.next.map(|from| PageRequest {
                from,
                budget: PAGE_BYTES.1.min(request.budget * 4),
                ..request
            });
            self.block = Block::new(page.rows)?;
        }
        Ok(())
    }
}

//! Pushes changes through the operators of a plan, in batches of a bounded size.
//!
//! Invariant: after every single change that an operator emits, no row has a negative count and no two rows have the same key. So an
//! operator retracts a row before it adds the replacement.

use std::ops::Range;

use bytes::Bytes;
use client::ConsumerRecord;
use standard_sql::views::{Aggregate, Evaluator, Operator, Plan, Step};

use super::input::{Feed, Reader};
use super::output::Output;
use super::state::{self, Cursor, FastMap, KEY_HEADER_BYTES, Store};
use super::watermark::{self, Activity};
use super::{View, aggregate, clock, errors, hold, join, recent, table_versions, top_n, window};
use crate::data::sort_key;
use crate::data::value::{Value, memory_size};
use crate::error::{Error, Result};
use crate::standard::errors::from_analytics;

pub(super) const BATCH_ROWS: usize = 1024;
pub(super) const BATCH_BYTES: usize = 4 << 20;
/// An operator that reads whole groups collects its changes up to this size. The other aggregates of a view share the
/// same amount.
const DEFERRED_BYTES_MAX: usize = 16 << 20;
/// How many bytes of changes a top-N operator collects. More would save few updates of the first rows, and no longer
/// fit into the CPU's cache.
const TOP_N_DEFERRED_BYTES: usize = 512 << 10;

/// Adds copies of a row, or retracts them if the count is negative.
#[derive(Clone)]
pub(super) struct Delta {
    pub(super) row: Vec<Value>,
    pub(super) count: i64,
    /// The key of the table row that this change comes from. It is set between a scan and the joins that refer to the
    /// scan's rows.
    pub(super) table_key: Option<Bytes>,
}

struct Node {
    operator: Operator,
    evaluator: Evaluator,
    /// The operators that read this one, each with the index of the input that this one is for them.
    readers: Vec<(usize, usize)>,
    /// Whether a join refers to this operator's stored rows, instead of storing copies.
    is_referred_to: bool,
    /// How many bytes of changes the operator collects before it applies them, or `None` if it applies them at once.
    deferred_bytes_max: Option<usize>,
}

/// Changes that an operator has yet to apply.
#[derive(Default)]
struct Deferred {
    deltas: Vec<Delta>,
    bytes: usize,
}

pub(crate) struct Dataflow {
    graph: Graph,
    readers: Vec<Reader>,
    lateness_micros: Option<i64>,
}

struct Graph {
    nodes: Vec<Node>,
    /// The deferred changes of each operator.
    deferred: Vec<Deferred>,
    output: Output,
    /// The view's time, in milliseconds since the epoch. The clock never goes back.
    clock: i64,
}

/// What an operator works with.
pub(super) struct Context<'a> {
    pub(super) id: usize,
    pub(super) store: &'a mut dyn Store,
    pub(super) clock: i64,
    /// The partition of the records that are being read, if their stream has an event time.
    pub(super) partition: Option<i32>,
    nodes: &'a [Node],
    deferred: &'a mut [Deferred],
    output: &'a mut Output,
    emitted: Vec<Delta>,
    emitted_bytes: usize,
}

/// Whether one change costs an operator as much as many changes of the same group do.
fn reads_whole_groups(step: &Step) -> bool {
    match step {
        Step::Aggregate(calls) => calls.iter().any(|call| matches!(call.function, Aggregate::List(_))),
        _ => matches!(step, Step::Window(_)),
    }
}

/// Returns how many bytes of changes an operator collects before it applies them. The more changes it applies at once,
/// the fewer results it stores and passes on.
fn deferred_bytes_max(step: &Step, aggregates: usize) -> Option<usize> {
    match step {
        _ if reads_whole_groups(step) => Some(DEFERRED_BYTES_MAX),
        Step::Aggregate(_) => Some((DEFERRED_BYTES_MAX / aggregates).min(BATCH_BYTES)),
        Step::TopN(_) => Some(TOP_N_DEFERRED_BYTES),
        _ => None,
    }
}

impl Graph {
    /// Lets an operator emit changes, and passes them through all operators downstream.
    fn run(
        &mut self,
        id: usize,
        store: &mut dyn Store,
        work: impl FnOnce(&mut Context<'_>) -> Result<()>,
    ) -> Result<()> {
        let Self { nodes, deferred, output, clock } = self;
        let mut context = Context {
            id,
            store,
            clock: *clock,
            partition: None,
            nodes,
            deferred,
            output,
            emitted: Vec::new(),
            emitted_bytes: 0,
        };
        work(&mut context)?;
        context.pass_on()
    }

    fn apply_deferred(&mut self, store: &mut dyn Store) -> Result<()> {
        for id in 0..self.nodes.len() {
            let deltas = std::mem::take(&mut self.deferred[id]).deltas;
            if !deltas.is_empty() {
                self.run(id, store, |context| context.apply(0, deltas))?;
            }
        }
        Ok(())
    }

    /// Returns the operator that notes the event times of a scan, if it has them.
    fn watermark_of(&self, scan: usize) -> Option<usize> {
        let (reader, _) = *self.nodes[scan].readers.first()?;
        matches!(self.nodes[reader].operator.step, Step::Watermark(_)).then_some(reader)
    }
}

impl Dataflow {
    /// Builds the operators of a view's plan. `feeds` are the view's inputs, and `clock` is the time that was
    /// committed with the view's state.
    pub(crate) fn new(view: &View, plan: &Plan, feeds: &[Feed], clock: i64) -> Result<Self> {
        if plan.version > Plan::VERSION {
            return Err(Error::statement(format!(
                "Its plan has version {}. Upgrade the server.",
                plan.version
            )));
        }

        // Some operators collect changes before they apply them. How many bytes they may collect depends on the number
        // of aggregates in the plan.
        let aggregates =
            plan.operators.iter().filter(|operator| matches!(operator.step, Step::Aggregate(_))).count();
        let mut nodes: Vec<Node> = Vec::new();
        let mut readers = Vec::new();

        // An operator comes after its inputs in the plan. A reference means that a join refers to the stored rows of a
        // table's scan, instead of keeping copies.
        for (id, operator) in plan.operators.iter().enumerate() {
            for (side, input) in operator.inputs.iter().enumerate() {
                nodes[*input].readers.push((id, side));
            }
            for reference in operator.references.iter().flatten() {
                nodes[reference.scan].is_referred_to = true;
            }
            if let Step::Scan { input, columns } = &operator.step {
                readers.push(Reader::new(id, &feeds[*input], columns)?);
            }
            nodes.push(Node {
                operator: operator.clone(),
                evaluator: plan.evaluator(operator).map_err(from_analytics)?,
                readers: Vec::new(),
                is_referred_to: false,
                deferred_bytes_max: deferred_bytes_max(&operator.step, aggregates),
            });
        }

        let deferred = nodes.iter().map(|_| Deferred::default()).collect();
        let graph = Graph { nodes, deferred, output: Output::new(view, plan), clock };
        Ok(Self { graph, readers, lateness_micros: plan.lateness_micros })
    }

    pub(crate) fn clock(&self) -> i64 {
        self.graph.clock
    }

    /// Emits the rows that exist without any record. The store must be empty.
    pub(crate) fn initialize(&mut self, store: &mut dyn Store) -> Result<()> {
        for id in 0..self.graph.nodes.len() {
            self.graph.run(id, store, |context| match &context.operator().step {
                Step::OneRow => context.emit(Vec::new(), 1),
                Step::Aggregate(calls) => aggregate::apply(context, calls, Vec::new()),
                _ => Ok(()),
            })?;
        }
        for reader in &self.readers {
            self.graph.run(reader.operator, store, |context| reader.initialize(context))?;
        }
        Ok(())
    }

    /// Processes records of one topic. `partitions` is the topic's number of partitions.
    pub(crate) fn apply(
        &mut self,
        store: &mut dyn Store,
        records: &[ConsumerRecord],
        partitions: usize,
    ) -> Result<()> {
        let Some(first) = records.first() else { return Ok(()) };
        for reader in self.readers.iter_mut().filter(|reader| *reader.topic == *first.topic) {
            let has_event_time = self.graph.watermark_of(reader.operator).is_some();
            // Event times are tracked per partition, so each run must then be of one partition.
            for run in records.chunk_by(|a, b| !has_event_time || a.partition == b.partition) {
                self.graph.run(reader.operator, store, |context| {
                    context.partition = has_event_time.then_some(run[0].partition.0);
                    reader.read(context, run, partitions)
                })?;
            }
        }
        Ok(())
    }

    /// Changes the rows whose comparisons with the clock have another result by now.
    pub(crate) fn advance_clock(&mut self, store: &mut dyn Store, now: i64) -> Result<()> {
        let before = self.graph.clock;
        self.graph.clock = before.max(now);
        // Downstream operators go first, so that no operator gets a change while it still holds expired rows.
        for id in (0..self.graph.nodes.len()).rev() {
            self.graph.run(id, store, |context| match &context.operator().step {
                Step::Recent { offset_micros, .. } => recent::expire(context, *offset_micros, before),
                Step::Clock(comparison) => clock::advance(context, comparison, before),
                _ => Ok(()),
            })?;
        }
        Ok(())
    }

    /// Advances the watermark, and forgets or releases the rows that it has passed. `activities` returns the activity
    /// of each partition of a topic. Returns whether the watermark has moved.
    pub(crate) fn advance_watermark(
        &mut self,
        store: &mut dyn Store,
        activities: impl Fn(&str) -> Vec<Activity>,
    ) -> Result<bool> {
        let Some(lateness_micros) = self.lateness_micros else { return Ok(false) };
        let mut partitions = Vec::new();
        for reader in &self.readers {
            let Some(operator) = self.graph.watermark_of(reader.operator) else { continue };
            for (partition, activity) in (0..).zip(activities(&reader.topic)) {
                partitions.push((activity, watermark::latest_time(store, operator, partition)?));
            }
        }

        let old = watermark::current(store)?;
        let new = watermark::reached_time(&partitions).map(|time| time.saturating_sub(lateness_micros));
        let Some(new) = new.filter(|new| *new > old) else { return Ok(false) };

        // Deferred changes are applied first, because the state that they update may be about to expire.
        self.graph.apply_deferred(store)?;
        watermark::set(store, new)?;
        for id in 0..self.graph.nodes.len() {
            self.graph.run(id, store, |context| context.expire(old, new))?;
        }
        Ok(true)
    }

    /// Forgets the tombstones of tables that were read before this time of the clock.
    pub(crate) fn forget_tombstones(&self, store: &mut dyn Store, before: i64) -> Result<()> {
        let mut tables =
            self.readers.iter().filter(|reader| !self.graph.nodes[reader.operator].operator.only_appends);
        tables.try_for_each(|reader| table_versions::forget_tombstones(store, reader.operator, before))
    }

    /// Publishes what has changed since the last call.
    pub(crate) fn flush(&mut self, store: &mut dyn Store) -> Result<()> {
        self.graph.apply_deferred(store)?;
        self.graph.output.flush(store)
    }
}

impl<'a> Context<'a> {
    pub(super) fn operator(&self) -> &'a Operator {
        &self.nodes[self.id].operator
    }

    pub(super) fn input(&self, side: usize) -> &'a Operator {
        &self.nodes[self.operator().inputs[side]].operator
    }

    pub(super) fn evaluator(&self) -> &'a Evaluator {
        &self.nodes[self.id].evaluator
    }

    pub(super) fn is_referred_to(&self) -> bool {
        self.nodes[self.id].is_referred_to
    }

    /// Returns the time by which a row of an input expires, if it does.
    pub(super) fn expiry_time<'r>(&self, side: usize, row: &'r [Value]) -> Option<&'r Value> {
        self.operator().expiry(side).map(|expiry| &row[expiry.column])
    }

    /// Groups changes by the prefix of their partition's keys, in the order of the store, where neighbors share pages.
    pub(super) fn by_partition(
        &self,
        section: u8,
        columns: &[usize],
        deltas: Vec<Delta>,
    ) -> Vec<(Vec<u8>, Vec<Delta>)> {
        let mut partitions = FastMap::<Vec<u8>, Vec<Delta>>::default();
        let mut prefix = state::key(self.id, section, []);
        for delta in deltas {
            prefix.truncate(KEY_HEADER_BYTES);
            let values = columns.iter().map(|column| &delta.row[*column]);
            for value in self.expiry_time(0, &delta.row).into_iter().chain(values) {
                sort_key::put(&mut prefix, value);
            }

            match partitions.get_mut(&prefix) {
                Some(partition) => partition.push(delta),
                None => drop(partitions.insert(prefix.clone(), vec![delta])),
            }
        }

        let mut partitions = Vec::from_iter(partitions);
        partitions.sort_unstable_by(|(left, _), (right, _)| left.cmp(right));
        partitions
    }

    /// Deletes the entries of a section whose keys start with these times.
    pub(super) fn forget_section(&mut self, section: u8, times: &Range<Value>) -> Result<()> {
        let [from, to] = [&times.start, &times.end].map(|time| state::key(self.id, section, [time]));
        self.store.delete_range(from, to)
    }

    /// Like [`Self::forget_section`], for counted entries whose keys are a time and a row. Each row is emitted with
    /// its count times `sign`.
    pub(super) fn emit_and_delete(&mut self, section: u8, times: &Range<Value>, sign: i64) -> Result<()> {
        let [from, to] = [&times.start, &times.end].map(|time| state::key(self.id, section, [time]));
        let row_start = from.len();
        let mut cursor = Cursor::new(from, to);
        while let Some((key, entry)) = cursor.next(self.store)? {
            self.store.put(key.to_vec(), None)?;
            self.emit(state::decode(&key[row_start..])?, sign * state::number(&entry, 0))?;
        }
        Ok(())
    }

    /// Lets the operator forget or release the rows whose times the watermark has just passed.
    fn expire(&mut self, old_watermark: i64, watermark: i64) -> Result<()> {
        for (side, expiry) in self.operator().expiries.iter().enumerate() {
            let Some(expiry) = expiry else { continue };
            let times = Value::Bigint(expiry.bound(old_watermark))..Value::Bigint(expiry.bound(watermark));
            match &self.operator().step {
                _ if times.is_empty() => {}
                Step::Aggregate(calls) => aggregate::forget(self, calls, &times)?,
                Step::Join(_) => join::forget(self, side, &times)?,
                Step::TopN(_) => self.forget_section(top_n::ROWS, &times)?,
                Step::Window(_) => self.forget_section(window::ROWS, &times)?,
                Step::Hold => hold::release(self, &times)?,
                _ => unreachable!("it keeps no rows by their time"),
            }
        }
        Ok(())
    }

    pub(super) fn emit(&mut self, row: Vec<Value>, count: i64) -> Result<()> {
        self.emit_delta(Delta { row, count, table_key: None })
    }

    pub(super) fn emit_delta(&mut self, delta: Delta) -> Result<()> {
        self.emitted_bytes += memory_size(&delta.row);
        self.emitted.push(delta);
        if self.emitted.len() >= BATCH_ROWS || self.emitted_bytes >= BATCH_BYTES {
            self.pass_on()
        } else {
            Ok(())
        }
    }

    /// Records the error of a row that is left out of the result. Errors that can never be retracted share one entry.
    pub(super) fn fail(&mut self, row: &[Value], count: i64, message: String) -> Result<()> {
        let row = if self.operator().only_appends { &[] } else { row };
        errors::add(self.store, self.id, row, count, message)
    }

    /// Returns the values of the operator's expressions for each row, or `None` for a row on which they fail.
    fn evaluate(&mut self, deltas: &[Delta]) -> Result<Vec<Option<Vec<Value>>>> {
        let rows: Vec<&[Value]> = deltas.iter().map(|delta| &delta.row[..]).collect();
        let results = self.evaluator().evaluate(&rows).into_iter().zip(deltas);
        let checked = results.map(|(result, delta)| match result {
            Ok(values) => Ok(Some(values)),
            Err(error) => self.fail(&delta.row, delta.count, error.message).map(|()| None),
        });
        checked.collect()
    }

    /// Replaces each row with the values of the operator's expressions, and leaves out the rows on which they fail.
    fn project(&mut self, mut deltas: Vec<Delta>) -> Result<Vec<Delta>> {
        if self.evaluator().replace(deltas.iter_mut().map(|delta| &mut delta.row)).is_ok() {
            return Ok(deltas);
        }
        let results = self.evaluate(&deltas)?.into_iter().zip(deltas);
        Ok(results.filter_map(|(row, delta)| Some(Delta { row: row?, ..delta })).collect())
    }

    /// Returns whether the operator's condition is true for each row.
    pub(super) fn test(&mut self, deltas: &[Delta]) -> Result<Vec<bool>> {
        if let Ok(holds) = self.evaluator().test(&Vec::from_iter(deltas.iter().map(|delta| &delta.row[..]))) {
            return Ok(holds);
        }
        Ok(self
            .evaluate(deltas)?
            .iter()
            .map(|values| matches!(values.as_deref(), Some([Value::Boolean(true)])))
            .collect())
    }

    /// Passes the changes that this operator has emitted through the operators downstream.
    pub(super) fn pass_on(&mut self) -> Result<()> {
        // One record can yield any number of rows, so the task must be interruptible here.
        formats::interruption::poll();
        let deltas = std::mem::take(&mut self.emitted);
        self.emitted_bytes = 0;
        if deltas.is_empty() {
            return Ok(());
        }
        let Some((last, others)) = self.nodes[self.id].readers.split_last() else {
            return self.output.apply(self.store, deltas);
        };
        others.iter().try_for_each(|reader| self.pass_to(*reader, deltas.clone()))?;
        self.pass_to(*last, deltas)
    }

    /// Passes changes to one input of an operator, which applies them or defers them.
    fn pass_to(&mut self, (id, side): (usize, usize), mut deltas: Vec<Delta>) -> Result<()> {
        if let Some(bytes_max) = self.nodes[id].deferred_bytes_max {
            let deferred = &mut self.deferred[id];
            deferred.bytes +=
                deltas.iter().map(|delta| size_of::<Delta>() + memory_size(&delta.row)).sum::<usize>();
            deferred.deltas.append(&mut deltas);
            if deferred.bytes < bytes_max {
                return Ok(());
            }
            deltas = std::mem::take(deferred).deltas;
        }

        let mut reader = Context {
            id,
            store: self.store,
            clock: self.clock,
            partition: self.partition,
            nodes: self.nodes,
            deferred: self.deferred,
            output: self.output,
            emitted: Vec::new(),
            emitted_bytes: 0,
        };
        reader.apply(side, deltas)?;
        reader.pass_on()
    }

    fn apply(&mut self, side: usize, deltas: Vec<Delta>) -> Result<()> {
        match &self.operator().step {
            Step::Scan { .. } | Step::OneRow => unreachable!("it has no input"),
            Step::Union => self.emitted = deltas,
            Step::Filter(_) => {
                let holds = self.test(&deltas)?;
                self.emitted = deltas
                    .into_iter()
                    .zip(holds)
                    .filter(|(_, holds)| *holds)
                    .map(|(delta, _)| delta)
                    .collect();
            }
            Step::Project(_) => self.emitted = self.project(deltas)?,
            Step::Unnest(columns) => deltas.iter().try_for_each(|delta| self.unnest(columns, delta))?,
            Step::Aggregate(calls) => aggregate::apply(self, calls, deltas)?,
            Step::Join(join) => join::apply(self, join, side, deltas)?,
            Step::TopN(top) => top_n::apply(self, top, deltas)?,
            Step::Recent { column, offset_micros } => recent::apply(self, *column, *offset_micros, deltas)?,
            Step::Clock(comparison) => clock::apply(self, comparison, deltas)?,
            Step::Window(functions) => window::apply(self, functions, deltas)?,
            Step::Watermark(_) => watermark::apply(self, deltas)?,
            Step::Hold => hold::apply(self, deltas)?,
        }
        Ok(())
    }

    fn unnest(&mut self, columns: &[usize], delta: &Delta) -> Result<()> {
        let items = |column: usize| delta.row[column].as_array().map_or(&[][..], |items| items);
        for index in 0..columns.iter().map(|column| items(*column).len()).max().unwrap_or(0) {
            let mut row = delta.row.clone();
            for &column in columns {
                row[column] = items(column).get(index).cloned().unwrap_or_default();
            }
            self.emit(row, delta.count)?;
        }
        Ok(())
    }
}

//! Pushes changes through the operators of a plan, in batches of a bounded size.
//!
//! Invariant: after every single change that an operator emits, no row has a negative count and no two rows have the same key. So an
//! operator retracts a row before it adds the replacement.

use analytics::views::{Evaluator, Operator, Plan, Step};
use client::ConsumerRecord;

use super::input::{Feed, Reader};
use super::output::Output;
use super::state::Store;
use super::{View, aggregate, errors, join, recent, table_versions, top_n};
use crate::analytics_errors::from_analytics;
use crate::data::value::{Value, memory_size};
use crate::error::{Error, Result};

pub(super) const BATCH_ROWS: usize = 1024;
pub(super) const BATCH_BYTES: usize = 4 << 20;

/// Adds copies of a row, or retracts them if the count is negative.
pub(super) struct Delta {
    pub(super) row: Vec<Value>,
    pub(super) count: i64,
}

struct Node {
    operator: Operator,
    evaluator: Evaluator,
    /// The operator that reads it, and as which of its inputs.
    parent: Option<(usize, usize)>,
}

pub(crate) struct Dataflow {
    graph: Graph,
    readers: Vec<Reader>,
}

struct Graph {
    nodes: Vec<Node>,
    output: Output,
    /// In milliseconds since the epoch. It never goes back.
    clock: i64,
}

/// What an operator works with.
pub(super) struct Context<'a> {
    pub(super) id: usize,
    pub(super) store: &'a mut dyn Store,
    pub(super) clock: i64,
    nodes: &'a [Node],
    output: &'a mut Output,
    emitted: Vec<Delta>,
    emitted_bytes: usize,
}

impl Graph {
    /// Lets an operator emit changes, and passes them through all above it.
    fn run(
        &mut self,
        id: usize,
        store: &mut dyn Store,
        work: impl FnOnce(&mut Context<'_>) -> Result<()>,
    ) -> Result<()> {
        let Self { nodes, output, clock } = self;
        let mut context =
            Context { id, store, clock: *clock, nodes, output, emitted: Vec::new(), emitted_bytes: 0 };
        work(&mut context)?;
        context.pass_on()
    }
}

impl Dataflow {
    /// `feeds` are those of the view's inputs, and `clock` is the one that was committed with its state.
    pub(crate) fn new(view: &View, plan: &Plan, feeds: &[Feed], clock: i64) -> Result<Self> {
        if plan.version > Plan::VERSION {
            return Err(Error::statement(format!(
                "Its plan has version {}. Upgrade the server.",
                plan.version
            )));
        }
        let mut nodes: Vec<Node> = Vec::new();
        let mut readers = Vec::new();
        for (id, operator) in plan.operators.iter().enumerate() {
            for (side, input) in operator.inputs.iter().enumerate() {
                let earlier = nodes[*input].parent.replace((id, side));
                assert!(earlier.is_none(), "a plan is a tree");
            }
            if let Step::Scan { input, columns } = &operator.step {
                readers.push(Reader::new(id, &feeds[*input], columns)?);
            }
            nodes.push(Node {
                operator: operator.clone(),
                evaluator: plan.evaluator(operator).map_err(from_analytics)?,
                parent: None,
            });
        }
        Ok(Self { graph: Graph { nodes, output: Output::new(view, plan), clock }, readers })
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

    /// Processes records of one topic, which has so many partitions.
    pub(crate) fn apply(
        &mut self,
        store: &mut dyn Store,
        records: &[ConsumerRecord],
        partitions: usize,
    ) -> Result<()> {
        let Some(first) = records.first() else { return Ok(()) };
        for reader in self.readers.iter_mut().filter(|reader| *reader.topic == *first.topic) {
            self.graph.run(reader.operator, store, |context| {
                records.iter().try_for_each(|record| reader.read(context, record, partitions))
            })?;
        }
        Ok(())
    }

    /// Retracts the rows that have expired by now.
    pub(crate) fn advance_clock(&mut self, store: &mut dyn Store, now: i64) -> Result<()> {
        let before = self.graph.clock;
        self.graph.clock = before.max(now);
        // From the top, so that no operator gets a change while it still holds expired rows.
        for id in (0..self.graph.nodes.len()).rev() {
            if let Step::Recent { offset_micros, .. } = self.graph.nodes[id].operator.step {
                self.graph.run(id, store, |context| recent::expire(context, offset_micros, before))?;
            }
        }
        Ok(())
    }

    /// Forgets the tombstones of tables that were read before this time of the clock.
    pub(crate) fn forget_tombstones(&self, store: &mut dyn Store, before: i64) -> Result<()> {
        let mut tables =
            self.readers.iter().filter(|reader| !self.graph.nodes[reader.operator].operator.only_appends);
        tables.try_for_each(|reader| table_versions::forget_tombstones(store, reader.operator, before))
    }

    /// Publishes what has changed since the last call.
    pub(crate) fn flush(&mut self, store: &mut dyn Store) -> Result<()> {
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

    pub(super) fn emit(&mut self, row: Vec<Value>, count: i64) -> Result<()> {
        self.emitted_bytes += memory_size(&row);
        self.emitted.push(Delta { row, count });
        if self.emitted.len() >= BATCH_ROWS || self.emitted_bytes >= BATCH_BYTES {
            self.pass_on()
        } else {
            Ok(())
        }
    }

    /// Leaves a row out. Errors that cannot be retracted share one entry.
    pub(super) fn fail(&mut self, row: &[Value], count: i64, message: String) -> Result<()> {
        let row = if self.operator().only_appends { &[] } else { row };
        errors::add(self.store, self.id, row, count, message)
    }

    /// Returns the operator's expressions for each row, or `None` if that has failed.
    fn evaluate(&mut self, deltas: &[Delta]) -> Result<Vec<Option<Vec<Value>>>> {
        let rows: Vec<&[Value]> = deltas.iter().map(|delta| &delta.row[..]).collect();
        let results = self.nodes[self.id].evaluator.evaluate(&rows).into_iter().zip(deltas);
        let checked = results.map(|(result, delta)| match result {
            Ok(values) => Ok(Some(values)),
            Err(error) => self.fail(&delta.row, delta.count, error.message).map(|()| None),
        });
        checked.collect()
    }

    /// Returns whether the operator's condition is true for each row.
    pub(super) fn test(&mut self, deltas: &[Delta]) -> Result<Vec<bool>> {
        Ok(self
            .evaluate(deltas)?
            .iter()
            .map(|values| matches!(values.as_deref(), Some([Value::Boolean(true)])))
            .collect())
    }

    fn pass_on(&mut self) -> Result<()> {
        // One record can yield any number of rows.
        ::formats::interruption::poll();
        let deltas = std::mem::take(&mut self.emitted);
        self.emitted_bytes = 0;
        if deltas.is_empty() {
            return Ok(());
        }
        let Some((id, side)) = self.nodes[self.id].parent else {
            return self.output.apply(self.store, deltas);
        };
        let mut parent = Context {
            id,
            store: self.store,
            clock: self.clock,
            nodes: self.nodes,
            output: self.output,
            emitted: Vec::new(),
            emitted_bytes: 0,
        };
        parent.apply(side, deltas)?;
        parent.pass_on()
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
            Step::Project(_) => {
                let results = self.evaluate(&deltas)?.into_iter().zip(deltas);
                self.emitted = results
                    .filter_map(|(row, delta)| Some(Delta { row: row?, count: delta.count }))
                    .collect();
            }
            Step::Unnest(columns) => deltas.iter().try_for_each(|delta| self.unnest(columns, delta))?,
            Step::Aggregate(calls) => aggregate::apply(self, calls, deltas)?,
            Step::Join(join) => join::apply(self, join, side, deltas)?,
            Step::TopN(top) => top_n::apply(self, top, deltas)?,
            Step::Recent { column, offset_micros } => recent::apply(self, *column, *offset_micros, deltas)?,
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

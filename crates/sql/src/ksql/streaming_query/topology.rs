//! Builds the `streams` operators of a logical plan.
//!
//! Invariant: the operators of a plan version are added in a fixed order, because the generated names of stores and
//! topics depend on how many operators came before.

use std::sync::Arc;

use streams::{
    BoxError, DefaultSerde, KStream, KTable, Materialized, Repartitioned, StreamsBuilder, Windowed,
};

use super::plan::{Node, Relation, Route};
use super::{Guard, projection, source};
use crate::data::codec::normalizing_keys;
use crate::data::value::{Key, Row};
use crate::error::Result;
use crate::server::throttle::Throttle;

/// The stream or table behind a relation.
#[derive(Clone)]
pub(super) enum Flow {
    Stream(KStream<Key, Row>),
    Table(KTable<Key, Row>),
    /// Aggregates in windows.
    Windows(KTable<Windowed<Key>, Row>),
}

impl Flow {
    pub(super) fn filtered(
        self,
        holds: impl Fn(&Row) -> Result<bool, BoxError> + Send + Sync + 'static,
    ) -> Self {
        match self {
            Self::Stream(stream) => Self::Stream(rows_where(&stream, holds)),
            Self::Table(table) => Self::Table(table.try_filter(move |_, row| holds(row))),
            Self::Windows(table) => Self::Windows(table.try_filter(move |_, row| holds(row))),
        }
    }
}

pub(super) struct Builder {
    pub(super) streams: StreamsBuilder,
    pub(super) guard: Guard,
    pub(super) throttle: Arc<Throttle>,
}

impl Builder {
    /// Adds the operators of a relation to the topology, inputs first.
    pub(super) fn flow(&self, relation: Relation) -> Result<Flow> {
        Ok(match *relation.node {
            Node::Scan(scan) => Flow::Stream(scan.build(self)?),
            Node::Subquery(input, projection, columns) => {
                let results = projection::finished(self.flow(input)?, &projection, &self.guard);
                Flow::Stream(source::with_columns(&results, columns, None, &self.guard))
            }
            Node::Materialize(input, None) => Flow::Table(self.stream(input)?.to_table()),
            Node::Materialize(input, Some(store)) => {
                Flow::Table(self.stream(input)?.materialized(Materialized::named(store)).to_table())
            }
            Node::Filter(input, condition) => {
                // HAVING also sees the state of a group before its first record, as a row that is longer than `width`.
                // Errors in such a row are discarded.
                let is_having = matches!(*input.node, Node::Aggregate(..));
                let width = if is_having { input.output.scope.0.len() } else { usize::MAX };
                self.flow(input)?.filtered(self.guard.condition(condition, width))
            }
            Node::Explode(input, explode) => {
                Flow::Stream(explode.build(&self.stream(input)?, self.guard.clone()))
            }
            Node::Rekey(input, rekey) => Flow::Stream(rekey.build(&self.stream(input)?)),
            Node::Repartition(input, name, route) => {
                let stream = self.stream(input)?;
                Flow::Stream(match route {
                    Route::ByKey => self.repartitioned(&stream, Repartitioned::named(name)),
                    Route::OnePartition => {
                        self.repartitioned(&stream, Repartitioned::named(name).partitions(1))
                    }

                    // This repartitions the records of a source table, and drops those that a newer update of their
                    // key has superseded.
                    Route::LatestUpdates => super::update_order::latest_updates(self, &stream, &name),
                })
            }
            Node::Join(join) => join.build(self)?,
            Node::Aggregate(input, aggregation) => aggregation.build(&self.flow(input)?, self),
            Node::Rank(input, ranking) => ranking.build(&self.flow(input)?, self),
        })
    }

    fn stream(&self, relation: Relation) -> Result<KStream<Key, Row>> {
        match self.flow(relation)? {
            Flow::Stream(stream) => Ok(stream),
            _ => unreachable!("the planner gives this operator records, not a table"),
        }
    }

    /// Sends a stream through a repartition topic. The topic has the internal key encoding, which gives equal keys
    /// equal bytes whatever their format or schema version was.
    pub(super) fn repartitioned(
        &self,
        stream: &KStream<Key, Row>,
        topic: Repartitioned,
    ) -> KStream<Key, Row> {
        let keys =
            if self.guard.plan_version.normalizes_keys() { normalizing_keys() } else { Key::default_serde() };
        stream.with_key_serde(keys).repartition(topic)
    }
}

struct Where<F>(Arc<F>);

impl<F: Fn(&Row) -> Result<bool, BoxError> + Send + Sync + 'static> streams::Processor<Key, Row, Key, Row>
    for Where<F>
{
    fn process(
        &mut self,
        record: streams::Record<'_, Key, Row>,
        context: &mut streams::ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        if record.value.map_or(Ok(false), &*self.0)? { context.forward(record) } else { Ok(()) }
    }
}

/// Like `KStream::filter`, but a null value satisfies no condition.
pub(super) fn rows_where(
    stream: &KStream<Key, Row>,
    holds: impl Fn(&Row) -> Result<bool, BoxError> + Send + Sync + 'static,
) -> KStream<Key, Row> {
    let holds = Arc::new(holds);
    stream.process_values(move || Where(holds.clone()), &[])
}

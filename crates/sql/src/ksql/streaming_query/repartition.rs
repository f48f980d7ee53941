//! Rekeying for PARTITION BY, joins and GROUP BY.

use std::sync::Arc;

use streams::{BoxError, KStream, Processor, ProcessorContext, Record};

use super::partitioning::Partitioning;
use super::plan::{Node, Output};
use super::{Guard, KeyColumn, Part, Relation};
use crate::budget::{self, Exceeded};
use crate::data::value::{Key, Row, Value};
use crate::error::{Error, Result};
use crate::expression::Compiled;
use crate::ksql::catalog::Catalog;
use crate::syntax::expression::Expression;

pub(super) const NULL_GROUP: &str = "a row is left out, because a column of GROUP BY is null";
pub(super) const NULL_VALUE: &str = "a record of a stream is left out, because its value is null";

/// How to treat records whose new key is null.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NullKeys {
    /// The record is forwarded with the nulls in its key, as for PARTITION BY.
    Kept,
    /// The record is forwarded without a key, so that it matches nothing in a join.
    Removed,
    /// The record is dropped, because it belongs to no group.
    Dropped,
}

/// The processor that sets each record's key from expressions.
pub(super) struct Rekey {
    /// Each expression of the new key, and whether it reads only old key columns and so can be evaluated for a
    /// tombstone.
    keys: Vec<(Compiled, bool)>,
    /// The slots of the old key columns, in a row of `length` slots.
    old: Vec<usize>,
    length: usize,
    nulls: NullKeys,
    guard: Guard,
}

impl Rekey {
    pub(super) fn new(
        input: &Output,
        keys: &[Expression],
        nulls: NullKeys,
        guard: &Guard,
    ) -> Result<Arc<Self>> {
        let place = |key: &KeyColumn| key.candidates.first().and_then(|key| key.slots().first().copied());
        let old: Vec<usize> = input.keys.iter().filter_map(place).collect();
        let compile_key = |key: &Expression| {
            let of_key = key.slots().iter().all(|slot| old.contains(slot));
            Ok((input.scope.compile(key)?, of_key))
        };
        let keys = keys.iter().map(compile_key).collect::<Result<Vec<_>>>()?;
        Ok(Arc::new(Self { keys, old, length: input.scope.0.len(), nulls, guard: guard.clone() }))
    }

    pub(super) fn build(self: Arc<Self>, stream: &KStream<Key, Row>) -> KStream<Key, Row> {
        stream.process(move || Rekeying(self.clone()), &[])
    }

    /// Builds the row of a tombstone, in which only the key columns are set.
    fn key_alone(&self, key: Option<&Key>) -> Row {
        let mut row = vec![Value::Null; self.length];
        if let Some(key) = key {
            for (place, value) in self.old.iter().zip(&key.columns) {
                row[*place] = value.clone();
            }
        }
        Row(row)
    }

    fn key(&self, record: &Record<'_, Key, Row>) -> Result<Vec<Value>, Exceeded> {
        let (mut columns, kinds) = (Vec::new(), self.keys.iter().map(|(key, _)| key.kind.as_ref()));
        match record.value {
            Some(row) => {
                budget::build_row(&mut columns, self.keys.iter().map(|(key, _)| key.evaluate(&row.0)), kinds)?
            }
            None => {
                let row = self.key_alone(record.key);
                let of_tombstone = |(key, of_key): &(Compiled, bool)| {
                    if *of_key { key.evaluate(&row.0) } else { Value::Null }
                };
                budget::build_row(&mut columns, self.keys.iter().map(of_tombstone), kinds)?;
            }
        }
        Ok(columns)
    }
}

struct Rekeying(Arc<Rekey>);

impl Processor<Key, Row, Key, Row> for Rekeying {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        let rekey = &*self.0;
        if rekey.nulls != NullKeys::Kept && record.value.is_none() {
            return Err(NULL_VALUE.into());
        }
        let columns = rekey.guard.try_run(|| rekey.key(&record))??;
        let has_null = columns.iter().any(Value::is_null);
        match rekey.nulls {
            NullKeys::Dropped if has_null => Err(NULL_GROUP.into()),
            NullKeys::Removed if has_null => context.forward(Record { key: None, ..record }),
            _ if columns.is_empty() => context.forward(Record { key: None, ..record }),
            _ => context.forward(record.with_key(&rekey.guard.key(columns))),
        }
    }
}

/// Returns the stream with new keys.
pub(super) fn rekeyed(
    stream: Relation,
    keys: &[Expression],
    nulls: NullKeys,
    guard: &Guard,
) -> Result<Relation> {
    let rekey = Rekey::new(&stream.output, keys, nulls, guard)?;
    let column = |(key, (compiled, _)): (&Expression, &(Compiled, bool))| {
        let kind = compiled.kind.clone().ok_or_else(|| Error::statement("a key that is NULL has no type"))?;
        Ok(KeyColumn::new(key.clone(), kind))
    };
    let columns = keys.iter().zip(&rekey.keys).map(column).collect::<Result<Vec<_>>>()?;
    let mut rekeyed = stream.then(|input| Node::Rekey(input, rekey));
    rekeyed.output.keys = columns;
    rekeyed.output.partitioning = Partitioning::Unknown;
    Ok(rekeyed)
}

/// Plans PARTITION BY, which gives a stream `keys` as its new key. `PARTITION BY NULL` removes the key.
pub(super) fn partitioned(
    relation: Relation,
    keys: &[Expression],
    catalog: &Catalog,
    guard: &Guard,
) -> Result<Relation> {
    if relation.output.is_table() {
        return Err(Error::statement(
            "PARTITION BY is not supported for tables, whose rows have their places by their keys",
        ));
    }
    let detail = keys.iter().map(Expression::to_string).collect::<Vec<_>>().join(", ");
    match keys {
        [] => return Err(Error::statement("PARTITION BY requires at least one expression")),
        [Expression::Null] => {}
        _ if keys.contains(&Expression::Null) => {
            return Err(Error::statement("Cannot PARTITION BY multiple columns including NULL"));
        }
        _ => {}
    }
    if relation.output.windowing.is_some() {
        return Err(Error::statement("Implicit repartitioning of windowed sources is not supported."));
    }

    let keys = keys.iter().filter(|key| **key != Expression::Null);
    let keys = keys.map(|key| relation.output.scope.resolve(key, "PARTITION BY", catalog));
    let keys = keys.collect::<Result<Vec<_>>>()?;

    // Nothing needs to move if the expressions are the key already, unless an outer join can make one of them null
    // where the key is not.
    let mut columns = relation.output.keys.iter().zip(&keys);
    let may_be_null = guard.plan_version.tracks_optional_keys()
        && columns.any(|(column, key)| column.optional.contains(key));
    if !keys.is_empty() && relation.output.has_keys(&keys) && !may_be_null {
        return Ok(relation);
    }

    let mut relation = rekeyed(relation, &keys, NullKeys::Kept, guard)?;
    relation.output.is_partitioned = true;
    // A join's synthetic key column is no longer the key, but keeps its slot.
    for slot in relation.output.scope.0.iter_mut().filter(|slot| slot.part == Part::Synthetic) {
        slot.part = Part::Value;
    }
    Ok(relation.labeled("Repartition", detail))
}

//! Rekeying for PARTITION BY, joins and GROUP BY.

use std::sync::Arc;

use streams::{BoxError, KStream, Processor, ProcessorContext, Record};

use super::{Flow, KeyColumn, Part, Relation, Scope};
use crate::budget::{self, Budget, Exceeded};
use crate::catalog::Catalog;
use crate::data::value::{Key, Row, Value};
use crate::error::{Error, Result};
use crate::expression::{Compiled, compile};
use crate::syntax::expression::Expression;

/// How to treat records whose new key is null.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NullKeys {
    /// They are forwarded with a null key.
    Kept,
    /// They have no key for a join.
    Removed,
    /// They belong to no group.
    Dropped,
}

/// The processor that sets each record's key from expressions.
struct Rekey {
    keys: Vec<(Compiled, bool)>,
    /// The slots of the old key columns, in a row of `length` slots.
    old: Vec<usize>,
    length: usize,
    nulls: NullKeys,
    budget: Budget,
}

impl Rekey {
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
                let one = |(key, of_key): &(Compiled, bool)| {
                    if *of_key { key.evaluate(&row.0) } else { Value::Null }
                };
                budget::build_row(&mut columns, self.keys.iter().map(one), kinds)?;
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
            return Ok(());
        }
        let columns = rekey.budget.run(|| rekey.key(&record)).flatten()?;
        let has_null = columns.iter().any(Value::is_null);
        match rekey.nulls {
            NullKeys::Dropped if has_null => Ok(()),
            NullKeys::Removed if has_null => context.forward(Record { key: None, ..record }),
            _ if columns.is_empty() => context.forward(Record { key: None, ..record }),
            _ => context.forward(record.with_key(&Key::of(columns))),
        }
    }
}

/// Returns the stream with new keys.
pub(super) fn rekeyed(
    stream: &KStream<Key, Row>,
    relation: &Relation,
    keys: &[Expression],
    nulls: NullKeys,
    budget: Budget,
) -> Result<KStream<Key, Row>> {
    let kinds = relation.scope.kinds();
    let old = old_keys(relation);
    let one = |key: &Expression| {
        let of_key = key.slots().iter().all(|slot| old.contains(slot));
        Ok((compile(key, &kinds)?, of_key))
    };
    let keys = keys.iter().map(one).collect::<Result<Vec<_>>>()?;
    let rekey = Arc::new(Rekey { keys, old, length: kinds.len(), nulls, budget });
    Ok(stream.process(move || Rekeying(rekey.clone()), &[]))
}

fn old_keys(relation: &Relation) -> Vec<usize> {
    let place = |key: &KeyColumn| key.candidates.first().and_then(|key| key.slots().first().copied());
    relation.keys.iter().filter_map(place).collect()
}

/// Returns whether the relation is already keyed by these expressions.
pub(super) fn has_keys(relation: &Relation, keys: &[Expression]) -> bool {
    relation.keys.len() == keys.len()
        && relation
            .keys
            .iter()
            .zip(keys)
            .all(|(known, key)| known.candidates.contains(key) || known.equal.contains(key))
}

/// PARTITION BY.
pub(super) fn partitioned(
    relation: Relation,
    keys: &[Expression],
    catalog: &Catalog,
    budget: Budget,
) -> Result<Relation> {
    let Flow::Stream(stream) = &relation.flow else {
        return Err(Error::statement(
            "PARTITION BY is not supported for tables, whose rows have their places by their keys",
        ));
    };
    match keys {
        [] => return Err(Error::statement("PARTITION BY requires at least one expression")),
        [Expression::Null] => {}
        _ if keys.contains(&Expression::Null) => {
            return Err(Error::statement("Cannot PARTITION BY multiple columns including NULL"));
        }
        _ => {}
    }
    if relation.windowing.is_some() {
        return Err(Error::statement("Implicit repartitioning of windowed sources is not supported."));
    }
    let keys: Vec<&Expression> = keys.iter().filter(|key| **key != Expression::Null).collect();
    let resolve = |key: &&Expression| relation.scope.resolve(key, "PARTITION BY", catalog);
    let keys = keys.iter().map(resolve).collect::<Result<Vec<_>>>()?;
    if !keys.is_empty() && has_keys(&relation, &keys) {
        return Ok(relation);
    }
    let kinds = relation.scope.kinds();
    let column = |key: &Expression| {
        let kind = compile(key, &kinds)?.kind;
        let kind = kind.ok_or_else(|| Error::statement("a key that is NULL has no type"))?;
        Ok(KeyColumn { candidates: vec![key.clone()], equal: Vec::new(), kind })
    };
    let columns = keys.iter().map(column).collect::<Result<Vec<_>>>()?;
    let stream = rekeyed(stream, &relation, &keys, NullKeys::Kept, budget)?;
    let Relation { scope, .. } = relation.clone();
    Ok(Relation {
        flow: Flow::Stream(stream),
        keys: columns,
        scope: without_synthetic(scope),
        is_partitioned: true,
        ..relation
    })
}

/// Hides a join's synthetic key column, but keeps its slot.
fn without_synthetic(mut scope: Scope) -> Scope {
    for slot in &mut scope.0 {
        if slot.part == Part::Synthetic {
            slot.part = Part::Value;
        }
    }
    scope
}

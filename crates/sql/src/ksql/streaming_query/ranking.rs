//! Top-N and deduplication: `ROW_NUMBER() OVER (…)` in a subquery whose outer query keeps only the first numbers.
//!
//! ```text
//! row ──► partition | change ──► repartition ──► the first rows of the partition ──► row | number
//! change   the old row's position, or null | the new row's position, or null | the new row
//! ```
//! A position is a sort key. A stream keeps only its first rows. A table also keeps the others in order, because they move up
//! when a row before them changes.

use std::sync::Arc;

use bytes::Bytes;
use streams::{BoxError, KStream, Processor, ProcessorContext, Record, Repartitioned, StoreBuilder};

use super::partitioning::Partitioning;
use super::plan::{Changes, KeyColumn, Node, Relation, Time};
use super::projection::GENERATED;
use super::ranked_rows::RankedRows;
use super::repartition::NULL_VALUE;
use super::topology::{Builder, Flow};
use super::{Guard, Part, Planner, Scope, Slot};
use crate::data::sort_key::{self, Order};
use crate::data::types::SqlType;
use crate::data::value::{Key, Row, Value};
use crate::error::{Error, Result};
use crate::expression::Compiled;
use crate::syntax::expression::{At, Comparison, Expression, Over};
use crate::syntax::statement::{From, Query, SelectItem};

/// The greatest row number that a query may keep. Each change reads the first rows of its partition, and can renumber
/// them all.
const TOP_MAX: i64 = 1000;
/// The name of the slot with the row number. No user can write it.
const NUMBER: &str = "\u{0}number";

pub(super) struct Ranking {
    /// The prefix of the names of the operator's stores and topics.
    name: String,
    partition_by: Vec<Compiled>,
    order_by: Vec<(Compiled, Order)>,
    pub(super) top: usize,
    pub(super) input: Changes,
    /// The slots that the query does not read, which are set to null before a row is stored.
    unused: Vec<usize>,
    /// How the results are partitioned.
    partitioning: Partitioning,
    is_number_in_key: bool,
    /// Whether the input is a stream that is already keyed and partitioned by the expressions of PARTITION BY.
    is_in_place: bool,
    guard: Guard,
}

fn row_number(item: &SelectItem) -> Option<&Over> {
    match item {
        SelectItem::One { value: Expression::Over(over), .. } if over.name == "ROW_NUMBER" => Some(over),
        _ => None,
    }
}

pub(super) fn has_row_number(query: &Query) -> bool {
    query.select.iter().any(|item| row_number(item).is_some())
}

/// Returns the greatest row number of a subquery that the outer query's WHERE clause keeps.
pub(super) fn greatest_number(subquery: &Query, alias: &str, filter: Option<&Expression>) -> Option<i64> {
    let SelectItem::One { alias: Some(number), .. } =
        subquery.select.iter().find(|item| row_number(item).is_some())?
    else {
        return None;
    };
    let is_number = |value: &Expression| {
        matches!(value, Expression::Column { source, name, .. }
            if name == number && source.as_deref().is_none_or(|source| source == alias))
    };

    let bound = |condition: Expression| {
        use Comparison::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual};
        let (limit, less) = match condition {
            Expression::Compare(Equal | LessOrEqual, a, b) if is_number(&a) => (b, 0),
            Expression::Compare(Equal | GreaterOrEqual, b, a) if is_number(&a) => (b, 0),
            Expression::Compare(Less, a, b) | Expression::Compare(Greater, b, a) if is_number(&a) => (b, 1),
            Expression::Between(a, _, b) if is_number(&a) => (b, 0),
            _ => return None,
        };
        if let Expression::Integer(limit) = *limit { Some(i64::from(limit) - less) } else { None }
    };
    filter?.clone().conjuncts().into_iter().filter_map(bound).min()
}

/// Whether a query only selects columns from all rows that the ROW_NUMBER of its subquery lets through.
pub(super) fn keeps_all_first_rows(query: &Query) -> bool {
    let From::Query(subquery) = &query.from.from else { return false };
    let top =
        greatest_number(subquery, query.from.alias.as_deref().unwrap_or("SUBQUERY"), query.filter.as_ref());
    let is_only_limit = match &query.filter {
        Some(Expression::Compare(Comparison::Equal, ..)) => top == Some(1),
        Some(Expression::Compare(..)) => top.is_some(),
        _ => false,
    };
    is_only_limit
        && query.group_by.is_none()
        && !super::aggregate::has_aggregates(query)
        && !has_row_number(query)
}

impl Planner<'_> {
    /// Adds the operator for the ROW_NUMBER of a SELECT, if it has one, and replaces the call by its column. `top` is
    /// the greatest row number that the outer query keeps.
    pub(super) fn ranked(
        &mut self,
        input: Relation,
        select: &mut [SelectItem],
        top: Option<i64>,
    ) -> Result<Relation> {
        let Some(item) = select.iter_mut().find(|item| row_number(item).is_some()) else { return Ok(input) };
        let over = row_number(item).expect("it was found by that").clone();
        let refused = |text: &str| Err(Error::statement(text).at(over.at.0));
        let Some(top) = top.filter(|top| (1..=TOP_MAX).contains(top) && over.arguments.is_empty()) else {
            return refused(&format!(
                "A query with EMIT needs ROW_NUMBER() in a subquery, and a limit from 1 to {TOP_MAX} in the outer one: \
                 SELECT * FROM (SELECT *, ROW_NUMBER() OVER (…) AS n FROM …) WHERE n <= 3"
            ));
        };
        if over.order_by.is_empty() && input.output.is_table() {
            return refused("ROW_NUMBER over a table needs ORDER BY.");
        }

        if let SelectItem::One { value, alias, .. } = item {
            *value = Expression::Column { source: None, name: NUMBER.to_owned(), at: At::default() };
            alias.get_or_insert_with(|| GENERATED.to_owned());
        }

        let scope = &input.output.scope;
        let compiled = |value: &Expression| {
            let resolved = scope.resolve(value, "OVER", self.catalog)?;
            scope.compile(&resolved).map(|compiled| (resolved, compiled))
        };
        let (mut keys, mut partition_by) = (Vec::new(), Vec::new());
        for value in &over.partition_by {
            let (resolved, compiled) = compiled(value)?;
            let kind =
                compiled.kind.clone().ok_or_else(|| Error::statement("a key that is NULL has no type"))?;
            keys.push(KeyColumn::new(resolved, kind));
            partition_by.push(compiled);
        }
        let order_by = over.order_by.iter().map(|key| Ok((compiled(&key.value)?.1, key.order)));
        let order_by = order_by.collect::<Result<Vec<_>>>()?;

        // A stream that is already keyed and partitioned by the expressions of PARTITION BY is ranked in place,
        // without a repartition.
        let source = &input.output;
        let is_in_place = self.catalog.plan_version().ranks_in_place()
            && !source.is_table()
            && source.windowing.is_none()
            && source.partitioning == Partitioning::ByKey
            && source.keys.len() == keys.len()
            && source.keys.iter().zip(&keys).all(|(old, new)| {
                old.is(&new.candidates[0]) && old.kind == new.kind && old.optional.is_empty()
            });

        // The number is part of the key if a partition's ordered rows must be told apart, or if there is no other key.
        let is_number_in_key = keys.is_empty() || top > 1 && !order_by.is_empty();
        if is_number_in_key {
            keys.push(KeyColumn::new(Expression::Slot(scope.0.len()), SqlType::Bigint));
        }

        let detail = format!("{over} up to {top}");

        // `state` describes what the stores hold. CREATE OR REPLACE is refused if that description changes.
        self.state.push(format!("{detail} {:?}", scope.kinds()));

        // The records stay in the partitions of the PARTITION BY columns, which are then only a part of the key. That
        // is enough for a store but not for a join, so `extends_keys_in_place` is false if a join reads this result.
        let partitioning = if is_number_in_key && self.extends_keys_in_place() {
            Partitioning::ByPartOfKey
        } else {
            Partitioning::ByKey
        };
        // With ORDER BY the subquery is a table, whose columns CREATE OR REPLACE cannot change.
        let can_prune = !order_by.is_empty() && self.catalog.plan_version().stores_ranked_rows();
        let ranking = Ranking {
            unused: if can_prune { self.unused_slots(scope, select).unwrap_or_default() } else { Vec::new() },
            partitioning,
            name: self.next_name("Rank"),
            partition_by,
            order_by,
            top: top as usize,
            input: input.output.changes,
            is_number_in_key,
            is_in_place,
            guard: self.guard.clone(),
        };

        // Without ORDER BY, rows are numbered as they arrive and keep their numbers, so the result is a stream. With
        // it, a new row can displace others, so the result is a table.
        let changes = if ranking.order_by.is_empty() { Changes::Append } else { Changes::Update };
        let mut ranked = input.then(|input| Node::Rank(input, Arc::new(ranking)));
        let output = &mut ranked.output;
        output.scope.0.push(Slot {
            source: None,
            name: NUMBER.to_owned(),
            kind: SqlType::Bigint,
            part: Part::Pseudo,
        });
        output.keys = keys;
        output.changes = changes;
        output.time = Time::Derived;
        output.windowing = None;
        output.partitioning = partitioning;
        output.is_partitioned = false;
        Ok(ranked.labeled("Rank", detail))
    }

    /// Returns the slots of the value columns that a SELECT does not read, or `None` if it has a star or cannot be
    /// resolved.
    fn unused_slots(&self, scope: &Scope, select: &[SelectItem]) -> Option<Vec<usize>> {
        let mut used = Vec::new();
        for item in select {
            match item {
                SelectItem::All { .. } => return None,
                SelectItem::One { value: Expression::Column { name, .. }, .. } if name == NUMBER => {}
                SelectItem::One { value, .. } | SelectItem::AllFields { value } => {
                    used.extend(scope.resolve(value, "SELECT", self.catalog).ok()?.slots())
                }
            }
        }
        Some(
            (0..scope.0.len())
                .filter(|slot| scope.0[*slot].part == Part::Value && !used.contains(slot))
                .collect(),
        )
    }
}

impl Ranking {
    /// Adds the ranking to the topology. The result is a table if ROW_NUMBER has ORDER BY, and a stream otherwise.
    pub(super) fn build(self: Arc<Self>, input: &Flow, builder: &Builder) -> Flow {
        let [positions, first, rest, rows] =
            ["Positions", "First", "Rest", "Rows"].map(|part| format!("{}-{part}", self.name));
        // `before` are the stores of the step before the repartition, and `after` those of the step that ranks.
        let (records, [before, after]): (KStream<Key, Row>, [&[&str]; 2]) = match input {
            Flow::Stream(stream) => (stream.clone(), [&[], &[&first]]),
            Flow::Table(table) => (table.to_stream(), [&[&positions], &[&first, &rest]]),
            Flow::Windows(_) => unreachable!("a SELECT with aggregates has no ranking"),
        };

        // Newer plan versions keep one store entry for each row, in place of the stores of the first rows and the
        // rest.
        let stores_rows = self.guard.plan_version.stores_ranked_rows();
        let after = if stores_rows { &[&*rows][..] } else { after };
        for store in before.iter().chain(after) {
            builder.streams.add_state_store(StoreBuilder::key_value(store));
        }

        let (ranking, store) = (self.clone(), positions.clone());
        let locate = move || Locate { ranking: ranking.clone(), positions: store.clone() };
        let changes = if self.is_in_place {
            records.process_values(locate, before)
        } else {
            builder.repartitioned(&records.process(locate, before), Repartitioned::named(&self.name))
        };

        let numbered = if stores_rows {
            self.numbered(&changes, RankedRows { ranking: self.clone(), store: rows.clone() }, after, builder)
        } else {
            self.numbered(
                &changes,
                Rank { ranking: self.clone(), first: first.clone(), rest: rest.clone() },
                after,
                builder,
            )
        };
        if self.order_by.is_empty() { Flow::Stream(numbered) } else { Flow::Table(numbered.to_table()) }
    }

    /// Adds the step that ranks, and repartitions its results if the row number changes their key and they cannot stay
    /// in place.
    fn numbered(
        &self,
        changes: &KStream<Key, Row>,
        rank: impl Processor<Key, Row, Key, Row> + Clone + Sync,
        stores: &[&str],
        builder: &Builder,
    ) -> KStream<Key, Row> {
        if !self.is_number_in_key {
            return changes.process_values(move || rank.clone(), stores);
        }
        let rows = changes.process(move || rank.clone(), stores);
        if self.partitioning == Partitioning::ByPartOfKey {
            return rows.mark_as_partitioned();
        }
        builder.repartitioned(&rows, Repartitioned::named(format!("{}-Number", self.name)))
    }

    /// Whether a stream's row at position `old` stays before a new row at position `new`. Among equal rows, the latest
    /// is first in a descending order.
    pub(super) fn stays_before(&self, old: &[u8], new: &[u8]) -> bool {
        if self.order_by.first().is_some_and(|(_, order)| order.is_descending) {
            old < new
        } else {
            old <= new
        }
    }

    /// Passes on the entry that a change has put in this place of its partition.
    pub(super) fn forward(
        &self,
        change: Record<'_, Key, Row>,
        place: usize,
        entry: Option<&[Value]>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        let number = Value::Bigint(place as i64 + 1);
        let mut key = change.key.cloned().unwrap_or_default();
        key.columns.extend(self.is_number_in_key.then(|| number.clone()));
        let row = entry.map(|entry| Row(entry[1..].iter().cloned().chain([number]).collect()));
        context.forward(Record { key: Some(&key), value: row.as_ref(), ..change })
    }

    /// Returns a row's partition and position. The rows of a table are told apart by their keys.
    fn locate(&self, key: Option<&Key>, row: &Row) -> Result<Option<(Key, Value)>, BoxError> {
        let located = self.guard.try_run(|| {
            let mut position = Vec::new();
            for (value, order) in &self.order_by {
                sort_key::put_ordered(&mut position, &value.evaluate(&row.0), *order);
            }
            if let Some(key) = key.filter(|_| self.input == Changes::Update) {
                key.columns.iter().for_each(|value| sort_key::put(&mut position, value));
                let bounds = key.window.iter().flat_map(|window| [window.start, window.end]);
                bounds.for_each(|time| sort_key::put_i64(&mut position, time));
            }
            Ok((self.partition_by.iter().map(|value| value.evaluate(&row.0)).collect::<Vec<_>>(), position))
        })?;

        let Ok((partition, position)) = located.map_err(|exceeded| self.guard.problems.add(exceeded.into()))
        else {
            return Ok(None);
        };
        if partition.iter().any(Value::is_null) {
            self.guard.problems.add("a row is left out, because a column of PARTITION BY is null".to_owned());
            return Ok(None);
        }
        Ok(Some((self.guard.key(partition), Value::Bytes(position.into()))))
    }
}

/// Turns rows into the changes of their partitions.
struct Locate {
    ranking: Arc<Ranking>,
    /// The store that maps each key of a table to its current `partition… | position`.
    positions: String,
}

impl Processor<Key, Row, Key, Row> for Locate {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        // `new` is the row with its partition and position. It is `None` for a table's tombstone, and for a row that
        // `locate` reports and leaves out.
        let new = match record.value {
            Some(row) => self.ranking.locate(record.key, row)?.zip(Some(row)),
            None if self.ranking.input == Changes::Append => return Err(NULL_VALUE.into()),
            None => None,
        };

        // For a table, the store says where the key's previous row was.
        let mut old = None;
        if let Some(key) = record.key.filter(|_| self.ranking.input == Changes::Update) {
            let mut store = context.key_value_store::<Key, Row>(&self.positions)?;
            old = store.get(key)?.and_then(|Row(mut values)| {
                let position = values.pop()?;
                Some((Key::of(values), position))
            });
            let stored = new.as_ref().map(|((partition, position), _)| {
                Row(partition.columns.iter().chain([position]).cloned().collect())
            });
            store.put(key, stored.as_ref())?;
        }

        // A row that has left its partition is removed from the old partition in a change of its own.
        let stays =
            |(partition, _): &mut (Key, Value)| new.as_ref().is_some_and(|((new, _), _)| new == partition);
        let replaced = old.take_if(stays).map_or(Value::Null, |(_, position)| position);
        if let Some((partition, position)) = old {
            context.forward(record.with_key(&partition).with_value(&Row(vec![position, Value::Null])))?;
        }

        let Some(((partition, position), row)) = new else { return Ok(()) };
        let mut change = Row([replaced, position].into_iter().chain(row.0.iter().cloned()).collect());

        // Columns that the query does not read are not stored. The row starts after the two positions.
        for slot in &self.ranking.unused {
            change.0[2 + slot] = Value::Null;
        }
        context.forward(record.with_key(&partition).with_value(&change))
    }
}

/// The step that ranks in the plan versions before [`RankedRows`], which keep all first rows of a partition in one
/// store entry.
#[derive(Clone)]
struct Rank {
    ranking: Arc<Ranking>,
    /// For each partition, its first entries in order. An entry is `position | row`.
    first: String,
    /// The other entries of a table, by `partition | position`.
    rest: String,
}

/// The position of an entry.
fn position(entry: &Value) -> &[u8] {
    match entry {
        Value::Struct(values) if let Some(Value::Bytes(position)) = values.first() => position,
        _ => &[],
    }
}

impl Rank {
    /// Applies a change to `first`, which holds the first entries of a partition in order. An entry is a struct of a
    /// position and its row.
    fn apply(
        &self,
        partition: &Key,
        change: &Row,
        first: &mut Vec<Value>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        let Ranking { top, input, .. } = &*self.ranking;
        let (old, new) = change.0.split_first().ok_or("an empty change")?;
        let new = (!new[0].is_null()).then(|| Value::Struct(new.into()));
        if *input == Changes::Append {
            if let Some(new) = new {
                let is_before = |entry: &Value| self.ranking.stays_before(position(entry), position(&new));
                first.insert(first.partition_point(is_before), new);
                first.truncate(*top);
            }
            return Ok(());
        }

        // For a table, the entries after the first ones are kept in the store `rest`.
        let mut prefix = Vec::new();
        partition.columns.iter().for_each(|value| sort_key::put(&mut prefix, value));
        let key = |position: &[u8]| Bytes::from([&prefix[..], position].concat());
        let mut rest = context.key_value_store::<Bytes, Row>(&self.rest)?;

        // When one of the first entries is removed, the best of the other entries moves up.
        if let Value::Bytes(old) = old {
            match first.binary_search_by(|entry| position(entry).cmp(old)) {
                Err(_) => rest.put(&key(old), None)?,
                Ok(place) => {
                    first.remove(place);
                    if let Some((next, entry)) = rest.first_with_prefix(&key(&[]))? {
                        rest.put(&next, None)?;
                        first.extend(entry.0);
                    }
                }
            }
        }

        // Entries that the new row pushes out of the first rows move to the other store.
        if let Some(new) = new {
            first.insert(first.partition_point(|entry| position(entry) < position(&new)), new);
        }
        for entry in first.split_off(first.len().min(*top)) {
            rest.put(&key(position(&entry)), Some(&Row(vec![entry.clone()])))?;
        }
        Ok(())
    }
}

impl Processor<Key, Row, Key, Row> for Rank {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        let (Some(partition), Some(change)) = (record.key, record.value) else { return Ok(()) };
        let before = context.key_value_store::<Key, Row>(&self.first)?.get(partition)?.unwrap_or_default().0;
        let mut after = before.clone();
        self.apply(partition, change, &mut after, context)?;
        if after == before {
            return Ok(());
        }

        let after = Row(after);
        context
            .key_value_store(&self.first)?
            .put(partition, Some(&after).filter(|after| !after.0.is_empty()))?;

        let places = 0..before.len().max(after.0.len());
        for place in places.filter(|place| before.get(*place) != after.0.get(*place)) {
            let entry =
                if let Some(Value::Struct(entry)) = after.0.get(place) { Some(&entry[..]) } else { None };
            self.ranking.forward(record, place, entry, context)?;
        }
        Ok(())
    }
}

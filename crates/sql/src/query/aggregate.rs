//! GROUP BY, windows and HAVING.
//!
//! ```text
//! row ──► group key | arguments of all aggregates ──► a state for each aggregate ──► results | window | group columns
//! ```
//! What SELECT and HAVING say is rewritten: an aggregate is the slot of its result, a grouping expression that of its column.

use std::sync::Arc;
use std::time::Duration;

use streams::{EmitStrategy, KGroupedStream, Materialized, SessionWindows, TimeWindows, Windowed};

use super::partition::{NullKeys, has_keys, rekeyed};
use super::project::{Item, Projection, assemble, items};
use super::{Flow, KeyColumn, Part, Planner, Relation, Scope, Slot};
use crate::aggregates::{self, Aggregate, Made};
use crate::catalog::{Catalog, Windowing};
use crate::data::cast::{Cast, widen};
use crate::data::types::SqlType;
use crate::data::value::{Key, Row, Value};
use crate::error::{Error, Result};
use crate::expression::{Compiled, compile};
use crate::schema::is_window_bound;
use crate::settings::Properties;
use crate::text::expression::Expression;
use crate::text::statement::{Emit, Query, SelectItem, WindowClause, WindowKind};

fn is_call(expression: &Expression) -> bool {
    matches!(expression, Expression::Call { name, .. } if aggregates::is_aggregate(name))
}

pub(super) fn has_aggregates(query: &Query) -> bool {
    let has = |expression: &Expression| expression.any(&is_call);
    let selected = query.select.iter().any(|item| match item {
        SelectItem::One { value, .. } | SelectItem::AllFields { value } => has(value),
        SelectItem::All { .. } => false,
    });
    selected || query.having.as_ref().is_some_and(has)
}

/// An aggregate with the columns that it takes.
struct Used {
    call: Expression,
    aggregate: Arc<dyn Aggregate>,
    arguments: Vec<(Compiled, Option<Cast>)>,
    result: SqlType,
}

impl Used {
    fn new(call: &Expression, kinds: &[SqlType], limit: usize) -> Result<Self> {
        let Expression::Call { name, arguments, at } = call else { unreachable!("it is an aggregate") };
        let definition = aggregates::find(name).expect("it is an aggregate");
        let arguments = if *arguments == [Expression::Star] { &[][..] } else { arguments };
        let compiled = arguments.iter().map(|one| compile(one, kinds)).collect::<Result<Vec<_>>>()?;
        let given: Vec<Option<SqlType>> = compiled.iter().map(|one| one.kind.clone()).collect();
        let (wanted, result) = aggregates::resolved(name, &given).map_err(|error| error.at(at.0))?;
        // The literals stand at the end; TOPK has one of them.
        let columns = if definition.columns == usize::MAX {
            arguments.len().saturating_sub(1)
        } else {
            definition.columns.min(arguments.len())
        };
        let mut literals = Vec::new();
        for (place, one) in arguments.iter().enumerate().skip(columns) {
            if !one.slots().is_empty() {
                return Err(Error::statement(format!(
                    "Parameter {} passed to function {name} must be a literal constant, but was expression: '{one}'",
                    place + 1
                ))
                .at(at.0));
            }
            literals.push(compiled[place].evaluate(&[]));
        }
        let made = Made { kinds: &wanted[..columns], result: &result, literals: &literals, limit };
        let aggregate: Arc<dyn Aggregate> = (definition.make)(&made).into();
        let cast = |(from, to): (&Compiled, &SqlType)| {
            from.kind.as_ref().filter(|from| *from != to).and_then(|from| widen(from, to))
        };
        let casts: Vec<Option<Cast>> = compiled.iter().zip(&wanted).map(cast).collect();
        let arguments = compiled.into_iter().zip(casts).take(columns).collect();
        Ok(Self { call: call.clone(), aggregate, arguments, result })
    }

    fn arguments<'a>(&'a self, row: &'a Row) -> impl Iterator<Item = Value> + 'a {
        self.arguments.iter().map(|(one, cast)| {
            let value = one.evaluate(&row.0);
            match cast {
                Some(cast) => cast(&value).unwrap_or_default(),
                None => value,
            }
        })
    }
}

/// All aggregates of a query, working on one row of states.
pub(super) struct Totals(Vec<Used>);

impl Totals {
    pub(super) fn arguments(&self, row: &Row) -> Row {
        Row(self.0.iter().flat_map(|used| used.arguments(row)).collect())
    }

    pub(super) fn initial(&self) -> Row {
        Row(self.0.iter().map(|used| used.aggregate.initial()).collect())
    }

    fn changed(
        &self,
        arguments: &Row,
        states: Row,
        mut change: impl FnMut(&Used, Value, &[Value]) -> Value,
    ) -> Row {
        let mut rest = &arguments.0[..];
        let one = |(used, state): (&Used, Value)| {
            let (own, others) = rest.split_at(used.arguments.len());
            rest = others;
            change(used, state, own)
        };
        Row(self.0.iter().zip(states.0).map(one).collect())
    }

    pub(super) fn add(&self, arguments: &Row, states: Row) -> Row {
        self.changed(arguments, states, |used, state, own| used.aggregate.add(state, own))
    }

    /// Like `add`, but COUNT_DISTINCT only counts what `is_new` accepts, and so does not copy its values for every row.
    pub(super) fn add_in_memory(
        &self,
        arguments: &Row,
        states: Row,
        mut is_new: impl FnMut(usize, &Value) -> bool,
    ) -> Row {
        let mut index = 0;
        self.changed(arguments, states, |used, state, own| {
            index += 1;
            if !matches!(&used.call, Expression::Call { name, .. } if name == "COUNT_DISTINCT") {
                return used.aggregate.add(state, own);
            }
            Value::Bigint(
                state.as_i64().unwrap_or(0) + i64::from(!own[0].is_null() && is_new(index, &own[0])),
            )
        })
    }

    fn undo(&self, arguments: &Row, states: Row) -> Row {
        self.changed(arguments, states, |used, state, own| used.aggregate.undo(state, own))
    }

    fn merge(&self, earlier: Row, later: Row) -> Row {
        let pairs = earlier.0.into_iter().zip(later.0);
        Row(self.0.iter().zip(pairs).map(|(used, (a, b))| used.aggregate.merge(a, b)).collect())
    }

    /// The row that SELECT sees.
    pub(super) fn results(&self, key: &Key, window: Option<(i64, i64)>, states: &Row) -> Row {
        let results = self.0.iter().zip(&states.0).map(|(used, state)| used.aggregate.result(state));
        let bounds = window.into_iter().flat_map(|(start, end)| [Value::Bigint(start), Value::Bigint(end)]);
        Row(results.chain(bounds).chain(key.columns.iter().cloned()).collect())
    }
}

fn ms(millis: i64) -> Duration {
    Duration::from_millis(millis.max(0) as u64)
}

const ONLY_SELECT: &str =
    "Window bounds column WINDOWSTART can only be used in the SELECT clause of windowed aggregations";

/// Windows that say nothing wait for late records so long, unless they speak but once.
const GRACE: i64 = 86_400_000;

/// What a query with aggregates computes, whether its rows flow or are all there.
pub(super) struct Grouping {
    /// Over the rows that come in.
    pub(super) groups: Vec<Expression>,
    pub(super) totals: Totals,
    /// Over the rows of [`Totals::results`], as all that follows.
    pub(super) having: Option<Compiled>,
    pub(super) projection: Projection,
    scope: Scope,
    keys: Vec<KeyColumn>,
}

impl Grouping {
    pub(super) fn of(
        relation: &mut Relation,
        query: &Query,
        catalog: &Catalog,
        properties: &Properties,
        is_client: bool,
    ) -> Result<Self> {
        // For a client all rows together are a group, too.
        let all = [Expression::Integer(1)];
        let groups = query.group_by.as_deref().unwrap_or(if is_client { &all } else { &[] });
        if query.window.is_some() && relation.scope.named(None, "WINDOWSTART").is_empty() {
            // Names for SELECT, which are rewritten below: no row of the source has them.
            let source = relation.scope.0.first().and_then(|slot| slot.source.clone());
            let bound = |name: &str| Slot {
                source: source.clone(),
                name: name.to_owned(),
                kind: SqlType::Bigint,
                part: Part::Pseudo,
            };
            relation.scope.0.extend(["WINDOWSTART", "WINDOWEND"].map(bound));
        }
        let free_names = is_client || query.window.is_some();
        let mut items = items(relation, &query.select, catalog, is_client, free_names)?;
        for item in &items {
            if crate::schema::is_pseudo(&item.name) && !is_client {
                let name = crate::text::print::quoted(&item.name);
                return Err(Error::statement(format!(
                    "Reserved column name in select: {name}. Please remove or alias the column."
                ))
                .at(item.at));
            }
        }
        if query.group_by.is_none() && !is_client {
            let call = items.iter().find(|item| item.value.any(&is_call));
            let shown = call.map_or_else(String::new, |item| relation.scope.shown(&item.value));
            return Err(Error::statement(format!(
                "SELECT does not support aggregate functions without a GROUP BY clause: {shown}"
            )));
        }
        if query.partition_by.is_some() {
            return Err(Error::statement("Only one of PARTITION BY or GROUP BY is allowed"));
        }
        let resolve = |one: &Expression| relation.scope.resolve(one, "GROUP BY", catalog);
        let groups = groups.iter().map(resolve).collect::<Result<Vec<_>>>()?;
        let is_bound = |slot: &usize| is_window_bound(&relation.scope.0[*slot].name);
        if groups.is_empty() {
            return Err(Error::statement("GROUP BY requires at least one expression"));
        }
        let having = query
            .having
            .as_ref()
            .map(|having| relation.scope.resolve(having, "HAVING", catalog))
            .transpose()?;
        let kinds = relation.scope.kinds();
        let limit =
            |name: &str| properties.number(&format!("ksql.functions.{name}.limit"), 1000).max(0) as usize;
        let mut used: Vec<Used> = Vec::new();
        for expression in items.iter().map(|item| &item.value).chain(&having) {
            collect(expression, &mut |call| {
                if query.window.is_some() && call.slots().iter().any(is_bound) {
                    return Err(Error::statement(ONLY_SELECT));
                }
                if !used.iter().any(|known| known.call == *call) {
                    let Expression::Call { name, .. } = call else { return Ok(()) };
                    used.push(Used::new(call, &kinds, limit(&name.to_lowercase()))?);
                }
                Ok(())
            })?;
        }
        if used.is_empty() {
            // One may be misspelt.
            items.iter().try_for_each(|item| compile(&item.value, &kinds).map(drop))?;
            return Err(Error::statement(if is_client && query.emit.is_none() {
                "Pull queries don't support GROUP BY clauses without aggregate functions."
            } else {
                "GROUP BY requires aggregate functions in either the SELECT or HAVING clause."
            }));
        }
        if query.window.is_some() && groups.iter().any(|group| group.slots().iter().any(is_bound)) {
            return Err(Error::statement(ONLY_SELECT));
        }

        // What the rows of the aggregate have.
        let slot = |name: &str, kind: &SqlType, part| Slot {
            source: None,
            name: name.to_owned(),
            kind: kind.clone(),
            part,
        };
        let mut scope: Vec<Slot> = used.iter().map(|used| slot("", &used.result, Part::Value)).collect();
        if query.window.is_some() {
            scope.extend(["WINDOWSTART", "WINDOWEND"].map(|name| slot(name, &SqlType::Bigint, Part::Pseudo)));
        }
        let (bounds, first_group) = (used.len(), scope.len());
        let mut keys = Vec::new();
        for (place, group) in groups.iter().enumerate() {
            let kind = compile(group, &kinds)?
                .kind
                .ok_or_else(|| Error::statement("a group that is NULL has no type"))?;
            scope.push(slot(&relation.scope.shown(group), &kind, Part::Key));
            keys.push(KeyColumn {
                candidates: vec![Expression::Slot(first_group + place)],
                equal: Vec::new(),
                kind,
            });
        }
        let calls: Vec<Expression> = used.iter().map(|used| used.call.clone()).collect();
        let is_windowed = query.window.is_some();
        let rewrite = |expression: &Expression, in_select: bool| -> Result<Expression> {
            let changed = expression.rewrite(&mut |part| {
                if let Some(place) = calls.iter().position(|call| call == part) {
                    return Ok(Some(Expression::Slot(place)));
                }
                if let Some(place) = groups.iter().position(|group| group == part) {
                    return Ok(Some(Expression::Slot(first_group + place)));
                }
                match part {
                    Expression::Slot(slot) if is_windowed && in_select && is_bound(slot) => {
                        let is_end = relation.scope.0[*slot].name == "WINDOWEND";
                        Ok(Some(Expression::Slot(bounds + usize::from(is_end))))
                    }
                    Expression::Slot(slot) if is_bound(slot) => Err(Error::statement(ONLY_SELECT)),
                    Expression::Slot(_) => Err(Error::statement(format!(
                        "Non-aggregate {clause} expression(s) not part of GROUP BY: {}\nEither add the column(s) to the GROUP BY or remove them from the {clause}.", relation.scope.shown(expression), clause = if in_select { "SELECT" } else { "HAVING" }
                    ))),
                    _ => Ok(None),
                }
            })?;
            Ok(changed)
        };
        for Item { value, .. } in &mut items {
            *value = rewrite(value, true)?;
        }
        let having = having.as_ref().map(|having| rewrite(having, false)).transpose()?;

        let scope = Scope(scope);
        let kinds = scope.kinds();
        let having = having.map(|having| compile(&having, &kinds)).transpose().map_err(|error| {
            let message = format!("Error in HAVING expression: {}", error.message);
            Error { message, ..error }
        })?;
        if having.as_ref().is_some_and(|having| !matches!(having.kind, None | Some(SqlType::Boolean))) {
            return Err(Error::statement("Type error in HAVING expression: Should evaluate to boolean"));
        }
        let projection = assemble(items, &keys, &kinds, &scope, is_client)?;
        Ok(Self { groups, totals: Totals(used), having, projection, scope, keys })
    }
}

impl Planner<'_> {
    pub(super) fn aggregated(
        &mut self,
        mut relation: Relation,
        query: &Query,
        is_client: bool,
    ) -> Result<(Relation, Projection)> {
        let Grouping { groups, totals, having, projection, scope, keys } =
            Grouping::of(&mut relation, query, self.catalog, self.properties, is_client)?;
        if relation.is_table() {
            let names = totals.0.iter().filter_map(|used| match &used.call {
                Expression::Call { name, .. } if !aggregates::find(name)?.undoes => Some(name.as_str()),
                _ => None,
            });
            let names: Vec<&str> = names.collect();
            if !names.is_empty() {
                return Err(Error::statement(format!(
                    "The aggregation functions {} cannot be applied to a table source, only to a stream source.",
                    names.join(" and ")
                )));
            }
        }
        let (totals, kinds) = (Arc::new(totals), relation.scope.kinds());
        let shown: Vec<_> = groups
            .iter()
            .chain(totals.0.iter().map(|used| &used.call))
            .map(|one| relation.scope.shown(one))
            .collect();
        let (window, stored) =
            (query.window.map(|window| window.kind), relation.is_table().then_some(&kinds));
        self.state.push(format!("{shown:?} {window:?} {stored:?}"));
        let (flow, windowing) = match (&relation.flow, &query.window) {
            (Flow::Table(_), Some(_)) => {
                return Err(Error::statement("WINDOW clause is only supported for streams"));
            }
            (Flow::Table(table), None) => (grouped_table(table, &groups, &kinds, totals)?, None),
            (Flow::Windows(_), _) => return Err(Error::statement("windowed tables cannot be grouped again")),
            (Flow::Stream(stream), window) => {
                let is_keyed = has_keys(&relation, &groups) && relation.windowing.is_none();
                let stream = if is_keyed {
                    relation.placement.iter().for_each(super::copartition::Placement::group_in_place);
                    stream.clone()
                } else {
                    rekeyed(stream, &relation, &groups, NullKeys::Dropped)?
                };
                let arguments = totals.clone();
                let grouped = stream.map_values(move |row| arguments.arguments(row)).group_by_key();
                let store = Materialized::named("Aggregate-Materialize");
                match window {
                    None => (all_time(&grouped.materialized(store), totals), None),
                    Some(window) => in_windows(&grouped, store, window, query.emit, totals),
                }
            }
        };
        let mut result = Relation { flow, scope, keys, windowing, is_partitioned: false, ..relation };
        if let Some(compiled) = having {
            result.flow = match result.flow {
                Flow::Table(table) => Flow::Table(table.filter(move |_, row| compiled.holds(&row.0))),
                Flow::Windows(table) => Flow::Windows(table.filter(move |_, row| compiled.holds(&row.0))),
                Flow::Stream(_) => unreachable!("an aggregate is a table"),
            };
        }
        Ok((result, projection))
    }
}

/// Visits the aggregates of an expression.
fn collect(expression: &Expression, visit: &mut dyn FnMut(&Expression) -> Result<()>) -> Result<()> {
    if is_call(expression) {
        if expression.parts().iter().any(|part| part.any(&is_call)) {
            return Err(Error::statement(format!("Aggregate functions can not be nested: {expression}")));
        }
        return visit(expression);
    }
    expression.parts().into_iter().try_for_each(|part| collect(part, visit))
}

fn all_time(grouped: &KGroupedStream<Key, Row>, totals: Arc<Totals>) -> Flow {
    let (initial, add) = (totals.clone(), totals.clone());
    let table = grouped.aggregate(move || initial.initial(), move |_, row, states| add.add(row, states));
    Flow::Table(table.map_values_with_key(move |key, states| totals.results(key, None, states)))
}

fn in_windows(
    grouped: &KGroupedStream<Key, Row>,
    store: Materialized,
    clause: &WindowClause,
    emit: Option<Emit>,
    totals: Arc<Totals>,
) -> (Flow, Option<Windowing>) {
    let (initial, add, merge) = (totals.clone(), totals.clone(), totals.clone());
    let initial = move || initial.initial();
    let add = move |_: &Key, row: &Row, states: Row| add.add(row, states);
    let is_final = emit == Some(Emit::Final);
    let strategy = if is_final { EmitStrategy::OnWindowClose } else { EmitStrategy::OnWindowUpdate };
    let grace = clause.grace.unwrap_or(if is_final { 0 } else { GRACE });
    let kept = |size: i64| {
        clause.retention.map_or(store.clone(), |retention| {
            store.clone().retention(ms(retention.max(size.saturating_add(grace))))
        })
    };
    let (table, windowing) = match clause.kind {
        WindowKind::Session { gap } => {
            let windows = SessionWindows::of_inactivity_gap(ms(gap)).grace(ms(grace));
            let windowed = grouped.windowed_by(windows).emit_strategy(strategy).materialized(kept(gap));
            let merge = move |_: &Key, earlier: Row, later: Row| merge.merge(earlier, later);
            (windowed.aggregate(initial, add, merge), Windowing::Session)
        }
        WindowKind::Tumbling { size } | WindowKind::Hopping { size, .. } => {
            let advance = match clause.kind {
                WindowKind::Hopping { advance, .. } => advance,
                _ => size,
            };
            let windows = TimeWindows::of_size(ms(size)).advance_by(ms(advance)).grace(ms(grace));
            let windowed = grouped.windowed_by(windows).emit_strategy(strategy).materialized(kept(size));
            (
                windowed.aggregate(initial, add),
                Windowing::Time { size, hops: matches!(clause.kind, WindowKind::Hopping { .. }) },
            )
        }
    };
    let results = table.map_values_with_key(move |windowed: &Windowed<Key>, states| {
        totals.results(&windowed.key, Some((windowed.window.start, windowed.window.end)), states)
    });
    (Flow::Windows(results), Some(windowing))
}

/// A row that changes leaves its old group and enters the new one.
fn grouped_table(
    table: &streams::KTable<Key, Row>,
    groups: &[Expression],
    kinds: &[SqlType],
    totals: Arc<Totals>,
) -> Result<Flow> {
    let groups = groups.iter().map(|group| compile(group, kinds)).collect::<Result<Vec<_>>>()?;
    let groups = Arc::new(groups);
    let key = {
        let groups = groups.clone();
        move |row: &Row| Key::of(groups.iter().map(|group| group.evaluate(&row.0)).collect())
    };
    let (known, arguments) = (key.clone(), totals.clone());
    let table = table.filter(move |_, row| known(row).columns.iter().all(|value| !value.is_null()));
    let grouped = table.group_by(move |_, row| (key(row), arguments.arguments(row)));
    let (initial, add, undo) = (totals.clone(), totals.clone(), totals.clone());
    let grouped = grouped.materialized("Aggregate-Materialize").aggregate(
        move || initial.initial(),
        move |_, row, states| add.add(row, states),
        move |_, row, states| undo.undo(row, states),
    );
    Ok(Flow::Table(grouped.map_values_with_key(move |key, states| totals.results(key, None, states))))
}

//! GROUP BY, windows and HAVING.
//!
//! ```text
//! row ──► group key | arguments of all aggregates ──► a state for each aggregate ──► results | window | group columns
//! ```
//! SELECT and HAVING are rewritten, so that aggregates and grouping expressions refer to slots of the
//! aggregated row.

use std::sync::Arc;
use std::time::Duration;

use streams::{EmitStrategy, KGroupedStream, Materialized, SessionWindows, TimeWindows, Windowed};

use super::aggregate_calls::{Totals, Used};
use super::projection::{Item, Projection, assemble, check_not_reserved, items};
use super::repartition::{NullKeys, has_keys, rekeyed};
use super::{Flow, Guard, KeyColumn, Part, Planner, Relation, Scope, Slot};
use crate::aggregates;
use crate::catalog::{Catalog, Windowing};
use crate::data::types::SqlType;
use crate::data::value::{Key, Row};
use crate::error::{Error, Result};
use crate::expression::compile;
use crate::schema::is_window_bound;
use crate::settings::Properties;
use crate::stored_plan::aggregation;
use crate::syntax::expression::Expression;
use crate::syntax::statement::{Emit, Query, SelectItem, WindowClause, WindowKind};

pub(crate) fn is_call(expression: &Expression) -> bool {
    matches!(expression, Expression::Call { name, .. } if aggregates::is_aggregate(name))
}

pub(crate) fn has_aggregates(query: &Query) -> bool {
    let has = |expression: &Expression| expression.any(&is_call);
    let selected = query.select.iter().any(|item| match item {
        SelectItem::One { value, .. } | SelectItem::AllFields { value } => has(value),
        SelectItem::All { .. } => false,
    });
    selected || query.having.as_ref().is_some_and(has)
}

fn ms(millis: i64) -> Duration {
    Duration::from_millis(millis.max(0) as u64)
}

const ONLY_SELECT: &str =
    "Window bounds column WINDOWSTART can only be used in the SELECT clause of windowed aggregations";

/// The default grace period of windows, except with EMIT FINAL.
const GRACE: i64 = 86_400_000;

/// The aggregation of a query, shared by streaming and batch execution.
pub(crate) struct Grouping {
    /// The grouping expressions, over the input rows.
    pub(crate) groups: Vec<Expression>,
    pub(crate) totals: Totals,
    /// Over the rows of [`Totals::results`], like the following fields.
    pub(crate) having: Option<Expression>,
    pub(crate) items: Vec<Item>,
    pub(crate) scope: Scope,
    keys: Vec<KeyColumn>,
}

/// Adds WINDOWSTART and WINDOWEND as names for SELECT. No input row has them: [`Grouping::of`] rewrites them.
pub(crate) fn add_window_bounds(scope: &mut Scope, query: &Query) {
    if query.window.is_some() && scope.named(None, "WINDOWSTART").is_empty() {
        let source = scope.0.first().and_then(|slot| slot.source.clone());
        let bound = |name: &str| Slot {
            source: source.clone(),
            name: name.to_owned(),
            kind: SqlType::Bigint,
            part: Part::Pseudo,
        };
        scope.0.extend(["WINDOWSTART", "WINDOWEND"].map(bound));
    }
}

impl Grouping {
    pub(crate) fn of(
        input: &Scope,
        mut items: Vec<Item>,
        query: &Query,
        catalog: &Catalog,
        properties: &Properties,
        is_client: bool,
    ) -> Result<Self> {
        // A client query without GROUP BY aggregates all rows as one group.
        let all = [Expression::Integer(1)];
        let groups = query.group_by.as_deref().unwrap_or(if is_client { &all } else { &[] });
        items.iter().filter(|_| !is_client).try_for_each(|item| check_not_reserved(&item.name, item.at))?;
        if query.group_by.is_none() && !is_client {
            let call = items.iter().find(|item| item.value.any(&is_call));
            let shown = call.map_or_else(String::new, |item| input.shown(&item.value));
            return Err(Error::statement(format!(
                "SELECT does not support aggregate functions without a GROUP BY clause: {shown}"
            )));
        }
        if query.partition_by.is_some() {
            return Err(Error::statement("Only one of PARTITION BY or GROUP BY is allowed"));
        }
        let resolve = |one: &Expression| input.resolve(one, "GROUP BY", catalog);
        let groups = groups.iter().map(resolve).collect::<Result<Vec<_>>>()?;
        let is_bound = |slot: &usize| is_window_bound(&input.0[*slot].name);
        if groups.is_empty() {
            return Err(Error::statement("GROUP BY requires at least one expression"));
        }
        let having =
            query.having.as_ref().map(|having| input.resolve(having, "HAVING", catalog)).transpose()?;
        let kinds = input.kinds();
        let mut used: Vec<Used> = Vec::new();
        for expression in items.iter().map(|item| &item.value).chain(&having) {
            collect(expression, &mut |call| {
                if query.window.is_some() && call.slots().iter().any(is_bound) {
                    return Err(Error::statement(ONLY_SELECT));
                }
                if !used.iter().any(|known| known.call == *call) {
                    used.push(Used::new(call, &kinds, properties)?);
                }
                Ok(())
            })?;
        }
        if used.is_empty() {
            // Report a misspelt function name first.
            items.iter().try_for_each(|item| compile(&item.value, &kinds).map(drop))?;
            return Err(Error::statement(if is_client && query.emit.is_none() {
                "Pull queries don't support GROUP BY clauses without aggregate functions. Use SELECT DISTINCT."
            } else {
                "GROUP BY requires aggregate functions in either the SELECT or HAVING clause."
            }));
        }
        if query.window.is_some() && groups.iter().any(|group| group.slots().iter().any(is_bound)) {
            return Err(Error::statement(ONLY_SELECT));
        }

        // The columns of the aggregated rows.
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
            scope.push(slot(&input.shown(group), &kind, Part::Key));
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
                        let is_end = input.0[*slot].name == "WINDOWEND";
                        Ok(Some(Expression::Slot(bounds + usize::from(is_end))))
                    }
                    Expression::Slot(slot) if is_bound(slot) => Err(Error::statement(ONLY_SELECT)),
                    Expression::Slot(_) => Err(Error::statement(format!(
                        "Non-aggregate {clause} expression(s) not part of GROUP BY: {}\nEither add the column(s) to the GROUP BY or remove them from the {clause}.", input.shown(expression), clause = if in_select { "SELECT" } else { "HAVING" }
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
        let compiled =
            having.as_ref().map(|having| compile(having, &kinds)).transpose().map_err(|error| {
                let message = format!("Error in HAVING expression: {}", error.message);
                Error { message, ..error }
            })?;
        if compiled.is_some_and(|having| !matches!(having.kind, None | Some(SqlType::Boolean))) {
            return Err(Error::statement("Type error in HAVING expression: Should evaluate to boolean"));
        }
        Ok(Self { groups, totals: Totals(used), having, items, scope, keys })
    }
}

impl Planner<'_> {
    pub(super) fn aggregated(
        &mut self,
        mut relation: Relation,
        query: &Query,
        is_client: bool,
    ) -> Result<(Relation, Projection)> {
        add_window_bounds(&mut relation.scope, query);
        let free_names = is_client || query.window.is_some();
        for item in query.select.iter().filter(|_| !free_names && query.joins.is_empty()) {
            if let SelectItem::One { value: Expression::Column { name, .. }, alias: None, at } = item {
                check_not_reserved(name, at.0)?;
            }
        }
        let items =
            items(&relation.scope, relation.new_keys(), &query.select, self.catalog, is_client, free_names)?;
        let Grouping { groups, totals, having, items, scope, keys } =
            Grouping::of(&relation.scope, items, query, self.catalog, self.properties, is_client)?;
        let projection = assemble(items, &keys, &scope.kinds(), &scope, is_client)?;
        let having = having.map(|having| compile(&having, &scope.kinds())).transpose()?;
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
        let (by, calls) = shown.split_at(groups.len());
        self.step("Aggregate", aggregation(calls, by, window), 1);
        if let Some(having) = &query.having {
            self.step("Filter", having.to_string(), 1);
        }
        let guard = self.guard.clone();
        let (flow, windowing) = match (&relation.flow, &query.window) {
            (Flow::Table(_), Some(_)) => {
                return Err(Error::statement("WINDOW clause is only supported for streams"));
            }
            (Flow::Table(table), None) => (grouped_table(table, &groups, &kinds, totals, guard)?, None),
            (Flow::Windows(_), _) => return Err(Error::statement("windowed tables cannot be grouped again")),
            (Flow::Stream(stream), window) => {
                let is_keyed = has_keys(&relation, &groups) && relation.windowing.is_none();
                let stream = if is_keyed {
                    relation.placement.iter().for_each(super::copartition::Placement::group_in_place);
                    stream.clone()
                } else {
                    rekeyed(stream, &relation, &groups, NullKeys::Dropped, guard.budget)?
                };
                let copies = match window.map(|window| window.kind) {
                    Some(WindowKind::Hopping { size, advance }) => (size / advance.max(1)).max(1) as usize,
                    _ => 1,
                };
                let (calls, budget) = (totals.clone(), guard.budget);
                let arguments = move |row: &Row| Ok(budget.run(|| calls.arguments(row, copies)).flatten()?);
                let grouped = stream.try_map_values(arguments).group_by_key();
                let store = Materialized::named("Aggregate-Materialize");
                match window {
                    None => (all_time(&grouped.materialized(store), totals, guard), None),
                    Some(window) => in_windows(&grouped, store, window, query.emit, totals, guard),
                }
            }
        };
        let mut result = Relation { flow, scope, keys, windowing, is_partitioned: false, ..relation };
        if let Some(having) = having {
            let holds = self.guard.condition(having);
            result.flow = match result.flow {
                Flow::Table(table) => Flow::Table(table.filter(move |_, row| holds(row))),
                Flow::Windows(table) => Flow::Windows(table.filter(move |_, row| holds(row))),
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

fn all_time(grouped: &KGroupedStream<Key, Row>, totals: Arc<Totals>, guard: Guard) -> Flow {
    let (initial, add) = (totals.clone(), totals.clone());
    let table = grouped
        .aggregate(move || initial.initial(), move |_, row, states| add.add_within(&guard, row, states));
    Flow::Table(table.map_values_with_key(move |key, states| totals.results(key, None, states)))
}

fn in_windows(
    grouped: &KGroupedStream<Key, Row>,
    store: Materialized,
    clause: &WindowClause,
    emit: Option<Emit>,
    totals: Arc<Totals>,
    guard: Guard,
) -> (Flow, Option<Windowing>) {
    let (initial, add, merge) = (totals.clone(), totals.clone(), totals.clone());
    let initial = move || initial.initial();
    let add = move |_: &Key, row: &Row, states: Row| add.add_within(&guard, row, states);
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

/// Groups a table. An updated row is retracted from its old group and added to its new one.
fn grouped_table(
    table: &streams::KTable<Key, Row>,
    groups: &[Expression],
    kinds: &[SqlType],
    totals: Arc<Totals>,
    guard: Guard,
) -> Result<Flow> {
    let groups = groups.iter().map(|group| compile(group, kinds)).collect::<Result<Vec<_>>>()?;
    let (calls, budget, problems) = (totals.clone(), guard.budget, guard.problems.clone());
    let entry = Arc::new(move |row: &Row| {
        let evaluate = || {
            let mut key = Vec::new();
            crate::expression::project(&groups, &row.0, &mut key)?;
            Ok((Key::of(key), calls.arguments(row, 1)?))
        };
        budget.run(evaluate).flatten()
    });
    let (trial, width) = (entry.clone(), totals.clone());
    let table = table.filter(move |_, row| {
        // The errors of its expressions are reported when the row is grouped.
        problems.collect();
        let key = trial(row).map_err(|exceeded| problems.add(exceeded.into())).map(|(key, _)| key);
        let has_group = key.is_ok_and(|key| key.columns.iter().all(|value| !value.is_null()));
        if has_group {
            crate::expression::problems();
        }
        has_group
    });
    // Only a random function can exceed the budget now, after the filter has passed the row.
    let grouped =
        table.group_by(move |_, row| entry(row).unwrap_or_else(|_| (Key::default(), width.null_arguments())));
    let (initial, add, undo) = (totals.clone(), totals.clone(), totals.clone());
    let grouped = grouped.materialized("Aggregate-Materialize").aggregate(
        move || initial.initial(),
        move |_, row, states| add.add_within(&guard, row, states),
        move |_, row, states| undo.undo(row, states),
    );
    Ok(Flow::Table(grouped.map_values_with_key(move |key, states| totals.results(key, None, states))))
}

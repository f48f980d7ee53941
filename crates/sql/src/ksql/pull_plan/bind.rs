//! Resolves the names and checks the types of a query, clause by clause.

use std::sync::Arc;

use super::{Aggregation, Join, Node, Plan, Scan, UNBOUNDED, Visible, WindowFunction, information_schema};
use crate::aggregates::is_aggregate;
use crate::data::schema::{Column, Role, Schema, is_window_bound};
use crate::data::sort_key::Order;
use crate::data::types::SqlType;
use crate::error::{Error, Result};
use crate::expression::{compile, compile_as};
use crate::ksql::catalog::Catalog;
use crate::ksql::streaming_query::RELATIONS_MAX;
use crate::ksql::streaming_query::aggregate::{Grouping, add_window_bounds, has_aggregates, is_call};
use crate::ksql::streaming_query::aggregate_calls::{Input, Used};
use crate::ksql::streaming_query::join_time;
use crate::ksql::streaming_query::projection::{Item, items};
use crate::ksql::streaming_query::{Columns, Part, Scope, Slot, explode};
use crate::plan_size::RowWidth;
use crate::settings::Properties;
use crate::syntax::expression::{Expression, Over};
use crate::syntax::print::quoted;
use crate::syntax::statement::{self, From, Kind, Query, Relation, SelectItem, WindowKind};

const WINDOW_FUNCTIONS_MAX: usize = 100;
/// The most hopping windows that contain one record.
const OVERLAP_MAX: i64 = 100_000;

/// The named queries of the enclosing WITH clauses. Each query can refer to the queries before it.
type Named<'a> = [&'a (String, Query)];

struct Binder<'a> {
    catalog: &'a Catalog,
    properties: &'a Properties,
    visible: Visible<'a>,
    /// How many sources and subqueries have been bound so far.
    relations: usize,
    /// True within a query that joins, groups or sorts. Such a query may load a table that is not queryable.
    loads_tables: bool,
}

pub(crate) fn bind(
    query: &Query,
    catalog: &Catalog,
    properties: &Properties,
    visible: Visible<'_>,
) -> Result<(Plan, Schema)> {
    Binder { catalog, properties, visible, relations: 0, loads_tables: false }.select(query, &[])
}

impl Binder<'_> {
    /// Binds the clauses of a SELECT in the order in which SQL evaluates them.
    fn select(&mut self, query: &Query, named: &Named<'_>) -> Result<(Plan, Schema)> {
        let is_grouped = query.group_by.is_some() || has_aggregates(query);
        self.check_clauses(query, is_grouped)?;
        let mut plan = self.joined(query, &named.iter().copied().chain(&query.named).collect::<Vec<_>>())?;
        let reads_stream = plan.reads_stream();

        // The position of a table's row, its ROWPARTITION and ROWOFFSET, changes with every update, so a pull query of
        // one table cannot use it.
        let hides_position = query.emit.is_none() && query.joins.is_empty();
        if let Some(condition) = &query.filter {
            let (condition, _) = plan.scope.condition(condition, "WHERE", self.catalog)?;
            if hides_position && !reads_stream {
                check_no_position(&plan.scope, &condition, "WHERE")?;
            }
            plan = plan.then(|input| Node::Filter(input, condition.conjuncts()));
        }

        let mut select = query.select.clone();

        // `extract` replaces the calls of table functions, such as EXPLODE, by the columns that the new step computes.
        if !is_grouped && let Some(explode) = explode::extract(&plan.scope, &mut select, self.catalog)? {
            let scope = explode.scope.clone();
            plan = Plan::new(Node::Explode(plan, Arc::new(explode)), scope);
        }

        // The keys of ORDER BY that are not selected become extra items after the first `count`. `arrange` drops them
        // again. The two flags of `items` say that the query is a client's, and that reserved names such as ROWTIME
        // are allowed.
        let mut scope = plan.scope.clone();
        add_window_bounds(&mut scope, query);
        let mut items = items(&scope, None, &select, self.catalog, true, true)?;
        let count = items.len();
        if count == 0 {
            return Err(Error::statement("SELECT * needs a FROM clause with columns."));
        }
        let sort_keys = self.sort_keys(query, &scope, &mut items)?;
        if is_grouped {
            (plan, items) = self.aggregate(plan, &scope, items, query)?;
        } else if hides_position && !reads_stream {
            items.iter().try_for_each(|item| check_no_position(&scope, &item.value, "SELECT"))?;
        }

        // A result column is marked as a key if it is a group of an aggregate, or a key column or window bound of a
        // table. The rows of a stream that is not grouped have no key columns.
        let role = |item: &Item| match item.value {
            Expression::Slot(slot) if is_grouped && plan.scope.0[slot].part == Part::Key => Role::Key,
            Expression::Slot(slot) if !is_grouped && !reads_stream => {
                let slot = &plan.scope.0[slot];
                if slot.part == Part::Key || is_window_bound(&slot.name) { Role::Key } else { Role::Value }
            }
            _ => Role::Value,
        };
        let roles: Vec<Role> = items.iter().take(count).map(role).collect();

        let plan = project(self.window_functions(plan, &mut items)?, items)?;
        let column =
            |(slot, role): (&Slot, Role)| Column { name: slot.name.clone(), kind: slot.kind.clone(), role };
        let schema = Schema(plan.scope.0.iter().zip(roles).map(column).collect());
        Ok((arrange(plan, query, sort_keys, count), schema))
    }

    fn check_clauses(&self, query: &Query, is_grouped: bool) -> Result<()> {
        let unsupported = [
            (query.window.is_some() && !is_grouped, "WINDOW clauses without aggregates"),
            (query.partition_by.is_some(), "PARTITION BY clauses"),
            (query.having.is_some() && !is_grouped, "HAVING clauses without aggregates"),
            (query.limit.is_some_and(|limit| limit < 0), "negative numbers in the LIMIT clause"),
            (query.offset.is_some_and(|offset| offset < 0), "negative numbers in the OFFSET clause"),
        ];
        if let Some((_, what)) = unsupported.iter().find(|(is_used, _)| *is_used) {
            return Err(Error::statement(format!(
                "Pull queries don't support {what}. Add EMIT CHANGES for a push query."
            )));
        }
        if query.limit.is_some() && !self.properties.is("ksql.query.pull.limit.clause.enabled", true) {
            return Err(Error::statement(
                "LIMIT clause in pull queries is currently disabled: ksql.query.pull.limit.clause.enabled is false",
            ));
        }
        Ok(())
    }

    /// Binds the FROM clause with its joins.
    fn joined(&mut self, query: &Query, named: &Named<'_>) -> Result<Plan> {
        let outer = self.loads_tables;
        self.loads_tables |= !query.joins.is_empty()
            || query.is_distinct
            || query.group_by.is_some()
            || has_aggregates(query)
            || !query.order_by.is_empty();
        let mut plan = self.relation(&query.from, named)?;
        for join in &query.joins {
            let right = self.relation(&join.right, named)?;
            plan = self.join(plan, right, join)?;
        }
        self.loads_tables = outer;
        Ok(plan)
    }

    fn relation(&mut self, relation: &Relation, named: &Named<'_>) -> Result<Plan> {
        self.relations += 1;
        if self.relations > RELATIONS_MAX {
            return Err(Error::statement(format!(
                "The query reads more than {RELATIONS_MAX} sources and subqueries."
            )));
        }

        let (mut plan, name) = match &relation.from {
            From::Nothing => return Ok(Plan::new(Node::Values(vec![Vec::new()]), Scope::default())),
            From::Catalog(name) => (
                information_schema::table(name, self.catalog, self.visible)
                    .map_err(|error| error.at(relation.at.0))?,
                &**name,
            ),
            From::Query(inner) => (self.select(inner, named)?.0, "SUBQUERY"),
            From::Source(name) => match named.iter().rposition(|(known, _)| known == name) {
                Some(place) => (self.select(&named[place].1, &named[..place])?.0, &**name),
                None => (self.scan(name).map_err(|error| error.at(relation.at.0))?, &**name),
            },
        };

        let alias = relation.alias.as_deref().unwrap_or(name);
        plan.scope.0.iter_mut().for_each(|slot| slot.source = Some(alias.to_owned()));
        Ok(plan)
    }

    fn scan(&self, name: &str) -> Result<Plan> {
        let source = self.catalog.source(name)?.clone();
        if source.kind == Kind::Table && !source.is_queryable() && !self.loads_tables {
            return Err(Error::statement(format!(
                "The {} table isn't queryable: no query keeps its rows. Declare it with CREATE SOURCE TABLE, or make one that does: \
                 CREATE TABLE QUERYABLE_{name} AS SELECT * FROM {name};",
                quoted(name)
            )));
        }

        let (_, scope, _) = Columns::of(&source, name);
        let used = vec![true; scope.0.len()];
        let scan = Scan {
            source,
            used,
            keys: None,
            partitions: UNBOUNDED,
            offsets: UNBOUNDED,
            timestamps: UNBOUNDED,
        };
        Ok(Plan::new(Node::Scan(scan), scope))
    }

    fn join(&self, left: Plan, right: Plan, join: &statement::Join) -> Result<Plan> {
        if left.scope.sources().iter().any(|source| right.scope.sources().contains(source)) {
            return Err(Error::statement("Each side of a join needs a name of its own: give one an alias")
                .at(join.right.at.0));
        }
        let scope = Scope([&left.scope.0[..], &right.scope.0].concat());
        let on = scope.condition(&join.on, "JOIN ON", self.catalog)?.0;
        let within = join.within.map(|within| join_time::condition(&scope, left.scope.0.len(), &on, within));
        let conditions = on.conjuncts().into_iter().chain(within.transpose()?).collect();
        Ok(Plan::new(Node::Join(Join { left, right, kind: join.kind, keys: Vec::new(), conditions }), scope))
    }

    /// Returns the index in `items` that each key of ORDER BY sorts by. Keys that are not selected are appended to
    /// `items`.
    fn sort_keys(&self, query: &Query, scope: &Scope, items: &mut Vec<Item>) -> Result<Vec<(usize, Order)>> {
        let (count, mut keys) = (items.len(), Vec::new());
        for key in &query.order_by {
            let place = match &key.value {
                Expression::Integer(number) => usize::try_from(*number)
                    .ok()
                    .and_then(|number| number.checked_sub(1))
                    .filter(|place| *place < count)
                    .ok_or_else(|| {
                        Error::statement(format!("ORDER BY position {number} is not in the SELECT list."))
                    })?,
                Expression::Column { source: None, name, .. }
                    if let Some(place) = items[..count].iter().position(|item| item.name == *name) =>
                {
                    place
                }
                other => {
                    let value = scope.resolve(other, "ORDER BY", self.catalog)?;
                    items.iter().position(|item| item.value == value).unwrap_or_else(|| {
                        items.push(Item { name: other.to_string(), value, at: query.from.at.0 });
                        items.len() - 1
                    })
                }
            };
            keys.push((place, key.order));
        }

        if query.is_distinct && items.len() > count {
            return Err(Error::statement(
                "With SELECT DISTINCT, ORDER BY expressions must be in the SELECT list.",
            ));
        }
        Ok(keys)
    }

    /// Adds the aggregation and HAVING. `scope` is the scope of `input` plus the bounds of the window.
    fn aggregate(
        &self,
        input: Plan,
        scope: &Scope,
        items: Vec<Item>,
        query: &Query,
    ) -> Result<(Plan, Vec<Item>)> {
        let window = query.window.map(|window| check_window(window.kind, &input)).transpose()?;
        let group_by = query
            .group_by
            .as_ref()
            .map(|all| all.iter().map(|group| selected_group(group, query, scope).clone()).collect());
        let query = Query { group_by, ..query.clone() };

        let Grouping { groups, totals, having, items, scope: output, .. } =
            Grouping::of(scope, items, &query, self.catalog, self.properties, true, Input::Batch)?;
        let aggregation = Aggregation { groups, totals, window, is_global: query.group_by.is_none() };
        let plan = Plan::new(Node::Aggregate(input, aggregation), output);
        Ok(match having {
            Some(having) => (plan.then(|input| Node::Filter(input, having.conjuncts())), items),
            None => (plan, items),
        })
    }

    /// Adds an operator for each distinct window function call, and replaces each call in `items` by the slot of its
    /// result.
    fn window_functions(&self, mut plan: Plan, items: &mut [Item]) -> Result<Plan> {
        let (mut calls, width): (Vec<Box<Over>>, _) = (Vec::new(), plan.scope.0.len());
        for item in
            items.iter_mut().filter(|item| item.value.any(&|part| matches!(part, Expression::Over(_))))
        {
            item.value = item.value.rewrite(&mut |part| {
                let Expression::Over(over) = part else { return Ok(None) };
                let place = calls.iter().position(|call| call == over).unwrap_or(calls.len());
                if place == WINDOW_FUNCTIONS_MAX {
                    return Err(Error::statement(format!(
                        "A SELECT can have {WINDOW_FUNCTIONS_MAX} window functions."
                    )));
                }
                if place == calls.len() {
                    calls.push(over.clone());
                }
                Ok(Some(Expression::Slot(width + place)))
            })?;
        }

        for over in calls {
            let (function, kind) =
                self.window_function(&over, &plan.scope).map_err(|error| error.at(over.at.0))?;
            let mut scope = plan.scope.clone();
            scope.0.push(Slot { source: None, name: over.name.clone(), kind, part: Part::Pseudo });
            plan = Plan::new(Node::Over(plan, over, function), scope);
        }
        Ok(plan)
    }

    /// Finds the function that an OVER expression calls, and checks its arguments. Returns the function and the type
    /// of its result.
    fn window_function(&self, over: &Over, scope: &Scope) -> Result<(WindowFunction, SqlType)> {
        let kinds = &scope.kinds();

        // The parts after the arguments are the expressions of PARTITION BY and ORDER BY. They are compiled only to
        // check their types.
        over.parts()
            .into_iter()
            .skip(over.arguments.len())
            .try_for_each(|part| compile(part, kinds).map(drop))?;

        let kind_of = |value| compile(value, kinds)?.kind.ok_or_else(untyped_null);
        Ok(match (&*over.name, &over.arguments[..]) {
            ("ROW_NUMBER", []) => (WindowFunction::RowNumber, SqlType::Bigint),
            ("RANK", []) => (WindowFunction::Rank, SqlType::Bigint),
            ("DENSE_RANK", []) => (WindowFunction::DenseRank, SqlType::Bigint),
            ("FIRST_VALUE", [value]) => (WindowFunction::FirstValue, kind_of(value)?),
            ("LAST_VALUE", [value]) => (WindowFunction::LastValue, kind_of(value)?),
            ("LAG" | "LEAD", [value, rest @ ..]) if rest.len() <= 2 => {
                let kind = kind_of(value)?;
                rest.iter()
                    .zip([&SqlType::Bigint, &kind])
                    .try_for_each(|(argument, kind)| compile_as(argument, kinds, kind).map(drop))?;
                (WindowFunction::Neighbor { is_lead: over.name == "LEAD" }, kind)
            }
            (name, arguments) if is_aggregate(name) => {
                let call =
                    Expression::Call { name: name.to_owned(), arguments: arguments.to_vec(), at: over.at };

                // The last argument says that the aggregate has no session windows.
                let used = Used::new(&call, scope, self.catalog, self.properties, Input::Batch, false)?;
                let kind = used.result.clone();
                (WindowFunction::Aggregate(used), kind)
            }
            (name, _) => {
                return Err(Error::statement(format!(
                    "{name} with these arguments is not a window function. There are ROW_NUMBER(), RANK(), DENSE_RANK(), \
                     LAG and LEAD(value, offset, default), FIRST_VALUE and LAST_VALUE(value), and the aggregate functions."
                )));
            }
        })
    }
}

fn untyped_null() -> Error {
    Error::statement("Can't infer a type of null. Please explicitly cast it to a required type.")
}

fn project(input: Plan, items: Vec<Item>) -> Result<Plan> {
    let (kinds, mut scope, mut values) = (input.scope.kinds(), Scope::default(), Vec::new());
    let mut width = RowWidth::default();
    for Item { name, value, at } in items {
        let kind = compile(&value, &kinds)
            .map_err(|error| input.scope.with_names(&value, error))
            .and_then(|compiled| compiled.kind.ok_or_else(untyped_null));
        width.add(&name, kind.as_ref().ok())?;
        scope.0.push(Slot {
            source: None,
            name,
            kind: kind.map_err(|error| error.at(at))?,
            part: Part::Value,
        });
        values.push(value);
    }
    Ok(Plan::new(Node::Project(input, values), scope))
}

/// Adds DISTINCT, ORDER BY and LIMIT, and drops all columns after the first `width`.
fn arrange(mut plan: Plan, query: &Query, keys: Vec<(usize, Order)>, width: usize) -> Plan {
    let (offset, count) =
        (query.offset.unwrap_or(0) as usize, query.limit.map_or(usize::MAX, |limit| limit as usize));
    if query.is_distinct {
        plan = plan.then(Node::Distinct);
    }
    if !keys.is_empty() {
        plan = plan.then(|input| Node::Sort { input, keys, top: offset.saturating_add(count) });
    }
    if (offset, count) != (0, usize::MAX) {
        plan = plan.then(|input| Node::Limit { input, offset, count });
    }
    if plan.scope.0.len() == width {
        return plan;
    }
    let scope = Scope(plan.scope.0[..width].to_vec());
    Plan::new(Node::Project(plan, (0..width).map(Expression::Slot).collect()), scope)
}

/// Resolves `GROUP BY 1` and `GROUP BY alias`. A number that names an aggregate remains a constant, as in ksqlDB.
fn selected_group<'a>(group: &'a Expression, query: &'a Query, scope: &Scope) -> &'a Expression {
    let items = query.select.iter().map_while(|item| match item {
        SelectItem::One { value, alias, .. } => Some((value, alias.as_ref())),
        _ => None,
    });
    let mut named = (1..).zip(items).filter(|(number, (_, alias))| match group {
        Expression::Integer(wanted) => wanted == number,
        Expression::Column { source: None, name, .. } => {
            *alias == Some(name) && scope.named(None, name).is_empty()
        }
        _ => false,
    });
    named.next().map(|(_, (value, _))| value).filter(|value| !value.any(&is_call)).unwrap_or(group)
}

fn row_time(scope: &Scope, clause: &str) -> Result<usize> {
    let found = scope.named(None, "ROWTIME").into_iter().find(|slot| scope.0[*slot].kind == SqlType::Bigint);
    found.ok_or_else(|| {
        Error::statement(format!("{clause} needs the column ROWTIME: select it in the subquery."))
    })
}

/// Validates a window, and returns it with the slot of ROWTIME.
fn check_window(kind: WindowKind, input: &Plan) -> Result<(WindowKind, usize)> {
    if !input.reads_stream() {
        return Err(Error::statement("WINDOW clause is only supported for streams"));
    }
    let is_valid = match kind {
        WindowKind::Tumbling { size } => size > 0,
        WindowKind::Hopping { size, advance } => {
            (1..=size).contains(&advance) && size / advance <= OVERLAP_MAX
        }
        WindowKind::Session { gap } => gap >= 0,
    };
    if !is_valid {
        return Err(Error::statement(format!(
            "A window's size must be positive, and from 1 to {OVERLAP_MAX} times the interval that it advances by."
        )));
    }
    Ok((kind, row_time(&input.scope, "WINDOW")?))
}

/// Refuses an expression that reads ROWPARTITION or ROWOFFSET.
fn check_no_position(scope: &Scope, value: &Expression, clause: &str) -> Result<()> {
    let mut slots = value.slots().into_iter().map(|slot| &scope.0[slot]);
    match slots
        .find(|slot| slot.part == Part::Pseudo && (slot.name == "ROWPARTITION" || slot.name == "ROWOFFSET"))
    {
        Some(slot) => Err(Error::statement(format!(
            "Pull queries don't support the following columns in {clause} clauses: {}",
            quoted(&slot.name)
        ))),
        None => Ok(()),
    }
}

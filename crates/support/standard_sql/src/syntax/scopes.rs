//! Resolves the columns of each FROM clause: expands `*`, and turns USING and NATURAL into ON.
//!
//! DataFusion has no hidden columns, takes a merged column from the wrong side of an outer join, and prefers the names of the
//! result in the expressions of ORDER BY.

use std::collections::{BTreeSet, VecDeque};

use datafusion::sql::sqlparser::ast::{
    Distinct, ExcludeSelectItem, Expr, Function, FunctionArg, FunctionArguments, GroupByExpr, JoinConstraint,
    JoinOperator, OrderByKind, Query, Select, SelectItem, SelectItemQualifiedWildcardKind, SetExpr,
    TableAlias, TableAliasColumnDef, TableFactor, TableWithJoins, Value, VisitMut, VisitorMut,
};
use datafusion::sql::sqlparser::tokenizer::Span;

use super::column_names::{hidden_name, item_name, name_columns};
use super::relations::table_name;
use super::{
    Flow, check_expressions, column_name, flow, item_expression, last_name, normalized, query_template,
    quoted, take, template, visit_own, whole_rows,
};
use crate::error::{Error, Result};
use crate::session::Environment;

/// The most columns of a SELECT, as in PostgreSQL.
const COLUMNS_MAX: usize = 1664;

/// Names, each with the expression that it stands for.
pub(super) type Columns = Vec<(String, Expr)>;

/// What a FROM clause offers.
#[derive(Default)]
struct Input {
    /// The name or alias of each table, with its columns.
    tables: Vec<(String, Columns)>,
    /// The columns that `*` expands to.
    columns: Columns,
    /// The names of the columns that USING or NATURAL has merged.
    merged: Vec<String>,
    /// For each table with a key, its position in `tables` and those of its key columns.
    keys: Vec<(usize, Vec<usize>)>,
}

/// A query that is being visited.
#[derive(Default)]
struct Scope {
    /// The aliases in the query's WITH whose definitions have not been visited to their end.
    pending: VecDeque<TableAlias>,
    /// The names in the query's WITH that are defined, each with the names of its columns.
    named: Vec<(String, Vec<String>)>,
    is_recursive: bool,
    /// The column names of the query's first SELECT.
    output: Option<Vec<String>>,
    /// The columns of the query's last FROM.
    input: Columns,
    /// The tables of `count(t.*)` in the query's ORDER BY.
    counted: BTreeSet<String>,
}

pub(super) struct Expander<'a> {
    environment: &'a Environment,
    scopes: Vec<Scope>,
    /// How many aliases have been generated.
    aliases: usize,
    /// The places where DataFusion takes `a.b` for a field of the column `a`.
    field_accesses: BTreeSet<Span>,
}

fn output_names(body: &SetExpr) -> Vec<String> {
    match body {
        SetExpr::Select(select) => select.projection.iter().filter_map(item_name).collect(),
        SetExpr::Query(query) => output_names(&query.body),
        SetExpr::SetOperation { left, .. } => output_names(left),
        SetExpr::Values(values) => (1..=values.rows.first().map_or(0, |row| row.len()))
            .map(|number| format!("column{number}"))
            .collect(),
        _ => Vec::new(),
    }
}

/// Returns the column names of a table after an alias has renamed the first of them.
fn renamed(alias: &TableAlias, names: Vec<String>) -> Vec<String> {
    alias
        .columns
        .iter()
        .map(|column| normalized(&column.name))
        .chain(names.into_iter().skip(alias.columns.len()))
        .collect()
}

/// The position of the only column with this name.
fn find(columns: &Columns, name: &str) -> Option<usize> {
    let mut found = (0..columns.len()).filter(|index| columns[*index].0 == name);
    found.next().filter(|_| found.next().is_none())
}

/// Merges the columns of a FULL JOIN. The `coalesce` of an earlier join is extended, because DataFusion's plan doubles
/// with each nested call.
fn coalesce(mut left: Expr, right: Expr) -> Expr {
    let Expr::Function(Function { args: FunctionArguments::List(list), .. }) = &mut left else {
        return template("coalesce(_, _)", [left, right]);
    };
    list.args.push(FunctionArg::Unnamed(right.into()));
    left
}

/// Replaces the chosen bare names by what they stand for.
fn qualify(tree: &mut impl VisitMut, columns: &Columns, is_chosen: impl Fn(&String) -> bool) {
    visit_own(tree, |part| {
        if let Expr::Identifier(name) = part
            && let Some(index) =
                Some(normalized(name)).filter(&is_chosen).and_then(|name| find(columns, &name))
        {
            *part = columns[index].1.clone();
        }
    });
}

impl<'a> Expander<'a> {
    pub(super) fn new(environment: &'a Environment) -> Self {
        Self { environment, scopes: Vec::new(), aliases: 0, field_accesses: BTreeSet::new() }
    }

    /// Returns the column names of the query of WITH that has this name. Inside a recursive query, those are the names
    /// of its first SELECT.
    fn columns_of_named(&self, name: &str) -> Option<Vec<String>> {
        self.scopes.iter().enumerate().rev().find_map(|(depth, scope)| match scope.pending.front() {
            Some(alias) if scope.is_recursive && normalized(&alias.name) == name => {
                Some(renamed(alias, self.scopes.get(depth + 1)?.output.clone().unwrap_or_default()))
            }
            _ => scope.named.iter().find(|(known, _)| known == name).map(|(_, names)| names.clone()),
        })
    }

    /// Adds one table of FROM to `input`, and returns the table's columns, each as its name and the expression that it
    /// stands for.
    fn factor(&mut self, factor: &mut TableFactor, input: &mut Input) -> Result<Columns> {
        let layout = table_name(factor).map(|(schema, name)| self.environment.column_names(schema, name));
        let key = table_name(factor).and_then(|(schema, name)| self.environment.key(schema, name));

        // A table's key is recorded with the position that the table is about to get. Grouping by that key later
        // allows the table's other columns.
        input.keys.extend(key.map(|key| (input.tables.len(), key)));

        let (alias, table, mut names) = match factor {
            TableFactor::NestedJoin { table_with_joins, alias: None } => {
                return self.joins(table_with_joins, input);
            }
            TableFactor::Table { name, alias, args: None, .. } => {
                let name = last_name(name);

                // A name that is no table of the environment can be that of a query of WITH.
                let names = layout
                    .unwrap_or_else(|| self.columns_of_named(&name))
                    .ok_or_else(|| Error::undefined_table(&name))?;
                (alias, Some(name), names)
            }
            TableFactor::Derived { subquery, alias, .. } => (alias, None, output_names(&subquery.body)),
            TableFactor::Table { alias, .. }
            | TableFactor::UNNEST { alias, .. }
            | TableFactor::Function { alias, .. }
                if alias.as_ref().is_some_and(|alias| !alias.columns.is_empty()) =>
            {
                (alias, None, Vec::new())
            }
            other => return Err(Error::unsupported(format!("FROM {other}"))),
        };

        // A subquery without an alias gets a generated one, so that its columns can be qualified.
        let table = table.filter(|_| alias.is_none()).unwrap_or_else(|| {
            self.aliases += 1;
            let name = quoted(format!("__table_{}", self.aliases));
            let alias =
                alias.get_or_insert(TableAlias { explicit: true, name, columns: Vec::new(), at: None });
            if !alias.columns.is_empty() {
                names = renamed(alias, std::mem::take(&mut names));
                alias.columns = names
                    .iter()
                    .map(|name| TableAliasColumnDef { name: quoted(name), data_type: None })
                    .collect();
            }
            normalized(&alias.name)
        });

        let columns: Columns = names
            .iter()
            .map(|name| (name.clone(), Expr::CompoundIdentifier(vec![quoted(&table), quoted(name)])))
            .collect();
        input.tables.push((table, columns.clone()));
        Ok(columns)
    }

    /// Adds the tables of one item of FROM to `input`, rewrites USING and NATURAL to ON, and returns the columns that
    /// `*` has for the item.
    fn joins(&mut self, from: &mut TableWithJoins, input: &mut Input) -> Result<Columns> {
        let mut left = self.factor(&mut from.relation, input)?;
        for join in &mut from.joins {
            use JoinOperator::*;
            let mut right = self.factor(&mut join.relation, input)?;

            // `merge` gives the value of a column that USING or NATURAL shares: that of the side whose rows the join
            // keeps.
            let (on, merge): (_, fn(Expr, Expr) -> Expr) = match &mut join.join_operator {
                Join(on) | Inner(on) | CrossJoin(on) | Left(on) | LeftOuter(on) => (on, |left, _| left),
                Right(on) | RightOuter(on) => (on, |_, right| right),
                FullOuter(on) => (on, coalesce),
                _ => return Err(Error::unsupported("this kind of join")),
            };

            let names: Vec<String> = match on {
                JoinConstraint::Using(names) => names.iter().map(last_name).collect(),
                JoinConstraint::Natural => left
                    .iter()
                    .map(|column| column.0.clone())
                    .filter(|name| right.iter().any(|column| column.0 == *name))
                    .collect(),
                _ => {
                    left.extend(right);
                    qualify(on, &left, |name| input.merged.contains(name));
                    continue;
                }
            };

            // Each shared column leaves both sides, and comes first in the result as one merged column.
            let mut merged = Vec::new();
            let mut condition = template("true", []);
            for name in &names {
                let missing =
                    || Error::new("42703", format!("each side of the join must have one column \"{name}\""));
                let (left_index, right_index) =
                    find(&left, name).zip(find(&right, name)).ok_or_else(missing)?;
                let (_, left_value) = left.remove(left_index);
                let (_, right_value) = right.remove(right_index);
                condition = template("_ AND _ = _", [condition, left_value.clone(), right_value.clone()]);
                merged.push((name.clone(), merge(left_value, right_value)));
            }
            *on = JoinConstraint::On(condition);
            left = [merged, left, right].concat();
            input.merged.extend(names);
        }
        Ok(left)
    }

    /// Refuses `a.b` in a subquery if `a` is both a column of the subquery and a table of this SELECT. DataFusion
    /// would prefer the column, and PostgreSQL prefers the table.
    fn check_hidden_tables(&mut self, select: &mut Select, input: &Input) -> Result<()> {
        let is_table = |name: &str| input.tables.iter().any(|table| table.0 == name);
        let hidden = check_expressions(select, |part| match part {
            Expr::CompoundIdentifier(parts)
                if self.field_accesses.contains(&parts[0].span) && is_table(&normalized(&parts[0])) =>
            {
                Flow::Break(Error::new(
                    "42702",
                    format!(
                        "{} is both a table and a column of its subquery: give the table another alias",
                        parts[0]
                    ),
                ))
            }
            _ => Flow::Continue(()),
        });

        // This SELECT's own field accesses are recorded for the same check in the enclosing SELECTs, which are visited
        // later.
        visit_own(select, |part| {
            if let Expr::CompoundIdentifier(parts) = part
                && let name = normalized(&parts[0])
                && !is_table(&name)
                && find(&input.columns, &name).is_some()
            {
                self.field_accesses.insert(parts[0].span);
            }
        });
        hidden.break_value().map_or(Ok(()), Err)
    }

    /// Resolves the columns of one SELECT, whose subqueries have been resolved.
    fn expand(&mut self, select: &mut Select) -> Result<()> {
        let mut input = Input::default();
        for from in &mut select.from {
            let columns = self.joins(from, &mut input)?;
            input.columns.extend(columns);
        }

        // The columns are named before any name is replaced by what it stands for.
        expand_wildcards(select, &input)?;
        name_columns(select);

        qualify_json_values(select, &input);
        let in_json = whole_rows::rewrite_json_arguments(select, &input.tables, &input.columns);
        group_by_dependent_columns(select, &input);

        // FROM is taken out meanwhile, because `joins` has already resolved its conditions, each with the columns of its own join.
        let from = std::mem::take(&mut select.from);
        qualify(select, &input.columns, |name| input.merged.contains(name));
        self.check_hidden_tables(select, &input)?;
        select.from = from;

        let scope = self.scopes.last_mut().expect("a SELECT is in a query");
        scope.output.get_or_insert_with(|| select.projection.iter().filter_map(item_name).collect());
        scope.input = input.columns;

        // These tables are used as whole rows, in `count(t.*)` or as JSON. Each gets a hidden constant column, which
        // is null where an outer join has found no row.
        let used_as_rows = &(&whole_rows::rewrite_counts(select) | &scope.counted) | &in_json;
        for from in &mut select.from {
            whole_rows::mark_rows(from, &used_as_rows);
        }
        Ok(())
    }
}

/// Replaces `*` and `t.*` in a SELECT list by their columns.
fn expand_wildcards(select: &mut Select, input: &Input) -> Result<()> {
    for item in std::mem::take(&mut select.projection) {
        let columns = match item {
            SelectItem::Wildcard(options) => match options.opt_exclude {
                Some(ExcludeSelectItem::Multiple(names)) => {
                    let is_kept =
                        |column: &&(String, Expr)| names.iter().all(|name| last_name(name) != column.0);
                    &input.columns.iter().filter(is_kept).cloned().collect()
                }
                _ => &input.columns,
            },
            SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                let name = last_name(&name);
                let table = input.tables.iter().find(|table| table.0 == name);

                // A table of `input` is a pair of its name and its columns.
                &table.ok_or_else(|| Error::undefined_table(&name))?.1
            }
            other => {
                select.projection.push(other);
                &Vec::new()
            }
        };

        let items = columns
            .iter()
            .cloned()
            .map(|(name, expr)| SelectItem::ExprWithAlias { expr, alias: quoted(name) });
        select.projection.extend(items);
        if select.projection.len() > COLUMNS_MAX {
            return Err(Error::too_complex(COLUMNS_MAX, "columns in a SELECT"));
        }
    }
    Ok(())
}

/// Lets the name of a table whose only column is `value`, as that of a JSON function is, stand for that column.
fn qualify_json_values(select: &mut Select, input: &Input) {
    let mut values = Columns::new();
    for (table, columns) in &input.tables {
        if let [(name, value)] = &columns[..]
            && name == "value"
            && input.columns.iter().all(|column| column.0 != *table)
        {
            values.push((table.clone(), value.clone()));
        }
    }
    qualify(select, &values, |_| true);
}

/// Returns the position of the table and of the column that an expression names.
fn locate(value: &Expr, input: &Input) -> Option<(usize, usize)> {
    let (table, name) = match value {
        Expr::Identifier(name) if !input.merged.contains(&normalized(name)) => (None, name),
        Expr::CompoundIdentifier(parts) if let [table, name] = &parts[..] => (Some(normalized(table)), name),
        _ => return None,
    };
    let mut candidates = input
        .tables
        .iter()
        .enumerate()
        .filter(|(_, known)| table.as_ref().is_none_or(|table| *table == known.0));
    candidates.find_map(|(index, (_, columns))| Some((index, find(columns, &normalized(name))?)))
}

/// Adds to GROUP BY the selected columns of each table whose key is grouped. PostgreSQL allows such columns, and
/// DataFusion does not.
fn group_by_dependent_columns(select: &mut Select, input: &Input) {
    let GroupByExpr::Expressions(groups, _) = &mut select.group_by else { return };
    if groups.is_empty() || input.keys.is_empty() {
        return;
    }

    // A column is identified by the position of its table (`.0`) and its position in that table (`.1`). A number in
    // GROUP BY refers to an item of the list.
    let mut grouped = BTreeSet::new();
    for group in groups.iter() {
        let position = group.to_string().parse::<usize>().ok().and_then(|position| position.checked_sub(1));
        let item = position.and_then(|position| item_expression(select.projection.get_mut(position)?));
        grouped.extend(locate(item.map_or(group, |item| item), input));
    }

    let determined = input
        .keys
        .iter()
        .filter(|(table, key)| key.iter().all(|column| grouped.contains(&(*table, *column))));
    let determined = Vec::from_iter(determined.map(|(table, _)| *table));

    // The work is done on a copy of the list, in which aggregates are blanked because their arguments need no
    // grouping.
    for item in &mut select.projection.clone() {
        visit_own(item, |part| {
            if super::empty_catalogs::is_aggregate(part) {
                *part = super::null();
            }
        });
        visit_own(item, |part| {
            if let Some(column) = locate(part, input)
                && determined.contains(&column.0)
                && grouped.insert(column)
            {
                // This is the qualified expression of that column.
                groups.push(input.tables[column.0].1[column.1].1.clone());
            }
        });
    }
}

/// Resolves the keys of ORDER BY. A key is a name or position in the result, or else an expression over the input.
/// Such an expression becomes a hidden column, which an enclosing SELECT leaves out again.
fn resolve_order(query: &mut Query, input: &Columns) {
    let names = output_names(&query.body);
    let (SetExpr::Select(select), Some(order)) = (&mut *query.body, &mut query.order_by) else { return };
    let OrderByKind::Expressions(keys) = &mut order.kind else { return };

    let mut items: Vec<Expr> =
        select.projection.iter_mut().filter_map(item_expression).map(|item| item.clone()).collect();

    // With `|_| true`, all bare names are qualified, so that items and keys can be compared.
    qualify(&mut items, input, |_| true);

    for key in keys.iter_mut().map(|key| &mut key.expr) {
        if matches!(key, Expr::Value(_))
            || matches!(key, Expr::Identifier(name) if names.contains(&normalized(name)))
        {
            continue;
        }

        qualify(key, input, |_| true);
        let mut uses_alias = false;
        visit_own(key, |part| {
            uses_alias |= matches!(part, Expr::Identifier(_))
                && column_name(part).is_some_and(|name| names.contains(&name))
        });

        // A key that equals an item becomes that item's position. Any other becomes a hidden column, unless it uses a
        // name of the result, or DISTINCT would compare the hidden column too. Such a key is left to DataFusion.
        if let Some(index) = items.iter().position(|item| item == key) {
            *key = Expr::value(Value::Number((index + 1).to_string(), false));
        } else if !uses_alias && matches!(select.distinct, None | Some(Distinct::All)) {
            let alias = quoted(hidden_name("order", select.projection.len()));
            select.projection.push(SelectItem::ExprWithAlias { expr: take(key), alias: alias.clone() });
            *key = Expr::Identifier(alias);
        }
    }

    if select.projection.len() > names.len() {
        let outer = query_template("SELECT 1 FROM (SELECT 1) AS __unsorted", |outer| {
            outer.projection = names
                .into_iter()
                .map(|name| SelectItem::UnnamedExpr(Expr::Identifier(quoted(name))))
                .collect();
            if let TableFactor::Derived { subquery, .. } = &mut outer.from[0].relation {
                std::mem::swap(&mut subquery.body, &mut query.body);
            }
        });
        query.body = outer.body;
    }
}

impl VisitorMut for Expander<'_> {
    type Break = Error;

    fn pre_visit_query(&mut self, query: &mut Query) -> Flow {
        let pending =
            query.with.iter().flat_map(|with| &with.cte_tables).map(|named| named.alias.clone()).collect();
        let is_recursive = query.with.as_ref().is_some_and(|with| with.recursive);
        let counted = whole_rows::rewrite_counts(&mut query.order_by);
        self.scopes.push(Scope { pending, is_recursive, counted, ..Scope::default() });
        Flow::Continue(())
    }

    fn post_visit_select(&mut self, select: &mut Select) -> Flow {
        flow(self.expand(select))
    }

    fn post_visit_query(&mut self, query: &mut Query) -> Flow {
        resolve_order(query, &self.scopes.pop().unwrap_or_default().input);
        if let Some(outer) = self.scopes.last_mut()
            && let Some(alias) = outer.pending.pop_front()
        {
            outer.named.push((normalized(&alias.name), renamed(&alias, output_names(&query.body))));
        }
        Flow::Continue(())
    }
}

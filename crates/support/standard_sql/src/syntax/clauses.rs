//! Rewrites the clauses that DataFusion lacks, and refuses those that it would ignore or get wrong.

use datafusion::sql::sqlparser::ast::{
    DuplicateTreatment, Expr, FunctionArgumentClause, FunctionArguments, Ident, LimitClause,
    NamedWindowDefinition, NamedWindowExpr, ObjectName, Query, Select, SelectItem, SetExpr, SetOperator,
    SetQuantifier, TableAlias, TableAliasColumnDef, TableFactor, VisitorMut, WindowSpec, WindowType,
};

use super::{
    Flow, flow, last_name, normalized, positional, query_template, quoted, take, template, visit_own,
};
use crate::error::{Error, Result};
use crate::syntax::ORDER_KEEPING_LIMIT;

pub(super) struct Rewriter {
    pub(super) series: super::StreamedSeries,
}

fn refuse(is_used: bool, what: &str) -> Flow {
    if is_used { Flow::Break(Error::unsupported(what)) } else { Flow::Continue(()) }
}

fn check_set_operations(body: &SetExpr) -> Flow {
    let SetExpr::SetOperation { left, op, set_quantifier, right } = body else { return Flow::Continue(()) };
    refuse(*op != SetOperator::Union && *set_quantifier == SetQuantifier::All, &format!("{op} ALL"))?;
    check_set_operations(left)?;
    check_set_operations(right)
}

/// Whether an aggregate's arguments have DISTINCT or ORDER BY, so that the order of its input does not matter.
fn sorts_itself(arguments: &FunctionArguments) -> bool {
    let FunctionArguments::List(list) = arguments else { return false };
    list.duplicate_treatment == Some(DuplicateTreatment::Distinct)
        || list.clauses.iter().any(|clause| matches!(clause, FunctionArgumentClause::OrderBy(_)))
}

/// Whether a window function has one value for a whole partition, in any order of its rows.
fn ignores_order(function: &str, window: &WindowSpec) -> bool {
    let is_commutative = matches!(function, "count" | "sum" | "avg" | "min" | "max" | "every")
        || ["bool_", "bit_", "stddev", "var"].iter().any(|family| function.starts_with(family));
    is_commutative && window.window_frame.is_none()
}

/// Whether a function in the SELECT list depends on the order of the input.
fn needs_order(select: &mut Select) -> bool {
    let mut needs_order = false;
    visit_own(&mut select.projection, |part| {
        let Expr::Function(call) = part else { return };
        needs_order |= match &call.over {
            Some(WindowType::WindowSpec(window)) => {
                window.order_by.is_empty() && !ignores_order(&last_name(&call.name), window)
            }
            _ => last_name(&call.name).ends_with("_agg") && !sorts_itself(&call.args),
        };
    });
    needs_order
}

/// Keeps the ORDER BY of a subquery if a function depends on it.
pub(super) fn keep_order(select: &mut Select) {
    if needs_order(select)
        && let [from] = &mut select.from[..]
        && let TableFactor::Derived { subquery, .. } = &mut from.relation
    {
        pin_order(subquery);
    }
}

/// Gives a sorted subquery a LIMIT that is never reached, because DataFusion drops an ORDER BY without a LIMIT.
fn pin_order(subquery: &mut Query) {
    if subquery.order_by.is_some() {
        let limit = Some(template(&ORDER_KEEPING_LIMIT.to_string(), []));
        subquery.limit_clause.get_or_insert(LimitClause::LimitOffset {
            limit,
            offset: None,
            limit_by: Vec::new(),
        });
    }
}

/// Copies the clauses of the named window that a window extends, as in `(w ORDER BY a)`.
fn extend_window(window: &mut WindowSpec, named: &[NamedWindowDefinition]) -> Result<()> {
    let Some(name) = window.window_name.take().as_ref().map(normalized) else { return Ok(()) };
    let Some(NamedWindowDefinition(_, NamedWindowExpr::WindowSpec(base))) =
        named.iter().find(|definition| normalized(&definition.0) == name)
    else {
        return Err(Error::new("42704", format!("window \"{name}\" does not exist")));
    };

    if base.window_frame.is_some()
        || !window.partition_by.is_empty()
        || !window.order_by.is_empty() && !base.order_by.is_empty()
    {
        return Err(Error::new("42P20", format!("cannot override a clause of window \"{name}\"")));
    }

    super::row_comparisons::check_copy(base)?;
    window.partition_by.clone_from(&base.partition_by);
    window.order_by.extend_from_slice(&base.order_by);
    Ok(())
}

/// Returns the definition of a named window, if it is short enough to be copied.
fn short_window<'a>(name: &Ident, named: &'a [NamedWindowDefinition]) -> Option<&'a WindowSpec> {
    let definition = named.iter().find(|definition| normalized(&definition.0) == normalized(name))?;
    let NamedWindowExpr::WindowSpec(window) = &definition.1 else { return None };
    super::row_comparisons::check_copy(window).is_ok().then_some(window)
}

/// Copies the clauses of a named window `w` into each `(w ORDER BY a)` and `OVER w`, so that DataFusion has no name to
/// look up.
fn extend_windows(select: &mut Select) -> Result<()> {
    for index in 0..select.named_window.len() {
        if let [earlier @ .., NamedWindowDefinition(_, NamedWindowExpr::WindowSpec(window))] =
            &mut select.named_window[..=index]
        {
            extend_window(window, earlier)?;
        }
    }

    let mut outcome = Ok(());
    visit_own(&mut select.projection, |part| {
        if let Expr::Function(call) = part
            && let Some(WindowType::WindowSpec(window)) = &mut call.over
            && outcome.is_ok()
        {
            outcome = extend_window(window, &select.named_window);
        } else if let Expr::Function(call) = part
            && let Some(WindowType::NamedWindow(name)) = &call.over
            && let Some(window) = short_window(name, &select.named_window)
        {
            call.over = Some(WindowType::WindowSpec(window.clone()));
        }
    });
    outcome
}

/// Names the only column of a function in FROM. As in PostgreSQL, the column has the name of the table unless the
/// alias names it.
fn name_column(alias: &mut Option<TableAlias>, function: &str) {
    let alias = alias.get_or_insert_with(|| TableAlias {
        explicit: true,
        name: quoted(function),
        columns: Vec::new(),
        at: None,
    });
    if alias.columns.is_empty() {
        alias.columns.push(TableAliasColumnDef { name: alias.name.clone(), data_type: None });
    }
}

impl VisitorMut for Rewriter {
    type Break = Error;

    fn post_visit_query(&mut self, query: &mut Query) -> Flow {
        refuse(!query.locks.is_empty() || query.for_clause.is_some(), "a FOR clause")?;

        // FETCH FIRST becomes LIMIT.
        if let Some(fetch) = query.fetch.take() {
            refuse(fetch.with_ties || fetch.percent, "FETCH with PERCENT or WITH TIES")?;
            let none = LimitClause::LimitOffset { limit: None, offset: None, limit_by: Vec::new() };
            let LimitClause::LimitOffset { limit: limit @ None, .. } = query.limit_clause.get_or_insert(none)
            else {
                return refuse(true, "FETCH together with LIMIT");
            };
            *limit = Some(fetch.quantity.unwrap_or_else(|| template("1", [])));
        }
        // Every query of WITH is inlined, because neither the later rules nor materialized views can look into one that DataFusion
        // computes once. The result is the same: a query with random values may only be used once.
        for named in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
            named.materialized = None;
        }
        if let (Some(with), SetExpr::Select(select)) = (&mut query.with, &mut *query.body)
            && needs_order(select)
        {
            with.cte_tables.iter_mut().for_each(|named| pin_order(&mut named.query));
        }

        check_set_operations(&query.body)
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> Flow {
        for condition in select.selection.iter_mut().flat_map(super::conjuncts) {
            flow(super::row_comparisons::rewrite_in_subquery(condition, true))?;
        }
        flow(super::row_functions::rewrite_from(select, self.series))
    }

    fn post_visit_expr(&mut self, expression: &mut Expr) -> Flow {
        flow(super::row_comparisons::rewrite_in_subquery(expression, false))
    }

    fn post_visit_select(&mut self, select: &mut Select) -> Flow {
        flow(extend_windows(select))?;
        keep_order(select);
        refuse(select.into.is_some(), "SELECT INTO")
    }

    /// Rewrites a function in FROM, and refuses TABLESAMPLE and WITH ORDINALITY. `refuse(true, …)` always fails.
    /// `template` parses SQL, and puts the given expressions in the places of its underscores.
    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> Flow {
        match factor {
            TableFactor::Table { sample: Some(_), .. } | TableFactor::Derived { sample: Some(_), .. } => {
                refuse(true, "TABLESAMPLE")?
            }
            TableFactor::Table { with_ordinality: true, .. }
            | TableFactor::Function { with_ordinality: true, .. } => refuse(true, "WITH ORDINALITY")?,
            TableFactor::UNNEST { alias, array_exprs, .. } if array_exprs.len() == 1 => {
                name_column(alias, "unnest")
            }
            TableFactor::Table { name, alias, args: Some(arguments), .. } => {
                let function = last_name(name);
                name_column(alias, &function);
                if function == "generate_series" {
                    *name = ObjectName::from(vec![Ident::new(function)]);

                    // `SERIES_BOUND` converts each argument to a type that DataFusion's `generate_series` accepts.
                    for argument in positional(&mut arguments.args) {
                        *argument =
                            template(&format!("{}(_)", crate::arithmetic::SERIES_BOUND), [take(argument)]);
                    }
                } else {
                    // Any other function has one row, so it becomes `(SELECT f(…))`.
                    let mut call = template("f()", []);
                    if let Expr::Function(function) = &mut call
                        && let FunctionArguments::List(list) = &mut function.args
                    {
                        function.name = name.clone();
                        list.args = std::mem::take(&mut arguments.args);
                    }
                    let subquery = query_template("SELECT 1", |select| {
                        select.projection[0] = SelectItem::UnnamedExpr(call)
                    });
                    *factor =
                        TableFactor::Derived { lateral: false, subquery, alias: alias.take(), sample: None };
                }
            }
            _ => {}
        }
        Flow::Continue(())
    }
}

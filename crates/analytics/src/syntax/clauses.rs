//! Rewrites the clauses that DataFusion lacks, and refuses those that it would ignore or get wrong.

use datafusion::sql::sqlparser::ast::{
    ExceptSelectItem, Expr, FunctionArguments, Ident, JoinConstraint, JoinOperator, LimitClause, ObjectName,
    Query, Select, SelectItem, SelectItemQualifiedWildcardKind, SetExpr, SetOperator, SetQuantifier,
    TableAlias, TableAliasColumnDef, TableFactor, TableWithJoins, VisitorMut, WildcardAdditionalOptions,
};

use super::relations::table_name;
use super::{Flow, flow, last_name, normalized, positional, query_template, quoted, take, template};
use crate::catalog::PUBLIC;
use crate::error::{Error, Result};

pub(super) struct Rewriter<'a> {
    pub(super) system_columns: &'a [&'static str],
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

/// The relations of a FROM clause.
#[derive(Default)]
struct Relations {
    /// Each name, and whether it has system columns.
    all: Vec<(Option<String>, bool)>,
    merges_columns: bool,
    is_natural: bool,
}

impl Relations {
    fn add(&mut self, from: &TableWithJoins) {
        for factor in std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation)) {
            let name = match factor {
                TableFactor::NestedJoin { table_with_joins, .. } => {
                    self.add(table_with_joins);
                    continue;
                }
                TableFactor::Table { name, alias: None, .. } => Some(last_name(name)),
                TableFactor::Table { alias, .. }
                | TableFactor::Derived { alias, .. }
                | TableFactor::UNNEST { alias, .. } => alias.as_ref().map(|alias| normalized(&alias.name)),
                _ => None,
            };
            self.all.push((name, table_name(factor).is_some_and(|(schema, _)| schema == PUBLIC)));
        }
        for join in &from.joins {
            use JoinOperator::*;
            if let Join(on) | Inner(on) | Left(on) | LeftOuter(on) | Right(on) | RightOuter(on)
            | FullOuter(on) = &join.join_operator
            {
                self.merges_columns |= matches!(on, JoinConstraint::Using(_));
                self.is_natural |= *on == JoinConstraint::Natural;
            }
        }
    }
}

impl Rewriter<'_> {
    fn hide_system_columns(&self, select: &mut Select) -> Result<()> {
        let Some((first, others)) = self.system_columns.split_first() else { return Ok(()) };
        let mut relations = Relations::default();
        select.from.iter().for_each(|from| relations.add(from));
        if !relations.all.iter().any(|(_, is_table)| *is_table) {
            return Ok(());
        }
        let refused = || Error::unsupported(format!("{first} together with NATURAL, or with * and USING,"));
        let wildcard = |name: String| {
            let opt_except = relations.all.contains(&(Some(name.clone()), true)).then(|| ExceptSelectItem {
                first_element: quoted(*first),
                additional_elements: others.iter().copied().map(quoted).collect(),
            });
            let table = SelectItemQualifiedWildcardKind::ObjectName(vec![quoted(name)].into());
            SelectItem::QualifiedWildcard(
                table,
                WildcardAdditionalOptions { opt_except, ..Default::default() },
            )
        };
        for item in std::mem::take(&mut select.projection) {
            match item {
                _ if relations.is_natural => return Err(refused()),
                SelectItem::Wildcard(_) => {
                    for (name, _) in &relations.all {
                        select.projection.push(wildcard(
                            name.clone().filter(|_| !relations.merges_columns).ok_or_else(refused)?,
                        ));
                    }
                }
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                    select.projection.push(wildcard(last_name(&name)))
                }
                other => select.projection.push(other),
            }
        }
        Ok(())
    }
}

/// The only column of a function in FROM has the name of the table.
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

impl VisitorMut for Rewriter<'_> {
    type Break = Error;

    fn post_visit_query(&mut self, query: &mut Query) -> Flow {
        refuse(!query.locks.is_empty() || query.for_clause.is_some(), "a FOR clause")?;
        if let Some(fetch) = query.fetch.take() {
            refuse(fetch.with_ties || fetch.percent, "FETCH with PERCENT or WITH TIES")?;
            let none = LimitClause::LimitOffset { limit: None, offset: None, limit_by: Vec::new() };
            let LimitClause::LimitOffset { limit: limit @ None, .. } = query.limit_clause.get_or_insert(none)
            else {
                return refuse(true, "FETCH together with LIMIT");
            };
            *limit = Some(fetch.quantity.unwrap_or_else(|| template("1", [])));
        }
        check_set_operations(&query.body)
    }

    fn post_visit_select(&mut self, select: &mut Select) -> Flow {
        refuse(select.into.is_some(), "SELECT INTO")?;
        flow(self.hide_system_columns(select))
    }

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
                    for argument in positional(&mut arguments.args) {
                        *argument =
                            template(&format!("{}(_)", crate::arithmetic::SERIES_BOUND), [take(argument)]);
                    }
                } else {
                    let mut call = template("f()", []);
                    if let Expr::Function(own) = &mut call
                        && let FunctionArguments::List(list) = &mut own.args
                    {
                        (own.name, list.args) = (name.clone(), std::mem::take(&mut arguments.args));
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

//! `count(t.*)`, which leaves out the rows that an outer join has made up. It counts a constant column that `t` gets.

use std::collections::BTreeSet;

use datafusion::sql::sqlparser::ast::{
    DuplicateTreatment, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, TableAlias, TableFactor,
    TableWithJoins, VisitMut,
};

use super::{last_name, normalized, query_template, quoted, visit_own};

const PRESENT: &str = "__present";

/// Makes the calls count that column, and returns the names of their tables.
pub(super) fn rewrite_counts(tree: &mut impl VisitMut) -> BTreeSet<String> {
    let mut tables = BTreeSet::new();
    visit_own(tree, |part| {
        if let Expr::Function(call) = part
            && last_name(&call.name) == "count"
            && let FunctionArguments::List(list) = &mut call.args
            && list.duplicate_treatment != Some(DuplicateTreatment::Distinct)
            && let [FunctionArg::Unnamed(argument)] = &mut list.args[..]
            && let FunctionArgExpr::QualifiedWildcard(name) = argument
        {
            let table = last_name(name);
            *argument = Expr::CompoundIdentifier(vec![quoted(&table), quoted(PRESENT)]).into();
            tables.insert(table);
        }
    });
    tables
}

/// Adds the column to these tables, after `*` was expanded.
pub(super) fn mark_rows(from: &mut TableWithJoins, tables: &BTreeSet<String>) {
    for factor in from.joins.iter_mut().map(|join| &mut join.relation).chain([&mut from.relation]) {
        let name = match factor {
            TableFactor::NestedJoin { table_with_joins, .. } => {
                mark_rows(table_with_joins, tables);
                continue;
            }
            TableFactor::Table { alias: Some(alias), .. }
            | TableFactor::Derived { alias: Some(alias), .. } => normalized(&alias.name),
            TableFactor::Table { name, .. } => last_name(name),
            _ => continue,
        };
        if tables.contains(&name) {
            let lateral = matches!(factor, TableFactor::Derived { lateral: true, .. });
            let subquery = query_template(&format!("SELECT *, true AS {PRESENT} FROM t"), |select| {
                std::mem::swap(&mut select.from[0].relation, factor)
            });
            let alias = TableAlias { explicit: true, name: quoted(name), columns: Vec::new(), at: None };
            *factor = TableFactor::Derived { lateral, subquery, alias: Some(alias), sample: None };
        }
    }
}

//! A whole row as an argument: `count(t.*)` and `to_json(t)`. Where an outer join has found no row of `t`, the whole
//! row is null. To tell that, `t` gets a constant column, which is null only in such rows.

use std::collections::BTreeSet;

use datafusion::sql::sqlparser::ast::{
    DuplicateTreatment, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Select, TableAlias,
    TableFactor, TableWithJoins, VisitMut,
};

use super::row_functions::call;
use super::scopes::Columns;
use super::{last_name, normalized, query_template, quoted, shown_name, string, template, visit_own};
use crate::postgres::json_builders;

/// The name of the constant column.
const PRESENT: &str = "__present";

/// Makes each `count(t.*)` count the constant column of `t`, and returns the names of those tables.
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

/// Makes each row that a function converts to JSON an object. Returns the tables that need the constant column.
/// `tables` has the name and the columns of each table of FROM, and `columns` has all visible columns.
pub(super) fn rewrite_json_arguments(
    select: &mut Select,
    tables: &[(String, Columns)],
    columns: &Columns,
) -> BTreeSet<String> {
    let has_joins = select.from.iter().any(|from| !from.joins.is_empty());
    let mut marked = BTreeSet::new();
    let mut object_of = |argument: &FunctionArgExpr| {
        let name = match argument {
            FunctionArgExpr::QualifiedWildcard(name) => last_name(name),

            // A bare name means a table's row only if no column has that name.
            FunctionArgExpr::Expr(Expr::Identifier(name))
                if columns.iter().all(|column| column.0 != normalized(name)) =>
            {
                normalized(name)
            }
            _ => return None,
        };

        let (_, members) = tables.iter().find(|table| table.0 == name)?;
        let members = members.iter().flat_map(|(key, value)| [string(shown_name(key)), value.clone()]);
        let object =
            call(json_builders::ROW, members.map(|part| FunctionArg::Unnamed(part.into())).collect());

        // Without a join, no row can be missing. With one, the object is null unless the table's constant column shows
        // that it has a row.
        if !has_joins {
            return Some(object);
        }
        let is_present = Expr::CompoundIdentifier(vec![quoted(&name), quoted(PRESENT)]);
        marked.insert(name);
        Some(template("CASE WHEN _ THEN _ END", [is_present, object]))
    };

    visit_own(&mut select.projection, |part| {
        let Expr::Function(call) = part else { return };
        let FunctionArguments::List(list) = &mut call.args else { return };
        if json_builders::internal_name(&last_name(&call.name)).is_none() {
            return;
        }
        for argument in &mut list.args {
            if let FunctionArg::Unnamed(value) = argument
                && let Some(object) = object_of(value)
            {
                *value = object.into();
            }
        }
    });
    marked
}

/// Adds the constant column to these tables. This must happen after `*` was expanded, so that the column stays hidden.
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

//! Names the columns of each SELECT as PostgreSQL does. DataFusion needs unique names, so a repeated one gets a hidden suffix.

use std::collections::BTreeSet;

use datafusion::sql::sqlparser::ast::{AccessExpr, Expr, Select, SelectItem};

use super::{column_name, item_expression, last_name, normalized, quoted, take};
use crate::types::PG_TYPES;

/// The character that starts the hidden part of a column's name.
const SUFFIX: char = '\u{1}';

/// Returns the name of a column without its hidden suffix.
pub(crate) fn shown_name(name: &str) -> &str {
    name.split_once(SUFFIX).map_or(name, |(shown, _)| shown)
}

/// Returns the name that PostgreSQL gives an item of a SELECT list, or `None` for `*`.
pub(super) fn item_name(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(normalized(alias)),
        SelectItem::UnnamedExpr(value) => Some(own_name(value).unwrap_or_else(|| fallback_name(value))),
        _ => None,
    }
}

/// Returns the name that an expression has from a column, a function or a keyword in it.
fn own_name(value: &Expr) -> Option<String> {
    let word = match value {
        Expr::Function(call) => return Some(last_name(&call.name)),
        Expr::Nested(inner) | Expr::Cast { expr: inner, .. } | Expr::Collate { expr: inner, .. } => {
            return own_name(inner);
        }
        Expr::Case { else_result, .. } => return own_name(else_result.as_ref()?),
        Expr::CompoundFieldAccess { root, access_chain } => {
            let field = access_chain
                .iter()
                .rev()
                .find_map(|step| if let AccessExpr::Dot(field) = step { Some(field) } else { None });
            return own_name(field.unwrap_or(root));
        }
        Expr::Subquery(query) => return item_name(query.body.as_select()?.projection.first()?),
        Expr::Exists { negated: false, .. } => "exists",
        Expr::Extract { .. } => "extract",
        Expr::Ceil { .. } => "ceil",
        Expr::Floor { .. } => "floor",
        Expr::Position { .. } => "position",
        Expr::Substring { shorthand: true, .. } => "substr",
        Expr::Substring { .. } => "substring",
        Expr::Trim { .. } => "btrim",
        Expr::Array(_) => "array",
        Expr::AtTimeZone { .. } => "timezone",
        _ => return column_name(value),
    };
    Some(word.to_owned())
}

/// Returns the name of an expression without an [`own_name`]: that of its type if it is a cast, and usually
/// `?column?`.
fn fallback_name(value: &Expr) -> String {
    let kind = match value {
        Expr::Cast { data_type, .. } => data_type.to_string().to_lowercase(),
        Expr::TypedString(literal) => literal.data_type.to_string().to_lowercase(),
        Expr::Interval(_) => return "interval".to_owned(),
        Expr::Case { .. } => return "case".to_owned(),
        _ => return "?column?".to_owned(),
    };
    let kind = kind.split(['(', '[']).next().map_or("", |kind| if kind == "int" { "integer" } else { kind });
    PG_TYPES.iter().find(|pg_type| pg_type.sql == kind).map_or(kind, |pg_type| pg_type.name).to_owned()
}

/// Makes a name unique by a suffix that clients do not see.
pub(super) fn hidden_name(name: &str, index: usize) -> String {
    format!("{name}{SUFFIX}{index}")
}

/// Gives each item of a SELECT list a unique alias.
pub(super) fn name_columns(select: &mut Select) {
    let mut taken = BTreeSet::new();
    for (index, item) in select.projection.iter_mut().enumerate() {
        let (Some(mut name), Some(value)) = (item_name(item), item_expression(item)) else { continue };
        while !taken.insert(name.clone()) {
            name = hidden_name(&name, index);
        }
        *item = SelectItem::ExprWithAlias { expr: take(value), alias: quoted(name) };
    }
}

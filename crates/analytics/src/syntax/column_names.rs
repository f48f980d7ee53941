//! Names the columns of each SELECT as PostgreSQL does. DataFusion needs unique names, so a repeated one gets a hidden suffix.

use std::collections::BTreeSet;

use datafusion::sql::sqlparser::ast::{
    AccessExpr, Expr, OrderByKind, Query, Select, SelectItem, SelectItemQualifiedWildcardKind, SetExpr,
    Value, VisitorMut,
};

use super::{Flow, column_name, item_expression, last_name, normalized, quoted, take};
use crate::error::Error;
use crate::types::PG_TYPES;

const SUFFIX: char = '\u{1}';

pub(crate) fn shown_name(name: &str) -> &str {
    name.split_once(SUFFIX).map_or(name, |(shown, _)| shown)
}

pub(super) fn item_name(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(normalized(alias)),
        SelectItem::UnnamedExpr(value) => Some(own_name(value).unwrap_or_else(|| fallback_name(value))),
        _ => None,
    }
}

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
                .find_map(|step| if let AccessExpr::Dot(own) = step { Some(own) } else { None });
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

fn fallback_name(value: &Expr) -> String {
    let kind = match value {
        Expr::Cast { data_type, .. } => data_type.to_string().to_lowercase(),
        Expr::TypedString(own) => own.data_type.to_string().to_lowercase(),
        Expr::Interval(_) => return "interval".to_owned(),
        Expr::Case { .. } => return "case".to_owned(),
        _ => return "?column?".to_owned(),
    };
    let kind = kind.split(['(', '[']).next().map_or("", |kind| if kind == "int" { "integer" } else { kind });
    PG_TYPES.iter().find(|one| one.sql == kind).map_or(kind, |one| one.name).to_owned()
}

/// Whether a `*` of the same list has this column too.
fn is_in_wildcard(select: &Select, wildcards: &[SelectItem], value: &Expr) -> bool {
    let is_own = column_name(value).is_some_and(|name| !super::Statement::SYSTEM_COLUMNS.contains(&&*name));
    is_own
        && wildcards.iter().any(|item| match (item, value) {
            (
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(table), _),
                Expr::CompoundIdentifier(parts),
            ) => parts.iter().rev().nth(1).map(normalized) == Some(last_name(table)),
            (SelectItem::QualifiedWildcard(..), _) => {
                matches!(&select.from[..], [only] if only.joins.is_empty())
            }
            _ => true,
        })
}

pub(super) struct Namer;

impl VisitorMut for Namer {
    type Break = Error;

    /// Sorts by position where possible: a column of the input may have the name of one of the result.
    fn pre_visit_query(&mut self, query: &mut Query) -> Flow {
        if let (SetExpr::Select(select), Some(order)) = (&mut *query.body, &mut query.order_by)
            && let OrderByKind::Expressions(keys) = &mut order.kind
        {
            for key in keys.iter_mut().filter(|key| !matches!(key.expr, Expr::Identifier(_) | Expr::Value(_)))
            {
                if let Some(index) =
                    select.projection.iter_mut().map_while(item_expression).position(|item| *item == key.expr)
                {
                    key.expr = Expr::value(Value::Number((index + 1).to_string(), false));
                }
            }
        }
        Flow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> Flow {
        let (mut items, mut taken) = (std::mem::take(&mut select.projection), BTreeSet::new());
        let wildcards: Vec<_> = items.iter().filter(|item| item_name(item).is_none()).cloned().collect();
        for (index, item) in items.iter_mut().enumerate() {
            let is_named = matches!(item, SelectItem::ExprWithAlias { .. });
            let (Some(mut name), Some(value)) = (item_name(item), item_expression(item)) else { continue };
            let is_column = column_name(value).as_ref() == Some(&name);
            let is_derived = !is_named
                && !wildcards.is_empty()
                && matches!(value, Expr::Cast { .. } | Expr::Case { .. } | Expr::Subquery(_));
            if !taken.insert(name.clone())
                || is_derived
                || is_column && is_in_wildcard(select, &wildcards, value)
            {
                name = format!("{name}{SUFFIX}{index}");
            } else if is_column
                && matches!(value, Expr::Identifier(_))
                && !super::expressions::is_session_value(value)
            {
                *item = SelectItem::UnnamedExpr(take(value));
                continue;
            }
            *item = SelectItem::ExprWithAlias { expr: take(value), alias: quoted(name) };
        }
        select.projection = items;
        Flow::Continue(())
    }
}

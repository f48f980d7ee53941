//! Plans `SELECT unnest(xs), a + 1 AS a`. DataFusion puts both columns `a` into one projection below the `unnest`, so the result
//! gets its name from an enclosing SELECT.

use std::collections::BTreeSet;

use datafusion::sql::sqlparser::ast::{Distinct, Expr, Select, SelectItem, SetExpr, TableFactor, VisitorMut};

use super::column_names::hidden_name;
use super::{Flow, column_name, last_name, normalized, query_template, quoted, visit_own};
use crate::error::Error;

pub(super) struct Rewriter;

fn returns_rows(item: &mut SelectItem) -> bool {
    let mut found = false;
    visit_own(item, |part| {
        found |= matches!(part, Expr::Function(call) if last_name(&call.name) == "unnest")
    });
    found
}

/// Returns the positions of the computed items that have the name of a column which the list reads.
fn reusing_items(items: &mut [SelectItem]) -> Vec<usize> {
    let mut read = BTreeSet::new();
    for item in items.iter_mut() {
        visit_own(item, |part| read.extend(column_name(part)));
    }
    let mut positions = Vec::new();
    for (position, item) in items.iter_mut().enumerate() {
        if !returns_rows(item)
            && let SelectItem::ExprWithAlias { expr, alias } = item
            && read.contains(&normalized(alias))
            && column_name(expr) != Some(normalized(alias))
        {
            positions.push(position);
        }
    }
    positions
}

impl VisitorMut for Rewriter {
    type Break = Error;

    /// Wraps a SELECT in another one, if its list has a function that returns rows, and a computed item with the name
    /// of a column that the list reads.
    fn post_visit_select(&mut self, select: &mut Select) -> Flow {
        if matches!(select.distinct, Some(Distinct::On(_))) || !select.projection.iter_mut().any(returns_rows)
        {
            return Flow::Continue(());
        }
        let reusing = reusing_items(&mut select.projection);
        let are_named = select.projection.iter().all(|item| matches!(item, SelectItem::ExprWithAlias { .. }));
        if reusing.is_empty() || !are_named {
            return Flow::Continue(());
        }

        // The inner SELECT hides the reused names, and the outer one gives all columns their names back.
        let mut outer_items = Vec::new();
        for (position, item) in select.projection.iter_mut().enumerate() {
            let SelectItem::ExprWithAlias { alias, .. } = item else { continue };
            let name = alias.clone();
            if reusing.contains(&position) {
                *alias = quoted(hidden_name("reused", position));
            }
            outer_items
                .push(SelectItem::ExprWithAlias { expr: Expr::Identifier(alias.clone()), alias: name });
        }

        // The two swaps move the original SELECT into the template's subquery, and the template's outer SELECT into
        // the original's place.
        query_template("SELECT 1 FROM (SELECT 1) AS __rows", |outer| {
            outer.projection = outer_items;
            if let TableFactor::Derived { subquery, .. } = &mut outer.from[0].relation
                && let SetExpr::Select(inner) = &mut *subquery.body
            {
                std::mem::swap(&mut **inner, select);
            }
            std::mem::swap(outer, select);
        });
        Flow::Continue(())
    }
}

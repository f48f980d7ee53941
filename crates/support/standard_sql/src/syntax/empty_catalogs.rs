//! Most of the catalog never has a row: there are no foreign keys, triggers or policies. A SELECT that needs a row of
//! such a table has no result, whatever else it says. Such a SELECT is replaced before it is planned, because tools
//! use rare syntax in just these queries.

use std::sync::LazyLock;

use datafusion::execution::SessionStateDefaults;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, FunctionArguments, GroupByExpr, JoinOperator, Query, Select, SelectItem, SetExpr,
    TableFactor, TableWithJoins, UnaryOperator, Value, VisitorMut,
};

use super::column_names::item_name;
use super::relations::table_name;
use super::{
    Flow, as_string, column_name, conjuncts, last_name, null, query_template, quoted, template, visit_own,
};
use crate::catalog;
use crate::error::Error;

pub(super) fn is_aggregate(expression: &Expr) -> bool {
    static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| {
        let all = SessionStateDefaults::default_aggregate_functions();
        all.iter()
            .flat_map(|function| function.aliases().iter().cloned().chain([function.name().to_owned()]))
            .collect()
    });
    let Expr::Function(call) = expression else { return false };
    let name = last_name(&call.name);
    call.over.is_none() && (name.ends_with("_agg") || NAMES.contains(&name))
}

pub(super) fn has_aggregates(items: &[SelectItem]) -> bool {
    let mut found = false;
    visit_own(&mut items.to_vec(), |part| found |= is_aggregate(part));
    found
}

/// Whether the WHERE of a SELECT asks for a constraint or an index other than a primary key.
fn excludes_keys(select: &Select) -> bool {
    let is_column = |value: &Expr, name: &str| column_name(value).is_some_and(|found| found == name);
    select.selection.clone().iter_mut().flat_map(conjuncts).any(|condition| match condition {
        Expr::UnaryOp { op: UnaryOperator::Not, expr } => is_column(expr, "indisprimary"),
        Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => {
            is_column(left, "contype") && as_string(right).is_some_and(|kind| kind != "p")
        }
        _ => false,
    })
}

/// Replaces each SELECT and subquery that can have no row by a constant.
pub(super) struct Pruner {
    /// Whether the tables that describe primary keys have rows.
    pub(super) has_keys: bool,
}

impl Pruner {
    fn is_empty_factor(&self, factor: &TableFactor) -> bool {
        match factor {
            TableFactor::Derived { subquery, .. } => self.is_empty(&subquery.body),
            TableFactor::NestedJoin { table_with_joins, .. } => self.is_empty_join(table_with_joins),
            TableFactor::UNNEST { array_exprs, .. } => array_exprs
                .iter()
                .all(|array| column_name(array).is_some_and(|name| catalog::is_null_array(&name))),
            _ => table_name(factor).is_some_and(|(schema, name)| {
                catalog::is_always_empty(schema, name) || !self.has_keys && catalog::describes_keys(name)
            }),
        }
    }

    fn is_empty_join(&self, from: &TableWithJoins) -> bool {
        from.joins.iter().fold(self.is_empty_factor(&from.relation), |is_empty, join| {
            match join.join_operator {
                JoinOperator::Join(_) | JoinOperator::Inner(_) | JoinOperator::CrossJoin(_) => {
                    is_empty || self.is_empty_factor(&join.relation)
                }
                JoinOperator::Left(_) | JoinOperator::LeftOuter(_) => is_empty,
                _ => false,
            }
        })
    }

    fn is_empty_select(&self, select: &Select) -> bool {
        let has_no_input = select.from.iter().any(|from| self.is_empty_join(from))
            || excludes_keys(select)
            || select.selection == Some(Expr::value(Value::Boolean(false)));

        // An aggregate without groups has one row even without input.
        let is_key = |key: &Expr| column_name(key).is_some() || matches!(key, Expr::Value(_));
        let has_groups =
            matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.iter().any(is_key));
        has_no_input && (has_groups || select.having.is_none() && !has_aggregates(&select.projection))
    }

    fn is_empty(&self, body: &SetExpr) -> bool {
        match body {
            SetExpr::Select(select) => self.is_empty_select(select),
            SetExpr::Query(query) => self.is_empty(&query.body),
            SetExpr::SetOperation { left, right, .. } => self.is_empty(left) && self.is_empty(right),
            _ => false,
        }
    }
}

impl VisitorMut for Pruner {
    type Break = Error;

    fn post_visit_select(&mut self, select: &mut Select) -> Flow {
        let column = |item| Some(SelectItem::ExprWithAlias { expr: null(), alias: quoted(item_name(item)?) });
        if self.is_empty_select(select)
            && let Some(projection) = select.projection.iter().map(column).collect()
        {
            query_template("SELECT 1 WHERE false", |empty| *select = Select { projection, ..empty.clone() });
        }
        Flow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> Flow {
        query.order_by.take_if(|_| self.is_empty(&query.body));
        Flow::Continue(())
    }

    fn post_visit_expr(&mut self, expression: &mut Expr) -> Flow {
        // No type here is a domain or a composite, so the branches for those are dropped from asyncpg's query for
        // types. One has a correlated recursion. The other returns arrays of integers, which asyncpg could read only
        // after this very query.
        if let Expr::Case { operand: None, conditions, .. } = expression
            && let [only] = &mut conditions[..]
            && matches!(only.result, Expr::Subquery(_))
        {
            match &*only.condition.to_string() {
                "t.typtype = 'd'" => only.result = template("CAST(NULL AS INT)", []),
                "t.typtype = 'c'" => only.result = template("CAST(NULL AS TEXT[])", []),
                _ => {}
            }
        }

        *expression = match expression {
            Expr::Subquery(query) if self.is_empty(&query.body) => null(),
            Expr::Exists { subquery, negated } | Expr::InSubquery { subquery, negated, .. }
                if self.is_empty(&subquery.body) =>
            {
                Expr::value(Value::Boolean(*negated))
            }
            Expr::Function(call) if matches!(&call.args, FunctionArguments::Subquery(query) if self.is_empty(&query.body)) => {
                template("CAST(ARRAY[] AS TEXT[])", [])
            }
            _ => return Flow::Continue(()),
        };
        Flow::Continue(())
    }
}

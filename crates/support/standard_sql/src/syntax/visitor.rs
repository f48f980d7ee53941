//! Walks syntax trees.
//!
//! The parser's walk is generic over the visitor, and has a function for each of hundreds of node types. Every walk
//! therefore goes through the one type [`DynVisitor`].

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, GroupByExpr, Ident, ObjectName, OrderBy, OrderByExpr, Query, Select, Statement, TableFactor,
    ValueWithSpan, VisitMut, VisitorMut,
};

use crate::error::{Error, Result};

pub(super) type Flow = ControlFlow<Error>;

pub(super) fn flow(outcome: Result<()>) -> Flow {
    outcome.map_or_else(Flow::Break, Flow::Continue)
}

struct DynVisitor<'a>(&'a mut dyn VisitorMut<Break = Error>);

macro_rules! forward_hooks {
    ($($node:ty: $before:ident, $after:ident;)*) => {$(
        fn $before(&mut self, node: &mut $node) -> Flow {
            self.0.$before(node)
        }

        fn $after(&mut self, node: &mut $node) -> Flow {
            self.0.$after(node)
        }
    )*};
}

#[deny(clippy::missing_trait_methods, reason = "a hook that a later parser adds must be forwarded too")]
impl VisitorMut for DynVisitor<'_> {
    type Break = Error;

    forward_hooks! {
        Query: pre_visit_query, post_visit_query;
        Select: pre_visit_select, post_visit_select;
        ObjectName: pre_visit_relation, post_visit_relation;
        TableFactor: pre_visit_table_factor, post_visit_table_factor;
        Expr: pre_visit_expr, post_visit_expr;
        Statement: pre_visit_statement, post_visit_statement;
        ValueWithSpan: pre_visit_value, post_visit_value;
        Ident: pre_visit_ident, post_visit_ident;
        OrderBy: pre_visit_order_by, post_visit_order_by;
        OrderByExpr: pre_visit_order_by_expr, post_visit_order_by_expr;
        GroupByExpr: pre_visit_group_by, post_visit_group_by;
    }
}

/// Walks a query, and returns the visitor with what it has collected.
pub(super) fn walk<V: VisitorMut<Break = Error>>(query: &mut Query, mut visitor: V) -> Result<V> {
    match query.visit(&mut DynVisitor(&mut visitor)) {
        Flow::Continue(()) => Ok(visitor),
        Flow::Break(error) => Err(error),
    }
}

/// Visits the expressions of a tree from the inside out, except those of its subqueries.
pub(super) fn visit_own(tree: &mut impl VisitMut, mut visit: impl FnMut(&mut Expr)) {
    let _ = tree.visit(&mut DynVisitor(&mut InsideOut { depth: 0, depth_max: 0, visit: &mut visit }));
}

/// Like [`visit_own`], including subqueries.
pub(super) fn visit_all(tree: &mut impl VisitMut, mut visit: impl FnMut(&mut Expr)) {
    let _ =
        tree.visit(&mut DynVisitor(&mut InsideOut { depth: 0, depth_max: usize::MAX, visit: &mut visit }));
}

/// Visits all expressions of a tree from the outside in, until the first error.
pub(super) fn check_expressions(tree: &mut impl VisitMut, check: impl Fn(&Expr) -> Flow) -> Flow {
    tree.visit(&mut DynVisitor(&mut OutsideIn(&check)))
}

struct InsideOut<'a> {
    /// How many subqueries enclose the current node.
    depth: usize,
    depth_max: usize,
    visit: &'a mut dyn FnMut(&mut Expr),
}

impl VisitorMut for InsideOut<'_> {
    type Break = Error;

    fn pre_visit_query(&mut self, _: &mut Query) -> Flow {
        self.depth += 1;
        Flow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> Flow {
        self.depth -= 1;
        Flow::Continue(())
    }

    fn post_visit_expr(&mut self, expression: &mut Expr) -> Flow {
        if self.depth <= self.depth_max {
            (self.visit)(expression);
        }
        Flow::Continue(())
    }
}

struct OutsideIn<'a>(&'a dyn Fn(&Expr) -> Flow);

impl VisitorMut for OutsideIn<'_> {
    type Break = Error;

    fn pre_visit_expr(&mut self, expression: &mut Expr) -> Flow {
        (self.0)(expression)
    }
}

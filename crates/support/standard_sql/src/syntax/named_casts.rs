//! Plans `GROUP BY at, at::date` and `sum(n), sum(n::int)`. DataFusion leaves casts out of the names by which it tells
//! expressions apart, so each cast is wrapped in a call that has the name of its type as an argument.

use datafusion::sql::sqlparser::ast::{Expr, Query, Select, VisitMut, VisitorMut};

use super::{Flow, column_name, string, take, template, visit_own};
use crate::error::Error;

/// The function that returns its first argument. The second argument is the name of a type.
pub(crate) const NAMED_CAST: &str = "named_cast";

/// Wraps the casts of columns. Casts in WHERE and ON stay as they are, because scans and joins must recognize those
/// conditions.
#[derive(Default)]
pub(super) struct Rewriter {
    pub(super) has_changed: bool,
}

fn reads_column(value: &mut Expr) -> bool {
    let mut found = false;
    visit_own(value, |part| found |= column_name(part).is_some());
    found
}

impl Rewriter {
    fn name_casts(&mut self, tree: &mut impl VisitMut) {
        visit_own(tree, |part| {
            if let Expr::Cast { expr, data_type, .. } = part
                && reads_column(expr)
            {
                let kind = string(data_type.to_string());
                *part = template(&format!("{NAMED_CAST}(_, _)"), [take(part), kind]);
                self.has_changed = true;
            }
        });
    }
}

impl VisitorMut for Rewriter {
    type Break = Error;

    fn post_visit_select(&mut self, select: &mut Select) -> Flow {
        self.name_casts(&mut select.distinct);
        self.name_casts(&mut select.projection);
        self.name_casts(&mut select.group_by);
        self.name_casts(&mut select.having);
        self.name_casts(&mut select.named_window);
        Flow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> Flow {
        self.name_casts(&mut query.order_by);
        Flow::Continue(())
    }
}

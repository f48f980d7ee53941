//! Chooses the rules of DataFusion's optimizer that run for a materialized view. Some rules that speed up a query would enlarge a
//! view's state.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{FetchType, LogicalPlan, SkipType, Sort};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

type Rule = Arc<dyn OptimizerRule + Send + Sync>;

/// The rules that do not run. The first two would double the state of an aggregate, and the last would hide the conditions that
/// the lowering looks for.
const SKIPPED_RULES: [&str; 3] = [
    crate::distinct_counts::NAME,
    "single_distinct_aggregation_to_group_by",
    "common_sub_expression_eliminate",
];

pub(super) fn rules() -> Vec<Rule> {
    let mut rules = crate::dependencies::optimizer_rules();
    rules.retain(|rule| !SKIPPED_RULES.contains(&rule.name()));
    for rule in rules.iter_mut().filter(|rule| rule.name() == "push_down_limit") {
        *rule = Arc::new(ExceptSorts(rule.clone()));
    }
    rules
}

/// Wraps the rule that pushes limits down, so that it does not copy a sort with a limit below an outer join.
///
/// The copy would keep all rows of that side once more, and no watermark could expire the rows of the join above it.
#[derive(Debug)]
struct ExceptSorts(Rule);

impl OptimizerRule for ExceptSorts {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        match &plan {
            LogicalPlan::Sort(_) => Ok(Transformed::no(plan)),
            // The wrapped rule would merge the limit into the sort, and copy the sort in the same step.
            LogicalPlan::Limit(limit)
                if let LogicalPlan::Sort(sort) = &*limit.input
                    && let SkipType::Literal(0) = limit.get_skip_type()?
                    && let FetchType::Literal(Some(count)) = limit.get_fetch_type()? =>
            {
                let fetch = Some(sort.fetch.map_or(count, |earlier| earlier.min(count)));
                Ok(Transformed::yes(LogicalPlan::Sort(Sort { fetch, ..sort.clone() })))
            }
            _ => self.0.rewrite(plan, config),
        }
    }
}

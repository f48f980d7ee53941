//! What EXPLAIN shows of a plan.

use std::ops::RangeInclusive;

use super::{Node, Plan, Scan, UNBOUNDED};
use crate::ksql::stored_plan::{Step, aggregation};
use crate::ksql::streaming_query::Scope;
use crate::syntax::expression::Expression;

impl Plan {
    /// Describes this operator and its inputs as a tree of steps.
    pub(crate) fn outline(&self) -> Step {
        let shown = |scope: &Scope, all: &[Expression]| {
            all.iter().map(|expression| scope.shown(expression)).collect::<Vec<_>>()
        };

        let (operator, detail) = match &*self.node {
            Node::Scan(scan) => {
                (if scan.keys.is_some() { "Lookup" } else { "Scan" }, describe_scan(scan, &self.scope))
            }
            Node::Values(rows) => ("Values", format!("{} rows", rows.len())),
            Node::Filter(input, conditions) => ("Filter", shown(&input.scope, conditions).join(" AND ")),
            Node::Project(_, values) => {
                // The optimizer has replaced the unused columns by null, so nulls are not shown.
                let used = self.scope.0.iter().zip(values).filter(|(_, value)| **value != Expression::Null);
                ("Project", used.map(|(slot, _)| &*slot.name).collect::<Vec<_>>().join(", "))
            }
            Node::Explode(_, explode) => ("Explode", explode.shown.clone()),
            Node::Aggregate(input, aggregate) => {
                let calls: Vec<_> =
                    aggregate.totals.0.iter().map(|used| input.scope.shown(&used.call)).collect();
                let groups =
                    if aggregate.is_global { Vec::new() } else { shown(&input.scope, &aggregate.groups) };
                ("Aggregate", aggregation(&calls, &groups, aggregate.window.map(|(kind, _)| kind)))
            }
            Node::Over(input, over, _) => ("Window", input.scope.shown(&Expression::Over(over.clone()))),
            Node::Join(join) => {
                // A right key refers to the right input's slots, which follow those of the left in the joined row.
                let width = join.left.scope.0.len();
                let key = |(left, right): &(Expression, Expression)| {
                    format!(
                        "{} = {}",
                        self.scope.shown(left),
                        self.scope.shown(&right.map_slots(|slot| slot + width))
                    )
                };
                let all: Vec<_> =
                    join.keys.iter().map(key).chain(shown(&self.scope, &join.conditions)).collect();
                return Step::new(
                    &format!("{:?} join", join.kind),
                    all.join(" AND "),
                    vec![join.left.outline(), join.right.outline()],
                );
            }
            Node::Distinct(_) => ("Distinct", String::new()),
            Node::Sort { keys, .. } => {
                let keys: Vec<_> =
                    keys.iter().map(|(slot, order)| format!("{}{order}", self.scope.0[*slot].name)).collect();
                ("Sort", keys.join(", "))
            }
            Node::Limit { offset: 0, count, .. } => ("Limit", count.to_string()),

            // An OFFSET without LIMIT has the greatest count.
            Node::Limit { offset, count: usize::MAX, .. } => ("Limit", format!("all after {offset}")),
            Node::Limit { offset, count, .. } => ("Limit", format!("{count} after {offset}")),
        };
        Step::new(operator, detail, self.inputs().into_iter().map(Self::outline).collect())
    }
}

fn describe_scan(scan: &Scan, scope: &Scope) -> String {
    let used: Vec<&str> = scope
        .0
        .iter()
        .zip(&scan.used)
        .filter(|(_, is_used)| **is_used)
        .map(|(slot, _)| &*slot.name)
        .collect();
    let mut parts = vec![format!("{} {} ({})", scan.source.kind.word(), scan.source.name, used.join(", "))];
    if let Some(keys) = &scan.keys {
        parts.push(format!("{} key{}", keys.len(), if keys.len() == 1 { "" } else { "s" }));
    }

    let describe = |name: &str, range: &RangeInclusive<i64>| match (*range.start(), *range.end()) {
        (start, i64::MAX) => format!("{name} from {start}"),
        (i64::MIN, end) => format!("{name} up to {end}"),
        (start, end) => format!("{name} {start} to {end}"),
    };
    let ranges =
        [("partitions", &scan.partitions), ("offsets", &scan.offsets), ("timestamps", &scan.timestamps)];
    parts.extend(
        ranges
            .into_iter()
            .filter(|(_, range)| **range != UNBOUNDED)
            .map(|(name, range)| describe(name, range)),
    );
    parts.join(", ")
}

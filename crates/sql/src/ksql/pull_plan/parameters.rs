//! Infers the types of parameters from what they are compared or combined with.

use super::{Node, Plan};
use crate::data::types::SqlType;
use crate::expression::compile;
use crate::syntax::expression::Expression;

impl Plan {
    /// Fills the unknown entries of `kinds`, which has one entry for each parameter, as far as the plan decides them.
    /// The plan must not be optimized.
    pub(crate) fn infer_parameters(&self, kinds: &mut [Option<SqlType>]) {
        let (scope, expressions): (_, Vec<&Expression>) = match &*self.node {
            Node::Filter(input, all) | Node::Project(input, all) => (&input.scope, all.iter().collect()),
            Node::Aggregate(input, own) => {
                (&input.scope, own.groups.iter().chain(own.totals.0.iter().map(|used| &used.call)).collect())
            }
            Node::Join(join) => (&self.scope, join.conditions.iter().collect()),
            _ => (&self.scope, Vec::new()),
        };

        let (slots, mut pending) = (scope.kinds(), expressions);
        while let Some(expression) = pending.pop() {
            let parts = expression.parts();
            let parameters = parts
                .iter()
                .filter_map(|part| if let Expression::Parameter(index) = part { Some(*index) } else { None });
            let parameters: Vec<usize> = parameters.collect();

            let kind = match expression {
                _ if parameters.is_empty() => None,
                Expression::Cast(_, kind) => Some(kind.clone()),
                Expression::And(..) | Expression::Or(..) | Expression::Not(_) => Some(SqlType::Boolean),
                Expression::Compare(..)
                | Expression::Between(..)
                | Expression::In(..)
                | Expression::Arithmetic(..) => {
                    // The parameter gets the type of the first operand that has one.
                    parts.iter().find_map(|part| compile(part, &slots).ok()?.kind)
                }
                _ => None,
            };
            for index in parameters {
                if kinds[index].is_none() {
                    kinds[index].clone_from(&kind);
                }
            }
            pending.extend(parts);
        }

        self.inputs().into_iter().for_each(|input| input.infer_parameters(kinds));
    }
}

//! Runs a hash join or hash aggregate that may not fit into memory in several passes, each over a part of the keys. DataFusion's
//! repartitioning spills the rows of later passes, which costs far less than sorting them.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, GroupClusteringMode};
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::joins::{HashJoinExec, PartitionMode};
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::{ExecutionPlanProperties, Partitioning};
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::joins::estimated_bytes;
use crate::stream_operator::{Plan, replace};

/// The most passes of one operator. Each pass holds an unfinished batch and a spill file for each thread.
pub(crate) const PASSES_MAX: usize = 32;

/// The rule that splits joins and aggregates into passes. The rule must run after DataFusion's rules have placed the
/// repartitions.
#[derive(Debug)]
pub(crate) struct SplitIntoPasses {
    pub(crate) memory: usize,
}

/// Returns the rows of `input` in `count` partitions, by the hash of these keys. A repartition at the top of `input`
/// is replaced.
fn repartitioned(input: &Plan, keys: Vec<Arc<dyn PhysicalExpr>>, count: usize) -> Result<Plan> {
    let input = input.downcast_ref::<RepartitionExec>().map_or(input, RepartitionExec::input);
    Ok(Arc::new(RepartitionExec::try_new(input.clone(), Partitioning::Hash(keys, count))?))
}

/// Returns the keys that divide the rows among threads. Passes must divide by the same keys, because the operators
/// above may rely on them.
fn hashed_keys(input: &Plan) -> Option<Vec<Arc<dyn PhysicalExpr>>> {
    if let Partitioning::Hash(keys, _) = input.output_partitioning() { Some(keys.clone()) } else { None }
}

impl SplitIntoPasses {
    /// Returns the number of partitions for all passes and threads, if the hash table of `input` needs several passes.
    fn partitions(&self, plan: &Plan, input: &Plan) -> Result<Option<usize>> {
        let bytes = estimated_bytes(&**input)?.filter(|bytes| *bytes >= self.memory / 2);
        let threads = plan.output_partitioning().partition_count();
        Ok(bytes.map(|bytes| threads * bytes.div_ceil(self.memory / 6).min(PASSES_MAX)))
    }

    /// Returns a copy of a hash join or final aggregate that has a partition for each pass and thread, or `None` if
    /// the operator stays as it is.
    fn split(&self, plan: &Plan) -> Result<Option<Plan>> {
        // An operator with an ordered output or a row limit is not split.
        if plan.output_ordering().is_some() || plan.fetch().is_some() {
            return Ok(None);
        }

        // `partitions` is `None` if the hash table fits in one pass. If the rows are already divided among threads,
        // the passes must divide by the same keys, and those must be exactly the join's keys.
        if let Some(join) = plan.downcast_ref::<HashJoinExec>().filter(|join| !join.null_aware)
            && let Some(count) = self.partitions(plan, &join.left)?
            && let Some((left, right)) = match plan.output_partitioning().partition_count() {
                1 => Some(join.on.iter().cloned().unzip()),
                _ => hashed_keys(&join.left)
                    .zip(hashed_keys(&join.right))
                    .filter(|_| join.mode == PartitionMode::Partitioned),
            }
            && left.iter().zip(&right).eq(join.on.iter().map(|(a, b)| (a, b)))
        {
            let inputs =
                vec![repartitioned(&join.left, left, count)?, repartitioned(&join.right, right, count)?];
            let join =
                join.builder().with_partition_mode(PartitionMode::Partitioned).with_new_children(inputs)?;
            return join.recompute_properties().build_exec().map(Some);
        }

        // The same applies to a final hash aggregate whose input is repartitioned by its keys.
        if let Some(aggregate) = plan.downcast_ref::<AggregateExec>()
            && *aggregate.mode() == AggregateMode::FinalPartitioned
            && *aggregate.group_clustering_mode() == GroupClusteringMode::None
            && aggregate.input().downcast_ref::<RepartitionExec>().is_some()
            && let Some((keys, count)) =
                hashed_keys(aggregate.input()).zip(self.partitions(plan, aggregate.input())?)
        {
            return replace_children_if_necessary(
                plan.clone(),
                vec![repartitioned(aggregate.input(), keys, count)?],
            )
            .map(Some);
        }
        Ok(None)
    }

    /// Splits the operators of a plan from the top down, because the operator that runs passes gives no estimates to
    /// those above it.
    fn rewrite(&self, plan: Plan) -> Result<Plan> {
        let below = |plan: Plan| plan.map_children(|input| self.rewrite(input).map(Transformed::yes)).data();
        match self.split(&plan)? {
            Some(split) => Ok(in_turn(&plan, below(split)?)),
            None => below(plan),
        }
    }
}

impl PhysicalOptimizerRule for SplitIntoPasses {
    fn optimize(&self, plan: Plan, _: &ConfigOptions) -> Result<Plan> {
        self.rewrite(plan)
    }

    fn name(&self) -> &str {
        "split_into_passes"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Returns an operator that runs the partitions of `split` as passes. Of its n partitions, partition p runs those of
/// `split` numbered p, p + n, p + 2n and so on, one after the other. A row's partition is its hash modulo the number
/// of partitions, so each row stays where `original` would have returned it.
fn in_turn(original: &Plan, split: Plan) -> Plan {
    let threads = original.output_partitioning().partition_count();
    replace(original, "PassesExec", split, move |split, partition, context| {
        let passes = (partition..split.output_partitioning().partition_count()).step_by(threads);
        Ok(stream::iter(passes).map(move |pass| split.execute(pass, context.clone())).try_flatten().boxed())
    })
}

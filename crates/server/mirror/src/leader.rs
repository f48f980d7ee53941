//! A broker's work for the mirror partitions that it leads: finds their source leaders, runs a fetcher for each, and
//! prepares the logs for clients when mirroring stops.

mod align;
mod batches;
pub(crate) mod fetch_session;
mod fetcher;
mod hanging_transactions;
mod partition;
mod truncation;

use std::collections::BTreeMap;
use std::rc::Rc;

use base::ids::Offset;
use broker::shard::MirrorOp;
use futures_util::FutureExt;
use futures_util::future::{join_all, join3};
use reports::mirrors::State;

use crate::error::Result;
use crate::mirror::Mirror;
use crate::tasks::Tasks;
use fetcher::Assigned;
use partition::Partition;
pub(crate) use partition::Partitions;

/// How often partitions without a source leader are looked for.
const ROUTE_INTERVAL_MS: i64 = 200;

pub(crate) async fn run(mirror: Rc<Mirror>) {
    join3(run_fetchers(&mirror), prepare_stopping(&mirror), hanging_transactions::run(&mirror)).await;
}

/// Finds the source leader of each partition, and hands the partition to a fetcher for that leader.
async fn run_fetchers(mirror: &Rc<Mirror>) {
    let mut tasks = Tasks::default();
    // The key of a fetcher is the source broker's address, and the fetcher's number for that broker.
    let mut fetchers = BTreeMap::<(String, u32), Rc<Assigned>>::new();
    let mut refreshed_at = mirror.local.now();
    let mut count = 0;

    loop {
        let view = mirror.view();

        // A new number of fetchers spreads the partitions differently, so all routed partitions start again.
        let wanted = mirror.local.broker.config().mirror_num_replica_fetchers.unsigned_abs();
        if count != wanted {
            count = wanted;
            for partition in mirror.partitions.all().iter().filter(|partition| partition.route().is_some()) {
                mirror.partitions.restart(partition);
            }
        }

        // At intervals, the routes of all partitions are checked, and not only the missing ones.
        let is_refresh = mirror.local.ms_since(refreshed_at) >= mirror.refresh_interval_ms();
        if is_refresh {
            refreshed_at = mirror.local.now();
        }
        for partition in tasks.run_until(route(mirror, is_refresh)).await {
            let hash = wire::murmur2::murmur2(format!("{:?}", partition.key).as_bytes()).unsigned_abs();
            let key = (partition.routed().address.clone(), hash % count);
            let assigned = fetchers.entry(key.clone()).or_default();
            assigned.borrow_mut().push(partition);
            tasks.ensure(key.clone(), || fetcher::run(mirror.clone(), key.0, assigned.clone()).boxed_local());
        }

        tasks.run_until(mirror.wait_for_change(&view, ROUTE_INTERVAL_MS)).await;
    }
}

/// Returns the partitions that have just got a route. A refresh also checks the routes of the other partitions,
/// because a deposed leader of the source may keep responding without errors.
async fn route(mirror: &Mirror, is_refresh: bool) -> Vec<Rc<Partition>> {
    let mut partitions = mirror.partitions.all();
    let now = mirror.local.now();
    partitions.retain(|partition| {
        partition.needs_source() && partition.retry_at <= now && (is_refresh || partition.route().is_none())
    });
    if partitions.is_empty() {
        return partitions;
    }

    let metadata = mirror.source.metadata(Some(&partition::topics(&partitions))).await;
    partitions.retain(|partition| {
        let route = metadata
            .as_ref()
            .map_err(Clone::clone)
            .and_then(|metadata| metadata.route(&partition.key, partition.source_id));
        match (route, partition.route()) {
            (Ok(route), None) => {
                partition.set_route(route);
                return true;
            }

            // A higher leader epoch at the source ends the attempt, so that the next one compares the logs again.
            (Ok(route), Some(known)) if route.leader_epoch > known.leader_epoch => {
                mirror.partitions.restart(partition)
            }
            (Err(error), known) if known.is_none() || !error.is_transient() => {
                mirror.partitions.retry(&mirror.local, partition, error)
            }

            // The known route stays: it is still current, or the error may pass.
            _ => {}
        }
        false
    });
    partitions
}

/// Makes the partitions of stopping topics ready for clients. This runs beside the fetchers, because a failover must
/// not wait for a source that does not respond.
async fn prepare_stopping(mirror: &Mirror) {
    let mut backoff_ms = 0;
    loop {
        let view = mirror.view();
        let mut partitions = mirror.partitions.all();
        partitions.retain(|partition| partition.topic.state == State::Stopping && !partition.is_ready());
        let results =
            join_all(partitions.iter().map(|partition| {
                partition.apply(MirrorOp::Begin(Offset(partition.stored.restart_offset())))
            }))
            .await;
        partition::checkpoint_cuts(&mirror.local, &results);

        for (partition, result) in
            partitions.iter().zip(join_all(partitions.iter().map(|partition| end_producers(partition))).await)
        {
            partition.progress.error.replace(result.err());
        }
        let is_done = partitions.iter().all(|partition| partition.is_ready());
        if is_done && !partitions.is_empty() {
            mirror.local.broker.mirrors().notify();
        }

        backoff_ms = if is_done { 0 } else { (backoff_ms + 10).min(500) };
        mirror.wait_for_change(&view, if is_done { 60_000 } else { backoff_ms }).await;
    }
}

/// Aborts the transactions that the source's producers left open. The partition is ready once that is committed.
async fn end_producers(partition: &Partition) -> Result<()> {
    let stop = partition.topic.stop.clone().unwrap_or_default();
    let is_committed = partition.apply(MirrorOp::EndProducers(stop.skipped_producer_ids)).await?.is_committed;

    // The aborted transactions are read from the log, because an earlier leader may have written the markers.
    let reader = partition.handle.shared.reader();
    if is_committed && let Some(own_start) = reader.start_of_epoch(base::ids::LeaderEpoch(stop.leader_epoch))
    {
        let aborted = reader
            .aborted_transactions(own_start, reader.ends().log_end)
            .map_err(|error| crate::error::Error::Unreadable(error.to_string()))?;
        partition.progress.aborted_from.set(
            aborted
                .iter()
                .map(|transaction| transaction.first_offset.0)
                .filter(|first| *first < own_start.0)
                .min(),
        );
    }
    partition.set_ready(is_committed);
    Ok(())
}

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

async fn run_fetchers(mirror: &Rc<Mirror>) {
    let (mut tasks, mut fetchers) = (Tasks::default(), BTreeMap::<(String, u32), Rc<Assigned>>::new());
    let (mut refreshed_at, mut count) = (mirror.local.now(), 0);
    loop {
        let (view, wanted) =
            (mirror.view(), mirror.local.broker.config().mirror_num_replica_fetchers.unsigned_abs());
        if std::mem::replace(&mut count, wanted) != wanted {
            mirror
                .partitions
                .all()
                .iter()
                .filter(|one| one.route().is_some())
                .for_each(|one| mirror.partitions.restart(one));
        }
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

/// Returns the partitions that have just got a route. A refresh also checks the others, because a deposed leader of the
/// source may keep responding without errors.
async fn route(mirror: &Mirror, is_refresh: bool) -> Vec<Rc<Partition>> {
    let (mut partitions, now) = (mirror.partitions.all(), mirror.local.now());
    partitions
        .retain(|one| one.needs_source() && one.retry_at <= now && (is_refresh || one.route().is_none()));
    if partitions.is_empty() {
        return partitions;
    }
    let metadata = mirror.source.metadata(Some(&partition::topics(&partitions))).await;
    partitions.retain(|one| {
        let route = metadata
            .as_ref()
            .map_err(Clone::clone)
            .and_then(|metadata| metadata.route(&one.key, one.source_id));
        match (route, one.route()) {
            (Ok(route), None) => {
                one.set_route(route);
                return true;
            }
            (Ok(route), Some(known)) if route.leader_epoch > known.leader_epoch => {
                mirror.partitions.restart(one)
            }
            (Err(error), known) if known.is_none() || !error.is_transient() => {
                mirror.partitions.retry(&mirror.local, one, error)
            }
            _ => {}
        }
        false
    });
    partitions
}

/// Runs beside the fetchers, because a failover must not wait for a source that does not respond.
async fn prepare_stopping(mirror: &Mirror) {
    let mut backoff_ms = 0;
    loop {
        let (view, mut partitions) = (mirror.view(), mirror.partitions.all());
        partitions.retain(|one| one.topic.state == State::Stopping && !one.is_ready());
        let results = join_all(
            partitions.iter().map(|one| one.apply(MirrorOp::Begin(Offset(one.stored.restart_offset())))),
        )
        .await;
        partition::checkpoint_cuts(&mirror.local, &results);
        for (one, result) in
            partitions.iter().zip(join_all(partitions.iter().map(|one| end_producers(one))).await)
        {
            one.progress.error.replace(result.err());
        }
        let is_done = partitions.iter().all(|one| one.is_ready());
        if is_done && !partitions.is_empty() {
            mirror.local.broker.mirrors().notify();
        }
        backoff_ms = if is_done { 0 } else { (backoff_ms + 10).min(500) };
        mirror.wait_for_change(&view, if is_done { 60_000 } else { backoff_ms }).await;
    }
}

async fn end_producers(partition: &Partition) -> Result<()> {
    let stop = partition.topic.stop.clone().unwrap_or_default();
    let is_committed = partition.apply(MirrorOp::EndProducers(stop.skipped_producer_ids)).await?.is_committed;
    // An earlier leader may have written the markers.
    let reader = partition.handle.shared.reader();
    if is_committed && let Some(own_start) = reader.start_of_epoch(base::ids::LeaderEpoch(stop.leader_epoch))
    {
        let aborted = reader
            .aborted_transactions(own_start, reader.ends().log_end)
            .map_err(|error| crate::error::Error::Unreadable(error.to_string()))?;
        partition
            .progress
            .aborted_from
            .set(aborted.iter().map(|one| one.first_offset.0).filter(|first| *first < own_start.0).min());
    }
    partition.set_ready(is_committed);
    Ok(())
}

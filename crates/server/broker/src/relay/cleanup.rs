//! Deletes the relay's objects. A deletion that comes too early costs a direct fetch, but loses no record. So unlike
//! tiered storage, this needs no proof that the cluster owns the store.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use storage::remote::StoreError;

use super::worker::{Context, Job};
use super::{BYPASS_MS, Relay};

const PARALLEL_DELETES: usize = 8;

pub(super) async fn delete_when_expired(context: Context, key: String) {
    context.clock.sleep_ms(context.relay.settings.object_lifetime_ms).await;
    delete(&context.relay, key).await;
}

/// On the unfenced broker with the lowest id, deletes the objects that a stop or a failed deletion has left.
pub(super) async fn run_sweeps(context: Context) {
    let settings = &context.relay.settings;
    context.clock.sleep_ms(settings.object_lifetime_ms).await;
    loop {
        if context.broker.is_among_first_brokers(1)
            && let Err(error) = sweep(&context).await
        {
            tracing::warn!("cannot look for objects that replication has left in the store: {error}");
        }
        context.clock.sleep_ms(settings.sweep_interval_ms).await;
    }
}

/// Deletes the objects that appear in two listings, taken two object lifetimes apart. That tells an object's age
/// without relying on the store's clock.
async fn sweep(context: &Context) -> Result<(), StoreError> {
    let relay = &context.relay;
    let earlier = list(relay).await?;
    if earlier.is_empty() {
        return Ok(());
    }

    context.clock.sleep_ms(2 * relay.settings.object_lifetime_ms).await;
    let expired = &list(relay).await? & &earlier;
    stream::iter(expired).for_each_concurrent(PARALLEL_DELETES, |key| delete(relay, key)).await;
    Ok(())
}

/// Lists only keys of the relay's own form: another cluster's key prefix may begin like the folder.
async fn list(relay: &Relay) -> Result<BTreeSet<String>, StoreError> {
    let folder = &relay.settings.folder;
    let objects = relay.counters.lists.count(0, relay.store.list(folder)).await?;
    let keys = objects.into_iter().map(|object| object.key);
    Ok(keys.filter(|key| key.strip_prefix(folder).is_some_and(is_object_name)).collect())
}

fn is_object_name(name: &str) -> bool {
    let [broker, run, number] = name.split('/').collect::<Vec<_>>()[..] else { return false };
    let is_run = run.len() == 32 && u128::from_str_radix(run, 16).is_ok();
    broker.parse::<i32>().is_ok() && is_run && number.parse::<u64>().is_ok()
}

/// Deletes an object. Only the first of a series of failed deletions is repeated, and a later sweep finds the other
/// objects.
async fn delete(relay: &Relay, key: String) {
    let Err(error) = request_deletion(relay, &key).await else {
        *relay.delete_failure.lock() = None;
        return;
    };

    let earlier_failure = relay.delete_failure.lock().replace(error);
    if earlier_failure.is_none() {
        relay.jobs.submit_one(Job::RepeatDeletion(key));
    }
}

/// Repeats a failed deletion until any deletion succeeds. A broker that no longer uploads has no other way to see that
/// the store has recovered.
pub(super) async fn repeat_deletion(context: Context, key: String) {
    let relay = &context.relay;
    loop {
        context.clock.sleep_ms(BYPASS_MS).await;
        if relay.delete_failure.lock().is_none() {
            return;
        }
        let Err(error) = request_deletion(relay, &key).await else {
            *relay.delete_failure.lock() = None;
            return;
        };
        *relay.delete_failure.lock() = Some(error);
    }
}

async fn request_deletion(relay: &Relay, key: &str) -> Result<(), StoreError> {
    relay.counters.deletes.count(0, relay.store.delete(key)).await
}

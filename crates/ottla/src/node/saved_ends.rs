//! Reads the end offsets in the backup for the replicas that start without a log.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::{Offset, TopicId};
use broker::remote::ReadSavedEnd;
use recovery::{ObjectStorage, SavedEnds, saved_ends};
use storage::remote::StoreError;
use tokio::runtime::Handle;
use tokio::sync::Mutex;

/// How long the ends are cached. All replicas of a broker ask at about the same time, and so share one download.
const CACHED_FOR: Duration = Duration::from_secs(5);

/// Returns the function with which a replica looks up its end offset in the backup.
pub fn reader(store: ObjectStorage, prefix: String, runtime: Handle) -> ReadSavedEnd {
    let cache = Arc::new(Mutex::new(None::<(Instant, TopicId, SavedEnds)>));
    Box::new(move |incarnation, (topic, index)| {
        let (store, prefix, cache) = (store.clone(), prefix.clone(), cache.clone());
        let task = runtime.spawn(async move {
            let mut cached = cache.lock().await;
            if cached.as_ref().is_none_or(|(at, cached_incarnation, _)| {
                at.elapsed() > CACHED_FOR || *cached_incarnation != incarnation
            }) {
                let ends = saved_ends(&store, &prefix, incarnation).await?;
                *cached = Some((Instant::now(), incarnation, ends));
            }
            let end = cached.as_ref().and_then(|(.., ends)| ends.get(&topic)?.get(index.0 as usize).copied());
            Ok(Offset(end.unwrap_or(0)))
        });
        Box::pin(async move { task.await.map_err(|error| StoreError::Failed(error.to_string()))? })
    })
}

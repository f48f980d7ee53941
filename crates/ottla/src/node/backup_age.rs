//! Reads the time of the newest backup from the store. Every broker does so, independently of the task that writes the
//! backup.

use std::sync::Arc;
use std::time::Duration;

use base::config::tiered_storage::METADATA_TOPIC;
use base::time::WallTime;
use broker::broker::Broker;
use net::clock::SystemClock;
use recovery::{ObjectStorage, backup_time};

/// The longest pause while the backup is overdue.
const RETRY_MS: i64 = 5_000;

/// Runs until the runtime shuts down.
pub async fn watch(store: ObjectStorage, prefix: String, broker: Arc<Broker>, clock: SystemClock) {
    let interval_ms = broker.config().ottla_backup_interval_ms;
    loop {
        let incarnation = broker.image().topic_by_name(METADATA_TOPIC).map(|topic| topic.id);
        let mut pause_ms = interval_ms.min(RETRY_MS);
        if let Some(incarnation) = incarnation {
            match backup_time(&store, &prefix, incarnation).await {
                Ok(saved_at) => {
                    broker.health().set_backup_time(saved_at.map(WallTime));
                    if let Some(saved_at) = saved_at {
                        // Requests cost money, so the next one waits until the known backup is 2.5 intervals old. That
                        // is still before the backup counts as stale.
                        let age_ms = clock.now().wall.0.saturating_sub(saved_at).max(0);
                        pause_ms = pause_ms.max(interval_ms.saturating_mul(5) / 2 - age_ms);
                    }
                }
                // The last known backup keeps aging.
                Err(error) => tracing::debug!(%error, "cannot read the time of the backup"),
            }
        }
        tokio::time::sleep(Duration::from_millis(pause_ms.unsigned_abs())).await;
    }
}

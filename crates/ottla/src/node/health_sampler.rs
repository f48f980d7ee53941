//! Drives the health checks that judge progress over time.

use std::sync::Arc;
use std::time::Duration;

use broker::broker::Broker;
use net::clock::SystemClock;

/// Samples until the runtime shuts down.
pub async fn run(broker: Arc<Broker>, clock: SystemClock) {
    loop {
        broker::health::sample(&broker, clock.now());
        // A move is judged over twice this time.
        let pause_ms = (broker.config().replica_lag_time_max_ms / 2).clamp(250, 2_500);
        tokio::time::sleep(Duration::from_millis(pause_ms.unsigned_abs())).await;
    }
}

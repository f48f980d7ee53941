//! Drives the health checks that judge progress over time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use broker::broker::Broker;
use net::clock::SystemClock;

/// How often the node notes which findings have begun, so that their age does not depend on the first status request.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Samples until the runtime shuts down.
pub async fn run(broker: Arc<Broker>, clock: SystemClock) {
    let mut reported_at = Instant::now();
    loop {
        broker::health::sample(&broker, clock.now());
        if reported_at.elapsed() >= REPORT_INTERVAL {
            broker::health::report(&broker, clock.now());
            reported_at = Instant::now();
        }
        // The progress of a move is judged over twice `replica.lag.time.max.ms`, so samples come more often than that.
        let pause_ms = (broker.config().replica_lag_time_max_ms / 2).clamp(250, 2_500);
        tokio::time::sleep(Duration::from_millis(pause_ms.unsigned_abs())).await;
    }
}

//! Cluster mirroring: copies another Kafka cluster with its offsets (KIP-1279).
//!
//! ```text
//!  each partition's leader    route ─► align with the source's log ─► fetch ─► append unchanged      `leader`
//!  one coordinator            topics, configs, ACLs, group offsets; promotion and failover           `coordinator`
//!  the controller             the state of each topic, fenced by leader epochs                       `metadata`
//! ```
//! Everything is one future, [`run`], which reads no clock and opens no socket. A [`Host`] provides the clock and the
//! connections, so that the simulator runs the same code.
//!
//! Read `mirror` first, which is the state that one mirror's tasks share. `source` and `local` talk to the two
//! clusters, over `connections`. Then read `leader`, which copies the records, and `coordinator`, which copies the
//! rest.

mod connections;
mod coordinator;
mod error;
mod host;
mod leader;
mod local;
mod mirror;
mod source;
mod tasks;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use broker::broker::Broker;
use futures_util::FutureExt;

pub use host::{Connection, Host};
use local::Local;
use mirror::Mirror;
use tasks::Tasks;

/// How often the broker's reports of its mirrors are refreshed.
const REPORT_INTERVAL_MS: i64 = 250;

/// Runs a broker's part of all mirrors, until it is dropped. `listener` is the inter-broker listener.
pub async fn run(broker: Arc<Broker>, listener: String, host: Rc<dyn Host>) {
    let local = Rc::new(Local::new(broker.clone(), listener, host));
    let mut mirrors = BTreeMap::<String, Rc<Mirror>>::new();
    // The key of a task is the mirror's name, and whether the task is the coordinator's rather than the leaders'.
    let mut tasks = Tasks::default();

    loop {
        // A mirror whose settings have changed is dropped with its tasks, and is created again below.
        let image = broker.image();
        let definitions: BTreeMap<_, _> = image.mirrors().into_iter().collect();
        mirrors.retain(|name, mirror| {
            definitions.get(name).is_some_and(|definition| mirror.has_settings_of(definition))
        });
        // The active broker with the lowest id coordinates all mirrors.
        let first_active = image.brokers().find(|registered| registered.is_active());
        let is_coordinator = first_active.is_some_and(|registered| registered.id == broker.node());
        tasks.retain(|(name, coordinates)| mirrors.contains_key(name) && (is_coordinator || !coordinates));

        for (name, definition) in definitions {
            // A mirror whose settings this version cannot parse is logged and skipped.
            let Some(mirror) =
                mirrors.get(&name).cloned().or_else(|| Mirror::new(&local, &name, &definition))
            else {
                continue;
            };
            mirror.on_metadata_update(&image, definition);
            tasks.ensure((name.clone(), false), || leader::run(mirror.clone()).boxed_local());
            if is_coordinator {
                tasks.ensure((name.clone(), true), || coordinator::run(mirror.clone()).boxed_local());
            }
            mirrors.insert(name, mirror);
        }

        // The tasks run until the broker notifies this loop of a change. Meanwhile the mirrors' reports are published.
        let report_until_notified = async {
            loop {
                broker.mirrors().publish(mirrors.values().map(|mirror| mirror.report()).collect());
                if mirrors.is_empty() {
                    return broker.mirrors().notified().await;
                }
                if local.within(REPORT_INTERVAL_MS, broker.mirrors().notified()).await.is_some() {
                    return;
                }
            }
        };
        tasks.run_until(report_until_notified).await;
    }
}

//! Runs the continuous balancer of a broker on a thread of its own, as the broker's dynamic configs direct.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use base::config::Properties;
use base::config::balancer_records::ROUND;
use broker::broker::Broker;
use operations::balance::Balancer;
use operations::{Session, Target};
use tokio::sync::{Notify, oneshot};

use crate::error::{SettingsError, StartError};
use crate::services::take_prefixed;

const PREFIX: &str = "ottla.balancer.";
const SETTINGS: [&str; 4] = ["enable", "interval.ms", "lost.broker.timeout.ms", "throttle"];
/// The longest pause after a round with problems, so that the health report soon shows when they have ended.
const RETRY: Duration = Duration::from_secs(30);

/// The balancer's thread, which sleeps while the balancer is disabled.
pub struct BalancerThread {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

/// Returns the balancer that a node's configs describe, if they enable it.
///
/// # Errors
/// An unknown setting or an invalid value.
pub fn configure(configs: &Properties) -> Result<Option<Balancer>, SettingsError> {
    Balancer::configure(take_prefixed(&mut configs.clone(), PREFIX)).map_err(|source| {
        SettingsError::Rejected { name: "ottla.balancer".to_owned(), source: source.into() }
    })
}

impl BalancerThread {
    /// Starts the thread. `client` has the settings with which this node reaches its cluster.
    ///
    /// # Errors
    /// The thread cannot be created, or the client settings are invalid.
    pub fn start(broker: &Arc<Broker>, client: &Properties) -> Result<Self, StartError> {
        let target = Target::take(&mut client.clone()).map_err(|error| StartError::Balancer(error.into()))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| StartError::Balancer(error.into()))?;

        let (stop, stopped) = oneshot::channel();
        let configured = Arc::new(Notify::new());
        let notify = configured.clone();
        let broker = broker.clone();
        broker.on_configured(Box::new(move |_, _| notify.notify_one()));

        let thread = std::thread::Builder::new().name("balancer".to_owned()).spawn(move || {
            service_runtime::panics::unwind_on_this_thread();
            runtime.block_on(async {
                tokio::select! {
                    _ = stopped => {}
                    () = run(&broker, &target, &configured) => {}
                }
            });
        });
        Ok(Self { stop, thread: thread.map_err(|error| StartError::Balancer(error.into()))? })
    }

    /// Stops the balancer. Reassignments in flight continue.
    pub fn stop(self) {
        drop(self.stop);
        let _ = self.thread.join();
    }
}

/// Runs a round of the balancer in each interval. `configured` is notified when the broker's configs change.
async fn run(broker: &Broker, target: &Target, configured: &Notify) {
    // `kept` is the balancer of the earlier rounds, and `problems` has the problems that were last reported to the
    // health model.
    let mut kept = None::<Balancer>;
    let mut problems = Vec::new();
    loop {
        let applied = settings(broker);
        let changed = async {
            while settings(broker) == applied {
                configured.notified().await;
            }
        };

        let wanted = match configure(&applied) {
            Ok(Some(wanted)) => wanted,
            other => {
                // The balancer is disabled or misconfigured, so the moves of an unfinished round are reverted.
                let mut found = Vec::from_iter(other.err().map(|error| error.to_string()));

                // A round is unfinished if this process interrupted it, or if the dynamic configs still have its
                // record, as after a restart.
                let interrupted = kept.take().filter(Balancer::is_interrupted);
                let is_unfinished = interrupted.is_some() || has_unfinished_round(broker);
                if is_unfinished {
                    let reverted = revert(broker, target, interrupted).await;
                    found.extend(
                        reverted.err().map(|error| format!("balancer: its moves were not reverted: {error}")),
                    );
                }
                report(broker, &mut problems, found);
                // After a restart, the record of an unfinished round may arrive only with a later metadata update.
                tokio::select! {
                    () = configured.notified() => {}
                    () = tokio::time::sleep(RETRY), if is_unfinished => {}
                }
                continue;
            }
        };

        let balancer = kept.get_or_insert_with(|| wanted.clone());
        balancer.reconfigure(&wanted);

        // A change of the settings ends the pause, and is applied before the next round.
        let pause = if problems.is_empty() { balancer.interval() } else { balancer.interval().min(RETRY) };
        if tokio::time::timeout(pause, changed).await.is_ok() {
            continue;
        }

        let session = Session::new(target.clone());
        let is_enabled = || broker.config().ottla_balancer_enable;
        let log = |text: &str| tracing::info!("balancer: {text}");

        // `round_while` does nothing unless this broker is the live one with the lowest id, or has a round of its own
        // to finish. Once `is_enabled` turns false, it reverts the moves in flight.
        let round =
            async { balancer.round_while(session.admin().await?, broker.node(), log, is_enabled).await };

        // A round without an error gives no lines, which clears the reported problems.
        let message = round.await.err().map(|error| error.message).unwrap_or_default();
        report(broker, &mut problems, message.lines().map(|line| format!("balancer: {line}")).collect());
    }
}

fn has_unfinished_round(broker: &Broker) -> bool {
    broker.layers().effective().contains_key(&format!("{ROUND}{}", broker.node()))
}

async fn revert(broker: &Broker, target: &Target, interrupted: Option<Balancer>) -> operations::Result<()> {
    let session = Session::new(target.clone());
    let admin = session.admin().await?;
    if let Some(balancer) = interrupted {
        balancer.revert(admin).await?;
    }
    Balancer::revert_unfinished(admin, broker.node()).await
}

/// Returns the effective values of the balancer's settings. The other dynamic configs with the balancer's prefix are
/// records that it keeps for itself.
fn settings(broker: &Broker) -> Properties {
    let mut all = broker.layers().effective();
    all.retain(|name, _| name.strip_prefix(PREFIX).is_some_and(|name| SETTINGS.contains(&name)));
    all
}

/// Publishes the problems to the health model, and logs the new ones.
fn report(broker: &Broker, known: &mut Vec<String>, problems: Vec<String>) {
    problems
        .iter()
        .filter(|problem| !known.contains(problem))
        .for_each(|problem| tracing::warn!("{problem}"));
    known.clone_from(&problems);
    broker.health().set_balancer_problems(problems);
}

//! The findings that no single node or service knows: those about groups, transactions, absent nodes, disks and lineage.
//!
//! The active broker with the lowest id makes the checks of `ottla status` in the background, for as long as it is scraped.
//!
//! Invariant: a scrape never waits for these checks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::config::Properties;
use base::sync::Mutex;
use broker::broker::Broker;
use operations::status::{self, Services};
use operations::{Session, Target};
use reports::findings::{Code, Finding};

const PAUSE_MIN: Duration = Duration::from_secs(10);
/// On a large cluster, the pause is this many times as long as the last check, up to [`PAUSE_MAX`].
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(30);
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
/// The checks end this long after the last scrape.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// The findings that the sampler reports. Nodes and services report all others themselves.
const CODES: &[Code] = &[
    Code::NoResponse,
    Code::BrokerAway,
    Code::ControllerLagging,
    Code::LowDiskSpace,
    Code::StrayData,
    Code::TopicAbandoned,
    Code::GroupStalled,
    Code::GroupOutOfRange,
    Code::GroupsIdle,
    Code::TransactionOpen,
    Code::TransactionBlocking,
];

pub(super) struct StatusSampler {
    target: Target,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The time of the last scrape, or `None` while no sampling task runs.
    scraped_at: Option<Instant>,
    findings: Vec<Finding>,
}

impl StatusSampler {
    /// `client` has the settings with which this node reaches other brokers.
    pub(super) fn new(client: &Properties) -> operations::Result<Arc<Self>> {
        Ok(Arc::new(Self { target: Target::take(&mut client.clone())?, state: Mutex::default() }))
    }

    /// Returns the result of the last check, and makes sure that more follow.
    pub(super) fn scrape(self: &Arc<Self>, broker: &Arc<Broker>) -> Vec<Finding> {
        let mut state = self.state.lock();
        if state.scraped_at.replace(Instant::now()).is_none() {
            tokio::spawn(self.clone().run(broker.clone()));
        }
        state.findings.clone()
    }

    async fn run(self: Arc<Self>, broker: Arc<Broker>) {
        let mut session = None;
        let mut pause = PAUSE_MIN;
        loop {
            tokio::time::sleep(pause).await;
            let started_at = Instant::now();
            let findings = if is_first_broker(&broker) {
                let connect = || Session::new(self.target.clone()).with_client_id("ottla-metrics");
                check(session.get_or_insert_with(connect)).await
            } else {
                session = None;
                Vec::new()
            };
            pause = (started_at.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);

            let mut state = self.state.lock();
            if state.scraped_at.is_some_and(|at| at.elapsed() > IDLE_MAX) {
                *state = State::default();
                return;
            }
            state.findings = findings;
        }
    }
}

fn is_first_broker(broker: &Broker) -> bool {
    let image = broker.image();
    image.brokers().map(|registration| registration.id).filter(|id| image.is_active(*id)).min()
        == Some(broker.node())
}

async fn check(session: &Session) -> Vec<Finding> {
    let checked =
        tokio::time::timeout(CHECK_TIMEOUT, Box::pin(status::check(session, Services::Discovered))).await;
    let Ok(Ok(status)) = checked else {
        return vec![Finding::new(
            reports::findings::Subject::cluster(),
            Code::NoResponse,
            "the cluster does not answer",
        )];
    };
    status.report.findings.into_iter().filter(|finding| CODES.contains(&finding.code)).collect()
}

//! Why a server stops following the topic of one table. The table's replicas keep their rows, but serve none.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::sync::Mutex;
use http_server::Operation;
use registry::Shared;
use service_runtime::suspension;

use crate::ksql::catalog::Source;
use crate::server::command_replay::State;
use crate::server::owners::{Owners, Verdict};
use crate::syntax::statement::Kind;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const WORK_PREFIX: &str = "the tables of ";

/// Returns the name of the work that the supervisor blames for a crash. All tables of a topic share the name, because
/// each would fail on the same records.
pub(super) fn work(topic: &str) -> String {
    format!("{WORK_PREFIX}{topic}")
}

/// The reason for the halt of each source table whose owner may no longer read it, by table id.
#[derive(Default)]
pub(crate) struct Halts(Mutex<BTreeMap<i64, String>>);

impl Halts {
    pub(super) fn reason(&self, source: &Source) -> Option<String> {
        let suspended = suspension::reason(&work(&source.topic));
        suspended
            .map(|reason| format!("It is {reason}. DROP all tables of its topic to try again."))
            .or_else(|| self.0.lock().get(&source.id).cloned())
    }

    /// Checks the owners until the task is aborted. The output table of a query needs no check: the query is paused instead.
    pub(crate) async fn maintain(self: Arc<Self>, state: Shared<State>, owners: Arc<Owners>) {
        loop {
            let mut owned = Vec::new();
            {
                let engine = &state.read().engine;
                let declared = engine.catalog.sources.values().filter(|source| !source.is_filled_by_query);
                for table in declared.filter(|source| source.is_queryable()) {
                    owned.extend(
                        engine.source_owners.get(&table.name).map(|owner| (table.clone(), owner.clone())),
                    );
                }
            }
            let needs =
                owned.iter().map(|(table, owner)| (table.id, owner, vec![(Operation::Read, &*table.topic)]));
            let verdicts = owners.verdicts(needs.collect()).await;
            self.update(verdicts);
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// While an owner cannot be checked, its tables stay as they are.
    fn update(&self, verdicts: BTreeMap<i64, Verdict>) {
        let mut reasons = self.0.lock();
        reasons.retain(|id, _| matches!(verdicts.get(id), Some(Verdict::Unknown(_))));
        for (id, verdict) in verdicts {
            if let Verdict::Denied(reason) = verdict {
                reasons.insert(id, reason);
            }
        }
    }
}

/// Ends the suspension of the topics that no longer have a table.
pub(super) fn resume_dropped(sources: &[Arc<Source>]) {
    let has_table =
        |topic: &str| sources.iter().any(|source| source.kind == Kind::Table && source.topic == topic);
    suspension::resume(|work| work.strip_prefix(WORK_PREFIX).is_some_and(|topic| !has_table(topic)));
}

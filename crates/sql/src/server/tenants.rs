//! What a server keeps for each user: the quotas, and the count of running queries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::sync::{Mutex, MutexGuard};
use client::Admin;
use client::admin::QuotaEntity;
use http_server::Operation;
use security::quota::{CLIENT_ID, QuotaType, USER};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::session::Session;
use crate::error::{Error, Result};
use crate::ksql::engine::Owner;
use crate::server::throttle::{Quotas, Rates};
use crate::settings::limits;

/// A changed quota takes effect after this time.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a query waits for another one of its user to end.
const SLOT_TIMEOUT: Duration = Duration::from_secs(5);

/// How many lookups, inserts and plans of one user may each occupy a thread at the same time.
const TURNS: usize = 8;

type QuotaTable = BTreeMap<QuotaEntity, BTreeMap<String, f64>>;

/// The cluster's quotas as last read, and the users that this server has seen.
#[derive(Default)]
struct Known {
    table: QuotaTable,
    /// Whether the last attempt to read the table failed.
    has_failed: bool,
    users: BTreeMap<String, Tenant>,
}

pub(crate) struct Tenants {
    admin: Admin,
    concurrency: usize,
    known: Mutex<Known>,
    loaded: OnceCell<()>,
}

/// A handle to the limits of a request's user. The default has no limits.
#[derive(Clone, Default)]
pub(crate) struct Tenant {
    pub(crate) quotas: Arc<Quotas>,
    /// The permits for running queries, and their number.
    slots: Option<(Arc<Semaphore>, usize)>,
    /// The permits for evaluating expressions. See [`TURNS`].
    turns: Option<Arc<Semaphore>>,
}

/// Counts a running query until it is dropped.
pub(crate) type QuerySlot = Option<OwnedSemaphorePermit>;

impl Tenant {
    /// Waits until the user has few requests that evaluate expressions outside a query.
    pub(crate) async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        self.turns.as_ref()?.acquire().await.ok()
    }

    /// Runs work that evaluates expressions, without holding up other requests.
    pub(crate) async fn evaluate<T>(&self, is_brief: bool, work: impl FnOnce() -> T) -> T {
        if is_brief {
            return work();
        }
        let _turn = self.turn().await;
        service_runtime::blocking::off_workers(work)
    }

    /// Waits until the user may run another query, and fails after [`SLOT_TIMEOUT`].
    pub(crate) async fn slot(&self) -> Result<QuerySlot> {
        let Some((slots, limit)) = &self.slots else { return Ok(None) };
        match tokio::time::timeout(SLOT_TIMEOUT, slots.clone().acquire_owned()).await {
            Ok(permit) => Ok(permit.ok()),
            Err(_) => Err(Error::statement(format!(
                "You are already running {limit} queries on this server ({}). End one of them.",
                limits::USER_CONCURRENCY.0
            ))),
        }
    }
}

impl Tenants {
    pub(crate) fn new(admin: Admin, concurrency: u64) -> Self {
        let concurrency = (concurrency as usize).min(Semaphore::MAX_PERMITS);
        Self { admin, concurrency, known: Mutex::default(), loaded: OnceCell::new() }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock()
    }

    /// Returns the limits of a session's user. Quotas apply to every user, as in Kafka. The number of queries is not
    /// limited for administrators.
    pub(crate) async fn of_session(&self, session: &Session) -> Tenant {
        let Some(user) = &session.user else { return Tenant::default() };
        let tenant = self.of(user).await;
        Tenant {
            slots: tenant.slots.filter(|_| !session.caller.allows_on_cluster(Operation::Alter)),
            ..tenant
        }
    }

    pub(crate) async fn of(&self, user: &Owner) -> Tenant {
        self.loaded.get_or_init(|| self.refresh()).await;
        let Known { table, users, .. } = &mut *self.known();
        let tenant = users.entry(user.name().to_owned()).or_insert_with(|| {
            let quotas = Arc::<Quotas>::default();
            quotas.set(&rates(table, user.name()));
            let slots = Some((Arc::new(Semaphore::new(self.concurrency)), self.concurrency));
            Tenant { quotas, slots, turns: Some(Arc::new(Semaphore::new(TURNS))) }
        });
        tenant.clone()
    }

    /// Follows the cluster's quotas, from the first user on.
    pub(crate) async fn maintain(self: Arc<Self>) {
        loop {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            if self.loaded.initialized() {
                self.refresh().await;
            }
        }
    }

    async fn refresh(&self) {
        let described = tokio::time::timeout(REQUEST_TIMEOUT, self.admin.describe_client_quotas()).await;
        let described = described.map_err(|elapsed| elapsed.to_string());
        let Known { table, has_failed, users } = &mut *self.known();
        match described.and_then(|described| described.map_err(|error| error.to_string())) {
            Ok(described) => {
                *table = described;
                *has_failed = false;
                for (name, tenant) in users.iter() {
                    tenant.quotas.set(&rates(table, name));
                }
            }
            Err(error) if !std::mem::replace(has_failed, true) => {
                tracing::warn!(error, "cannot read the quotas, so queries keep those that are known");
            }
            Err(_) => {}
        }
    }
}

/// Resolves a user's quotas in Kafka's order. SQL has no client id, so only entries for the default one apply.
fn rates(table: &QuotaTable, user: &str) -> Rates {
    let entities = [Some(user.to_owned()), None].into_iter().flat_map(|name| {
        let user = (USER.to_owned(), name);
        [QuotaEntity::from([user.clone(), (CLIENT_ID.to_owned(), None)]), QuotaEntity::from([user])]
    });
    let entries: Vec<_> = entities.filter_map(|entity| table.get(&entity)).collect();
    let rate = |kind: QuotaType| Some((kind, *entries.iter().find_map(|entry| entry.get(kind.key()))?));
    [QuotaType::Produce, QuotaType::Fetch, QuotaType::Mutation].into_iter().filter_map(rate).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_users_own_quota_precedes_the_default_for_each_rate() {
        let entry = |user: Option<&str>, rates: &[(&str, f64)]| {
            let entity = QuotaEntity::from([(USER.to_owned(), user.map(str::to_owned))]);
            (entity, rates.iter().map(|(key, rate)| ((*key).to_owned(), *rate)).collect())
        };
        let table = QuotaTable::from([
            entry(None, &[("producer_byte_rate", 1.0), ("consumer_byte_rate", 2.0)]),
            entry(Some("alice"), &[("consumer_byte_rate", 3.0)]),
        ]);
        assert_eq!(rates(&table, "alice"), [(QuotaType::Produce, 1.0), (QuotaType::Fetch, 3.0)].into());
        assert_eq!(rates(&table, "bob"), [(QuotaType::Produce, 1.0), (QuotaType::Fetch, 2.0)].into());
    }
}

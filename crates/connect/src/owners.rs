//! The owners of connectors: the users whose ACLs and quotas apply to them.
//!
//! A connector runs with the worker's Kafka login, so its own group, offsets and transactional ids need no ACL. Each worker
//! checks the owner's ACLs for everything else, and follows their changes.
//!
//! Invariant: a connector with an owner does not start before that owner has been checked. While a later check is impossible,
//! the last result holds.

mod permit;
mod quotas;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::sync::Mutex;
use client::Admin;
use http_server::{Access, Caller};
use security::Principal;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, OnceCell};

use crate::config::Properties;
use crate::error::{Error, Result};
use crate::worker::{WorkerConfig, admin_options};
pub(crate) use permit::{Permit, needs};
use quotas::Quotas;

/// A changed ACL, password or quota takes effect after this time.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The owner of a connector, as stored with the connector's configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Owner {
    /// The owner's principal, such as `User:alice`.
    pub(crate) principal: String,
    /// Where the request came from, for ACLs that name a host.
    pub(crate) address: IpAddr,
    /// Whether the user had a SCRAM password when it became the owner. If so, the connector runs only while the user
    /// has one.
    #[serde(default)]
    pub(crate) has_scram_password: bool,
}

impl Owner {
    /// Returns the principal without its type, such as `alice`.
    fn name(&self) -> &str {
        self.principal.split_once(':').map_or(&self.principal, |(_, name)| name)
    }
}

/// What a worker knows about an owner.
struct Account {
    owner: Owner,
    /// The permissions, or why none of the owner's connectors may run.
    standing: Mutex<std::result::Result<Caller, String>>,
    /// The user's quotas. A user has one account for each address, and all of them share these quotas.
    quotas: Arc<Quotas>,
}

/// The owners of the connectors and tasks on this worker.
pub(crate) struct Owners {
    access: Access,
    worker: Arc<WorkerConfig>,
    admin: OnceCell<Admin>,
    accounts: Mutex<BTreeMap<Owner, Weak<Account>>>,
    /// The lock that is held during a refresh. Its value says whether the last attempt to read the quotas failed.
    refreshing: tokio::sync::Mutex<bool>,
    refreshed: Notify,
}

async fn with_timeout<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    let response = tokio::time::timeout(REQUEST_TIMEOUT, request).await;
    response.unwrap_or_else(|_| Err(Error::retriable("the cluster does not respond")))
}

impl Owners {
    pub(crate) fn new(access: Access, worker: Arc<WorkerConfig>) -> Self {
        Self {
            access,
            worker,
            admin: OnceCell::new(),
            accounts: Mutex::default(),
            refreshing: tokio::sync::Mutex::default(),
            refreshed: Notify::new(),
        }
    }

    /// Whether the users and ACLs of the cluster apply. Otherwise owners are only stored and shown.
    pub(crate) fn are_checked(&self) -> bool {
        self.access.has_cluster_users()
    }

    async fn admin(&self) -> Result<&Admin> {
        let connect = || async {
            Ok::<_, Error>(admin_options(&self.worker.for_itself()?, &Properties::new())?.admin().await?)
        };
        self.admin.get_or_try_init(connect).await
    }

    async fn scram_users(&self) -> Result<BTreeSet<String>> {
        with_timeout(async { Ok(self.admin().await?.describe_scram_users().await?.into_keys().collect()) })
            .await
    }

    /// Returns the owner to store for a user.
    pub(crate) async fn identify(&self, principal: &Principal, address: IpAddr) -> Result<Owner> {
        let users = if self.are_checked() { self.scram_users().await } else { Ok(BTreeSet::new()) };
        let users = users.map_err(|error| error.within("cannot look up the connector's owner"))?;
        Ok(Owner {
            principal: principal.to_string(),
            address,
            has_scram_password: users.contains(&principal.name),
        })
    }

    /// Returns an owner's current permissions.
    pub(crate) async fn permissions(&self, owner: &Owner) -> Result<Caller> {
        let principal =
            Principal::parse(&owner.principal).ok_or_else(|| Error::config("it is not a principal"))?;
        let caller = self.access.permissions_of(&principal, owner.address);
        with_timeout(async { caller.await.map_err(|error| Error::retriable(error.to_string())) }).await
    }

    /// Returns the account of an owner, after its first check.
    async fn account(&self, owner: &Owner) -> Arc<Account> {
        let account = {
            let mut accounts = self.accounts.lock();
            if let Some(known) = accounts.get(owner).and_then(Weak::upgrade) {
                return known;
            }
            let same_user = accounts
                .values()
                .filter_map(Weak::upgrade)
                .find(|account| account.owner.name() == owner.name());
            let account = Arc::new(Account {
                owner: owner.clone(),
                standing: Mutex::new(Err(format!("its owner {} cannot be checked now", owner.principal))),
                quotas: same_user.map(|account| account.quotas.clone()).unwrap_or_default(),
            });
            accounts.insert(owner.clone(), Arc::downgrade(&account));
            account
        };
        self.refresh(std::slice::from_ref(&account)).await;
        account
    }

    /// Checks all owners periodically.
    pub(crate) async fn maintain(&self) {
        loop {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            self.accounts.lock().retain(|_, account| account.strong_count() > 0);
            let accounts: Vec<_> = self.accounts.lock().values().filter_map(Weak::upgrade).collect();
            if !accounts.is_empty() {
                self.refresh(&accounts).await;
                self.refreshed.notify_one();
            }
        }
    }

    /// Completes after the next periodic check.
    pub(crate) async fn refreshed(&self) {
        self.refreshed.notified().await;
    }

    /// Reads the current passwords, quotas and permissions, and updates these accounts.
    async fn refresh(&self, accounts: &[Arc<Account>]) {
        // The lock lets one refresh run at a time. Its value says whether the last refresh failed to read the quotas.
        let mut lacks_quotas = self.refreshing.lock().await;
        let needs_users = accounts.iter().any(|account| account.owner.has_scram_password);
        let users = if needs_users { self.scram_users().await } else { Ok(BTreeSet::new()) };
        let quotas = with_timeout(async { Ok(self.admin().await?.describe_client_quotas().await?) }).await;
        // A failure is logged only once, until the quotas can be read again.
        let had_failed = std::mem::replace(&mut *lacks_quotas, quotas.is_err());
        if let Err(error) = &quotas
            && !had_failed
        {
            tracing::warn!(%error, "cannot read the quotas, so connectors keep those that are known");
        }

        for account in accounts {
            let Account { owner, standing, quotas: user_quotas } = &**account;
            if let Ok(table) = &quotas {
                user_quotas.follow(table, owner.name());
            }
            let has_password = match &users {
                _ if !owner.has_scram_password => Ok(true),
                users => users.as_ref().map(|users| users.contains(owner.name())).map_err(Clone::clone),
            };
            let permissions = self.permissions(owner).await;

            // `standing` has the owner's permissions, or the reason why none of the owner's connectors may run.
            // A check that fails never withdraws permissions: the last result holds until the next check succeeds.
            let mut standing = standing.lock();
            match (has_password, permissions) {
                (Ok(false), _) => {
                    *standing =
                        Err(format!("the password of its owner {} has been deleted", owner.principal));
                }
                (Ok(true), Ok(caller)) => *standing = Ok(caller),
                (Err(_), Ok(caller)) if standing.is_ok() => *standing = Ok(caller),
                (Err(error), _) | (_, Err(error)) if standing.is_err() => {
                    *standing = Err(format!("its owner {} cannot be checked: {error}", owner.principal));
                }
                _ => {}
            }
        }
    }
}

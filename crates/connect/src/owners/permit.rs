//! The permissions that a connector needs from its owner.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::sync::Mutex;
use client::Admin;
use http_server::{Operation, ResourceType};
use security::quota::QuotaType;

use super::{Account, Owner, Owners};
use crate::config::Properties;
use crate::error::{Error, Result};

pub(crate) type Need = (Operation, ResourceType, String);

/// Returns the permissions that a configuration is known to need. Tasks add the topics of a source or of a pattern as
/// they meet them.
pub(crate) fn needs(config: &Properties, is_source: bool) -> BTreeSet<Need> {
    let value = |key: &str| config.get(key).map_or("", String::as_str);
    let mut needs = vec![(Operation::Write, ResourceType::Topic, value("errors.deadletterqueue.topic.name"))];
    if !is_source {
        needs.extend(value("topics").split(',').map(|topic| (Operation::Read, ResourceType::Topic, topic)));
        needs.push((Operation::Read, ResourceType::Group, value("consumer.override.group.id")));
    }
    let needs = needs.into_iter().map(|(operation, kind, name)| (operation, kind, name.trim().to_owned()));
    needs.filter(|(.., name)| !name.is_empty()).collect()
}

/// The permissions that a connector has needed so far, and the account against which they are checked. A connector's
/// tasks on one worker share a permit. The default, for a connector without an owner, allows everything.
#[derive(Default)]
pub(crate) struct Permit {
    account: Option<Arc<Account>>,
    needs: Mutex<BTreeSet<Need>>,
}

impl Owners {
    pub(crate) async fn permit(&self, owner: &Owner, needs: BTreeSet<Need>) -> Permit {
        Permit { account: Some(self.account(owner).await), needs: Mutex::new(needs) }
    }
}

impl Account {
    fn denial(&self, needs: &BTreeSet<Need>) -> Option<String> {
        let caller = match self.standing.lock().clone() {
            Ok(caller) => caller,
            Err(reason) => return Some(reason),
        };
        let (operation, kind, name) =
            needs.iter().find(|(operation, kind, name)| !caller.allows(*operation, *kind, name))?;
        Some(format!("its owner {} lacks {operation} on {kind} {name}", self.owner.principal))
    }
}

impl Permit {
    /// Returns why the connector may not run now.
    pub(crate) fn denial(&self) -> Option<String> {
        self.account.as_ref()?.denial(&self.needs.lock())
    }

    /// Checks a topic before its first use. From then on, the connector needs this permission to run.
    pub(crate) fn require_topic(&self, operation: Operation, topic: &str) -> Result<()> {
        self.require([(operation, ResourceType::Topic, topic.to_owned())].into())
    }

    /// Like [`Self::require_topic`], for any needs.
    pub(crate) fn require(&self, needs: BTreeSet<Need>) -> Result<()> {
        let Some(account) = &self.account else { return Ok(()) };
        let denial = account.denial(&needs);
        self.needs.lock().extend(needs);
        denial.map_or(Ok(()), |reason| Err(Error::fatal(reason)))
    }

    /// Returns whether the owner may do something that the connector can run without.
    pub(crate) fn allows_topic(&self, operation: Operation, topic: &str) -> bool {
        let needs = [(operation, ResourceType::Topic, topic.to_owned())].into();
        self.account.as_ref().is_none_or(|account| account.denial(&needs).is_none())
    }

    /// Checks that a topic exists, or that the owner may create it. Otherwise a write could create the topic with the
    /// worker's permissions.
    pub(crate) async fn check_creation(&self, admin: &Admin, topic: &str) -> Result<()> {
        let Some(account) = &self.account else { return Ok(()) };
        let may_create = account.standing.lock().as_ref().is_ok_and(|caller| {
            caller.allows(Operation::Create, ResourceType::Topic, topic)
                || caller.allows_on_cluster(Operation::Create)
        });
        if may_create {
            return Ok(());
        }

        match admin.describe_topics(&[topic.into()]).await?.remove(0) {
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                Err(Error::fatal(format!(
                    "the topic {topic} does not exist, and the connector's owner {} may not create it",
                    account.owner.principal
                )))
            }
            // The producer reports an invalid name.
            Err(error) if error.retriable() => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Counts bytes against the owner's quota. `bytes` is called only if there is an owner.
    pub(crate) fn charge(&self, kind: QuotaType, bytes: impl FnOnce() -> usize) {
        if let Some(account) = &self.account {
            account.quotas.charge(kind, bytes());
        }
    }

    /// Returns how long the owner is still above a quota.
    pub(crate) fn throttle_time(&self, kind: QuotaType) -> Option<Duration> {
        Some(self.account.as_ref()?.quotas.charge(kind, 0)).filter(|time| !time.is_zero())
    }
}

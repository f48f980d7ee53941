//! Decides whether the owner of a persistent query or a source table may still run it.
//!
//! A query runs with the server's Kafka login, so its internal topics, group and transactional ids need no ACL. Every server
//! checks the owner's ACLs for the other topics itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;

use client::Admin;
use http_server::{Access, Operation, ResourceType};

use super::unreachable;
use crate::error::{Error, Result};
use crate::ksql::engine::{Owner, Persistent};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) const DEAD_LETTER_TOPIC: &str = "errors.dead.letter.queue.topic.name";

/// The permissions that a query needs for as long as it runs.
pub(crate) fn needs(query: &Persistent) -> impl Iterator<Item = (Operation, &str)> {
    let read = query.planned.reads.iter().map(|source| (Operation::Read, source.topic.as_str()));
    let written = [query.sink.topic.as_str()].into_iter().chain(query.properties.get(DEAD_LETTER_TOPIC));
    read.chain(written.map(|topic| (Operation::Write, topic)))
}

/// Operations on topics.
type Needs<'a> = Vec<(Operation, &'a str)>;

/// The result of checking an owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Allowed,
    Denied(String),
    /// The owner's ACLs or password cannot be read now.
    Unknown(String),
}

pub(crate) struct Owners {
    admin: Admin,
    /// The rules of the server's listener, once it listens.
    access: OnceLock<Access>,
    /// Whether the server has security settings for its cluster.
    is_secured: bool,
}

impl Owners {
    pub(crate) fn new(admin: Admin, is_secured: bool) -> Self {
        Self { admin, access: OnceLock::new(), is_secured }
    }

    pub(crate) fn set_access(&self, access: &Access) {
        self.access.get_or_init(|| access.clone());
    }

    pub(crate) fn has_listener(&self) -> bool {
        self.access.get().is_some()
    }

    /// Until the server listens, a secured cluster is assumed to have ACLs.
    pub(crate) fn has_acls(&self) -> bool {
        self.access.get().map_or(self.is_secured, Access::has_cluster_users)
    }

    /// The users with a SCRAM password.
    async fn scram_users(&self) -> Result<BTreeSet<String>> {
        let described = tokio::time::timeout(REQUEST_TIMEOUT, self.admin.describe_scram_users()).await;
        let described = described.map_err(|_| Error::server("the cluster did not list its users in time"))?;
        Ok(described.map_err(unreachable)?.into_keys().collect())
    }

    /// Notes whether a new owner has a password that can be deleted.
    pub(crate) async fn with_password(&self, owner: Owner) -> Result<Owner> {
        let has_scram_password = self.has_acls() && self.scram_users().await?.contains(owner.name());
        Ok(Owner { has_scram_password, ..owner })
    }

    /// Returns a verdict for each query that has an owner, by id.
    pub(crate) async fn check(&self, queries: &[Persistent]) -> BTreeMap<String, Verdict> {
        let owned = queries
            .iter()
            .filter_map(|query| Some((query.id.clone(), query.owner.as_ref()?, needs(query).collect())));
        self.verdicts(owned.collect()).await
    }

    /// Returns a verdict for each id of some work, from its owner and the permissions that it needs.
    pub(crate) async fn verdicts<K: Ord>(&self, owned: Vec<(K, &Owner, Needs<'_>)>) -> BTreeMap<K, Verdict> {
        // The work of an owner who had a SCRAM password runs only while that user still has one.
        let needs_scram_users = self.has_acls() && owned.iter().any(|(_, owner, _)| owner.has_scram_password);
        let scram_users = if needs_scram_users { Some(self.scram_users().await) } else { None };

        let (mut verdicts, mut callers) = (BTreeMap::new(), BTreeMap::new());
        for (id, owner, needs) in owned {
            let key = (&owner.principal, owner.address);
            if let std::collections::btree_map::Entry::Vacant(entry) = callers.entry(key) {
                entry.insert(self.permissions(owner).await);
            }

            // `missing` is the first permission that the owner lacks, or the error if the owner's permissions could
            // not be fetched.
            let missing = callers[&key].as_ref().map(|caller| {
                needs
                    .into_iter()
                    .find(|(operation, topic)| !caller.allows(*operation, ResourceType::Topic, topic))
            });

            // A known denial wins over a check that has failed.
            let principal = &owner.principal;
            let verdict = match (missing, scram_users.as_ref().filter(|_| owner.has_scram_password)) {
                (Ok(Some((operation, topic))), _) => {
                    Verdict::Denied(format!("Its owner {principal} lacks {operation} on topic {topic}."))
                }
                (_, Some(Ok(users))) if !users.contains(owner.name()) => {
                    Verdict::Denied(format!("The password of its owner {principal} has been deleted."))
                }
                (Err(error), _) | (_, Some(Err(error))) => {
                    Verdict::Unknown(format!("Its owner {principal} cannot be checked: {error}"))
                }
                _ => Verdict::Allowed,
            };
            verdicts.insert(id, verdict);
        }
        verdicts
    }

    /// Returns what the ACLs allow an owner now.
    pub(crate) async fn permissions(&self, owner: &Owner) -> Result<http_server::Caller> {
        let access = self.access.get().ok_or_else(|| Error::server("this server has no listener"))?;
        let principal = security::Principal::parse(&owner.principal);
        let principal = principal.ok_or_else(|| Error::server("it is not a principal"))?;
        let caller =
            tokio::time::timeout(REQUEST_TIMEOUT, access.permissions_of(&principal, owner.address)).await;
        let caller = caller.map_err(|_| Error::server("the ACLs were not read in time"))?;
        caller.map_err(|error| Error::server(error.to_string()))
    }
}

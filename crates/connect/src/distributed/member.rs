//! A worker's life in its group: it joins, runs what it is given, and joins again when something changes.
//!
//! ```text
//! join ─► the leader decides ─► sync ─► start what is new, end what is revoked ─► heartbeats
//!   ▲                                                    │ ended                    │
//!   └────────────────────────────────────────────────────┴── a rebalance, new work ◄┘
//! ```
//! Invariant: a worker that the group may have given up runs nothing: after a session without an answered heartbeat it ends its work
//! by itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use bytes::Bytes;
use client::membership::{GroupMember, Joined};
use tokio::sync::watch;
use tokio::time::Instant;

use super::assignor::{decide, work_of};
use super::peers::Peers;
use super::protocol::{Decision, Metadata, PROTOCOLS, Work};
use crate::error::{Error, Result};
use crate::herder::{Assignment, Herder, Share};
use crate::store::{Change, SessionKey};

/// What a member needs beside its place in the group.
pub(super) struct Member {
    pub(super) member: GroupMember,
    /// The same group, for those who take out members that are gone.
    pub(super) group: Arc<GroupMember>,
    pub(super) peers: Peers,
    pub(super) herder: Herder,
    /// The URL of this worker's REST API.
    pub(super) url: String,
    pub(super) assignment: watch::Sender<Assignment>,
    pub(super) heartbeat: Duration,
    pub(super) session: Duration,
    /// What it was given.
    pub(super) work: Work,
}

/// Why heartbeats end.
enum Next {
    /// The group shares its work out anew.
    Rejoin,
    /// It went on without this worker.
    Lost,
    /// The worker ends.
    Leave,
}

/// How long a rebalance waits for tasks that end.
const END_MAX: Duration = Duration::from_secs(8);

/// The wait after the coordinator could not be asked.
const RETRY: Duration = Duration::from_millis(200);

/// How old a session key may become.
const KEY_AGE_MAX_MS: i64 = 3600 * 1000;

impl Member {
    /// Takes part until `ended` says so, then leaves.
    pub(super) async fn run(mut self, mut ended: watch::Receiver<bool>) {
        let mut answered = Instant::now();
        while !*ended.borrow() {
            let next = match self.generation(&mut answered, &mut ended).await {
                Ok(next) => next,
                Err(error) => self.after(&error, answered).await,
            };
            match next {
                Next::Rejoin => {}
                Next::Lost => self.lose().await,
                Next::Leave => break,
            }
        }
        self.lose().await;
        if let Err(error) = self.member.leave().await {
            tracing::warn!(%error, "the other workers may not know that this one left");
        }
    }

    /// What to do after the group refused something.
    async fn after(&mut self, error: &Error, answered: Instant) -> Next {
        let code = error.code();
        if [ErrorCode::UNKNOWN_MEMBER_ID, ErrorCode::ILLEGAL_GENERATION, ErrorCode::FENCED_INSTANCE_ID]
            .into_iter()
            .any(|lost| code == Some(lost))
        {
            self.member.forget();
            return Next::Lost;
        }
        if code != Some(ErrorCode::REBALANCE_IN_PROGRESS) {
            tracing::warn!(%error, "the workers' group cannot be asked");
            tokio::time::sleep(RETRY).await;
        }
        if answered.elapsed() > self.session { Next::Lost } else { Next::Rejoin }
    }

    /// Ends everything: others may run it already.
    async fn lose(&mut self) {
        self.work = Work::default();
        let leader = self.assignment.borrow().leader.clone();
        self.assignment.send_replace(Assignment { leader, ..Assignment::default() });
        self.carried_out().await;
    }

    /// One generation of the group, from the join to the reason for another one.
    async fn generation(
        &mut self,
        answered: &mut Instant,
        ended: &mut watch::Receiver<bool>,
    ) -> Result<Next> {
        self.herder.catch_up().await?;
        let mut metadata = Metadata {
            url: self.url.clone(),
            config_offset: self.herder.configs_now().offset,
            allocation: self.work.clone(),
        };
        let protocols = PROTOCOLS.map(|(name, version)| (name, metadata.encode(version)));
        let joined = self.member.join(&protocols).await?;
        *answered = Instant::now();
        let version =
            PROTOCOLS.iter().find(|(name, _)| *name == joined.protocol).map_or(1, |(_, version)| *version);
        let leads = joined.leader == self.member.id();
        let (decisions, all) = if leads { self.lead(&joined, version).await? } else { Default::default() };
        let decided = self.member.sync(decisions).await?;
        *answered = Instant::now();
        let decision =
            Decision::decode(decided).ok_or_else(|| Error::retriable("the leader decides in other bytes"))?;
        let end = !decision.revoked.is_empty();
        self.work.remove(&decision.revoked);
        self.work.add(&decision.new);
        metadata.allocation = self.work.clone();
        tracing::info!(
            generation = joined.generation,
            leads,
            connectors = self.work.connectors.len(),
            tasks = self.work.tasks.len(),
            "the workers shared out their work"
        );
        let leader_url = crate::rest::address_of(&decision.leader_url);
        self.assignment.send_replace(Assignment {
            generation: joined.generation,
            leader: (!leads).then(|| leader_url.trim_end_matches('/').to_owned()),
            share: Share::Of { connectors: self.work.connectors.clone(), tasks: self.work.tasks.clone() },
        });
        self.look_after(joined.members, &decision).await;
        if end {
            // What was revoked is free for others when it has ended.
            self.carried_out().await;
            return Ok(Next::Rejoin);
        }
        self.beat(leads.then_some(all), answered, ended).await
    }

    /// Watches all other workers, so that somebody misses each whoever else dies. Only the leader is told who they are.
    async fn look_after(&mut self, mut members: Vec<(String, Bytes)>, decision: &Decision) {
        if members.is_empty() {
            members = self.group.members().await.unwrap_or_default();
        }
        let url_of = |bytes| Metadata::decode(bytes).map(|metadata| metadata.url).unwrap_or_default();
        let mut urls: BTreeMap<_, _> =
            members.into_iter().map(|(member, bytes)| (member, url_of(bytes))).collect();
        urls.insert(decision.leader.clone(), decision.leader_url.clone());
        urls.retain(|member, url| member != self.member.id() && !url.is_empty());
        let group = self.group.clone();
        self.peers = Peers::watch(urls, move |member| {
            let group = group.clone();
            async move {
                while let Err(error) = group.remove(&member).await {
                    tracing::info!(%error, "the group cannot be told that a worker is gone");
                    if !error.retriable() {
                        return;
                    }
                    tokio::time::sleep(RETRY).await;
                }
            }
        });
    }

    /// The leader's part: who runs what, and the key with which workers sign.
    async fn lead(&self, joined: &Joined, version: i16) -> Result<(Vec<(String, Bytes)>, Work)> {
        self.herder.catch_up().await?;
        let configs = self.herder.configs_now();
        let known = joined
            .members
            .iter()
            .map(|(id, bytes)| (id.clone(), Metadata::decode(bytes.clone()).unwrap_or_default()));
        let members = known.map(|(id, metadata)| (id, metadata.allocation)).collect();
        let all = work_of(&configs);
        let decided = decide(&all, &members);
        let own = self.url.clone();
        let decisions = decided.into_iter().map(|(member, (new, revoked))| {
            let decision = Decision {
                leader: self.member.id().to_owned(),
                leader_url: own.clone(),
                config_offset: configs.offset,
                new,
                revoked,
            };
            (member, decision.encode(version))
        });
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        let now = now.as_millis() as i64;
        if configs.session_key.as_ref().is_none_or(|key| now - key.created > KEY_AGE_MAX_MS) {
            let key = SessionKey { key: random_key()?, created: now };
            self.herder.write([Change::SessionKey(key)]).await?;
        }
        Ok((decisions.collect(), all))
    }

    /// Heartbeats, until there is a reason to join again. The leader knows what it shared out.
    async fn beat(
        &mut self,
        shared_out: Option<Work>,
        answered: &mut Instant,
        ended: &mut watch::Receiver<bool>,
    ) -> Result<Next> {
        let mut configs = self.herder.watch_configs();
        // What changed since the leader decided counts as well.
        configs.mark_changed();
        let mut beat = tokio::time::interval_at(Instant::now() + self.heartbeat, self.heartbeat);
        loop {
            tokio::select! {
                _ = beat.tick() => {
                    match self.member.heartbeat().await {
                        Ok(()) => *answered = Instant::now(),
                        Err(error) if error.code().is_some() => return Err(error.into()),
                        Err(error) if answered.elapsed() > self.session => return Err(error.into()),
                        Err(error) => tracing::warn!(%error, "a heartbeat was not answered"),
                    }
                }
                Ok(()) = configs.changed() => {
                    let now = work_of(&configs.borrow_and_update());
                    if shared_out.as_ref().is_some_and(|all| *all != now) {
                        return Ok(Next::Rejoin);
                    }
                }
                _ = ended.changed() => return Ok(Next::Leave),
            }
        }
    }

    /// Waits until what should run here does, and nothing else.
    async fn carried_out(&self) {
        let wanted = self.assignment.borrow().clone();
        let mut done = self.herder.carried_out();
        if tokio::time::timeout(END_MAX, done.wait_for(|done| *done == wanted)).await.is_err() {
            tracing::warn!("some tasks take too long to end");
        }
    }
}

fn random_key() -> Result<Vec<u8>> {
    use ring::rand::SecureRandom;
    let mut key = vec![0; 32];
    let read = ring::rand::SystemRandom::new().fill(&mut key);
    read.map(|()| key).map_err(|error| Error::fatal(format!("no random numbers can be had: {error}")))
}

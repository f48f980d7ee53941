//! A worker's group membership: it joins, runs its assignment, and rejoins on a rebalance.
//!
//! ```text
//! JoinGroup ─► leader assigns ─► SyncGroup ─► start assigned, stop revoked ─► heartbeats
//!   ▲                                                    │ revoked               │
//!   └────────────────────────────────────────────────────┴─ rebalance, new work ◄┘
//! ```
//! Invariant: a worker that may have been evicted from the group runs nothing. After a session timeout without a
//! successful heartbeat, it stops its connectors and tasks itself. Sinks stop writing even before they are stopped:
//! see [`crate::lease`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use bytes::Bytes;
use client::membership::{GroupMember, Joined};
use tokio::sync::watch;
use tokio::time::Instant;

use super::assignor::{decide, work_of};
use super::failure_detector::Peers;
use super::protocol::{Decision, Metadata, PROTOCOLS, Work};
use crate::error::{Error, Result};
use crate::herder::{AssignedWork, Assignment, Herder};
use crate::store::{Change, SessionKey};

/// The state of a worker's group membership.
pub(super) struct Member {
    pub(super) member: GroupMember,
    /// A second handle on the group, used to remove dead members.
    pub(super) group: Arc<GroupMember>,
    pub(super) peers: Peers,
    pub(super) herder: Herder,
    /// The URL of this worker's REST API.
    pub(super) url: String,
    pub(super) assignment: watch::Sender<Assignment>,
    pub(super) heartbeat: Duration,
    pub(super) session: Duration,
    /// The current assignment.
    pub(super) work: Work,
}

/// The reason why the heartbeat loop ended.
enum Next {
    /// The group is rebalancing.
    Rejoin,
    /// The worker was, or may have been, evicted from the group.
    Lost,
    /// The worker is shutting down.
    Leave,
}

/// How long a rebalance waits for revoked tasks to stop.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(8);

/// The backoff after a failed request to the coordinator.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// The age at which the session key is rotated.
const KEY_AGE_MAX_MS: i64 = 3600 * 1000;

impl Member {
    /// Participates in the group until `ended` is set, then leaves it.
    pub(super) async fn run(mut self, mut ended: watch::Receiver<bool>) {
        let mut last_response = Instant::now();
        while !*ended.borrow() {
            let next = match self.generation(&mut last_response, &mut ended).await {
                Ok(next) => next,
                Err(error) => self.after_error(&error, last_response).await,
            };
            match next {
                Next::Rejoin => {}
                Next::Lost => self.stop_all_work().await,
                Next::Leave => break,
            }
        }

        self.stop_all_work().await;
        if let Err(error) = self.member.leave().await {
            tracing::warn!(%error, "failed to leave the worker group");
        }
    }

    /// Decides the next step after a group request failed.
    async fn after_error(&mut self, error: &Error, last_response: Instant) -> Next {
        let code = error.code();
        if [ErrorCode::UNKNOWN_MEMBER_ID, ErrorCode::ILLEGAL_GENERATION, ErrorCode::FENCED_INSTANCE_ID]
            .into_iter()
            .any(|lost| code == Some(lost))
        {
            self.member.forget();
            return Next::Lost;
        }
        if code != Some(ErrorCode::REBALANCE_IN_PROGRESS) {
            tracing::warn!(%error, "a request to the group coordinator failed");
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
        if last_response.elapsed() > self.session { Next::Lost } else { Next::Rejoin }
    }

    /// Stops all connectors and tasks, which other workers may already be running.
    async fn stop_all_work(&mut self) {
        self.work = Work::default();
        let leader = self.assignment.borrow().leader.clone();
        self.assignment.send_replace(Assignment { leader, ..Assignment::default() });
        self.wait_until_applied().await;
    }

    /// Runs one generation, from JoinGroup until the next rebalance. `last_response` is updated whenever a request to
    /// the coordinator succeeds, and `ended` asks the worker to leave the group.
    async fn generation(
        &mut self,
        last_response: &mut Instant,
        ended: &mut watch::Receiver<bool>,
    ) -> Result<Next> {
        // The config topic is read to its end first, so that the worker joins with a current config offset.
        self.herder.catch_up().await?;

        let mut metadata = Metadata {
            url: self.url.clone(),
            config_offset: self.herder.configs_now().offset,
            allocation: self.work.clone(),
        };
        let protocols = PROTOCOLS.map(|(name, version)| (name, metadata.encode(version)));
        let joined = self.member.join(&protocols).await?;
        *last_response = Instant::now();

        // A protocol name that is not in the table is treated as version 1.
        let version =
            PROTOCOLS.iter().find(|(name, _)| *name == joined.protocol).map_or(1, |(_, version)| *version);
        let leads = joined.leader == self.member.id();
        let (decisions, all) = if leads { self.lead(&joined, version).await? } else { Default::default() };

        // The lease counts from the time of sending, because the coordinator's session timer cannot have started
        // earlier.
        let sent_at = Instant::now();
        let decided = self.member.sync(decisions).await?;
        self.herder.lease().end_at(sent_at + self.session);
        *last_response = Instant::now();

        let decision = Decision::decode(decided)
            .ok_or_else(|| Error::retriable("the leader's assignment cannot be decoded"))?;
        let has_revoked = !decision.revoked.is_empty();
        self.work.remove(&decision.revoked);
        self.work.add(&decision.new);
        metadata.allocation = self.work.clone();
        tracing::info!(
            generation = joined.generation,
            leads,
            connectors = self.work.connectors.len(),
            tasks = self.work.tasks.len(),
            "the worker group has rebalanced"
        );

        let leader_url = crate::rest::address_of(&decision.leader_url);
        self.assignment.send_replace(Assignment {
            generation: joined.generation,
            leader: (!leads).then(|| leader_url.trim_end_matches('/').to_owned()),
            work: AssignedWork::Of {
                connectors: self.work.connectors.clone(),
                tasks: self.work.tasks.clone(),
            },
        });

        // The other workers are monitored, so that a dead one is removed from the group without waiting for its
        // session to time out.
        self.watch_peers(joined.members, &decision).await;
        if has_revoked {
            // Revoked work can be reassigned only after it has stopped.
            self.wait_until_applied().await;
            return Ok(Next::Rejoin);
        }
        self.heartbeat_loop(leads.then_some(all), last_response, ended).await
    }

    /// Monitors all other workers, so that each death is detected even if several die. JoinGroup lists the
    /// members only to the leader.
    async fn watch_peers(&mut self, mut members: Vec<(String, Bytes)>, decision: &Decision) {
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
                    tracing::info!(%error, "failed to remove a dead worker from the group");
                    if !error.retriable() {
                        return;
                    }
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
            }
        });
    }

    /// As the leader, computes the assignments and maintains the session key that signs internal requests. Returns
    /// each member's id with its assignment, encoded in this protocol `version`, and all the work that the group has
    /// to run.
    async fn lead(&self, joined: &Joined, version: i16) -> Result<(Vec<(String, Bytes)>, Work)> {
        // The config topic is read to its end, so that the assignment covers the connectors and tasks that were stored
        // during the join.
        self.herder.catch_up().await?;
        let configs = self.herder.configs_now();

        // A member whose metadata cannot be decoded counts as running nothing.
        let known = joined
            .members
            .iter()
            .map(|(id, bytes)| (id.clone(), Metadata::decode(bytes.clone()).unwrap_or_default()));
        let members = known.map(|(id, metadata)| (id, metadata.allocation)).collect();
        let all = work_of(&configs);
        let decided = decide(&all, &members);
        let leader_url = self.url.clone();
        let decisions = decided.into_iter().map(|(member, (new, revoked))| {
            let decision = Decision {
                leader: self.member.id().to_owned(),
                leader_url: leader_url.clone(),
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

    /// Sends heartbeats until the worker must rejoin. The leader also rejoins when the work that it assigned changes.
    /// `assigned_work` is that work, and is `None` on every other worker.
    async fn heartbeat_loop(
        &mut self,
        assigned_work: Option<Work>,
        last_response: &mut Instant,
        ended: &mut watch::Receiver<bool>,
    ) -> Result<Next> {
        let mut configs = self.herder.watch_configs();
        // Also detect config changes since the assignment was computed.
        configs.mark_changed();
        let mut heartbeats = tokio::time::interval_at(Instant::now() + self.heartbeat, self.heartbeat);
        loop {
            tokio::select! {
                _ = heartbeats.tick() => {
                    let sent_at = Instant::now();
                    match self.member.heartbeat().await {
                        Ok(()) => {
                            *last_response = Instant::now();
                            self.herder.lease().end_at(sent_at + self.session);
                        }

                        // An error with a code is the coordinator's answer, such as a rebalance. Any other failure is
                        // tolerated until the session times out.
                        Err(error) if error.code().is_some() => return Err(error.into()),
                        Err(error) if last_response.elapsed() > self.session => return Err(error.into()),
                        Err(error) => tracing::warn!(%error, "a heartbeat failed"),
                    }
                }
                Ok(()) = configs.changed() => {
                    let current_work = work_of(&configs.borrow_and_update());
                    if assigned_work.as_ref().is_some_and(|all| *all != current_work) {
                        return Ok(Next::Rejoin);
                    }
                }
                _ = ended.changed() => return Ok(Next::Leave),
            }
        }
    }

    /// Waits until the running connectors and tasks match the assignment.
    async fn wait_until_applied(&self) {
        let wanted = self.assignment.borrow().clone();
        let mut done = self.herder.applied_assignment();
        if tokio::time::timeout(REVOCATION_TIMEOUT, done.wait_for(|done| *done == wanted)).await.is_err() {
            tracing::warn!("timed out waiting for revoked tasks to stop");
        }
    }
}

fn random_key() -> Result<Vec<u8>> {
    use ring::rand::SecureRandom;
    let mut key = vec![0; 32];
    let read = ring::rand::SystemRandom::new().fill(&mut key);
    read.map(|()| key).map_err(|error| Error::fatal(format!("cannot generate random bytes: {error}")))
}

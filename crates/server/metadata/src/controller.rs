//! The KRaft controller: turns requests into metadata records, like Kafka's `QuorumController`.
//!
//! There is one file per area. A handler reads the state and returns records and a response; only replaying
//! the records changes the state. Broker sessions are kept in memory only, and are lost on failover.

mod acls;
mod activation;
mod alter_partition;
mod assign_replicas_to_dirs;
mod broker_lifecycle;
mod broker_sessions;
mod client_quotas;
mod configs;
mod controller_registration;
pub mod delegation_tokens;
pub mod elect_leaders;
mod joint_fencing;
mod log_comparison;
mod loss_log;
mod mirrors;
mod partition_leader_election;
mod producer_ids;
mod reassignment_completion;
pub mod reassignments;
pub mod replica_placement;
pub mod request;
mod scram;
pub mod topic_names;
mod topics;
mod update_features;

pub(crate) use joint_fencing::fence_offline;

use base::ids::{BrokerEpoch, NodeId};
use base::time::{MonoTime, Now};
use machine::{Decision, LeaderState, Ticket, TimerChange, View};
use protocol::messages::allocate_producer_ids_request::AllocateProducerIdsRequest;
use protocol::messages::allocate_producer_ids_response::AllocateProducerIdsResponse;
use protocol::messages::assign_replicas_to_dirs_request::AssignReplicasToDirsRequest;
use protocol::messages::assign_replicas_to_dirs_response::AssignReplicasToDirsResponse;
use protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use protocol::messages::broker_heartbeat_response::BrokerHeartbeatResponse;
use protocol::messages::broker_registration_request::BrokerRegistrationRequest;
use protocol::messages::broker_registration_response::BrokerRegistrationResponse;
use protocol::messages::update_features_request::UpdateFeaturesRequest;
use protocol::messages::update_features_response::UpdateFeaturesResponse;
use protocol::metadata_record::MetadataRecord;

pub use request::{
    Access, AllowAll, Client, ControllerReply, ControllerRequest, ControllerRequestBody, ControllerSettings,
    Principal, Random,
};

pub use scram::credential_record;

use crate::image::Image;
use crate::state::State;
use broker_lifecycle::Brokers;
use broker_sessions::Sessions;
use log_comparison::LogReports;
use partition_leader_election::{Defaults, UNCLEAN_LEADER_ELECTION};

#[cfg(test)]
mod tests;

/// A broker asks to be fenced when a log directory has not responded for this long.
pub const DISK_STUCK_MS: i32 = 10_000;

/// The controller's in-memory state and settings.
pub struct Controller {
    settings: ControllerSettings,
    /// This node's id. While this controller is active, no earlier process of the same node can be running.
    local: NodeId,
    random: Box<dyn Random>,
    bootstrap: Vec<MetadataRecord>,
    sessions: Sessions,
    log_reports: LogReports,
    defaults: Defaults,
    /// `unclean.leader.election.interval.ms`.
    unclean_interval_ms: i64,
    /// When preferred leaders are restored next; `None` without `auto.leader.rebalance.enable`.
    next_balance: Option<MonoTime>,
    has_authorizer: bool,
    tokens: delegation_tokens::Tokens,
}

/// The controller's timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ControllerTimer {
    /// A broker's session expires.
    Session(NodeId),
    /// Periodic elections are due: preferred ones, and unclean ones where they are allowed.
    Balance,
    /// A broker has reported its logs, so its leaderless partitions may be able to elect.
    LogComparison(NodeId),
    /// Expired delegation tokens are due to be removed.
    TokenExpiry,
}

impl Controller {
    /// Returns a controller. `bootstrap` holds the records that it writes if it finds the log empty.
    pub fn new(
        settings: ControllerSettings,
        local: NodeId,
        random: Box<dyn Random>,
        bootstrap: Vec<MetadataRecord>,
    ) -> Self {
        // If the node's configs do not parse, fallbacks apply: no unclean elections, `min.insync.replicas` 1, no
        // authorizer and no delegation tokens.
        let config = settings.configs.broker_config();
        let defaults = Defaults {
            unclean: config.as_ref().is_ok_and(|config| config.unclean_leader_election_enable),
            min_insync_replicas: config.as_ref().map_or(1, |config| config.min_insync_replicas),
        };

        let sessions = Sessions::new(settings.broker_session_timeout_ms);
        let has_authorizer = config.as_ref().is_ok_and(|config| !config.authorizer_class_name.is_empty());
        let tokens = config.as_ref().map(delegation_tokens::Tokens::new).unwrap_or_default();
        let unclean_interval_ms =
            config.map_or(i64::MAX, |config| config.unclean_leader_election_interval_ms);

        Self {
            settings,
            local,
            random,
            bootstrap,
            sessions,
            log_reports: LogReports::default(),
            defaults,
            unclean_interval_ms,
            next_balance: None,
            has_authorizer,
            tokens,
        }
    }

    fn brokers<'a>(&'a self, view: &View<'a, State>) -> Brokers<'a> {
        Brokers::new(view, self.defaults, &self.log_reports)
    }

    fn configs<'a>(&'a self, view: &View<'a, State>, access: &'a dyn Access) -> configs::AlterConfigs<'a> {
        configs::AlterConfigs {
            access,
            image: view.replicated.image(),
            settings: &self.settings,
            local: self.local,
        }
    }

    fn create_topics(
        &mut self,
        view: &View<'_, State>,
        request: &protocol::messages::create_topics_request::CreateTopicsRequest,
        access: &dyn Access,
        now: Now,
    ) -> Decision<Self> {
        let decider = topics::create::CreateTopics {
            now: now.wall,
            image: view.replicated.image(),
            settings: &self.settings,
            local: self.local,
            access,
            random: self.random.as_mut(),
        };
        let (records, response) = decider.decide(request);
        Decision::write(records, ControllerReply::CreateTopics(response))
    }

    pub(crate) fn update_features(
        &self,
        image: &Image,
        request: &UpdateFeaturesRequest,
        api_version: i16,
    ) -> (Vec<MetadataRecord>, UpdateFeaturesResponse) {
        let (local, supported, defaults) = (self.local, &self.settings.supported_features, self.defaults);
        update_features::UpdateFeatures { image, local, supported, defaults }.decide(request, api_version)
    }

    fn register(&mut self, view: &View<'_, State>, request: &BrokerRegistrationRequest) -> Decision<Self> {
        let id = NodeId(request.broker_id);
        match self.brokers(view).register(request, &self.sessions) {
            Ok((records, epoch)) => {
                let response = BrokerRegistrationResponse { broker_epoch: epoch.0, ..Default::default() };
                self.log_reports.forget(id);
                let timers = vec![self.renew_session(id, epoch)];
                Decision { timers, ..Decision::write(records, ControllerReply::RegisterBroker(response)) }
            }
            Err(refusal) => {
                let response = BrokerRegistrationResponse {
                    error_code: refusal.code,
                    broker_epoch: BrokerEpoch::NONE.0,
                    ..Default::default()
                };
                Decision::reply(ControllerReply::RegisterBroker(response))
            }
        }
    }

    /// Handles a BrokerHeartbeat: renews the broker's session, and stores its log report, which lists its replicas of
    /// leaderless partitions. If the report may allow an election, a timer runs the comparison of the logs at once.
    fn heartbeat(
        &mut self,
        view: &View<'_, State>,
        request: &BrokerHeartbeatRequest,
        now: Now,
    ) -> Decision<Self> {
        let id = NodeId(request.broker_id);
        let epoch = BrokerEpoch(request.broker_epoch);
        // A heartbeat with both flags says that the process has exited. Such a heartbeat has no log report, and a
        // controller may have sent it on the broker's behalf.
        let has_exited = request.want_fence && request.want_shut_down;
        let has_report = !has_exited && self.brokers(view).check_epoch(id, epoch).is_ok();
        let may_elect = has_report && self.log_reports.on_heartbeat(request);

        match Brokers::new(view, self.defaults, &self.log_reports).heartbeat(request, &mut self.sessions) {
            Ok(heartbeat) => {
                let mut timers = vec![self.renew_session(id, epoch)];
                if may_elect {
                    timers.push(TimerChange::Arm(ControllerTimer::LogComparison(id), now.mono));
                }

                // Ending the session lets the broker's next incarnation register at once.
                if heartbeat.response.should_shut_down {
                    self.sessions.end(id);
                }
                let reply = ControllerReply::Heartbeat(heartbeat.response);
                Decision { timers, ..Decision::write(heartbeat.records, reply) }
            }
            Err(refusal) => {
                let response = BrokerHeartbeatResponse { error_code: refusal.code, ..Default::default() };
                Decision::reply(ControllerReply::Heartbeat(response))
            }
        }
    }

    fn allocate_producer_ids(
        &self,
        view: &View<'_, State>,
        request: &AllocateProducerIdsRequest,
        now: Now,
    ) -> Decision<Self> {
        let brokers = self.brokers(view);
        let checked = brokers.check_epoch(NodeId(request.broker_id), BrokerEpoch(request.broker_epoch));
        match checked
            .and_then(|_| producer_ids::allocate(view.replicated.image(), request, view.epoch, now.wall))
        {
            Ok((record, response)) => {
                Decision::write(vec![record], ControllerReply::AllocateProducerIds(response))
            }
            Err(refusal) => {
                let response = AllocateProducerIdsResponse { error_code: refusal.code, ..Default::default() };
                Decision::reply(ControllerReply::AllocateProducerIds(response))
            }
        }
    }

    fn assign_replicas(
        &self,
        view: &View<'_, State>,
        request: &AssignReplicasToDirsRequest,
    ) -> Decision<Self> {
        match self.brokers(view).assign_replicas(request) {
            Ok((records, response)) => {
                Decision::write(records, ControllerReply::AssignReplicasToDirs(response))
            }
            Err(refusal) => {
                Decision::reply(ControllerReply::AssignReplicasToDirs(AssignReplicasToDirsResponse {
                    error_code: refusal.code,
                    ..Default::default()
                }))
            }
        }
    }

    fn schedule_balance(&mut self, now: Now) {
        self.next_balance = self.settings.leader_balance_interval_ms.map(|ms| now.mono.plus_ms(ms));
    }

    /// Returns the timer of the next periodic elections, preferred or unclean, whichever are due first.
    fn election_timer(&self, now: Now) -> TimerChange<ControllerTimer> {
        let unclean = now.mono.plus_ms(self.unclean_interval_ms);
        TimerChange::Arm(ControllerTimer::Balance, self.next_balance.map_or(unclean, |at| at.min(unclean)))
    }

    fn run_periodic_elections(&mut self, view: &View<'_, State>, now: Now) -> Decision<Self> {
        self.apply_dynamic_configs(view);
        self.log_reports.prune(view.replicated.image());
        let mut records = elect_leaders::elect_uncleanly(view.replicated.image(), self.defaults);
        if self.next_balance.is_some_and(|at| at <= now.mono) {
            records.extend(elect_leaders::balance(view.replicated.image(), self.defaults));
            self.schedule_balance(now);
        }
        Decision { records, timers: vec![self.election_timer(now)], ..Decision::nothing() }
    }

    /// Applies `unclean.leader.election.enable` if it was set dynamically for this node.
    fn apply_dynamic_configs(&mut self, view: &View<'_, State>) {
        let config = self.settings.layers(view.replicated.image(), self.local).broker_config();
        self.defaults.unclean = config.is_ok_and(|config| config.unclean_leader_election_enable);
    }

    /// Writes config changes. A change of `unclean.leader.election.enable` applies to leaderless partitions at once.
    fn write_configs(records: Vec<MetadataRecord>, reply: ControllerReply, now: Now) -> Decision<Self> {
        let is_unclean = |record: &MetadataRecord| matches!(record, MetadataRecord::Config(config) if config.name == UNCLEAN_LEADER_ELECTION);
        let timer =
            records.iter().any(is_unclean).then_some(TimerChange::Arm(ControllerTimer::Balance, now.mono));
        Decision { timers: timer.into_iter().collect(), ..Decision::write(records, reply) }
    }
}

/// Turns a handler's records and response into a decision.
fn write<R>(
    (records, response): (Vec<MetadataRecord>, R),
    reply: fn(R) -> ControllerReply,
) -> Decision<Controller> {
    Decision::write(records, reply(response))
}

impl LeaderState for Controller {
    type Replicated = State;
    type Request = ControllerRequest;
    type Reply = ControllerReply;
    type Effect = std::convert::Infallible;
    type Timer = ControllerTimer;

    fn decide(
        &mut self,
        view: View<'_, State>,
        now: Now,
        _: Ticket,
        request: ControllerRequest,
    ) -> Decision<Self> {
        self.sessions.set_now(now);
        let image = view.replicated.image();
        let requester =
            || request.client.as_ref().map_or_else(Principal::anonymous, |client| client.principal.clone());

        // `loss_log::log_request` logs who has asked for a change that may destroy records, such as a topic deletion.
        // `write_configs` also starts the unclean elections at once if the records change
        // `unclean.leader.election.enable`.
        match &request.body {
            ControllerRequestBody::CreateAcls(body) => write(
                acls::create(image, self.has_authorizer, body, self.random.as_mut()),
                ControllerReply::CreateAcls,
            ),
            ControllerRequestBody::DeleteAcls(body) => {
                write(acls::delete(image, self.has_authorizer, body), ControllerReply::DeleteAcls)
            }
            ControllerRequestBody::AlterClientQuotas(body) => {
                write(client_quotas::alter(image, body), ControllerReply::AlterClientQuotas)
            }
            ControllerRequestBody::AlterUserScramCredentials(body) => {
                write(scram::alter(image, body), ControllerReply::AlterUserScramCredentials)
            }
            ControllerRequestBody::CreateDelegationToken(body) => write(
                self.tokens.create(
                    image,
                    requester(),
                    (body, request.api_version),
                    self.random.uuid(),
                    now.wall,
                ),
                ControllerReply::CreateDelegationToken,
            ),
            ControllerRequestBody::RenewDelegationToken(body) => write(
                self.tokens.renew(image, &requester(), body, now.wall),
                ControllerReply::RenewDelegationToken,
            ),
            ControllerRequestBody::ExpireDelegationToken(body) => write(
                self.tokens.expire(image, &requester(), body, now.wall),
                ControllerReply::ExpireDelegationToken,
            ),
            ControllerRequestBody::CreateTopics(body) => {
                self.create_topics(&view, body, request.access.as_ref(), now)
            }
            ControllerRequestBody::DeleteTopics(body) => {
                let decider = topics::delete::DeleteTopics {
                    image: view.replicated.image(),
                    settings: &self.settings,
                    access: request.access.as_ref(),
                    api_version: request.api_version,
                };
                let (records, response) = decider.decide(body);
                loss_log::log_request(image, &records, request.client.as_ref());
                Decision::write(records, ControllerReply::DeleteTopics(response))
            }
            ControllerRequestBody::CreatePartitions(body) => {
                let decider = topics::create_partitions::CreatePartitions {
                    image: view.replicated.image(),
                    access: request.access.as_ref(),
                    random: self.random.as_mut(),
                };
                let (records, response) = decider.decide(body);
                Decision::write(records, ControllerReply::CreatePartitions(response))
            }
            ControllerRequestBody::AlterConfigs(body) => {
                let (records, response) = self.configs(&view, request.access.as_ref()).replace(body);
                loss_log::log_request(image, &records, request.client.as_ref());
                Self::write_configs(records, ControllerReply::AlterConfigs(response), now)
            }
            ControllerRequestBody::IncrementalAlterConfigs(body) => {
                let configs = configs::AlterConfigs {
                    access: request.access.as_ref(),
                    image: view.replicated.image(),
                    settings: &self.settings,
                    local: self.local,
                };
                let (records, response) = configs.incremental(body, self.random.as_mut(), now.wall);
                loss_log::log_request(image, &records, request.client.as_ref());
                Self::write_configs(records, ControllerReply::IncrementalAlterConfigs(response), now)
            }
            ControllerRequestBody::ElectLeaders(body) => {
                let (records, response) =
                    elect_leaders::elect_leaders(view.replicated.image(), body, self.defaults);
                loss_log::log_request(image, &records, request.client.as_ref());
                Decision::write(records, ControllerReply::ElectLeaders(response))
            }
            ControllerRequestBody::AlterReassignments(body) => {
                let (records, response) = reassignments::alter(view.replicated.image(), body, self.defaults);
                Decision::write(records, ControllerReply::AlterReassignments(response))
            }
            ControllerRequestBody::ListReassignments(body) => {
                let response = reassignments::list(view.replicated.image(), body);
                Decision::reply(ControllerReply::ListReassignments(response))
            }
            ControllerRequestBody::DescribeQuorum(_)
            | ControllerRequestBody::AddVoter(_)
            | ControllerRequestBody::RemoveVoter(_)
            | ControllerRequestBody::UpdateVoter(_) => unreachable!("Raft handles these requests"),
            ControllerRequestBody::UpdateFeatures(body) => {
                let (records, response) =
                    self.update_features(view.replicated.image(), body, request.api_version);
                Decision::write(records, ControllerReply::UpdateFeatures(response))
            }
            ControllerRequestBody::UnregisterBroker(body) => {
                let (records, response) = self.brokers(&view).unregister(body);
                self.sessions.end(NodeId(body.broker_id));
                Decision::write(records, ControllerReply::UnregisterBroker(response))
            }
            ControllerRequestBody::RegisterBroker(body) => self.register(&view, body),
            ControllerRequestBody::RegisterController(body) => controller_registration::register(&view, body),
            ControllerRequestBody::UnregisterController(body) => {
                controller_registration::unregister(&view, self.local, body)
            }
            ControllerRequestBody::Heartbeat(body) => self.heartbeat(&view, body, now),
            ControllerRequestBody::AllocateProducerIds(body) => self.allocate_producer_ids(&view, body, now),
            ControllerRequestBody::AssignReplicasToDirs(body) => self.assign_replicas(&view, body),
            ControllerRequestBody::AlterPartition(body) => {
                let (records, response) = self.brokers(&view).alter_partitions(body);
                Decision::write(records, ControllerReply::AlterPartition(response))
            }
        }
    }

    /// Starts a full session for every registered broker, except the broker of this node. The local broker is still
    /// fenced if it sends no heartbeat, but its next incarnation may register at once, because the previous
    /// incarnation ended with the previous process. Apache Kafka makes it wait for the session timeout.
    fn elected(&mut self, view: View<'_, State>, now: Now) -> Decision<Self> {
        self.sessions.clear();
        self.sessions.set_now(now);
        let records =
            activation::records(view.replicated, &self.bootstrap, self.defaults.min_insync_replicas);

        let mut timers = Vec::new();
        for broker in view.replicated.published().brokers() {
            if broker.id == self.local {
                let until = now.mono.plus_ms(self.settings.broker_session_timeout_ms);
                timers.push(TimerChange::Arm(ControllerTimer::Session(broker.id), until));
            } else {
                timers.push(self.renew_session(broker.id, broker.epoch));
            }
        }

        self.apply_dynamic_configs(&view);
        self.schedule_balance(now);
        timers.push(self.election_timer(now));
        timers.extend(self.tokens.next_sweep(now));
        Decision { records, timers, ..Decision::nothing() }
    }

    fn resigned(&mut self) -> Vec<Ticket> {
        self.sessions.clear();
        self.log_reports = LogReports::default();
        Vec::new()
    }

    /// A rollback leaves nothing to undo: a session whose registration was rolled back has an epoch that matches no
    /// broker.
    fn restored(&mut self, _: View<'_, State>, _: Now) -> Decision<Self> {
        Decision::nothing()
    }

    fn timer(&mut self, view: View<'_, State>, now: Now, timer: ControllerTimer) -> Decision<Self> {
        match timer {
            ControllerTimer::Session(id) => self.fence_if_session_expired(view, now, id),
            ControllerTimer::TokenExpiry => {
                let records = delegation_tokens::sweep(view.replicated.image(), now.wall);
                let timers = self.tokens.next_sweep(now).into_iter().collect();
                Decision { records, timers, ..Decision::nothing() }
            }
            ControllerTimer::LogComparison(id) => {
                let records = self.log_reports.elect(view.replicated.image(), id, self.defaults, now.mono);
                Decision { records, ..Decision::nothing() }
            }
            ControllerTimer::Balance => self.run_periodic_elections(&view, now),
        }
    }
}

//! ACL checks for the caller of one request.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use base::error_code::ErrorCode;
use base::ids::TopicId;
use base::refusal::Refusal;
use base::time::MonoTime;
use metadata::controller::{Access, ControllerRequestBody};
use metadata::image::ResourceType as ConfigType;
use protocol::request::RequestHeader;
use security::acl::{CLUSTER, Operation, ResourceType};
use security::quota::QuotaType;
use serde_json::json;

use super::Caller;
use crate::broker::Broker;
use crate::quotas::Meter;

/// The maximum number of denials that are audited per request.
const DENIALS_MAX: u32 = 100;

/// Authorizes one request against the current ACLs. The checks cost nothing for a caller that is not subject to ACLs.
#[derive(Clone)]
pub struct Rights(Option<RestrictedCaller>);

#[derive(Clone)]
struct RestrictedCaller {
    broker: Arc<Broker>,
    caller: Arc<Caller>,
    api: &'static str,
}

impl Rights {
    pub(crate) const UNRESTRICTED: Self = Self(None);

    /// Returns the rights of `caller`. `api` names the request in the audit log.
    #[inline]
    pub fn new(broker: &Arc<Broker>, caller: &Arc<Caller>, api: impl FnOnce() -> &'static str) -> Self {
        Self(caller.is_restricted.then(|| {
            caller.denials.store(0, Ordering::Relaxed);
            RestrictedCaller { broker: broker.clone(), caller: caller.clone(), api: api() }
        }))
    }

    pub(crate) fn is_restricted(&self) -> bool {
        self.0.is_some()
    }

    /// Returns whether the operation is allowed, without auditing a denial. This suits filtering results, and trying a
    /// permission that has an alternative.
    pub fn allows(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        let Some(RestrictedCaller { broker, caller, .. }) = &self.0 else { return true };
        let policy = broker.access().policy().filter(|_| broker.access().is_loaded());
        policy.is_some_and(|policy| {
            policy.allows(broker.image().acl_index().decide(&caller.subject, operation, kind, name))
        })
    }

    /// Checks that the operation is allowed, and audits a denial.
    pub fn check(&self, operation: Operation, kind: ResourceType, name: &str) -> Result<(), ErrorCode> {
        let Some(RestrictedCaller { broker, caller, api }) = &self.0 else { return Ok(()) };
        if self.allows(operation, kind, name) {
            return Ok(());
        }

        if caller.denials.fetch_add(1, Ordering::Relaxed) < DENIALS_MAX {
            let name = &name[..name.floor_char_boundary(512)];
            let details = json!({"api": api, "operation": operation.name(), "resource_type": kind.name(), "resource": name});
            broker.access().audit(caller, "denied", details);
        }
        Err(kind.denial())
    }

    pub(crate) fn topic(&self, operation: Operation, name: &str) -> Result<(), ErrorCode> {
        self.check(operation, ResourceType::Topic, name)
    }

    pub(crate) fn topic_id(&self, operation: Operation, id: TopicId) -> Result<(), ErrorCode> {
        let Some(RestrictedCaller { broker, .. }) = &self.0 else { return Ok(()) };
        self.topic(operation, &broker.image().topic_by_id(id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?.name)
    }

    pub(crate) fn group(&self, operation: Operation, id: &str) -> Result<(), ErrorCode> {
        self.check(operation, ResourceType::Group, id)
    }

    pub(crate) fn transactional_id(&self, operation: Operation, id: &str) -> Result<(), ErrorCode> {
        self.check(operation, ResourceType::TransactionalId, id)
    }

    pub(crate) fn cluster(&self, operation: Operation) -> Result<(), ErrorCode> {
        self.check(operation, ResourceType::Cluster, CLUSTER)
    }

    pub(crate) fn allows_on_cluster(&self, operation: Operation) -> bool {
        self.allows(operation, ResourceType::Cluster, CLUSTER)
    }

    /// Checks that any of the operations is allowed on the cluster. A denial is audited for the first of them.
    pub(crate) fn cluster_any(&self, operations: &[Operation]) -> Result<(), ErrorCode> {
        if operations[1..].iter().any(|operation| self.allows_on_cluster(*operation)) {
            Ok(())
        } else {
            self.cluster(operations[0])
        }
    }

    /// Checks an operation that may be granted on the cluster instead of the topic.
    pub(crate) fn cluster_or_topic(&self, operation: Operation, name: &str) -> Result<(), ErrorCode> {
        if self.allows_on_cluster(operation) { Ok(()) } else { self.topic(operation, name) }
    }

    /// Checks an operation on a config resource: a topic, a group, or else the cluster.
    pub(crate) fn configs(&self, operation: Operation, resource_type: i8, name: &str) -> Result<(), Refusal> {
        match ConfigType::from_number(resource_type) {
            Some(ConfigType::Topic) => self.topic(operation, name),
            Some(ConfigType::Group) => self.group(operation, name),
            _ => self.cluster(operation),
        }
        .map_err(Refusal::of)
    }

    pub(crate) fn may_write_any_topic(&self) -> bool {
        let Some(RestrictedCaller { broker, caller, .. }) = &self.0 else { return true };
        broker.access().policy().is_some_and(|policy| {
            broker.image().acl_index().allows_any(
                policy,
                &caller.subject,
                Operation::Write,
                ResourceType::Topic,
            )
        })
    }

    pub(crate) fn may_describe(&self, kind: ResourceType, name: &str) -> bool {
        self.allows(Operation::Describe, kind, name)
    }

    /// Returns the allowed operations as the bit set of `authorized_operations` fields.
    pub(crate) fn operations(&self, kind: ResourceType, name: &str) -> i32 {
        kind.operations()
            .iter()
            .filter(|operation| self.allows(**operation, kind, name))
            .map(|operation| 1 << *operation as i8)
            .sum()
    }

    pub(crate) fn cluster_operations(&self) -> i32 {
        if self.allows_on_cluster(Operation::Describe) {
            self.operations(ResourceType::Cluster, CLUSTER)
        } else {
            0
        }
    }
}

impl fmt::Debug for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Rights").field(&self.0.as_ref().map(|restricted| &restricted.caller)).finish()
    }
}

impl groups::request::TopicFilter for Rights {
    fn is_visible(&self, topic: &str) -> bool {
        self.may_describe(ResourceType::Topic, topic)
    }
}

/// The ACL checks and the controller mutation quota (KIP-599) of a request that this node's controller
/// handles.
pub(crate) struct ControllerAccess {
    rights: Rights,
    meter: Option<Meter>,
    /// Whether the request's version supports THROTTLING_QUOTA_EXCEEDED. Older clients are only throttled.
    is_strict: bool,
    now: MonoTime,
    throttle_ms: AtomicI32,
}

impl ControllerAccess {
    pub(crate) fn new(
        broker: &Arc<Broker>,
        caller: &Arc<Caller>,
        header: &RequestHeader,
        body: &ControllerRequestBody,
        now: MonoTime,
    ) -> Self {
        // Only these requests count against the mutation quota. The number is the first version that can be refused.
        let strict_from = match body {
            ControllerRequestBody::CreateTopics(request) if !request.validate_only => Some(6),
            ControllerRequestBody::CreatePartitions(request) if !request.validate_only => Some(3),
            ControllerRequestBody::DeleteTopics(_) => Some(5),
            _ => None,
        };
        Self {
            rights: Rights::new(broker, caller, || header.api_key.name().unwrap_or_default()),
            meter: strict_from
                .and_then(|_| Meter::of_client(broker, QuotaType::Mutation, caller, header, now)),
            is_strict: strict_from <= Some(header.api_version),
            now,
            throttle_ms: AtomicI32::new(0),
        }
    }
}

impl Access for ControllerAccess {
    fn may_create(&self, topic: &str) -> bool {
        self.rights.cluster_or_topic(Operation::Create, topic).is_ok()
    }

    fn may_alter(&self, topic: &str) -> bool {
        self.rights.topic(Operation::Alter, topic).is_ok()
    }

    fn may_delete(&self, topic: &str) -> bool {
        self.rights.cluster_or_topic(Operation::Delete, topic).is_ok()
    }

    /// Only topic deletion calls this method, and Delete on the cluster is sufficient for deleting a topic.
    fn may_describe(&self, topic: &str) -> bool {
        self.rights.allows_on_cluster(Operation::Delete)
            || self.rights.topic(Operation::Describe, topic).is_ok()
    }

    fn may_describe_configs(&self, topic: &str) -> bool {
        self.rights.allows(Operation::DescribeConfigs, ResourceType::Topic, topic)
    }

    fn check_alter_configs(&self, resource_type: i8, name: &str) -> Result<(), Refusal> {
        self.rights.configs(Operation::AlterConfigs, resource_type, name)
    }

    fn check_alter_cluster(&self) -> Result<(), Refusal> {
        self.rights.cluster(Operation::Alter).map_err(Refusal::of)
    }

    fn admit_mutations(&self, partitions: usize) -> Result<(), Refusal> {
        let Some(meter) = &self.meter else { return Ok(()) };

        // Taking no tokens tells whether earlier requests have exhausted the quota.
        let overdrawn_ms = meter.take_tokens(0, self.now);
        if self.is_strict && overdrawn_ms > 0 {
            self.throttle_ms.store(overdrawn_ms, Ordering::Relaxed);
            return Err(Refusal::of(ErrorCode::THROTTLING_QUOTA_EXCEEDED));
        }

        let overdrawn_ms = meter.take_tokens(partitions, self.now);
        if !self.is_strict {
            self.throttle_ms.store(overdrawn_ms, Ordering::Relaxed);
        }
        Ok(())
    }

    fn throttle_time_ms(&self) -> i32 {
        self.throttle_ms.load(Ordering::Relaxed)
    }
}

//! The configs of a consumer group: its overrides, and otherwise the broker's.

use base::config::GroupConfig;
use metadata::image::{Resource, ResourceType};

use crate::assign::Assignor;
use crate::coordinator::Context;

/// The timeouts and intervals of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) session_timeout_ms: i32,
    pub(super) heartbeat_interval_ms: i32,
    /// The minimum interval between two target assignments.
    pub(super) assignment_interval_ms: i32,
}

impl Settings {
    pub(super) fn of(context: &Context<'_>, group: &str) -> Self {
        let broker = &context.coordinator.config;
        let defaults = Self {
            session_timeout_ms: broker.group_consumer_session_timeout_ms,
            heartbeat_interval_ms: broker.group_consumer_heartbeat_interval_ms,
            assignment_interval_ms: broker.group_consumer_assignment_interval_ms,
        };
        let Some(overrides) = group_overrides(context, group) else { return defaults };

        // The broker's bounds may have changed since the group's configs were validated.
        let within = |value: i32, min: i32, max: i32| value.max(min).min(max);
        Self {
            session_timeout_ms: within(
                overrides.consumer_session_timeout_ms,
                broker.group_consumer_min_session_timeout_ms,
                broker.group_consumer_max_session_timeout_ms,
            ),
            heartbeat_interval_ms: within(
                overrides.consumer_heartbeat_interval_ms,
                broker.group_consumer_min_heartbeat_interval_ms,
                broker.group_consumer_max_heartbeat_interval_ms,
            ),
            assignment_interval_ms: within(
                overrides.consumer_assignment_interval_ms,
                broker.group_consumer_min_assignment_interval_ms,
                broker.group_consumer_max_assignment_interval_ms,
            ),
        }
    }
}

/// Returns the group's configs, or `None` if it has no overrides.
fn group_overrides(context: &Context<'_>, group: &str) -> Option<GroupConfig> {
    let resource = Resource { kind: ResourceType::Group, name: group.into() };
    let overrides = context.coordinator.image.config(&resource);
    if overrides.is_empty() {
        return None;
    }
    Some(context.coordinator.group_config(group))
}

/// Returns the assignor for groups whose members name none: the first assignor in `group.consumer.assignors`.
pub(super) fn default_assignor(configured: &[String]) -> Assignor {
    configured.iter().find_map(|name| Assignor::of(name)).unwrap_or(Assignor::Uniform)
}

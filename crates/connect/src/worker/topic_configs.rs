//! The configs of a topic that decide how long it keeps the rows of a table.

use std::collections::HashMap;

use client::Admin;
use client::admin::ResourceType;

use crate::error::Result;

pub(super) struct TopicConfigs(HashMap<String, String>);

impl TopicConfigs {
    pub(super) async fn read(admin: &Admin, topic: &str) -> Result<Self> {
        let entries = admin.describe_config(ResourceType::Topic, topic, false).await?;
        Ok(Self(entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect()))
    }

    pub(super) fn number(&self, name: &str) -> Option<i64> {
        self.0.get(name)?.parse().ok()
    }

    pub(super) fn is_compacted(&self) -> bool {
        self.has_policy("compact")
    }

    /// Returns whether retention deletes the topic's records.
    pub(super) fn is_deleting(&self) -> bool {
        self.has_policy("delete")
    }

    fn has_policy(&self, policy: &str) -> bool {
        self.0.get("cleanup.policy").is_some_and(|policies| policies.contains(policy))
    }
}

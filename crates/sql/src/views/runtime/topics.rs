//! Creates the topics of new tables and materialized views, and deletes those of dropped ones. The server that has
//! committed the statement does this, and any other server takes over if it fails.
//!
//! Invariant: an output topic is deleted by its id, because a new view can have taken its name.

use client::admin::{ConfigChange, NewTopic, ResourceType, TopicName};
use client::{ErrorCode, TopicId};

use super::changelog::RECORD_BYTES_MAX;
use super::changelog_topic;
use super::transaction::entry;
use crate::error::{Error, Result};
use crate::ksql::runtime::persistent_queries;
use crate::server::{Server, topics, unreachable};
use crate::views::{Change, TopicIds, View, ViewId};

pub(super) const TOMBSTONE_RETENTION_MS: i64 = 86_400_000;
/// The segment size of compacted topics. Segments are small, because the active segment is never compacted.
const SEGMENT_BYTES: usize = 128 << 20;

impl Server {
    /// Whether a topic has never had a record. A consumer that waits for a view can have caused its creation.
    pub(super) async fn is_unused_topic(&self, topic: &str) -> Result<bool> {
        Ok(topics::ranges(&self.0.admin, topic).await?.values().all(|range| range.end == 0))
    }

    /// Deletes the topics of dropped views, and then creates those of new views, which may reuse their names.
    pub(super) async fn update_view_topics(&self) {
        let _turn = self.0.views.topic_changes.lock().await;
        for (id, output) in &self.views().dropped {
            if let Err(error) = self.delete_view_topics(*id, output.as_deref()).await {
                tracing::warn!(view = %id, %error, "cannot delete the topics of a dropped view");
            }
        }
        let views = self.views();
        for view in views.without_topics() {
            if let Err(error) = self.create_view_topics(view).await {
                tracing::warn!(view = %view.name, %error, "cannot create the topics of a view");
                self.0.views.halts.lock().insert(view.id, error.message);
            }
        }
    }

    async fn record(&self, change: Change) -> Result<()> {
        self.0.statements.write(&entry(vec![change]), |_, _, _| Ok(())).await.map(drop)
    }

    async fn delete_view_topics(&self, id: ViewId, output: Option<&str>) -> Result<()> {
        let admin = &self.0.admin;
        let application = self.view_application(id);
        // Creating a producer with the view's transactional id fences its task, wherever that still runs.
        self.0
            .client
            .producer()
            .transactional(&application)
            .await
            .map_err(|error| Error::server(error.to_string()))?;

        if let Some(output) = output.and_then(|id| id.parse().ok()) {
            for deleted in
                admin.delete_topics(&[TopicName::Id(TopicId(output))]).await.map_err(unreachable)?
            {
                if let Err(error) = deleted
                    && error.code() != Some(ErrorCode::UNKNOWN_TOPIC_ID)
                {
                    return Err(unreachable(error));
                }
            }
        }

        topics::delete(admin, &[changelog_topic(&application)]).await?;
        persistent_queries::delete_group(admin, &application).await;
        self.record(Change::TopicsDeleted(id)).await
    }

    async fn create_view_topics(&self, view: &View) -> Result<()> {
        let policy = if view.only_appends() { "delete" } else { "compact" };
        let topic = view.topic();
        let mut ids =
            TopicIds { output: self.create_view_topic(&topic, policy).await?, changelog: String::new() };
        if view.materialized().is_some() {
            ids.changelog =
                self.create_view_topic(&changelog_topic(&self.view_application(view.id)), "compact").await?;
        }
        self.record(Change::TopicsCreated { id: view.id, topic, ids }).await
    }

    /// Creates a topic with the cleanup policy `policy` and unlimited retention, or takes over an unused one of that
    /// name. Returns the topic's id.
    async fn create_view_topic(&self, name: &str, policy: &str) -> Result<String> {
        let admin = &self.0.admin;
        let dropped = self.views().dropped.clone();
        let mut topic = NewTopic::new(name)
            .partitions(1)
            .config("cleanup.policy", policy)
            .config("retention.ms", "-1")
            .config("retention.bytes", "-1")
            .config("max.message.bytes", RECORD_BYTES_MAX.to_string());
        if policy == "compact" {
            topic = topic
                .config("delete.retention.ms", TOMBSTONE_RETENTION_MS.to_string())
                .config("segment.bytes", SEGMENT_BYTES.to_string());
        }
        let configs = Vec::from_iter(
            topic.configs.clone().into_iter().map(|(name, value)| (name, ConfigChange::Set(value))),
        );

        match admin.create_topics(&[topic], false).await.map_err(unreachable)?.pop() {
            Some(Ok(created)) => return Ok(created.id.to_string()),
            Some(Err(error)) if error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {
                return Err(Error::server(format!("Its topic {name} cannot be created: {error}")));
            }
            _ => {}
        }

        // The topic exists. It is taken over only if it has never had a record and does not belong to a dropped view.
        let found = topics::describe(admin, name).await?.map(|found| found.id.to_string());
        match found.filter(|id| dropped.values().flatten().all(|old| old != id)) {
            Some(id) if self.is_unused_topic(name).await? => {
                admin.alter_config(ResourceType::Topic, name, &configs).await.map_err(unreachable)?;
                Ok(id)
            }
            _ => Err(Error::server(format!(
                "Its topic {name} exists already. The view starts when that is deleted."
            ))),
        }
    }
}

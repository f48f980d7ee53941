//! Notices changes of an application's topics, by topic id and partition count.
//!
//! Invariant: while an instance runs, each topic name stands for one topic. Offsets and state do not apply to a topic
//! that was created again under the same name.

use std::sync::Arc;
use std::time::Duration;

use super::Shared;
use super::producer::is_transient;
use super::state_checks;
use super::task_and_topic_layout::Layout;
use super::topic_creation::{self, Described};
use crate::error::{Error, Result};

/// A broker's metadata may lag, so a change for the worse must be seen twice, this far apart.
const CONFIRMATION: Duration = Duration::from_secs(1);

/// Describes the topics, creates the internal topics of new tasks, and publishes the layout to the threads.
pub(super) async fn refresh(shared: &Shared) -> Result<Arc<Layout>> {
    let layout = match current_layout(shared).await {
        Err(Error::Topology(_)) => {
            tokio::time::sleep(CONFIRMATION).await;
            current_layout(shared).await
        }
        layout => layout,
    };
    let layout = Arc::new(layout?);
    shared.layout.send_if_modified(|known| {
        let has_changed = !known.has_partitions_of(&layout);
        *known = layout.clone();
        has_changed
    });
    Ok(layout)
}

async fn current_layout(shared: &Shared) -> Result<Layout> {
    let (known, application) = (shared.layout.borrow().clone(), shared.application_id());
    let topics = topic_creation::describe(&shared.admin, &shared.topology, application).await?;
    check_ids(shared, &known, &topics)?;
    let layout = topic_creation::ensure(&shared.admin, &shared.topology, &shared.options, topics).await?;
    for group in layout.subtopologies.iter().filter(|group| !group.is_global && !group.stores.is_empty()) {
        for topic in &group.sources {
            let before = known.partition_counts.get(topic).copied();
            state_checks::check_partition_count(topic, before, layout.partition_counts[topic])?;
        }
    }
    Ok(layout)
}

/// Fails if a required topic was deleted, or if a topic was created again, since the layout `known`.
fn check_ids(shared: &Shared, known: &Layout, topics: &Described) -> Result<()> {
    let required = topic_creation::required(&shared.topology, shared.application_id());
    for (name, id) in &known.topic_ids {
        let change = match topics.get(name) {
            None if required.contains(name) => "deleted",
            Some((_, now)) if now != id => "deleted and created again",
            _ => continue,
        };
        return Err(Error::Topology(format!("topic {name} was {change} while the application was running")));
    }
    Ok(())
}

/// Checks the topics until the application stops. Stops the application if a topic is gone or no longer fits the
/// state.
pub(super) async fn run(shared: Arc<Shared>) {
    let watch = async {
        loop {
            // The topics are checked twice per interval, so that the threads have reacted to a change within one
            // interval.
            tokio::time::sleep(shared.options.source_check_interval / 2).await;
            match refresh(&shared).await {
                Ok(_) => {}
                Err(error) if is_transient(&error) => tracing::debug!(%error, "cannot describe the topics"),
                Err(error) => return shared.fail(error),
            }
        }
    };
    tokio::select! {
        () = watch => {}
        () = shared.stopped() => {}
    }
}

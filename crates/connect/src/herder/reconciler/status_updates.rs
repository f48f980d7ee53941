//! Collects the statuses of this worker's connectors and tasks, and writes them in one batch, with their warnings and findings.
//!
//! A worker whose process was suspended may write its last statuses after those of its successor. So the worker that
//! runs a connector or task checks the store, and writes its own status again if it was overwritten.

use std::time::Duration;

use reports::findings::Finding;

use super::{Reconciler, StatusBatch};
use crate::error::Error;
use crate::status::{State, TaskId};
use crate::store::Remarks;
use crate::worker::is_about_data;

const COMPARE_INTERVAL: Duration = Duration::from_secs(5);

impl Reconciler {
    /// Returns this worker's statuses that differ from those in the store. Without the lease it returns none, because
    /// the store may then be right.
    fn overwritten(&self) -> StatusBatch {
        let mut overwritten = StatusBatch::default();
        if !self.herder.shared.lease.is_held() {
            return overwritten;
        }
        let statuses = &self.herder.shared.statuses;
        for (name, own) in &self.written_statuses.connectors {
            if self.connectors.contains_key(name) && statuses.connector(name).as_ref() != Some(own) {
                overwritten.connectors.insert(name.clone(), own.clone());
            }
        }
        for (id, own) in &self.written_statuses.tasks {
            if self.tasks.contains_key(id) && statuses.task(id).as_ref() != Some(own) {
                overwritten.tasks.insert(id.clone(), own.clone());
            }
        }
        overwritten
    }

    /// Completes when [`Self::repeat_overwritten`] has something to do.
    pub(super) async fn status_overwritten(&self) {
        loop {
            tokio::time::sleep(COMPARE_INTERVAL).await;
            let StatusBatch { connectors, tasks } = self.overwritten();
            if !connectors.is_empty() || !tasks.is_empty() {
                return;
            }
        }
    }

    /// Queues the overwritten statuses again, unless a newer status is already queued.
    pub(super) fn repeat_overwritten(&mut self) {
        let StatusBatch { connectors, tasks } = self.overwritten();
        for (name, status) in connectors {
            self.pending_statuses.connectors.entry(name).or_insert(status);
        }
        for (id, status) in tasks {
            self.pending_statuses.tasks.entry(id).or_insert(status);
        }
    }

    /// Shows in the status of a running connector why its tasks are missing or outdated, or removes that trace.
    pub(super) fn queue_retry_trace(&mut self, name: &str, error: Option<Error>) {
        let herder = &self.herder.shared;
        let trace = error.map(|error| {
            let redact = herder.providers.redactor(&self.connectors[name].spec.0);
            redact(&format!("{}: {error}; retrying\n", error.class()))
        });
        let shown =
            self.pending_statuses.connectors.get(name).cloned().or_else(|| herder.statuses.connector(name));
        let has_recovered = self.failing.remove(name).is_some();
        if has_recovered || shown.and_then(|status| status.trace) != trace {
            trace.iter().for_each(|trace| tracing::warn!(connector = name, "{}", trace.trim_end()));
            self.queue_connector_status(name, State::Running, trace);
        }
    }

    pub(super) fn queue_connector_status(&mut self, name: &str, state: State, trace: Option<String>) {
        let generation = self.herder.shared.assignment.borrow().generation;
        self.pending_statuses
            .connectors
            .insert(name.to_owned(), self.herder.status(name, state, trace, generation));
    }

    pub(super) fn queue_task_status(&mut self, id: &TaskId, state: State, trace: Option<String>) {
        let generation = self.herder.shared.assignment.borrow().generation;
        self.pending_statuses
            .tasks
            .insert(id.clone(), self.herder.status(&id.connector, state, trace, generation));
    }

    fn remarks(&self, id: &TaskId) -> Remarks {
        let (Some(history), Some(entry)) = (self.histories.get(id), self.tasks.get(id)) else {
            let findings = self.remaining.get(id).cloned().unwrap_or_default();
            return Remarks { warnings: Vec::new(), findings };
        };
        // The redactor is built lazily, because most tasks have no message, and resolving their secrets can read
        // files.
        let redactor = std::cell::LazyCell::new(|| self.herder.shared.providers.redactor(&entry.spec.0));
        history.remarks(&|message| redactor(message))
    }

    pub(super) fn warnings_about_data(&self, id: &TaskId) -> Vec<Finding> {
        self.remarks(id).findings.into_iter().filter(is_about_data).collect()
    }

    fn connector_remarks(&self, name: &str) -> Remarks {
        let (Some(health), Some(entry)) = (self.failing.get(name), self.connectors.get(name)) else {
            return Remarks::default();
        };
        let redactor = self.herder.shared.providers.redactor(&entry.spec.0);
        Remarks { warnings: Vec::new(), findings: Vec::from_iter(health.failure(name, &redactor)) }
    }

    /// Writes the pending statuses, except those of deleted connectors and tasks.
    pub(super) async fn write_statuses(&mut self) {
        let StatusBatch { connectors, tasks } = std::mem::take(&mut self.pending_statuses);
        if connectors.is_empty() && tasks.is_empty() {
            self.remaining.clear();
            return;
        }

        self.written_statuses.connectors.extend(connectors.clone());
        self.written_statuses.connectors.retain(|name, _| self.connectors.contains_key(name));
        self.written_statuses.tasks.extend(tasks.clone());
        self.written_statuses.tasks.retain(|id, _| self.tasks.contains_key(id));

        let now = self.herder.shared.configs.now();
        let connectors = connectors.into_iter().map(|(name, status)| {
            let status = now.connectors.contains_key(&name).then(|| (status, self.connector_remarks(&name)));
            (name, status)
        });
        let tasks = tasks.into_iter().map(|(id, status)| {
            let status = (id.task < now.tasks_of(&id.connector).len()).then(|| (status, self.remarks(&id)));
            (id, status)
        });

        let statuses = &self.herder.shared.statuses;
        if let Err(error) = statuses.set_with_remarks(connectors.collect(), tasks.collect()).await {
            tracing::warn!(%error, "statuses cannot be written");
        }
        self.remaining.clear();
    }
}

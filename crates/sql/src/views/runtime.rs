//! Defines views, and keeps the materialized ones current.
//!
//! ```text
//! statements ──► transaction ──► command topic ──► topics (created, deleted)
//!                                      └──► supervisor ──► election ──► task ──► inputs, changelog ──► status ──► readers
//! ```
//! Invariant: a view's state, output, input offsets and status are committed in one transaction. Its transactional id fences the
//! previous task, so the election only has to be right eventually.

mod changed_columns;
mod changelog;
mod election;
mod health;
mod inputs;
mod latest_rows;
mod replacement;
mod schemas;
mod statements;
mod status;
mod subscription;
mod supervisor;
mod table_commits;
mod table_writes;
mod task;
mod topics;
mod transaction;
mod unsent;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::sync::Mutex;

use crate::ksql::catalog::Source;
use crate::server::session::Session;
use crate::server::{Server, internal_topics};
use crate::syntax::standard;
use crate::views::{StoredSource, View, ViewId, Views};

/// What a server knows about views apart from their catalog.
#[derive(Default)]
pub(crate) struct ViewRuntime {
    supervisor: tokio::sync::Mutex<supervisor::Supervisor>,
    /// The reason why each halted view may not run. Every server determines this for itself.
    halts: Mutex<BTreeMap<ViewId, String>>,
    /// Held while topics are created or deleted.
    topic_changes: tokio::sync::Mutex<()>,
    /// The producer that writes the tables, one transaction at a time. A failed producer is replaced.
    table_producer: tokio::sync::Mutex<Option<client::TransactionalProducer>>,
    /// Whether the schemas are stored, for each table that this server has written.
    stored_schemas: tokio::sync::Mutex<std::collections::BTreeMap<ViewId, bool>>,
}

fn changelog_topic(application: &str) -> String {
    format!("{application}-changelog")
}

impl Session {
    pub(crate) fn owns_view(&self, view: &View) -> bool {
        self.user
            .as_ref()
            .zip(view.owner.as_ref())
            .is_some_and(|(user, owner)| user.principal == owner.principal)
    }

    /// Whether the session may know that a view exists. A view that it may not see is refused like one that does not
    /// exist.
    pub(crate) fn sees_view(&self, view: &Arc<View>, views: &Views) -> bool {
        if !self.caller.is_restricted() || self.owns_view(view) {
            return true;
        }
        let topics = views.read_topics(view);
        if topics.is_empty() {
            return self.caller.sees_topic(&view.topic());
        }
        topics.iter().all(|topic| self.caller.sees_topic(topic))
    }
}

impl Server {
    fn views(&self) -> Arc<Views> {
        self.read(|state| state.engine.views.clone())
    }

    /// The consumer group and transactional id of a view. The ids of ksqlDB's queries are in upper case, so none can
    /// have the same.
    fn view_application(&self, id: ViewId) -> String {
        internal_topics::application(&self.0.options.service_id, &format!("view_{id}"))
    }

    /// Whether a word of a query is the name of a view that the session sees.
    pub(crate) fn names_view(&self, sql: &str, session: &Session) -> bool {
        let views = self.views();
        let words = BTreeSet::from_iter(
            standard::tokens(sql).map(|token| sql[token].trim_matches('"').to_lowercase()),
        );
        views
            .iter()
            .any(|view| words.contains(&view.name.name.to_lowercase()) && session.sees_view(view, &views))
    }

    /// Whether a name of ksqlDB's dialect means a table of standard SQL that the session sees.
    pub(crate) fn is_standard_table(&self, name: &str, session: &Session) -> bool {
        let views = self.views();
        let is_named = |view: &View| view.name.name == name || view.name.name.to_uppercase() == name;
        views.iter().any(|view| {
            view.table().is_some()
                && view.name.is_public()
                && is_named(view)
                && session.sees_view(view, &views)
        })
    }

    pub(crate) fn load_source(&self, stored: &StoredSource) -> Source {
        stored.load(
            self.read(|state| state.restricted(state.engine.catalog.schemas.clone(), stored.owner.as_ref())),
        )
    }
}

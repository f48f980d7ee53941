//! Starts and stops this server's tasks as views, owners and the election change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use http_server::Operation;
use service_runtime::suspension;
use tokio::sync::watch;

use super::changelog_topic;
use super::election::Election;
use super::task::Task;
use crate::error::Result;
use crate::server::owners::Verdict;
use crate::server::{Server, topics, unreachable};
use crate::storage::state_dir;
use crate::views::{Feed, Input, Materialized, View, ViewId, Views};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long the creation and deletion of topics is left to the server that has committed the statement.
const TOPIC_TAKEOVER_DELAY: Duration = Duration::from_secs(5);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const DIRECTORY_PREFIX: &str = "view-";

#[derive(Default)]
pub(super) struct Supervisor {
    election: Option<Election>,
    /// The running tasks, by view and number of RESUME statements, so that RESUME starts a new task. A task ends when
    /// its sender is dropped.
    running: BTreeMap<(ViewId, u32), watch::Sender<()>>,
    /// The catalog of the last check, and when that was.
    checked: Option<(Arc<Views>, Instant)>,
    /// The last certain verdict on each owner.
    verdicts: BTreeMap<ViewId, Verdict>,
    /// Since when each view has lacked a topic. The view is not halted at once, because a broker may not know a new
    /// topic yet.
    missing_topics: BTreeMap<ViewId, Instant>,
    /// Since when topics have been waiting to be created or deleted.
    topics_due_since: Option<Instant>,
}

/// Returns the name under which the process's supervisor suspends a view that exhausts the memory. RESUME gives the
/// view a new name.
fn work(view: &View, body: &Materialized) -> String {
    format!("the view {} (run {})", view.id, body.resumes + 1)
}

impl Server {
    pub(crate) fn start_views(&self) {
        let weak = Arc::downgrade(&self.0);
        let mut changes = self.read(|state| state.changes());
        self.spawn(async move {
            while let Some(server) = weak.upgrade().map(Server) {
                changes.mark_unchanged();
                let outcome = server.0.views.supervisor.lock().await.round(&server).await;
                drop(server);
                match outcome {
                    Ok(true) => continue,
                    Ok(false) => {}
                    Err(error) => tracing::warn!(%error, "cannot supervise the materialized views"),
                }
                let _ = tokio::time::timeout(CHECK_INTERVAL, changes.changed()).await;
            }
        });
    }

    pub(crate) async fn close_views(&self) {
        let Supervisor { election, running, .. } = std::mem::take(&mut *self.0.views.supervisor.lock().await);
        let stopped = running.values().map(async |stop| {
            stop.send_replace(());
            stop.closed().await
        });
        let _ = tokio::time::timeout(STOP_TIMEOUT, futures_util::future::join_all(stopped)).await;
        if let Some(election) = election {
            election.leave().await;
        }
    }

    /// Starts the thread that maintains a materialized view. The task ends when the returned sender is dropped.
    async fn start_task(
        &self,
        view: &Arc<View>,
        body: &Materialized,
        views: &Views,
    ) -> Result<watch::Sender<()>> {
        let feed = |input: &Input| match input {
            Input::Source(source) => Feed {
                source: Arc::new(self.load_source(source)),
                view_columns: None,
                captured: source.captured.clone(),
            },
            Input::View { id, .. } => {
                let input = views.get(*id).expect("the inputs of a view exist");
                let source = input.as_source().expect("a plan reads no plain view");
                Feed { source: Arc::new(source), view_columns: Some(input.columns.clone()), captured: None }
            }
        };

        let quotas = match &view.owner {
            Some(owner) => self.0.tenants.of(owner).await.quotas,
            None => Arc::default(),
        };
        let (stop, stopped) = watch::channel(());
        let mut client = self.0.client.clone();
        client.options.client_id = View::default_topic(&view.name);

        let task = Task {
            view: view.clone(),
            body: body.clone(),
            feeds: view.inputs.iter().map(feed).collect(),
            application: self.view_application(view.id),
            directory: self.0.tables.directory().join(format!("{DIRECTORY_PREFIX}{}", view.id)),
            client,
            admin: self.0.admin.clone(),
            captured_tables: self.0.captured_tables.clone(),
            quotas,
            batch_bytes_max: self.0.properties.row_budget().bytes(),
            runtime: tokio::runtime::Handle::current(),
            stopped,
        };
        task.spawn(work(view, body)).map(|()| stop)
    }
}

impl Supervisor {
    /// Runs one round: checks the views if that is due, polls the election, and starts and stops tasks. Returns
    /// whether this server takes part in the election, in which case the poll has waited already.
    async fn round(&mut self, server: &Server) -> Result<bool> {
        let views = server.views();

        // The tasks of dropped views stop first. `clean_up` deletes what those views have left on this server, and
        // finishes what another server has begun.
        self.running.retain(|(id, _), _| views.get(*id).is_ok());
        let is_check_due = self
            .checked
            .as_ref()
            .is_none_or(|(known, at)| !Arc::ptr_eq(known, &views) || at.elapsed() >= CHECK_INTERVAL);
        if is_check_due {
            self.check(server, &views).await?;
            self.clean_up(server, &views).await;
            self.checked = Some((views.clone(), Instant::now()));
        }

        // A view can run if its owner is allowed, its topics exist, and it is not halted. The election assigns each
        // such view to one server, by the name of its changelog.
        let mut runnable = BTreeMap::new();
        for (view, body) in views.materialized() {
            let is_allowed = view.owner.is_none() || self.verdicts.get(&view.id) == Some(&Verdict::Allowed);
            if is_allowed && body.topic_ids.is_some() && !server.0.views.halts.lock().contains_key(&view.id) {
                runnable.insert(changelog_topic(&server.view_application(view.id)), (view, body));
            }
        }

        let polled = self.poll(server, runnable.keys().cloned().collect()).await;
        let won = self.election.as_ref().map(Election::won).unwrap_or_default();
        runnable.retain(|changelog, _| won.contains(changelog));

        // Dropping an entry stops its task. The key includes the number of RESUME statements, so that RESUME starts a
        // new task.
        self.running.retain(|key, _| runnable.values().any(|(view, body)| (view.id, body.resumes) == *key));
        for (view, body) in runnable.into_values() {
            if let std::collections::btree_map::Entry::Vacant(entry) =
                self.running.entry((view.id, body.resumes))
            {
                entry.insert(server.start_task(view, body, &views).await?);
            }
        }

        // A failed poll is reported only now, so that the tasks follow the assignment in any case.
        if let Err(error) = polled {
            if !error.retriable() {
                self.election = None;
            }
            return Err(unreachable(error));
        }
        Ok(self.election.is_some())
    }

    async fn poll(&mut self, server: &Server, changelogs: BTreeSet<String>) -> client::error::Result<()> {
        if changelogs.is_empty() {
            if let Some(election) = self.election.take() {
                election.leave().await;
            }
            return Ok(());
        }
        let election = match &mut self.election {
            Some(election) => election,
            none => none.insert(Election::join(server).await?),
        };
        election.poll(changelogs, POLL_INTERVAL).await
    }

    /// Updates the verdicts on whether the owners may still read and write their views' topics. While an owner cannot
    /// be checked, the last verdict holds.
    async fn check_owners(&mut self, server: &Server, views: &Views) {
        let inputs = Vec::from_iter(views.materialized().map(|(view, _)| views.input_topics(view)));
        let mut owned = Vec::new();
        for ((view, body), inputs) in views.materialized().zip(&inputs) {
            let needs = inputs
                .iter()
                .map(|topic| (Operation::Read, &**topic))
                .chain([(Operation::Write, &*body.topic)]);
            owned.extend(view.owner.as_ref().map(|owner| (view.id, owner, needs.collect())));
        }

        let verdicts = server.0.owners.verdicts(owned).await;
        self.verdicts.retain(|id, _| verdicts.contains_key(id));
        self.verdicts
            .extend(verdicts.into_iter().filter(|(_, verdict)| !matches!(verdict, Verdict::Unknown(_))));
    }

    /// Finds the views that must not run, and records the reason for each as its halt: its owner is denied, the
    /// process supervisor has suspended it after repeated crashes, or one of its topics is gone.
    async fn check(&mut self, server: &Server, views: &Views) -> Result<()> {
        self.check_owners(server, views).await;
        let own_topics = |view: &View| [view.topic(), changelog_topic(&server.view_application(view.id))];
        let names = Vec::from_iter(views.materialized().flat_map(|(view, _)| own_topics(view)));
        let found = if names.is_empty() {
            BTreeMap::new()
        } else {
            topics::ids(&server.0.admin, names.into_iter()).await?
        };

        // `missed` says since when each view's topic had been missing at the previous check. `current` is the latest
        // catalog, which may have changed during the requests above.
        let missed = std::mem::take(&mut self.missing_topics);
        let current = server.views();
        let mut halts = server.0.views.halts.lock();
        halts.retain(|id, _| current.get(*id).is_ok());
        for (view, body) in views.materialized() {
            let Some(ids) = &body.topic_ids else { continue };
            let mut reason = match self.verdicts.get(&view.id) {
                Some(Verdict::Denied(reason)) => Some(reason.clone()),
                _ => suspension::reason(&work(view, body))
                    .map(|reason| format!("It is {reason}. RESUME it to try again.")),
            };

            // A missing topic halts the view only after a while, because a broker may not know a new topic yet.
            let mut expected = own_topics(view).into_iter().zip([&ids.output, &ids.changelog]);
            if let Some((topic, _)) = expected.find(|(topic, id)| found.get(topic) != Some(id)) {
                let since = missed.get(&view.id).copied().unwrap_or_else(Instant::now);
                self.missing_topics.insert(view.id, since);
                if since.elapsed() >= CHECK_INTERVAL {
                    reason =
                        Some(format!("Its topic {topic} was deleted. Drop the view and create it again."));
                }
            }

            let before = halts.remove(&view.id);
            if reason.is_some() && reason != before {
                tracing::warn!(view = %view.name, reason, "stopping a materialized view");
            }
            halts.extend(reason.map(|reason| (view.id, reason)));
        }
        Ok(())
    }

    /// Deletes what dropped views have left here, and finishes what another server has begun.
    async fn clean_up(&mut self, server: &Server, views: &Views) {
        let works = BTreeSet::from_iter(views.materialized().map(|(view, body)| work(view, body)));
        suspension::resume(|work| work.starts_with("the view ") && !works.contains(work));

        for entry in std::fs::read_dir(server.0.tables.directory()).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let id = name
                .to_str()
                .and_then(|name| u64::from_str_radix(name.strip_prefix(DIRECTORY_PREFIX)?, 16).ok());
            if id.is_some_and(|id| views.get(ViewId(id)).is_err()) {
                state_dir::remove_own(&entry.path());
            }
        }

        if views.dropped.is_empty() && views.without_topics().next().is_none() {
            self.topics_due_since = None;
        } else if self.topics_due_since.get_or_insert_with(Instant::now).elapsed() > TOPIC_TAKEOVER_DELAY {
            self.topics_due_since = None;
            server.update_view_topics().await;
        }
    }
}

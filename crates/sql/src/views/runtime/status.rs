//! What any server can learn about a materialized view: its task commits a status as the metadata of an offset in its consumer group.
//! The group is only a report. A task continues from its changelog, so resetting the group's offsets has no effect.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::admin::CommittedOffset;
use client::{Admin, ErrorCode, Offset, OffsetAndMetadata, TopicPartition};
use http_server::{Operation, ResourceType};
use serde::{Deserialize, Serialize};
use standard_sql::ViewStatus;

use super::changelog_topic;
use super::task::IDLE_COMMIT_INTERVAL;
use crate::clock_and_random::now;
use crate::error::{Error, Result};
use crate::processing_errors::HIDDEN;
use crate::server::permissions::Rejection;
use crate::server::session::Session;
use crate::server::topic_scan::{Ranges, TopicScan};
use crate::server::{Server, topics, unreachable};
use crate::views::{View, ViewId, Views};

const AHEAD_OF_CLOCK: &str = "the times of its latest records are ahead of the clock in UTC";
/// How long a query waits for the first commit of a view.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest message in a status. Three messages must fit into `offset.metadata.max.bytes`, also with escapes.
const MESSAGE_BYTES_MAX: usize = 600;
const NOT_READY: &str = "55000";

/// The status of a materialized view, as its task commits it.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Status {
    /// The number of RESUME statements that the task knew of.
    pub(super) resumes: u32,
    pub(super) clock: i64,
    pub(super) is_populated: bool,
    /// Whether the view's topic still has the rows of the query before OR REPLACE.
    pub(super) is_replacing: bool,
    /// The offset after the last record of the view's output.
    pub(super) output_end: i64,
    pub(super) state_bytes: i64,
    pub(super) errors: i64,
    pub(super) error: Option<String>,
    /// How many of the latest input records have all had errors.
    pub(super) rejected_in_a_row: u64,
    /// How many records were left out because their times were before the watermark.
    pub(super) late_records: i64,
    /// The watermark, in microseconds since the epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) watermark: Option<i64>,
    /// Whether the time of the latest record was in the future.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_ahead_of_clock: bool,
    /// Whether the output records lack their types, because the server may not store the schemas.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_untyped: bool,
    /// The message about the last value that was changed or left out without an error.
    pub(super) warning: Option<String>,
    pub(super) trouble: Option<Trouble>,
    /// Whether the view has stopped at a changed column of a captured table, which RESUME does not get past.
    pub(super) has_changed_column: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Trouble {
    Retrying(String),
    Stopped(String),
}

/// The committed offsets of a view's group.
#[derive(Default)]
pub(super) struct Report {
    pub(super) status: Option<Status>,
    offsets: BTreeMap<TopicPartition, i64>,
}

/// A view that a query may read.
pub(crate) struct Readable {
    /// The query must see the view's topic at least up to this offset.
    pub(crate) output_end: i64,
    pub(crate) warnings: Vec<String>,
}

pub(super) fn shortened(message: &str) -> String {
    message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].replace(char::is_control, " ")
}

fn status_partition(application: &str) -> TopicPartition {
    TopicPartition::new(changelog_topic(application), 0)
}

impl Status {
    pub(super) fn as_offset(&self, application: &str, offset: i64) -> (TopicPartition, OffsetAndMetadata) {
        let metadata = serde_json::to_string(self).expect("it is JSON");
        (
            status_partition(application),
            OffsetAndMetadata { metadata, ..OffsetAndMetadata::new(Offset(offset)) },
        )
    }

    /// Returns the view's state in one word, and a message: why it does not run, or else one of its errors or
    /// warnings.
    pub(super) fn summary(&self) -> (&'static str, Option<String>) {
        let ahead = self.is_ahead_of_clock.then(|| AHEAD_OF_CLOCK.to_owned());
        let message = || self.error.clone().or_else(|| self.warning.clone()).or(ahead);
        match &self.trouble {
            Some(Trouble::Stopped(reason)) => ("stopped", Some(reason.clone())),
            Some(Trouble::Retrying(reason)) => ("retrying", Some(reason.clone())),
            None if self.is_stalled() => ("stalled", None),
            None if self.is_populated => ("running", message()),
            None => ("loading", message()),
        }
    }

    fn is_stalled(&self) -> bool {
        now() - self.clock > 4 * IDLE_COMMIT_INTERVAL.as_millis() as i64
    }
}

impl Trouble {
    /// Adds this trouble to the status of the last commit. The next commit removes it.
    pub(super) async fn publish(
        self,
        admin: &Admin,
        application: &str,
        resumes: u32,
        has_changed_column: bool,
    ) -> Result<()> {
        let report = Report::fetch(admin, application).await?;
        let offset = report.offsets.get(&status_partition(application)).copied().unwrap_or(0);
        let status =
            Status { trouble: Some(self), resumes, has_changed_column, ..report.status.unwrap_or_default() };
        let offsets = [status.as_offset(application, offset)].into();
        admin.commit_consumer_group_offsets(application, &offsets).await.map(drop).map_err(unreachable)
    }
}

impl Report {
    pub(super) async fn fetch(admin: &Admin, application: &str) -> Result<Self> {
        let committed = match admin.list_consumer_group_offsets(&[application]).await.remove(application) {
            Some(Ok(committed)) => committed,
            Some(Err(error)) if error.code() != Some(ErrorCode::GROUP_ID_NOT_FOUND) => {
                return Err(unreachable(error));
            }
            _ => Vec::new(),
        };
        Ok(Self::of(application, committed.iter().map(|(partition, committed)| (partition, committed))))
    }

    pub(super) fn of<'a>(
        application: &str,
        committed: impl Iterator<Item = (&'a TopicPartition, &'a CommittedOffset)>,
    ) -> Self {
        let partition_with_status = status_partition(application);
        let mut report = Self::default();
        for (partition, committed) in committed {
            if *partition == partition_with_status {
                report.status = serde_json::from_str(&committed.metadata).ok();
            }
            report.offsets.insert(partition.clone(), committed.offset.0);
        }
        report
    }

    /// A view has no status until a task has acted on its last RESUME.
    pub(super) fn after_last_resume(mut self, view: &View) -> Self {
        self.status.take_if(|status| view.materialized().is_some_and(|body| status.resumes < body.resumes));
        self
    }

    fn lag(&self, ranges: &Ranges) -> i64 {
        ranges
            .iter()
            .map(|(partition, range)| (range.end - self.offsets.get(partition).unwrap_or(&0)).max(0))
            .sum()
    }
}

fn not_ready(message: String) -> Rejection {
    Rejection::Coded(NOT_READY, Error::statement(message))
}

/// Returns a message about a view, or a placeholder unless the session may read all of the view's inputs. A message
/// can quote input records.
pub(super) fn shown<'a>(message: &'a str, view: &View, views: &Views, session: &Session) -> &'a str {
    let may_read = |topic: &String| session.caller.allows(Operation::Read, ResourceType::Topic, topic);
    if views.input_topics(view).iter().all(may_read) { message } else { HIDDEN }
}

/// Sleeps between two polls, for longer the longer the wait has lasted.
async fn pause(since: Instant) {
    tokio::time::sleep((since.elapsed() / 8).clamp(Duration::from_millis(10), Duration::from_millis(500)))
        .await
}

impl Server {
    /// Fetches a view's report as the session may see it, with the halt that this server knows of.
    async fn report(&self, view: &View, views: &Views, session: &Session) -> Result<Report> {
        let mut report =
            Report::fetch(&self.0.admin, &self.view_application(view.id)).await?.after_last_resume(view);
        if let Some(status) = &mut report.status {
            let trouble = status
                .trouble
                .as_mut()
                .map(|(Trouble::Retrying(message) | Trouble::Stopped(message))| message);
            for message in [trouble, status.error.as_mut(), status.warning.as_mut()].into_iter().flatten() {
                *message = shown(message, view, views, session).to_owned();
            }
        }

        if let Some(reason) = self.0.views.halts.lock().get(&view.id) {
            let reason = if session.owns_view(view) { reason } else { shown(reason, view, views, session) };
            report.status.get_or_insert_default().trouble = Some(Trouble::Stopped(reason.to_owned()));
        }
        Ok(report)
    }

    /// Waits until a view has read these offsets and has this clock, or is in trouble. Fails if it is stopped or dropped.
    pub(super) async fn wait_for_status(
        &self,
        id: ViewId,
        ranges: &Ranges,
        clock: i64,
        session: &Session,
    ) -> Result<Status, Rejection> {
        let started_at = Instant::now();
        loop {
            let views = self.views();
            let view = views.get(id)?;
            let report = self.report(view, &views, session).await?;
            let lag = report.lag(ranges);
            let has_read = |status: &Status| lag == 0 && (ranges.is_empty() || !status.is_replacing);
            match report.status {
                Some(Status { trouble: Some(Trouble::Stopped(reason)), .. }) => {
                    return Err(not_ready(format!(
                        "The materialized view {} has stopped. {reason}",
                        view.name
                    )));
                }
                Some(status) if status.trouble.is_some() || has_read(&status) && status.clock >= clock => {
                    return Ok(status);
                }
                _ => pause(started_at).await,
            }
        }
    }

    /// Returns the committed offsets of these topics. A topic that does not exist has none.
    async fn input_ranges(&self, inputs: Vec<String>, scan: &TopicScan) -> Result<Ranges> {
        let mut ranges = Ranges::new();
        for topic in inputs {
            if topics::describe(&self.0.admin, &topic).await?.is_some() {
                ranges.extend(scan.ranges(&topic, &(0..=i64::MAX), 0).await?);
            }
        }
        Ok(ranges)
    }

    /// Waits until a view, and the views that it reads, cover all that is committed now.
    pub(super) async fn wait_for_view(&self, id: ViewId, session: &Session) -> Result<(), Rejection> {
        let views = self.views();
        let started_at = now();
        let scan = TopicScan::connect(self, &Arc::default()).await?;

        // Inputs come first, because each view must read up to where its input views have written.
        let mut outputs = BTreeMap::new();

        // `upstream` returns the view and all views that it reads, directly or not. A table of standard SQL has no
        // task to wait for: its topic counts as a source of the views that read it.
        for view in views.upstream(views.get(id)?, |_| true) {
            if view.table().is_some() {
                continue;
            }

            let mut sources = Vec::from_iter(view.input_sources().map(|source| source.topic.clone()));
            sources.extend(
                view.input_views().filter_map(|input| Some(views.get(input).ok()?.table()?.topic.clone())),
            );
            let mut ranges = self.input_ranges(sources, &scan).await?;
            ranges.extend(view.input_views().filter_map(|input| outputs.get(&input).cloned()));

            // A view that uses the clock must also have advanced to the time of this call. A clock of 0 asks for
            // nothing.
            let clock =
                if view.materialized().is_some_and(|body| body.plan.uses_clock()) { started_at } else { 0 };
            let status = self.wait_for_status(view.id, &ranges, clock, session).await?;
            if let Some(Trouble::Retrying(reason)) = status.trouble {
                return Err(not_ready(format!(
                    "The materialized view {} fails and is retried: {reason}",
                    view.name
                )));
            }
            outputs.insert(view.id, (TopicPartition::new(view.topic(), 0), 0..status.output_end));
        }
        Ok(())
    }

    /// Fails if a view, or a view that it reads, lacks rows that its SELECT has or would fail on. Otherwise returns
    /// the warnings for its readers.
    pub(crate) async fn check_readable(&self, id: ViewId, session: &Session) -> Result<Readable, Rejection> {
        if session.creates_view(id) {
            return Err(not_ready("A new materialized view can be read only after COMMIT.".to_owned()));
        }

        let views = session.views(&self.views())?;
        let mut readable = Readable { output_end: 0, warnings: Vec::new() };

        // The view itself comes last, after its inputs, so `output_end` ends up as its own.
        for view in views.upstream(views.get(id)?, |_| true).into_iter().filter(|view| view.table().is_none())
        {
            let name = &view.name;
            view.input_sources().try_for_each(|source| self.check_current(&self.load_source(source)))?;

            // With no offsets and a clock of 0, this waits only until the view has a status.
            let status = tokio::time::timeout(
                START_TIMEOUT,
                self.wait_for_status(view.id, &Ranges::new(), 0, session),
            )
            .await;
            let status = status
                .map_err(|_| not_ready(format!("The materialized view {name} has not started yet.")))??;

            let warning = status.warning.as_ref().map(|last| {
                format!(
                    "The materialized view {name} has left out or changed values; the last: {}.",
                    last.trim_end_matches('.')
                )
            });
            readable.warnings.extend(warning.clone());
            if let Some(error) = &status.error {
                let message = format!(
                    "The materialized view {name} has left out rows ({}). One error: {error}",
                    status.errors
                );
                if !view.materialized().is_some_and(|body| body.skips_errors) {
                    let remedy =
                        format!("To read the others: ALTER MATERIALIZED VIEW {name} SET (on_error = 'skip')");
                    let cause = warning.map(|text| text + " ").unwrap_or_default();
                    return Err(Rejection::Coded(
                        "22000",
                        Error::statement(format!("{}. {cause}{remedy}", message.trim_end_matches('.'))),
                    ));
                }
                readable.warnings.push(message);
            }

            readable.warnings.extend(self.staleness_warnings(&view, &status).await);
            readable.output_end = status.output_end;
        }
        Ok(readable)
    }

    /// Returns the reasons why a readable view may be out of date or incomplete.
    async fn staleness_warnings(&self, view: &View, status: &Status) -> Vec<String> {
        let name = &view.name;
        let mut warnings = Vec::new();
        if let Some(Trouble::Retrying(reason)) = &status.trouble {
            warnings.push(format!("The materialized view {name} may be out of date: {reason}"));
        } else if status.is_stalled() {
            warnings.push(format!(
                "The materialized view {name} has not committed for {} s.",
                (now() - status.clock) / 1000
            ));
        } else if status.is_replacing {
            warnings.push(format!(
                "The materialized view {name} is being replaced, and still has the rows of its earlier query."
            ));
        } else if !status.is_populated {
            warnings.push(format!("The materialized view {name} is still reading the history of its input."));
        }

        if let Some(cause) = self.end_of_capture(view) {
            warnings.push(format!("The materialized view {name} may be out of date: {cause}."));
        }
        for table in view.input_sources().filter_map(|source| source.captured.as_ref()) {
            let cause = self.0.captured_tables.unfinished_snapshot(table).await;
            warnings
                .extend(cause.map(|cause| format!("The materialized view {name} is incomplete: {cause}.")));
        }

        if status.is_ahead_of_clock {
            warnings.push(format!("The materialized view {name} closes no window yet: {AHEAD_OF_CLOCK}."));
        }
        warnings
    }

    /// The status of each materialized view that the session sees.
    pub(crate) async fn view_statuses(&self, session: &Session) -> Result<BTreeMap<ViewId, ViewStatus>> {
        let views = self.views();
        let visible = Vec::from_iter(
            views.materialized().map(|(view, _)| view).filter(|view| session.sees_view(view, &views)),
        );
        let mut statuses = BTreeMap::new();
        if visible.is_empty() {
            return Ok(statuses);
        }

        let scan = TopicScan::connect(self, &Arc::default()).await?;
        for view in visible {
            let ranges = self.input_ranges(views.input_topics(view), &scan).await?;
            let report = self.report(view, &views, session).await?;
            let mut shown = ViewStatus { state: "starting", topic: view.topic(), ..ViewStatus::default() };
            if let Some(status) = report.status.clone() {
                shown.lag = Some(report.lag(&ranges));
                shown.state_bytes = Some(status.state_bytes);
                shown.errors = Some(status.errors);
                let lateness = view.materialized().and_then(|body| body.plan.lateness_micros);
                shown.late_records = lateness.map(|_| status.late_records);
                (shown.state, shown.message) = status.summary();
            }
            statuses.insert(view.id, shown);
        }
        Ok(statuses)
    }
}

//! The findings and figures of the materialized views, and their list for the console.

use std::sync::Arc;

use reports::findings::{Code, Finding, Kind, PATIENCE_MS, Part, Subject};
use serde_json::{Value as Json, json};

use super::status::{Report, Status, Trouble, shown};
use crate::server::Server;
use crate::server::monitor::{Round, ViewFigures, Watched};
use crate::server::session::Session;
use crate::views::{Input, Materialized, View, Views};

/// The remedy for a halted view. RESUME continues only a view that has stopped on its own, and the cause of a halt
/// says what is needed.
const HALT_REMEDY: &str =
    "Do what the cause says. It continues by itself once its owner has the permissions.";
const LATENESS_REMEDY: &str = "Check the clocks and the delays of its producers. To count such records, create the view again with a longer lateness.";
const CAPTURE_REMEDY: &str = "Capture the database again under the same name, or drop the view.";

fn subject(view: &View) -> Subject {
    Subject::new(Kind::View, &view.name)
}

impl Server {
    fn watch_view(&self, view: &View, views: &Views) -> Watched {
        let mut part = Part::new(subject(view));
        part.reads = views.input_topics(view).into_iter().collect();
        part.writes = [view.topic()].into();
        part.reads_committed = true;
        let owner = view.owner.as_ref().map(|owner| owner.principal.clone());
        Watched { part, group: self.view_application(view.id), owner }
    }

    pub(crate) fn watched_views(&self) -> Vec<Watched> {
        let views = self.views();
        views.materialized().map(|(view, _)| self.watch_view(view, &views)).collect()
    }

    /// Returns a notice if the view reads a captured table whose connector was deleted.
    pub(super) fn end_of_capture(&self, view: &View) -> Option<String> {
        let mut tables = view.input_sources().filter_map(|source| source.captured.as_ref());
        tables.find_map(|table| self.0.captured_tables.end_of_capture(table))
    }

    /// Adds the figures and the findings of each materialized view to a round of the monitor.
    pub(crate) async fn check_views(&self, round: &mut Round<'_>) {
        let views = self.views();
        let has_captured_input = views
            .materialized()
            .any(|(view, _)| view.input_sources().any(|source| source.captured.is_some()));
        if has_captured_input && let Err(error) = self.0.captured_tables.refresh().await {
            tracing::debug!(error = error.message, "cannot read the descriptions of captured tables");
        }

        // This is true if the server is still denied permission to store some table's schema.
        if self.retry_table_schemas().await {
            let cause = "it may not store the schema of a table, so sinks guess the types of its records";
            round.report(Finding::new(Subject::new(Kind::Service, "sql"), Code::ViewUntyped, cause));
        }

        for (view, body) in views.materialized() {
            let watched = self.watch_view(view, &views);
            let committed = round.offsets.committed(&watched.group);

            // A status from before the view's last RESUME is ignored, because no task has acted on that RESUME yet.
            let report = Report::of(&watched.group, committed).after_last_resume(view);

            // A halt is the reason why the supervisor does not run the view, such as a denied owner or a deleted
            // topic.
            let halt = self.0.views.halts.lock().get(&view.id).cloned();
            let mut status = report.status;
            if let Some(reason) = &halt {
                status.get_or_insert_default().trouble = Some(Trouble::Stopped(reason.clone()));
            }

            let (state, message) = status.as_ref().map_or(("starting", None), Status::summary);
            let figures = ViewFigures {
                state,
                lag: status.as_ref().map(|_| round.offsets.lag(&watched)),
                errors: status.as_ref().map_or(0, |status| status.errors),
                message,
            };
            round.views.insert(subject(view), figures);

            // `end_of_capture` gives a cause if the view reads a captured table whose connector was deleted. A missing
            // input topic has a finding of its own.
            if let Some(cause) = self.end_of_capture(view)
                && watched.part.reads.iter().all(|topic| !round.offsets.is_missing(topic))
            {
                round.report(
                    Finding::new(subject(view), Code::TopicAbandoned, cause).with_remedy(CAPTURE_REMEDY),
                );
            }
            check(body, &watched, &status.unwrap_or_default(), halt.is_some(), round);
        }
    }

    /// Returns the plain and materialized views that the session sees, with the figures of the monitor's last round.
    pub(crate) fn list_views(&self, session: &Session) -> Vec<Json> {
        let views = self.views();
        let checked = self.0.monitor.checked();
        let row = |view: &Arc<View>| {
            let inputs = views.input_topics(view);
            let sees_input =
                session.owns_view(view) || inputs.iter().all(|topic| session.caller.sees_topic(topic));
            let name_of = |input: &Input| match input {
                Input::Source(source) => Some(source.name.clone()),
                Input::View { id, .. } => views.get(*id).ok().map(|input| input.name.to_string()),
            };
            let figures = checked.views.get(&subject(view));
            let message = figures.and_then(|figures| figures.message.as_deref());
            json!({
                "name": view.name.to_string(),
                "is_materialized": view.materialized().is_some(),
                "is_table": view.table().is_some(),
                "owner": view.owner.as_ref().map(|owner| &owner.principal),
                "columns": Vec::from_iter(view.columns.iter().map(|column| &column.name)),
                "statement": if sees_input { view.sql.as_str() } else { "" },
                "sources": Vec::from_iter(view.inputs.iter().filter(|_| sees_input).filter_map(name_of)),
                "input_topics": Vec::from_iter(inputs.iter().filter(|_| sees_input)),
                "topic": view.own_topic(),
                "group": view.materialized().map(|_| self.view_application(view.id)),
                "state": view.materialized().map(|_| figures.map_or("starting", |figures| figures.state)),
                "lag": figures.and_then(|figures| figures.lag),
                "errors": figures.map(|figures| figures.errors),
                "message": message.map(|message| shown(message, view, &views, session)),
            })
        };
        views.iter().filter(|view| session.sees_view(view, &views)).map(row).collect()
    }
}

/// Updates a view's history, and reports the most serious of its problems, if it has any. `is_halted` says that the
/// supervisor does not run the view, as opposed to its task having stopped at an error.
fn check(body: &Materialized, watched: &Watched, status: &Status, is_halted: bool, round: &mut Round<'_>) {
    let new = |code, cause: String| Finding::new(watched.part.subject.clone(), code, cause);
    let now_ms = round.now_ms;

    // Progress is measured on the inputs alone, because the offset that carries the status moves even while the view
    // is idle.
    let of_inputs = round
        .offsets
        .committed(&watched.group)
        .filter(|(partition, _)| watched.part.reads.contains(&*partition.topic));
    let position = of_inputs.map(|(_, next)| next.offset.0).fold(0, i64::wrapping_add);
    let stall = round.stall(watched, position);
    let gap = round.offsets.deleted_unread(watched);

    // The gap is the number of input offsets that were deleted before the view read them. The gap of a stopped view is
    // remembered, and counts as missed once the view runs again.
    let history = round.history(watched);
    if matches!(status.trouble, Some(Trouble::Stopped(_))) {
        history.gap = if is_halted { 0 } else { gap };
    } else {
        history.missed += std::mem::take(&mut history.gap);
    }
    let missed = history.missed;

    // The status counts the latest records that have all failed. If that count has fallen or is 0, a record has
    // succeeded.
    let rejected_before = std::mem::replace(&mut history.rejected, status.rejected_in_a_row);
    match status.rejected_in_a_row.checked_sub(rejected_before) {
        Some(more) if status.rejected_in_a_row > 0 => history.progress.reject(more, now_ms),
        _ => history.progress.accept(),
    }
    let rejections = history.progress.rejects_all(now_ms).filter(|_| status.errors > 0);
    let late = status.late_records.unsigned_abs();
    let skipping_since_ms = history.skips.observe(status.errors.unsigned_abs() + missed + late, now_ms);

    let left_out = || {
        format!(
            "it has left out rows ({}). One error: {}",
            status.errors,
            status.error.as_deref().unwrap_or_default()
        )
    };
    if let Some(Trouble::Stopped(reason)) = &status.trouble {
        round.report(stopped(watched, reason, status.has_changed_column, gap, is_halted));
    } else if round.lacks_input(watched) {
        // The missing input is the cause of whatever else is wrong, so nothing more is reported.
    } else if let Some(Trouble::Retrying(reason)) = &status.trouble {
        let finding = new(Code::ViewStalled, format!("it fails and is retried: {reason}"));

        // Without a stall, the failure is reported only once it has lasted for `PATIENCE_MS`.
        match stall {
            Some((_, since_ms)) => round.report(finding.since(since_ms)),
            None => round.suspect(finding, PATIENCE_MS),
        }
    } else if let Some((lag, since_ms)) = stall {
        round.report(
            new(Code::ViewStalled, format!("it makes no progress with a lag of {lag}")).since(since_ms),
        );
    } else if status.errors > 0 && !body.skips_errors {
        round.report(new(Code::ViewUnreadable, format!("it cannot be read, because {}", left_out())));
    } else if let Some(run) = rejections {
        let cause = format!("its last {} records have all failed, and {}", run.count, left_out());
        round.report(new(Code::ViewRejecting, cause).since(run.since_ms));
    } else if let Some(since_ms) = skipping_since_ms {
        let of_gap =
            (missed > 0).then(|| format!("RESUME has skipped {missed} deleted offsets of its input"));
        let of_lateness = status.watermark.filter(|_| late > 0).map(|watermark| {
            let time = crate::data::time::show_timestamp(watermark.div_euclid(1000));
            format!("it has left out late records ({late}), and takes none before {time}")
        });
        let causes =
            Vec::from_iter(of_gap.into_iter().chain(of_lateness).chain((status.errors > 0).then(left_out)));
        let finding = new(Code::RecordsSkipped, causes.join(", and ")).since(since_ms);
        let are_all_late = causes.len() == 1 && late > 0;
        round.report(if are_all_late { finding.with_remedy(LATENESS_REMEDY) } else { finding });
    } else if status.is_untyped {
        let cause = "the server may not store its schema, so sinks guess the types of its records";
        round.report(new(Code::ViewUntyped, cause.to_owned()));
    }
}

/// Returns the finding for a stopped view. The finding names any gap in the input, because RESUME also accepts one
/// that has opened since the view stopped for another reason.
fn stopped(watched: &Watched, reason: &str, has_changed_column: bool, gap: u64, is_halted: bool) -> Finding {
    let subject = watched.part.subject.clone();
    if is_halted {
        return Finding::new(subject, Code::ViewStopped, reason).with_remedy(HALT_REMEDY);
    }
    if has_changed_column {
        let remedy = format!(
            "Run its CREATE again with OR REPLACE, which also repairs its copies. For that, cast a column back to its earlier type. Or run \
             `DROP MATERIALIZED VIEW {};`, drop the tables that sinks fill from it, and create it again.",
            subject.quoted_name()
        );
        return Finding::new(subject, Code::ViewStopped, reason).with_remedy(remedy);
    }
    if gap == 0 {
        return Finding::new(subject, Code::ViewStopped, reason);
    }
    let name = subject.quoted_name();
    let remedy = format!(
        "Remove the cause. `ALTER MATERIALIZED VIEW {name} RESUME;` then continues without the deleted records."
    );
    let cause = format!("{reason} By now, {gap} offsets of its input were deleted unread.");
    Finding::new(subject, Code::ViewStopped, cause).with_remedy(remedy)
}

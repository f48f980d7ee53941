//! Reports the problems of persistent queries as findings of the monitor.

use reports::findings::{Code, Finding, Kind, Part, Subject};

use crate::ksql::engine::Persistent;
use crate::ksql::runtime::persistent_queries::Health;
use crate::server::monitor::{History, Round, Watched};
use crate::server::{Server, internal_topics};

/// How long the server must have paused a query before that is reported. A query is also paused for a moment while its
/// owner cannot be checked.
const PAUSE_MS: i64 = 10_000;

impl Server {
    fn watch_query(&self, query: &Persistent) -> Watched {
        let mut part = Part::new(Subject::new(Kind::Query, &query.id));
        part.reads = query.planned.reads.iter().map(|source| source.topic.clone()).collect();
        part.writes = [query.sink.topic.clone()].into();
        part.is_paused = query.is_paused;
        part.reads_committed = true;
        Watched {
            part,
            group: internal_topics::application(&self.0.options.service_id, &query.id),
            owner: query.owner.as_ref().map(|owner| owner.principal.clone()),
        }
    }

    pub(crate) fn watched_queries(&self) -> Vec<Watched> {
        self.read(|state| state.engine.queries.values().map(|query| self.watch_query(query)).collect())
    }

    pub(crate) fn check_queries(&self, round: &mut Round<'_>) {
        for query in self.read(|state| state.engine.queries.clone()).values() {
            check(query, &self.watch_query(query), self.0.queries.health(&query.id), round);
        }
    }
}

/// Reports at most one problem of a query, and the warning that it has skipped records.
fn check(query: &Persistent, watched: &Watched, health: Health, round: &mut Round<'_>) {
    let new = |code, cause: String| Finding::new(watched.part.subject.clone(), code, cause);
    let problems = &query.planned.problems;
    let now_ms = round.now_ms;

    // The sum of the committed offsets changes whenever the query makes progress. `stall` is the lag and the time of
    // the last progress, if the query is stalled.
    let position =
        round.offsets.committed(&watched.group).map(|(_, next)| next.offset.0).fold(0, i64::wrapping_add);
    let stall = round.stall(watched, position);
    let history = round.history(watched);
    count_records(history, health.processed, problems.rejected(), now_ms);
    let rejections = history.progress.rejects_all(now_ms);
    let skipping_since_ms = history.skips.observe(problems.count(), now_ms);

    if query.is_paused {
        // PAUSE and RESUME end the warning about skipped records.
        history.skips.dismiss();
        history.progress.accept();
        return;
    }

    let example = || problems.last().pop().unwrap_or_default();
    if round.lacks_input(watched) {
        // `lacks_input` has reported the missing input, which is the cause of whatever else is wrong.
    } else if let Some(reason) = health.reason {
        // The server has paused the query. That is reported only once it has lasted for `PAUSE_MS`.
        round.suspect(new(Code::QueryFailed, reason), PAUSE_MS);
    } else if health.state == "ERROR" {
        round.report(new(Code::QueryFailed, health.error.unwrap_or_default()));
    } else if let Some((lag, since_ms)) = stall {
        let state =
            if health.state == "RUNNING" { "" } else { ", while it joins its group or restores its state" };
        let error = health.error.map(|error| format!(". Its last error: {error}")).unwrap_or_default();
        let cause = format!("it makes no progress with a lag of {lag}{state}{error}");
        round.report(new(Code::QueryStalled, cause).since(since_ms));
    } else if let Some(run) = rejections {
        let cause = format!("it skips all its records, {} in a row: {}", run.count, example());

        // This finding already says that records are skipped, so the warning below is left out.
        return round.report(new(Code::QueryRejecting, cause).since(run.since_ms));
    }

    if let Some(since_ms) = skipping_since_ms {
        let cause =
            format!("it has left out records or values ({}). The last: {}", problems.count(), example());
        round.report(new(Code::RecordsSkipped, cause).since(since_ms));
    }
}

/// Updates the history with the totals of a query. A rejection is counted at once, but a processed record only at the
/// end of its batch.
fn count_records(history: &mut History, processed: u64, rejected: u64, now_ms: i64) {
    // The total of processed records begins again with each restart.
    let processed_now = processed.checked_sub(history.processed).unwrap_or(processed);
    let rejected_now = rejected.saturating_sub(history.rejected);
    if processed_now > rejected_now + history.uncounted {
        history.progress.accept();
    } else {
        history.progress.reject(rejected_now, now_ms);
    }
    history.uncounted = rejected_now.saturating_sub(processed_now.saturating_sub(history.uncounted));
    history.processed = processed;
    history.rejected = rejected;
}

#[cfg(test)]
mod tests {
    use reports::findings::PATIENCE_MS;

    use super::*;

    #[test]
    fn a_batch_that_is_counted_late_is_not_taken_for_accepted_records() {
        for (totals, expect) in [
            (&[(0, 4), (10, 14), (20, 20)][..], Some(20)),
            (&[(10, 10), (11, 10)], None),
            (&[(10, 10), (1, 10)], None),
            (&[(100, 9)], None),
        ] {
            let mut history = History::default();
            totals
                .iter()
                .for_each(|(processed, rejected)| count_records(&mut history, *processed, *rejected, 0));
            assert_eq!(history.progress.rejects_all(PATIENCE_MS).map(|run| run.count), expect, "{totals:?}");
        }
    }
}

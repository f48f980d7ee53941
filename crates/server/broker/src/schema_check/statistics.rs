//! Counts a topic's records that had no positive verdict, and remembers the latest reasons.

use std::collections::{BTreeMap, VecDeque};

use base::config::schema_validation::ValidationAction;
use base::time::{MonoTime, WallTime};
use reports::validation::{BrokerReport, Cause, FaultCount, Incident};
use security::Principal;

use super::registry::{BadRecord, Fault};

const RECENT_MAX: usize = 10;
/// The maximum size of a reason, client id or principal. Clients choose these texts, and the report must fit into one
/// string of the protocol.
const TEXT_BYTES_MAX: usize = 400;
const LOG_INTERVAL_MS: i64 = 60_000;
/// How long `ottla status` shows an invalid record.
const NOTICE_MS: i64 = 3_600_000;

/// Who produced a batch.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub(crate) client_id: &'a str,
    pub(crate) principal: &'a Principal,
}

#[derive(Default)]
pub(super) struct Statistics {
    counts: BTreeMap<(ValidationAction, Fault), u64>,
    /// The latest incidents, newest first, with each cause once.
    recent: VecDeque<Incident>,
    next_log: MonoTime,
}

impl Statistics {
    /// Adds the invalid records of a batch. The omitted ones count like the last that is listed.
    pub(super) fn add_invalid(
        &mut self,
        action: ValidationAction,
        bad_records: &[BadRecord],
        omitted: u64,
        sender: Sender<'_>,
        now: WallTime,
    ) {
        let mut runs = bad_records.chunk_by(|record, next| record.reason == next.reason).peekable();
        while let Some(run) = runs.next() {
            let further = if runs.peek().is_none() { omitted } else { 0 };
            self.add(
                cause(action, run[0].fault, &run[0].reason, sender),
                further.saturating_add(run.len() as u64),
                now,
            );
        }
    }

    pub(super) fn add_unchecked(
        &mut self,
        action: ValidationAction,
        reason: &str,
        records: u64,
        sender: Sender<'_>,
        now: WallTime,
    ) {
        self.add(cause(action, Fault::Unchecked, reason, sender), records, now);
    }

    fn add(&mut self, cause: Cause, records: u64, now: WallTime) {
        let total = self.counts.entry((cause.action, cause.fault)).or_default();
        *total = total.saturating_add(records);

        let position = self.recent.iter().position(|incident| incident.cause == cause);
        let earlier = position.and_then(|position| self.recent.remove(position));
        let records = records.saturating_add(earlier.map_or(0, |incident| incident.records));
        self.recent.push_front(Incident::new(now.0, cause, records));
        self.recent.truncate(RECENT_MAX);
    }

    /// Returns whether a failed batch should be logged, which is true at most once a minute.
    pub(super) fn is_log_due(&mut self, now: MonoTime) -> bool {
        let is_due = self.next_log <= now;
        if is_due {
            self.next_log = now.plus_ms(LOG_INTERVAL_MS);
        }
        is_due
    }

    pub(super) fn counts(&self) -> Vec<FaultCount> {
        self.counts
            .iter()
            .map(|(&(action, fault), &records)| FaultCount::new(action, fault, records))
            .collect()
    }

    pub(super) fn notice(&self, topic: &str, now: WallTime) -> Option<String> {
        let last = self.recent.iter().find(|incident| incident.cause.fault != Fault::Unchecked)?;
        if now.0.saturating_sub(last.time_ms) > NOTICE_MS {
            return None;
        }

        let Cause { action, message, client_id, .. } = &last.cause;
        let invalid = self
            .counts()
            .into_iter()
            .filter(|count| count.action == *action && count.fault != Fault::Unchecked);
        let records = invalid.map(|count| count.records).fold(0, u64::saturating_add);
        let noun = if records == 1 { "record" } else { "records" };
        let verb = match action {
            ValidationAction::Refuse => "refused",
            ValidationAction::Count => "accepted",
        };
        Some(format!(
            "topic {topic} {verb} {records} invalid {noun}, the last from client '{client_id}': {message}"
        ))
    }

    pub(super) fn report(&self, problem: Option<&str>) -> BrokerReport {
        let mut report = BrokerReport::default();
        report.counts = self.counts();
        report.recent = self.recent.iter().cloned().collect();
        report.problem = problem.map(short_line);
        report
    }
}

fn cause(action: ValidationAction, fault: Fault, reason: &str, sender: Sender<'_>) -> Cause {
    let principal = short_line(&sender.principal.to_string());
    Cause::new(action, fault, short_line(reason), short_line(sender.client_id), principal)
}

fn short_line(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_has_the_released_json() {
        const RELEASED: &str = concat!(
            r#"{"counts":[{"action":"refuse","reason":"no_id","records":1},"#,
            r#"{"action":"refuse","reason":"not_registered","records":1},"#,
            r#"{"action":"refuse","reason":"invalid_body","records":1},"#,
            r#"{"action":"count","reason":"unchecked","records":7}],"#,
            r#""recent":[{"time_ms":5,"action":"count","reason":"unchecked","message":"it is down","#,
            r#""client_id":"app","principal":"User:ANONYMOUS","records":7}],"#,
            r#""problem":"no registry"}"#,
        );
        let principal = Principal::anonymous();
        let sender = Sender { client_id: "app", principal: &principal };
        let mut statistics = Statistics::default();
        let json = |report: BrokerReport| serde_json::to_string(&report).unwrap();
        assert_eq!(json(statistics.report(None)), r#"{"counts":[],"recent":[],"problem":null}"#);

        for fault in [Fault::NoId, Fault::NotRegistered, Fault::InvalidBody] {
            let bad_records = [BadRecord::new(0, fault, "it is bad")];
            statistics.add_invalid(ValidationAction::Refuse, &bad_records, 0, sender, WallTime(4));
        }
        statistics.add_unchecked(ValidationAction::Count, "it is down", 7, sender, WallTime(5));
        statistics.recent.truncate(1);
        assert_eq!(json(statistics.report(Some("no registry"))), RELEASED);
        assert_eq!(json(serde_json::from_str(RELEASED).unwrap()), RELEASED);
    }
}

//! The findings about transactions that stay open. Such a transaction is a problem if it holds back a part of a
//! pipeline.

use reports::findings::{Code, Finding, Kind, PATIENCE_MS, Report, Subject};

use crate::cluster::Transaction;

/// Returns a finding if the transaction has been open for long. `pipelines` has the parts that may read its
/// partitions.
pub(super) fn finding(transaction: &Transaction, pipelines: &Report, now_ms: i64) -> Option<Finding> {
    let age_ms = transaction.age_ms.filter(|age_ms| *age_ms >= PATIENCE_MS)?;
    let topics = transaction.partitions.iter().filter_map(|partition| Some(partition.rsplit_once('-')?.0));
    let stale = pipelines.held_back(&Vec::from_iter(topics));
    let code = if stale.is_empty() { Code::TransactionOpen } else { Code::TransactionBlocking };
    let cause = format!(
        "It has been open for {} s, and holds back the consumers of committed records in {}.",
        age_ms / 1000,
        transaction.partitions.join(", ")
    );
    let mut finding = Finding::new(Subject::new(Kind::Transaction, &transaction.id), code, cause);
    finding.stale = stale;
    let remedy = format!(
        "Check its producer, or run `ottla kafka-transactions --bootstrap-server HOST:PORT forceTerminateTransaction \
         --transactionalId {}`.",
        finding.subject.quoted_name()
    );
    Some(finding.since(now_ms - age_ms).with_remedy(remedy))
}

#[cfg(test)]
mod tests {
    use reports::findings::Part;

    use super::*;

    #[test]
    fn a_transaction_that_freezes_a_view_is_a_problem_after_a_minute() {
        let mut view = Part::new(Subject::new(Kind::View, "totals"));
        view.reads.insert("pay-eu".to_owned());
        view.reads_committed = true;
        let mut pipelines = Report::default();
        pipelines.parts.push(view);
        for (partition, age_ms, expected) in [
            ("pay-eu-3", 59_000, None),
            ("pay-eu-3", 60_000, Some((Code::TransactionBlocking, 1))),
            ("pay-3", 60_000, Some((Code::TransactionOpen, 0))),
        ] {
            let transaction = Transaction {
                id: "billing".to_owned(),
                state: "Ongoing".to_owned(),
                producer_id: 1,
                timeout_ms: 900_000,
                age_ms: Some(age_ms),
                partitions: vec![partition.to_owned()],
            };
            let found = finding(&transaction, &pipelines, 0).map(|found| (found.code, found.stale.len()));
            assert_eq!(found, expected, "{partition} {age_ms}");
        }
    }
}

//! Puts causes first, and finds what is stale because of them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::code::Code;
use crate::finding::{Finding, Subject};

/// A connector, query, view or mirror that was checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Part {
    /// What it is.
    pub subject: Subject,
    /// The topics that it reads.
    pub reads: BTreeSet<String>,
    /// The topics that it writes.
    pub writes: BTreeSet<String>,
    /// Whether a user has paused or stopped it.
    pub is_paused: bool,
}

impl Part {
    /// Creates a running part without topics.
    pub fn new(subject: Subject) -> Self {
        Self { subject, reads: BTreeSet::new(), writes: BTreeSet::new(), is_paused: false }
    }
}

/// What was checked, and what was found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The problems and warnings.
    pub findings: Vec<Finding>,
    /// The parts of pipelines.
    pub parts: Vec<Part>,
}

impl Report {
    /// Adds the report of another service, or of another server of the same one. What both have is kept once.
    pub fn merge(&mut self, other: Self) {
        let key = |finding: &Finding| (finding.subject.clone(), finding.code);
        let found = BTreeSet::from_iter(self.findings.iter().map(key));
        self.findings.extend(other.findings.into_iter().filter(|finding| !found.contains(&key(finding))));
        let known = BTreeSet::from_iter(self.parts.iter().map(|part| part.subject.clone()));
        self.parts.extend(other.parts.into_iter().filter(|part| !known.contains(&part.subject)));
    }

    /// Fills in [`Finding::stale`], and sorts the findings: problems before warnings, and each after those upstream of it.
    pub fn put_causes_first(&mut self) {
        let lineage = Lineage::of(&self.parts);
        // The part upstream of another has fewer causes above it.
        let mut causes_above = BTreeMap::<Subject, usize>::new();
        for finding in self.findings.iter_mut().filter(|finding| finding.is_problem()) {
            finding.stale = lineage.downstream(&finding.subject);
            for subject in &finding.stale {
                *causes_above.entry(subject.clone()).or_default() += 1;
            }
        }
        // A sink waits for the topic of a source that has failed from the start.
        self.findings.retain(|finding| {
            finding.code != Code::TopicAwaited || !causes_above.contains_key(&finding.subject)
        });
        self.findings.sort_by_key(|finding| {
            let depth = causes_above.get(&finding.subject).copied().unwrap_or(0);
            (finding.severity, !finding.makes_cluster_unhealthy(), depth, finding.subject.kind)
        });
    }
}

struct Lineage<'a> {
    parts: BTreeMap<&'a Subject, &'a Part>,
    /// By topic.
    readers: BTreeMap<&'a str, Vec<&'a Part>>,
}

impl<'a> Lineage<'a> {
    fn of(parts: &'a [Part]) -> Self {
        let mut readers = BTreeMap::<_, Vec<_>>::new();
        for part in parts {
            part.reads.iter().for_each(|topic| readers.entry(topic.as_str()).or_default().push(part));
        }
        Self { parts: parts.iter().map(|part| (&part.subject, part)).collect(), readers }
    }

    /// Returns the nearest first.
    fn downstream(&self, subject: &Subject) -> Vec<Subject> {
        let mut reached = Vec::from_iter(self.parts.get(subject).copied());
        let mut seen = BTreeSet::from([subject]);
        let mut next = 0;
        while let Some(part) = reached.get(next).copied() {
            let readers = part.writes.iter().filter_map(|topic| self.readers.get(topic.as_str())).flatten();
            reached.extend(readers.filter(|reader| seen.insert(&reader.subject)));
            next += 1;
        }
        reached.into_iter().skip(1).map(|part| part.subject.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::Kind;

    #[test]
    fn a_cause_comes_first_and_lists_what_is_stale() {
        let part = |kind, name: &str, reads: &str, writes: &str| Part {
            reads: reads.split_whitespace().map(str::to_owned).collect(),
            writes: writes.split_whitespace().map(str::to_owned).collect(),
            ..Part::new(Subject::new(kind, name))
        };
        let parts = vec![
            part(Kind::Connector, "archive", "totals", ""),
            part(Kind::Connector, "capture", "", "orders"),
            part(Kind::Connector, "other", "clicks", ""),
            // It reads its own output.
            part(Kind::View, "totals", "orders totals", "totals"),
        ];
        let found = |index: usize, code| Finding::new(parts[index].subject.clone(), code, "");
        let findings = vec![
            found(2, Code::RecordsSkipped),
            found(0, Code::TopicAwaited),
            found(0, Code::ConnectorFailed),
            found(3, Code::ViewStopped),
            found(1, Code::ConnectorFailed),
        ];
        let mut report = Report { findings, parts };
        report.merge(report.clone());
        report.put_causes_first();
        let line = |finding: &Finding| {
            let stale = Vec::from_iter(finding.stale.iter().map(|subject| subject.name.as_str()));
            format!("{}: {}", finding.subject.name, stale.join(" "))
        };
        let lines = Vec::from_iter(report.findings.iter().map(line));
        assert_eq!(lines, ["capture: totals archive", "totals: archive", "archive: ", "other: "]);
    }
}

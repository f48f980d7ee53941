//! Follows topics from writers to readers, to sort causes before their effects and to find what is stale because of
//! each cause.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::findings::code::Code;
use crate::findings::finding::{Finding, Subject};

/// A connector, query, view or mirror that was checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Part {
    /// Which connector, query, view or mirror this is.
    pub subject: Subject,
    /// The topics that the part reads.
    pub reads: BTreeSet<String>,
    /// The topics that the part writes.
    pub writes: BTreeSet<String>,
    /// Whether a user has paused or stopped the part.
    pub is_paused: bool,
    /// Whether the part reads only committed records, so that an open transaction holds it back.
    #[serde(default)]
    pub reads_committed: bool,
    /// The topics among `writes` that the part wrote only with earlier settings or tables, and no longer writes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub abandoned: BTreeSet<String>,
}

impl Part {
    /// Creates a running part without topics.
    pub fn new(subject: Subject) -> Self {
        Self {
            subject,
            reads: BTreeSet::new(),
            writes: BTreeSet::new(),
            is_paused: false,
            reads_committed: false,
            abandoned: BTreeSet::new(),
        }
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
    /// Adds the report of another service, or of another server of the same service. Findings and parts that both
    /// reports have are kept once.
    pub fn merge(&mut self, other: Self) {
        let key = |finding: &Finding| (finding.subject.clone(), finding.code);
        let found = BTreeSet::from_iter(self.findings.iter().map(key));
        self.findings.extend(other.findings.into_iter().filter(|finding| !found.contains(&key(finding))));

        let known = BTreeSet::from_iter(self.parts.iter().map(|part| part.subject.clone()));
        self.parts.extend(other.parts.into_iter().filter(|part| !known.contains(&part.subject)));
    }

    /// Returns the parts that a transaction holds back while it is open in these topics, and those downstream of them.
    pub fn held_back(&self, topics: &[&str]) -> Vec<Subject> {
        let lineage = Lineage::of(&self.parts);
        lineage.reach(lineage.running_readers(topics).filter(|reader| reader.reads_committed))
    }

    /// Adds a warning for each source that has stopped writing a topic which other parts still read, and which no
    /// other part writes.
    pub fn find_abandoned_topics(&mut self) {
        let lineage = Lineage::of(&self.parts);
        let written =
            BTreeSet::from_iter(self.parts.iter().flat_map(|part| part.writes.difference(&part.abandoned)));
        // A source that has a problem gets no warning, because that problem already lists the readers as stale.
        let failing = BTreeSet::from_iter(
            self.findings
                .iter()
                .filter(|finding| finding.is_problem())
                .map(|finding| finding.subject.clone()),
        );

        for source in self.parts.iter().filter(|part| !part.is_paused && !failing.contains(&part.subject)) {
            let unwritten =
                source.abandoned.iter().filter(|topic| !written.contains(topic)).map(String::as_str);
            let topics =
                Vec::from_iter(unwritten.filter(|topic| lineage.running_readers(&[topic]).next().is_some()));
            if topics.is_empty() {
                continue;
            }

            let cause = format!("it no longer writes to {}", topics.join(", "));
            let mut finding = Finding::new(source.subject.clone(), Code::TopicAbandoned, cause);
            finding.stale = lineage.reach(lineage.running_readers(&topics));
            self.findings.push(finding);
        }
    }

    /// Fills in [`Finding::stale`] for the problems of parts, and sorts the findings: problems before warnings, and
    /// each finding after the findings upstream of it.
    pub fn put_causes_first(&mut self) {
        let lineage = Lineage::of(&self.parts);

        // Count the problems that make each subject stale. A part has a lower count than the parts downstream of it.
        let mut causes_above = BTreeMap::<Subject, usize>::new();

        for finding in self.findings.iter_mut().filter(|finding| finding.is_problem()) {
            // `reach` returns the given parts, followed by all parts downstream of them. A problem with topics makes
            // their readers stale. A problem with a part does not make that part itself stale, so the first entry is
            // cut off.
            if !finding.topics.is_empty() {
                let topics = Vec::from_iter(finding.topics.iter().map(String::as_str));
                finding.stale = lineage.reach(lineage.running_readers(&topics));
            } else if let Some(part) = lineage.parts.get(&finding.subject) {
                finding.stale = lineage.reach([*part]).split_off(1);
            }
            for subject in &finding.stale {
                *causes_above.entry(subject.clone()).or_default() += 1;
            }
        }

        // A sink that waits for the topic of a source that has failed from the start needs no finding of its own.
        self.findings.retain(|finding| {
            finding.code != Code::TopicAwaited || !causes_above.contains_key(&finding.subject)
        });

        // Among findings of equal severity, those that make `ottla status` fail come first, and then those with the
        // fewest problems upstream.
        self.findings.sort_by_key(|finding| {
            let depth = causes_above.get(&finding.subject).copied().unwrap_or(0);
            // A stuck disk sorts first, because it causes findings about the whole cluster.
            let is_not_stuck_disk = finding.code != Code::DiskStuck;
            (
                finding.severity,
                is_not_stuck_disk,
                !finding.makes_cluster_unhealthy(),
                depth,
                finding.subject.kind,
            )
        });
    }
}

/// The graph of parts, which are connected by the topics that they write and read.
struct Lineage<'a> {
    parts: BTreeMap<&'a Subject, &'a Part>,
    /// The parts that read each topic.
    readers: BTreeMap<&'a str, Vec<&'a Part>>,
}

impl<'a> Lineage<'a> {
    fn of(parts: &'a [Part]) -> Self {
        let mut readers = BTreeMap::<_, Vec<_>>::new();
        for part in parts {
            for topic in &part.reads {
                readers.entry(topic.as_str()).or_default().push(part);
            }
        }
        Self { parts: parts.iter().map(|part| (&part.subject, part)).collect(), readers }
    }

    fn running_readers(&self, topics: &[&str]) -> impl Iterator<Item = &'a Part> {
        let readers = topics.iter().filter_map(|topic| self.readers.get(*topic)).flatten();
        readers.copied().filter(|reader| !reader.is_paused)
    }

    /// Returns the subjects of the parts `first`, followed by those of all parts downstream of them, nearest first.
    fn reach(&self, first: impl IntoIterator<Item = &'a Part>) -> Vec<Subject> {
        let mut seen = BTreeSet::new();
        let mut reached = Vec::from_iter(first.into_iter().filter(|part| seen.insert(&part.subject)));
        let mut next = 0;
        while let Some(part) = reached.get(next).copied() {
            let readers = part.writes.iter().filter_map(|topic| self.readers.get(topic.as_str())).flatten();
            reached.extend(readers.filter(|reader| seen.insert(&reader.subject)));
            next += 1;
        }
        reached.into_iter().map(|part| part.subject.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::findings::finding::Kind;

    fn part(kind: Kind, name: &str, reads: &str, writes: &str) -> Part {
        Part {
            reads: reads.split_whitespace().map(str::to_owned).collect(),
            writes: writes.split_whitespace().map(str::to_owned).collect(),
            reads_committed: kind == Kind::View,
            ..Part::new(Subject::new(kind, name))
        }
    }

    fn names(subjects: &[Subject]) -> String {
        Vec::from_iter(subjects.iter().map(|subject| subject.name.as_str())).join(" ")
    }

    #[test]
    fn a_transaction_holds_back_only_running_readers_of_committed_records() {
        let parts = vec![
            part(Kind::Connector, "raw", "pay", ""),
            part(Kind::Connector, "archive", "totals", ""),
            part(Kind::View, "totals", "pay refunds", "totals"),
            Part { is_paused: true, ..part(Kind::View, "paused", "pay clicks", "") },
        ];
        let report = Report { findings: Vec::new(), parts };
        assert_eq!(names(&report.held_back(&["pay", "refunds"])), "totals archive");
        assert_eq!(names(&report.held_back(&["clicks", "other"])), "");
    }

    #[test]
    fn an_abandoned_topic_is_a_warning_while_it_has_readers_and_no_writer() {
        let abandoned = ["read", "taken_over", "unread"].map(str::to_owned).into();
        let parts = vec![
            Part { abandoned, ..part(Kind::Connector, "poll", "", "new read taken_over unread") },
            part(Kind::Connector, "successor", "", "taken_over"),
            part(Kind::View, "totals", "read taken_over", "totals"),
            part(Kind::Connector, "archive", "totals", ""),
        ];
        let mut report = Report { findings: Vec::new(), parts };
        report.find_abandoned_topics();
        report.put_causes_first();
        let [finding] = &report.findings[..] else { panic!("{report:?}") };
        assert!(finding.cause.ends_with("no longer writes to read"), "{finding:?}");
        assert_eq!(names(&finding.stale), "totals archive");
    }

    #[test]
    fn a_cause_comes_first_and_lists_what_is_stale() {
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
        let line = |finding: &Finding| format!("{}: {}", finding.subject.name, names(&finding.stale));
        let lines = Vec::from_iter(report.findings.iter().map(line));
        assert_eq!(lines, ["capture: totals archive", "totals: archive", "archive: ", "other: "]);
    }
}

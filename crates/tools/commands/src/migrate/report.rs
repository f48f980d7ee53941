//! The result of the check, as it is printed.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde::Serialize;

use crate::output::{printable, table};

/// The most brokers or topics that the text output names for one finding. The JSON output has all.
const SUBJECTS_SHOWN: usize = 8;

#[derive(Serialize)]
pub(super) struct Report {
    pub(super) cluster_id: String,
    pub(super) brokers: Vec<BrokerRow>,
    pub(super) features: BTreeMap<String, i16>,
    pub(super) blockers: Findings,
    pub(super) differences: Findings,
    pub(super) unseen: Findings,
    pub(super) method: Method,
    pub(super) advice: &'static str,
}

#[derive(Serialize)]
pub(super) struct BrokerRow {
    pub(super) id: i32,
    pub(super) address: String,
    pub(super) version: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Method {
    RollingReplacement,
    Mirroring,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Code {
    Zookeeper,
    Version,
    FeatureLevel,
    TieredStorage,
    Setting,
    Unreplicated,
    MinInSync,
    OutOfSync,
    BrokerDown,
    Quorum,
    Metrics,
    Broker,
    Topic,
    Clients,
}

/// What a finding is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Subject {
    Node(i32),
    File(String),
    Topic(String),
}

#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) code: Code,
    pub(super) message: String,
    /// The nodes, files or topics concerned. The list is empty if the finding concerns the whole cluster.
    pub(super) subjects: Vec<Subject>,
}

/// Findings in the order in which they were made. Findings with the same code and message are merged.
#[derive(Debug, Default, Serialize)]
pub(super) struct Findings(pub(super) Vec<Finding>);

impl Findings {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, code: Code, subject: Option<Subject>, message: impl Into<String>) {
        let message = base::text::without_logins(message.into());
        match self.0.iter_mut().find(|known| known.code == code && known.message == message) {
            Some(known) if known.subjects.last() == subject.as_ref() => {}
            Some(known) => known.subjects.extend(subject),
            None => self.0.push(Finding { code, message, subjects: Vec::from_iter(subject) }),
        }
    }

    fn write_section(&self, title: &str, text: &mut String) {
        if self.is_empty() {
            return;
        }
        let _ = writeln!(text, "\n{title}:");
        for finding in &self.0 {
            let _ = writeln!(text, "- {}", printable(&finding.line(), false));
        }
    }
}

impl Finding {
    fn line(&self) -> String {
        if self.subjects.is_empty() {
            return self.message.clone();
        }
        let shown: Vec<String> = self.subjects.iter().take(SUBJECTS_SHOWN).map(Subject::name).collect();
        let more = match self.subjects.len() - shown.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        format!("{} ({}{more})", self.message, shown.join(", "))
    }
}

impl Subject {
    fn name(&self) -> String {
        match self {
            Self::Node(id) => format!("node {id}"),
            Self::File(name) | Self::Topic(name) => name.clone(),
        }
    }
}

impl Report {
    pub(super) fn text(&self) -> String {
        let mut text = format!("Cluster {}\n", printable(&self.cluster_id, false));
        text += &table(&self.brokers, "id address version");
        let levels: Vec<String> =
            self.features.iter().map(|(name, level)| format!("{name}={level}")).collect();
        if !levels.is_empty() {
            let _ = writeln!(text, "Features: {}", printable(&levels.join(", "), false));
        }
        self.blockers.write_section("Blockers", &mut text);
        self.differences.write_section("What will differ", &mut text);
        self.unseen.write_section("What this check could not see", &mut text);
        let _ = writeln!(text, "\n{}", self.advice);
        text
    }
}

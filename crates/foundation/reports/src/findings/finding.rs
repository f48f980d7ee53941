//! One problem or warning, and a record of when each finding began.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::findings::code::{Code, Severity};

/// The length to which a cause is cut, because a cause may quote a record or a response of any size.
const CAUSE_BYTES_MAX: usize = 2000;

/// What kind of thing a finding is about. The variants are ordered so that causes sort before their effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Kind {
    /// The cluster as a whole, whose subject has no name.
    Cluster,
    /// A broker, by its id.
    Broker,
    /// A controller, by its id.
    Controller,
    /// A cluster mirror.
    Mirror,
    /// The registry, Connect, SQL, the proxy or the console.
    Service,
    /// A connector.
    Connector,
    /// A persistent query.
    Query,
    /// A materialized view.
    View,
    /// A transaction, by its transactional id.
    Transaction,
    /// A group.
    Group,
    /// Several groups.
    Groups,
}

impl Kind {
    /// Returns the word that users see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Broker => "broker",
            Self::Controller => "controller",
            Self::Mirror => "mirror",
            Self::Service => "service",
            Self::Connector => "connector",
            Self::Query => "query",
            Self::View => "view",
            Self::Transaction => "transaction",
            Self::Group => "group",
            Self::Groups => "groups",
        }
    }
}

/// What a finding is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Subject {
    /// What kind of thing the subject is.
    pub kind: Kind,
    /// The subject's name or id.
    pub name: String,
}

impl Subject {
    /// Creates a subject.
    pub fn new(kind: Kind, name: impl fmt::Display) -> Self {
        Self { kind, name: name.to_string() }
    }

    /// Returns the cluster as a whole.
    pub fn cluster() -> Self {
        Self::new(Kind::Cluster, "")
    }

    /// Returns the name as one word of a shell command, or of a statement for a query or view.
    pub fn quoted_name(&self) -> String {
        let name = &self.name;
        let has_only = |is_plain: fn(u8) -> bool| !name.is_empty() && name.bytes().all(is_plain);
        match self.kind {
            // A view's name is already an SQL identifier.
            Kind::View => name.clone(),
            Kind::Query if has_only(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_')) => name.clone(),
            Kind::Query => format!("\"{}\"", name.replace('"', "\"\"")),
            _ if has_only(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) => name.clone(),
            _ => format!("'{}'", name.replace('\'', r"'\''")),
        }
    }
}

/// Formats the subject for a sentence, such as `connector orders`.
impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::Cluster => f.write_str("the cluster"),
            Kind::Groups => f.write_str(&self.name),
            kind => write!(f, "{} {}", kind.name(), self.name),
        }
    }
}

/// A problem or a warning. A finding ends when its cause ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Finding {
    /// What the finding is about.
    pub subject: Subject,
    /// The kind of the finding.
    pub code: Code,
    /// The severity, which is that of `code`.
    pub severity: Severity,
    /// When the finding began, if that is known.
    pub since_ms: Option<i64>,
    /// The cause, on one line.
    pub cause: String,
    /// What the operator can do.
    pub remedy: String,
    /// When the subject retries without the operator's help.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_at_ms: Option<i64>,
    /// The topics that the finding concerns, if the subject still writes its other topics as it should.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<String>,
    /// The subjects that get no new data because of this finding.
    #[serde(default)]
    pub stale: Vec<Subject>,
}

impl Finding {
    /// Creates a finding with the usual remedy of its code.
    pub fn new(subject: Subject, code: Code, cause: impl fmt::Display) -> Self {
        let cause = cause.to_string();
        let cause = cause[..cause.floor_char_boundary(CAUSE_BYTES_MAX)].trim().replace(char::is_control, " ");
        Self {
            remedy: code.remedy().replace("NAME", &subject.quoted_name()),
            subject,
            code,
            severity: code.severity(),
            since_ms: None,
            cause,
            retry_at_ms: None,
            topics: Vec::new(),
            stale: Vec::new(),
        }
    }

    /// Sets when the finding began.
    pub fn since(self, since_ms: i64) -> Self {
        Self { since_ms: Some(since_ms), ..self }
    }

    /// Replaces the remedy.
    pub fn with_remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: remedy.into(), ..self }
    }

    /// Returns whether the finding is a problem rather than a warning.
    pub fn is_problem(&self) -> bool {
        self.severity == Severity::Problem
    }

    /// Returns whether the finding began at least `duration_ms` ago.
    pub fn has_lasted(&self, duration_ms: i64, now_ms: i64) -> bool {
        self.since_ms.is_some_and(|since_ms| now_ms - since_ms >= duration_ms)
    }

    /// Returns whether this is a problem of the brokers, the controllers or the copying of a mirror. Only those
    /// problems make plain `ottla status` fail, and rolling restarts wait for that command to succeed.
    pub fn makes_cluster_unhealthy(&self) -> bool {
        let is_of_nodes = matches!(self.subject.kind, Kind::Cluster | Kind::Broker | Kind::Controller);
        self.is_problem() && (is_of_nodes || self.code == Code::MirrorFailing)
    }

    /// Returns the cause as a sentence. The subject is put in front, unless the cause already begins with it or the
    /// subject is the cluster.
    pub fn sentence(&self) -> String {
        let subject = self.subject.to_string();
        if self.subject.kind == Kind::Cluster || self.cause.starts_with(&format!("{subject} ")) {
            return self.cause.clone();
        }
        format!("{subject}: {}", self.cause)
    }

    /// Returns the labels of [`crate::findings::METRIC`]. The cause is not a label, because it can quote records.
    pub fn labels(&self) -> [(&'static str, &str); 4] {
        [
            ("kind", self.subject.kind.name()),
            ("name", &self.subject.name),
            ("code", self.code.name()),
            ("severity", self.severity.name()),
        ]
    }
}

/// Remembers when findings were first seen, for checks that only know the present.
#[derive(Debug, Default)]
pub struct Onsets(BTreeMap<(Subject, Code), i64>);

impl Onsets {
    /// Sets `since_ms` of each finding that has none, to the time when the finding was first passed here. `findings`
    /// must be all current findings, because a finding that is missing counts as ended and is forgotten.
    pub fn date<'a>(&mut self, findings: impl IntoIterator<Item = &'a mut Finding>, now_ms: i64) {
        let known = std::mem::take(&mut self.0);
        for finding in findings.into_iter().filter(|finding| finding.since_ms.is_none()) {
            let key = (finding.subject.clone(), finding.code);
            let since_ms = known.get(&key).copied().unwrap_or(now_ms);
            finding.since_ms = Some(since_ms);
            self.0.insert(key, since_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_that_returns_begins_again() {
        let mut onsets = Onsets::default();
        let mut check = |is_present: bool, now_ms| {
            let mut finding = is_present.then(|| Finding::new(Subject::cluster(), Code::Backup, now_ms));
            onsets.date(&mut finding, now_ms);
            finding.and_then(|finding| finding.since_ms)
        };
        let times = [check(true, 1), check(true, 2), check(false, 3), check(true, 4)];
        assert_eq!(times, [Some(1), Some(1), None, Some(4)]);
    }

    #[test]
    fn a_name_stays_text_in_a_remedy() {
        for (kind, code, name, expected) in [
            (Kind::Connector, Code::ConnectorFailed, "it's; $(x)", r"restart 'it'\''s; $(x)'`"),
            (Kind::Group, Code::GroupStalled, "a b", "reset 'a b'`"),
            (Kind::Query, Code::QueryFailed, "CSAS_A_1", "`PAUSE CSAS_A_1;"),
            (Kind::Query, Code::QueryFailed, r#"A"; DROP"#, r#"`PAUSE "A""; DROP";"#),
            (Kind::View, Code::ViewStopped, r#""a; b""#, r#"VIEW "a; b" RESUME;"#),
        ] {
            let remedy = Finding::new(Subject::new(kind, name), code, "").remedy;
            assert!(remedy.contains(expected), "{remedy}");
        }
    }

    #[test]
    fn a_cause_is_one_bounded_line() {
        let cause = format!("a\n\u{1b}{}", "ü".repeat(5000));
        let finding = Finding::new(Subject::new(Kind::Connector, "out"), Code::ConnectorFailed, cause);
        assert!(
            finding.sentence().starts_with("connector out: a  ü") && finding.cause.len() <= CAUSE_BYTES_MAX
        );
        assert!(finding.remedy.contains("`ottla connector restart out`"));
    }
}

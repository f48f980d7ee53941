//! A view as the command topic stores it. The names of the fields and variants are part of that format.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use standard_sql::Name;
use standard_sql::views::{Plan, TypedColumn};

use super::StoredSource;
use crate::ksql::catalog::Source;
use crate::ksql::engine::Owner;
use crate::syntax::statement::Kind;

/// The id of a view, which stays the same through RENAME and OR REPLACE. The id is random, because a transaction needs
/// it before it has an offset in the command topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ViewId(pub(crate) u64);

impl fmt::Display for ViewId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct View {
    pub(crate) id: ViewId,
    pub(crate) name: Name,
    /// The text of the view's SELECT.
    pub(crate) sql: String,
    /// The time zone of the session that created the view, unless that was UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) time_zone: Option<String>,
    pub(crate) columns: Vec<TypedColumn>,
    pub(crate) owner: Option<Owner>,
    pub(crate) comment: Option<String>,
    pub(crate) column_comments: BTreeMap<String, String>,
    /// What the view reads. A materialized view has no plain view here, because its plan contains a copy of that
    /// view's query.
    pub(crate) inputs: Vec<Input>,
    pub(crate) body: Body,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Input {
    Source(Box<StoredSource>),
    /// A view, with the number of columns that it had when its reader was created. OR REPLACE can add more.
    View {
        id: ViewId,
        columns: usize,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Body {
    /// A plain view, with the name that its text has for each input.
    Plain(Vec<Name>),
    Materialized(Materialized),
    /// A table of standard SQL, which is read like a materialized view and written by statements.
    Table(Table),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Table {
    pub(crate) topic: String,
    /// `None` until the table's topic has been created.
    pub(crate) topic_id: Option<String>,
    /// The columns of the primary key. Without a key, rows are only appended.
    pub(crate) key: Option<Vec<usize>>,
    /// The rule of each column.
    pub(crate) rules: Vec<ColumnRule>,
}

/// How a statement's value becomes that of a table's column.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ColumnRule {
    /// The types that the value is cast to, in turn.
    pub(crate) casts: Vec<String>,
    /// The SQL text of the DEFAULT expression.
    pub(crate) default: Option<String>,
    pub(crate) is_required: bool,
    /// The longest allowed text, in characters. This is checked separately, because a cast would cut a longer text.
    pub(crate) length_max: Option<usize>,
}

impl ColumnRule {
    /// Returns the SQL that converts an expression, or else the default.
    pub(crate) fn cast(&self, expression: Option<&str>) -> String {
        let value = expression.or(self.default.as_deref()).unwrap_or("NULL");
        self.casts.iter().fold(value.to_owned(), |value, kind| format!("CAST({value} AS {kind})"))
    }
}

fn legal_topic(name: &str) -> String {
    name.replace(|letter: char| !letter.is_ascii_alphanumeric() && !"._-".contains(letter), "_")
}

impl Table {
    /// The topic of a table of this name.
    pub(crate) fn default_topic(name: &Name) -> String {
        legal_topic(&if name.is_public() {
            name.name.clone()
        } else {
            format!("{}.{}", name.schema, name.name)
        })
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Materialized {
    pub(crate) plan: Plan,
    pub(crate) topic: String,
    /// `None` until the view's topics have been created.
    pub(crate) topic_ids: Option<TopicIds>,
    /// The names and queries of the plain views that were copied into the plan.
    pub(crate) copied: Vec<(Name, String)>,
    /// Whether the view can be read while rows have errors.
    pub(crate) skips_errors: bool,
    /// How often RESUME has accepted a gap in the view's input, or OR REPLACE has started the view again.
    pub(crate) resumes: u32,
    /// How often OR REPLACE has given the view another query.
    #[serde(default)]
    pub(crate) replacements: u32,
    /// Whether the view's records have a [`TypeHeader`](super::TypeHeader). A view that 1.1 created has none, so that
    /// its sinks keep the types that they have inferred.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) writes_types: bool,
    /// How many offsets of each input topic had been deleted when the view got its query, if any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) deleted_offsets: BTreeMap<String, i64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct TopicIds {
    pub(crate) output: String,
    pub(crate) changelog: String,
}

impl View {
    /// The topic of a materialized view of this name, unless it names another.
    pub(crate) fn default_topic(name: &Name) -> String {
        legal_topic(&format!("view.{}.{}", name.schema, name.name))
    }

    /// The topic whose ACLs decide who may change the view. For a plain view, no topic of this name exists.
    pub(crate) fn topic(&self) -> String {
        self.own_topic().map_or_else(|| Self::default_topic(&self.name), str::to_owned)
    }

    /// The topic that holds the rows of a table or a materialized view.
    pub(crate) fn own_topic(&self) -> Option<&str> {
        match &self.body {
            Body::Plain(_) => None,
            Body::Materialized(Materialized { topic, .. }) | Body::Table(Table { topic, .. }) => Some(topic),
        }
    }

    /// The id of [`Self::own_topic`], once that has been created.
    pub(crate) fn topic_id(&self) -> Option<&str> {
        match &self.body {
            Body::Plain(_) => None,
            Body::Materialized(body) => body.topic_ids.as_ref().map(|ids| &*ids.output),
            Body::Table(table) => table.topic_id.as_deref(),
        }
    }

    /// The columns that form the record keys of [`Self::own_topic`].
    pub(crate) fn key(&self) -> Option<&[usize]> {
        match &self.body {
            Body::Plain(_) => None,
            Body::Materialized(body) => body.plan.key.as_deref(),
            Body::Table(table) => table.key.as_deref(),
        }
    }

    pub(crate) fn only_appends(&self) -> bool {
        match &self.body {
            Body::Plain(_) => false,
            Body::Materialized(body) => body.plan.only_appends(),
            Body::Table(table) => table.key.is_none(),
        }
    }

    pub(crate) fn table(&self) -> Option<&Table> {
        if let Body::Table(table) = &self.body { Some(table) } else { None }
    }

    pub(crate) fn materialized(&self) -> Option<&Materialized> {
        if let Body::Materialized(body) = &self.body { Some(body) } else { None }
    }

    pub(crate) fn input_views(&self) -> impl Iterator<Item = ViewId> {
        self.inputs
            .iter()
            .filter_map(|input| if let Input::View { id, .. } = input { Some(*id) } else { None })
    }

    pub(crate) fn input_sources(&self) -> impl Iterator<Item = &StoredSource> {
        self.inputs
            .iter()
            .filter_map(|input| if let Input::Source(source) = input { Some(&**source) } else { None })
    }

    /// Returns the topic of a materialized view or a table as a source, for scans and table shards. The source's id is
    /// negative, so that it differs from the ids that statements give.
    pub(crate) fn as_source(&self) -> Option<Source> {
        Some(Source {
            id: self.id.0 as i64 | i64::MIN,
            kind: if self.only_appends() { Kind::Stream } else { Kind::Table },
            ..Source::raw(self.own_topic()?)
        })
    }
}

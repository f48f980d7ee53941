//! A view as the command topic stores it. The names of the fields and variants are part of that format.

use std::collections::BTreeMap;
use std::fmt;

use analytics::Name;
use analytics::views::{Plan, TypedColumn};
use serde::{Deserialize, Serialize};

use super::StoredSource;
use crate::catalog::Source;
use crate::engine::Owner;
use crate::syntax::statement::Kind;

/// Stays the same through RENAME and OR REPLACE. It is random, because a transaction needs it before it has an offset.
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
    /// Its SELECT.
    pub(crate) sql: String,
    /// That of its creator, unless it was UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) time_zone: Option<String>,
    pub(crate) columns: Vec<TypedColumn>,
    pub(crate) owner: Option<Owner>,
    pub(crate) comment: Option<String>,
    pub(crate) column_comments: BTreeMap<String, String>,
    /// What it reads. A materialized view reads no plain one: it has a copy in its plan.
    pub(crate) inputs: Vec<Input>,
    pub(crate) body: Body,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Input {
    Source(Box<StoredSource>),
    /// With the number of columns that it had. OR REPLACE can add more.
    View {
        id: ViewId,
        columns: usize,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Body {
    /// With the name that its text has for each input.
    Plain(Vec<Name>),
    Materialized(Materialized),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Materialized {
    pub(crate) plan: Plan,
    pub(crate) topic: String,
    /// `None` until its topics have been created.
    pub(crate) topic_ids: Option<TopicIds>,
    /// The names and queries of the plain views in its plan.
    pub(crate) copied: Vec<(Name, String)>,
    /// Whether it can be read while rows have errors.
    pub(crate) skips_errors: bool,
    /// How often RESUME has accepted a gap in its input.
    pub(crate) resumes: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct TopicIds {
    pub(crate) output: String,
    pub(crate) changelog: String,
}

impl View {
    /// The topic of a materialized view of this name, unless it names another.
    pub(crate) fn default_topic(name: &Name) -> String {
        let topic = format!("view.{}.{}", name.schema, name.name);
        topic.replace(|letter: char| !letter.is_ascii_alphanumeric() && !"._-".contains(letter), "_")
    }

    /// The topic whose ACLs decide who may change it. That of a plain view does not exist.
    pub(crate) fn topic(&self) -> String {
        self.materialized().map_or_else(|| Self::default_topic(&self.name), |body| body.topic.clone())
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

    /// The topic of a materialized view, for scans and table shards. Its id is negative, unlike those of statements.
    pub(crate) fn as_source(&self) -> Option<Source> {
        let body = self.materialized()?;
        Some(Source {
            id: self.id.0 as i64 | i64::MIN,
            kind: if body.plan.only_appends() { Kind::Stream } else { Kind::Table },
            ..Source::raw(&body.topic)
        })
    }
}

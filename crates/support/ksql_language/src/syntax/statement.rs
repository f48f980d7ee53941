//! The syntax tree of statements.

use super::expression::{At, Expression, SortKey};
use crate::data::types::{Field, SqlType};

/// Whether a source is a stream or a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Stream,
    Table,
}

impl Kind {
    pub fn word(self) -> &'static str {
        match self {
            Self::Stream => "stream",
            Self::Table => "table",
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Constraint {
    None,
    Key,
    PrimaryKey,
    /// The column holds all headers of the record.
    Headers,
    /// The column holds the last header with this name.
    Header(String),
}

/// The definition of a column in CREATE or ALTER.
#[derive(Clone, Debug, PartialEq)]
pub struct Element {
    pub name: String,
    pub kind: SqlType,
    pub constraint: Constraint,
    pub at: At,
}

/// A value of a WITH clause or of SET.
#[derive(Clone, Debug, PartialEq)]
pub enum Setting {
    Text(String),
    Number(i64),
    Boolean(bool),
}

impl std::fmt::Display for Setting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Number(number) => write!(f, "{number}"),
            Self::Boolean(truth) => write!(f, "{truth}"),
        }
    }
}

/// `WITH (NAME = value, …)`, names in capitals.
pub type Settings = Vec<(String, Setting)>;

#[derive(Clone, Debug, PartialEq)]
pub enum SelectItem {
    /// `*` or `source.*`
    All {
        source: Option<String>,
        at: At,
    },
    /// `struct->*`
    AllFields {
        value: Expression,
    },
    One {
        value: Expression,
        alias: Option<String>,
        at: At,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinKind {
    Inner,
    Left,
    Right,
    Full,
}

/// `WITHIN 5 MINUTES GRACE PERIOD 1 HOUR`, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Within {
    pub before: i64,
    pub after: i64,
    pub grace: Option<i64>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Join {
    pub kind: JoinKind,
    pub right: Relation,
    pub within: Option<Within>,
    pub on: Expression,
}

/// An aliased relation in a FROM or JOIN clause.
#[derive(Clone, Debug, PartialEq)]
pub struct Relation {
    pub from: From,
    pub alias: Option<String>,
    pub at: At,
}

#[derive(Clone, Debug, PartialEq)]
pub enum From {
    Source(String),
    Query(Box<Query>),
    /// A table of `information_schema`.
    Catalog(String),
    /// There is no FROM clause: one row without columns.
    Nothing,
}

/// The kind of a window, with its durations in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WindowKind {
    Tumbling { size: i64 },
    Hopping { size: i64, advance: i64 },
    Session { gap: i64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WindowClause {
    pub kind: WindowKind,
    pub retention: Option<i64>,
    pub grace: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Emit {
    Changes,
    Final,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Query {
    /// The common table expressions: `WITH name AS (query), …`.
    pub named: Vec<(String, Query)>,
    pub is_distinct: bool,
    pub select: Vec<SelectItem>,
    pub from: Relation,
    pub joins: Vec<Join>,
    pub window: Option<WindowClause>,
    pub filter: Option<Expression>,
    pub group_by: Option<Vec<Expression>>,
    pub partition_by: Option<Vec<Expression>>,
    pub having: Option<Expression>,
    pub order_by: Vec<SortKey>,
    pub emit: Option<Emit>,
    pub limit: Option<i64>,
    pub offset: Option<i64>,
}

impl Query {
    /// Returns the relations of the FROM clause and of its joins.
    pub fn relations(&self) -> impl Iterator<Item = &Relation> {
        std::iter::once(&self.from).chain(self.joins.iter().map(|join| &join.right))
    }

    /// The names that this query and its subqueries select from, except those of WITH clauses in scope.
    pub fn sources(&self) -> Vec<&str> {
        let mut found = Vec::new();
        self.collect_sources(&mut Vec::new(), &mut found);
        found
    }

    fn collect_sources<'a>(&'a self, named: &mut Vec<&'a str>, found: &mut Vec<&'a str>) {
        let outer = named.len();
        for (name, query) in &self.named {
            query.collect_sources(named, found);
            named.push(name);
        }
        for relation in self.relations() {
            match &relation.from {
                From::Source(name) if !named.contains(&name.as_str()) => found.push(name),
                From::Query(query) => query.collect_sources(named, found),
                _ => {}
            }
        }
        named.truncate(outer);
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct CreateFunction {
    pub name: String,
    pub or_replace: bool,
    pub parameters: Vec<Field>,
    pub result: SqlType,
    pub body: Expression,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Create {
    pub kind: Kind,
    pub name: String,
    pub or_replace: bool,
    pub if_not_exists: bool,
    /// Whether the statement has the word SOURCE, which makes the stream or table read-only.
    pub is_source: bool,
    pub elements: Vec<Element>,
    pub settings: Settings,
    pub query: Option<Query>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Show {
    Properties,
    Topics { all: bool, extended: bool },
    Streams { extended: bool },
    Tables { extended: bool },
    Queries { extended: bool },
    Functions,
    Connectors(Option<&'static str>),
    ConnectorPlugins,
    Types,
    Variables,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Assert {
    Topic { topic: String, settings: Settings },
    Schema { subject: Option<String>, id: Option<i64> },
}

#[derive(Clone, Debug, PartialEq)]
pub enum Statement {
    Create(Create),
    CreateType { name: String, if_not_exists: bool, kind: SqlType },
    CreateFunction(CreateFunction),
    DropFunction { name: String, if_exists: bool },
    Drop { kind: Kind, name: String, if_exists: bool, delete_topic: bool },
    DropType { name: String, if_exists: bool },
    Alter { kind: Kind, name: String, added: Vec<Element> },
    InsertSelect { target: String, settings: Settings, query: Query },
    InsertValues { target: String, columns: Vec<String>, values: Vec<Expression> },
    Select(Query),
    Show(Show),
    Describe { name: String, extended: bool },
    DescribeAll { kind: Kind, extended: bool },
    DescribeFunction(String),
    DescribeConnector(String),
    ExplainQuery(String),
    Explain(Box<Statement>),
    Print { topic: String, from_beginning: bool, interval: i64, limit: Option<i64> },
    Terminate(Option<String>),
    Pause(Option<String>),
    Resume(Option<String>),
    Set { name: String, value: String },
    Unset(String),
    AlterSystem { name: String, value: String },
    AlterQuery { id: String, owner: String },
    Define { name: String, value: String },
    Undefine(String),
    RunScript(String),
    CreateConnector { is_source: bool, name: String, if_not_exists: bool, settings: Settings },
    DropConnector { name: String, if_exists: bool },
    Assert { what: Assert, exists: bool, timeout: Option<i64> },
}

impl WindowClause {
    /// Returns the RETENTION, raised so that it covers the window and its GRACE PERIOD.
    pub fn retention(&self) -> Option<i64> {
        let (WindowKind::Tumbling { size }
        | WindowKind::Hopping { size, .. }
        | WindowKind::Session { gap: size }) = self.kind;
        Some(self.retention?.max(size.saturating_add(self.grace.unwrap_or(0))))
    }
}

//! Describes statements for the audit log: their kind and resources, without values or settings, which may be secret.

use std::collections::BTreeSet;

use crate::ksql::engine::Engine;
use crate::server::owners;
use crate::syntax::statement::Statement;

/// The most bytes of a name that the audit log shows. Longer names are truncated.
const NAME_MAX: usize = 249;

/// A statement that may change something.
pub(crate) struct Change {
    action: String,
    topics: BTreeSet<String>,
    queries: BTreeSet<String>,
}

fn quoted(name: &str) -> String {
    format!("{:?}", &name[..name.floor_char_boundary(NAME_MAX)])
}

impl Change {
    /// Returns `None` for a statement that only reads. `engine` is the state before the statement.
    pub(crate) fn of(statement: &Statement, engine: &Engine) -> Option<Self> {
        let source = |verb: &str, kind: crate::syntax::statement::Kind, name: &str| {
            format!("{verb} {} {}", kind.word().to_uppercase(), quoted(name))
        };
        let query = |verb: &str, id: &Option<String>| {
            format!("{verb} {}", id.as_deref().map_or_else(|| "ALL".to_owned(), quoted))
        };

        let action = match statement {
            Statement::Create(create) => source(
                if create.or_replace { "CREATE OR REPLACE" } else { "CREATE" },
                create.kind,
                &create.name,
            ),
            Statement::Drop { kind, name, delete_topic, .. } => {
                source("DROP", *kind, name) + if *delete_topic { " DELETE TOPIC" } else { "" }
            }
            Statement::Alter { kind, name, .. } => source("ALTER", *kind, name),
            Statement::InsertSelect { target, .. } => format!("INSERT INTO {} SELECT", quoted(target)),
            Statement::InsertValues { target, .. } => format!("INSERT INTO {} VALUES", quoted(target)),
            Statement::Terminate(id) => query("TERMINATE", id),
            Statement::Pause(id) => query("PAUSE", id),
            Statement::Resume(id) => query("RESUME", id),
            Statement::AlterQuery { id, owner } => {
                format!("ALTER QUERY {} OWNER TO {}", quoted(id), quoted(owner))
            }
            Statement::AlterSystem { name, .. } => format!("ALTER SYSTEM {}", quoted(name)),
            Statement::CreateType { name, .. } => format!("CREATE TYPE {}", quoted(name)),
            Statement::DropType { name, .. } => format!("DROP TYPE {}", quoted(name)),
            Statement::CreateFunction(create) => format!("CREATE FUNCTION {}", quoted(&create.name)),
            Statement::DropFunction { name, .. } => format!("DROP FUNCTION {}", quoted(name)),
            Statement::CreateConnector { name, .. } => format!("CREATE CONNECTOR {}", quoted(name)),
            Statement::DropConnector { name, .. } => format!("DROP CONNECTOR {}", quoted(name)),
            _ => return None,
        };

        let mut change = Self { action, topics: BTreeSet::new(), queries: BTreeSet::new() };
        change.add_resources(statement, engine, None);
        Some(change)
    }

    /// Adds the topics and queries that the statement refers to in `engine`. `started` is the id of the query that the
    /// statement has started.
    pub(crate) fn add_resources(&mut self, statement: &Statement, engine: &Engine, started: Option<&str>) {
        let (name, id) = match statement {
            Statement::Create(create) => (Some(&create.name), started),
            Statement::InsertSelect { target, .. } => (Some(target), started),
            Statement::Drop { name, .. }
            | Statement::Alter { name, .. }
            | Statement::InsertValues { target: name, .. } => (Some(name), None),
            Statement::Terminate(id) | Statement::Pause(id) | Statement::Resume(id) => (None, id.as_deref()),
            Statement::AlterQuery { id, .. } => (None, Some(id.as_str())),
            _ => return,
        };

        self.topics.extend(
            name.and_then(|name| engine.catalog.sources.get(name)).map(|source| source.topic.clone()),
        );

        let affected = engine.queries.values().filter(|query| match statement {
            Statement::Terminate(None) | Statement::Pause(None) | Statement::Resume(None) => true,
            Statement::Drop { name, .. } => query.sink.name == *name,
            _ => id == Some(&query.id),
        });
        for query in affected {
            self.queries.insert(query.id.clone());
            self.topics.extend(owners::needs(query).map(|(_, topic)| topic.to_owned()));
        }
    }
}

impl std::fmt::Display for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.action)?;
        for (label, names) in [("topics", &self.topics), ("queries", &self.queries)] {
            if !names.is_empty() {
                write!(
                    f,
                    "; {label} {}",
                    names.iter().map(|name| quoted(name)).collect::<Vec<_>>().join(", ")
                )?;
            }
        }
        Ok(())
    }
}

//! `ksql.queries.file`: the server executes a file at its start, and refuses all other changes.
//!
//! The statements go through the command topic like any others, so editing the file does not renumber its queries.

use crate::error::{Error, Result};
use crate::ksql::engine::Engine;
use crate::server::Server;
use crate::server::session::Session;
use crate::syntax::statement::{Create, Emit, Statement};

pub(crate) const PROPERTY: &str = "ksql.queries.file";

/// Adds EMIT CHANGES, the default of a persistent query, so that statements compare equal with and without it.
fn with_emit(mut statement: Statement) -> Statement {
    match &mut statement {
        Statement::InsertSelect { query, .. } | Statement::Create(Create { query: Some(query), .. }) => {
            query.emit.get_or_insert(Emit::Changes);
        }
        _ => {}
    }
    statement
}

fn parse(sql: &str, engine: &Engine) -> Option<Statement> {
    Some(with_emit(engine.prepare(sql).ok()?.pop()?.0))
}

/// Whether an equal statement, however it is laid out, is in effect.
pub(crate) fn is_in_effect(statement: &Statement, engine: &Engine) -> bool {
    let wanted = Some(with_emit(statement.clone()));
    let is_same = |sql: &str| parse(sql, engine) == wanted;
    let catalog = &engine.catalog;
    match statement {
        Statement::Create(create) => {
            catalog.sources.get(&create.name).is_some_and(|source| is_same(&source.sql))
        }
        Statement::InsertSelect { .. } => engine.queries.values().any(|query| is_same(&query.sql)),
        Statement::CreateType { name, kind, .. } => {
            catalog.types.get(name).is_some_and(|own| catalog.resolve(kind).is_ok_and(|kind| kind == *own))
        }
        Statement::CreateFunction(create) => catalog
            .functions
            .get(&create.name)
            .and_then(|function| function.sql.as_deref())
            .is_some_and(is_same),
        _ => false,
    }
}

impl Server {
    pub(crate) fn queries_file(&self) -> Option<&str> {
        self.0.properties.get(PROPERTY).filter(|file| !file.is_empty())
    }

    /// Executes the statements of the queries file that are not yet in effect, and warns of running queries that the
    /// file lacks.
    pub(crate) async fn run_queries_file(&self) -> Result<()> {
        let Some(file) = self.queries_file() else { return Ok(()) };
        let failed = |message: String| Error::statement(format!("{PROPERTY} {file}: {message}"));
        let bytes = std::fs::read(file).map_err(|error| failed(error.to_string()))?;
        let text = base::text::decode(&bytes).map_err(|error| failed(error.to_string()))?;
        let pieces = crate::syntax::parser::split(&text).map_err(|error| failed(error.explain(&text)))?;

        // INSERT statements are deferred, because they are checked against the queries that the whole file leaves out.
        // `is_startup` marks the server's own session, whose changes are accepted although those of clients are
        // refused.
        let mut session = Session { is_startup: true, ..Session::default() };
        let mut listed = Vec::new();
        let mut inserts = Vec::new();
        for piece in pieces {
            let (line, _) = crate::error::place(&text, piece.start);
            let failed = move |error: Error| failed(format!("the statement in line {line}: {error}"));
            let Some((statement, sql)) = self.engine(&session).prepare(&text[piece]).map_err(failed)?.pop()
            else {
                continue;
            };
            if !is_allowed(&statement) {
                return Err(failed(Error::statement(
                    "the file can only contain CREATE, INSERT INTO … SELECT, SET and DEFINE",
                )));
            }

            listed.push(with_emit(statement.clone()));
            if matches!(statement, Statement::InsertSelect { .. }) {
                inserts.push((statement, sql, session.clone(), failed));
            } else {
                self.execute_once(&statement, &sql, &mut session).await.map_err(failed)?;
            }
        }

        // Find the running queries whose statements are not in the file.
        let engine = self.engine(&session);
        let advice = format!("is not in {file}, and keeps running; start without {PROPERTY} to terminate it");
        let mut unlisted: Vec<_> = engine
            .queries
            .values()
            .filter_map(|query| Some((&query.id, parse(&query.sql, &engine)?)))
            .collect();
        unlisted.retain(|(_, statement)| !listed.contains(statement));

        for (statement, sql, mut session, failed) in inserts {
            // An edited INSERT would run beside its earlier version, and write the same records again.
            let earlier = unlisted.iter().find(|(_, other)| target(other) == target(&statement));
            if let Some((id, _)) = earlier.filter(|_| !is_in_effect(&statement, &engine)) {
                return Err(failed(Error::statement(format!("{id} writes to the same stream. It {advice}"))));
            }
            self.execute_once(&statement, &sql, &mut session).await.map_err(failed)?;
        }

        for (id, _) in &unlisted {
            tracing::warn!("the query {id} {advice}");
        }
        Ok(())
    }

    /// Executes a statement unless it is already in effect.
    async fn execute_once(&self, statement: &Statement, sql: &str, session: &mut Session) -> Result<()> {
        let is_done = || self.read(|state| is_in_effect(statement, &state.engine));
        // Another server may execute the same file at the same time.
        if !is_done()
            && let Err(refused) = self.execute(sql, session).await
            && !is_done()
        {
            return Err(refused.error.into_error());
        }
        Ok(())
    }
}

fn target(statement: &Statement) -> Option<&str> {
    if let Statement::InsertSelect { target, .. } = statement { Some(target) } else { None }
}

fn is_allowed(statement: &Statement) -> bool {
    use Statement::{Create, CreateFunction, CreateType, Define, InsertSelect, Set, Undefine, Unset};
    matches!(
        statement,
        Create(_)
            | CreateType { .. }
            | CreateFunction(_)
            | InsertSelect { .. }
            | Set { .. }
            | Unset(_)
            | Define { .. }
            | Undefine(_)
    )
}

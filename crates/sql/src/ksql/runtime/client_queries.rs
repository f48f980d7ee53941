//! Starts and explains the pull and push queries of clients.

use std::sync::Arc;

use http_server::Operation;

use crate::data::schema::Schema;
use crate::error::{Error, Result};
use crate::ksql::engine::Engine;
use crate::ksql::pull_plan::Plan;
use crate::ksql::stored_plan::Step;
use crate::ksql::streaming_query::Target;
use crate::server::Server;
use crate::server::permissions::Rejection;
use crate::server::results::Results;
use crate::server::session::Session;
use crate::syntax::statement::{Query, Statement};

/// The result of EXPLAIN: what a query would do.
pub(crate) struct Explained {
    pub(crate) schema: Schema,
    pub(crate) outline: Step,
    pub(crate) sources: Vec<String>,
    /// The streaming plan of a push query. `None` for a pull query.
    pub(crate) planned: Option<crate::ksql::streaming_query::Planned>,
}

/// Plans a pull query for the caller of `session`.
pub(crate) fn plan_pull(query: &Query, engine: &Engine, session: &Session) -> Result<(Plan, Schema)> {
    crate::ksql::pull_plan::plan(query, &engine.catalog, &engine.properties, &|source| {
        session.caller.sees_topic(&source.topic)
    })
}

impl Server {
    /// Authorizes a query. Returns the session's engine, with a stream for each topic that the query names directly.
    pub(crate) async fn engine_for(&self, query: &Query, session: &Session) -> Result<Engine, Rejection> {
        let mut engine = self.engine(session);
        self.declare_topics(query.sources(), &mut engine, session).await?;
        crate::server::permissions::authorize_query(query, &engine, session)?;
        Ok(engine)
    }

    /// Whether a statement is a pull query whose names or constructs ksqlDB's dialect does not know. Returns `false`
    /// for a query that is denied, or that fails because of a limit or the state of its tables.
    pub(crate) async fn cannot_plan(&self, statement: &Statement, session: &Session) -> bool {
        let Statement::Select(query) = statement else { return false };
        if query.emit.is_some() {
            return false;
        }
        let Ok(engine) = self.engine_for(query, session).await else {
            return false;
        };

        let tenant = self.0.tenants.of_session(session).await;
        let _turn = tenant.turn().await;
        plan_pull(query, &engine, session).is_err()
    }

    /// Starts a query: a push query if it has EMIT, and a pull query otherwise.
    pub(crate) async fn query(
        &self,
        query: &Query,
        text: &str,
        session: &Session,
    ) -> Result<Results, Rejection> {
        // `engine_for` authorizes the query, and returns a copy of the engine in which the topics that the query names
        // are declared as streams. The tenant holds the quotas and limits of the session's user: a turn limits how
        // many of the user's requests evaluate expressions at once, and a slot how many queries run.
        let engine = self.engine_for(query, session).await?;
        self.check_properties(session)?;
        let tenant = self.0.tenants.of_session(session).await;

        let mut results = if query.emit.is_none() {
            let (plan, schema) = {
                let _turn = tenant.turn().await;
                plan_pull(query, &engine, session)?
            };
            plan.scans()
                .iter()
                .try_for_each(|scan| session.caller.topic(Operation::Read, &scan.source.topic))?;
            self.pull(plan, schema, &engine.properties, tenant).await?
        } else {
            // The first dead letter may create its topic with the server's login, so the caller must be allowed to
            // create it.
            self.check_dead_letter_topic(&session.caller, &engine.properties).await?;
            let slot = tenant.slot().await?;
            // If the client leaves meanwhile, the query must still get far enough to clean up after itself.
            let (server, query) = (self.clone(), query.clone());
            let sql_and_owner = (text.to_owned(), session.user.as_ref().map(|user| user.principal.clone()));
            tokio::spawn(
                async move { server.push(&query, &engine, sql_and_owner, tenant.quotas, slot).await },
            )
            .await
            .map_err(|error| Error::server(error.to_string()))??
        };

        results.limit = query.limit;
        Ok(results)
    }

    /// Plans a query without running it: as a pull query if it has no EMIT, and as a push query otherwise.
    pub(crate) async fn explain(&self, query: &Query, session: &Session) -> Result<Explained, Rejection> {
        let engine = self.engine_for(query, session).await?;
        let sources = query
            .sources()
            .into_iter()
            .map(str::to_owned)
            .collect::<std::collections::BTreeSet<_>>()
            .into_iter()
            .collect();

        // A turn limits how many of the user's requests evaluate expressions at once.
        let tenant = self.0.tenants.of_session(session).await;
        let _turn = tenant.turn().await;

        // The plan never runs, so its target may discard the rows.
        let plan_push = || {
            crate::ksql::streaming_query::plan(
                query,
                &engine.catalog,
                &engine.properties,
                Target::Client(Arc::new(|_| ())),
            )
        };
        let planned = match query.emit.is_none().then(|| plan_pull(query, &engine, session)) {
            Some(Ok((plan, schema))) => {
                return Ok(Explained { schema, outline: plan.outline(), sources, planned: None });
            }
            // As in ksqlDB, a query that needs EMIT can be explained without it.
            Some(Err(error)) => plan_push().map_err(|_| error)?,
            None => plan_push()?,
        };
        Ok(Explained {
            schema: planned.schema.clone(),
            outline: planned.outline.clone(),
            sources,
            planned: Some(planned),
        })
    }
}

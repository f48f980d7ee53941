//! Queries in standard SQL. The crate `standard_sql` plans and runs each on threads of its own, within the limits of a pull query.
//!
//! Invariant: a query gets only the tables that its caller may read, and its catalog lists only those that the caller may describe.

mod captured_table;
mod functions;
mod relations;
mod sources;
mod table;
mod view_table;

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use standard_sql::{Environment, Limits, Parameter, Query, Statement};
use tokio::sync::{mpsc, oneshot};

use crate::data::schema::{Column, Role, Schema};
use crate::error::Result;
use crate::ksql::pull_executor::Stop;
use crate::ksql::runtime::pull_query::{Admission, Cluster, internal_error, spawn_query_thread};
use crate::processing_errors::Problems;
use crate::server::Server;
use crate::server::permissions::Rejection;
use crate::server::results::{Found, Results, WAITING};
use crate::server::session::Session;
use crate::server::standard_request::StandardRequest;
use crate::standard::errors::{from_analytics, to_analytics};
use crate::views::statement::{Create, Noun};
use relations::{Expansion, Needs, References};
pub(crate) use sources::SampledColumns;
use table::Reading;

const SHOW_VIEWS: &str = "SELECT * FROM ottla_views ORDER BY 1, 2";
const SHOW_MATERIALIZED_VIEWS: &str = "SELECT * FROM ottla_views WHERE kind = 'materialized' ORDER BY 1, 2";

/// The planned query of a new view.
pub(crate) struct PlannedView {
    pub(crate) columns: Vec<standard_sql::views::TypedColumn>,
    /// The dataflow plan, if the view is materialized.
    pub(crate) plan: Option<standard_sql::views::Plan>,
    pub(crate) references: References,
    pub(crate) notes: Vec<String>,
}

impl From<standard_sql::Error> for Rejection {
    fn from(error: standard_sql::Error) -> Self {
        Self::Coded(error.code, from_analytics(error))
    }
}

/// A statement that is authorized, and has been admitted to run on a query thread.
struct Admitted {
    statement: Statement,
    environment: Environment,
    admission: Admission,
    needs: Needs,
    problems: Arc<Problems>,
    /// The readers of the statement's tables stop waiting when this receiver is dropped.
    readers: mpsc::Receiver<Result<Found>>,
}

impl Server {
    /// Parses and authorizes a statement, builds everything that it needs to be planned, and waits for its admission.
    async fn admit_standard(
        &self,
        request: StandardRequest<'_>,
        session: &Session,
    ) -> Result<Admitted, Rejection> {
        self.check_properties(session)?;
        let mut engine = self.engine(session);
        let tenant = self.0.tenants.of_session(session).await;

        // The OID 0 says that the client has left the type unspecified.
        let parameter = |(oid, text): &(u32, Option<String>)| match oid {
            0 => Parameter::Unknown,
            _ => Parameter::Typed(*oid, text.clone()),
        };
        let parameters: Vec<_> = request.parameters.iter().map(parameter).collect();
        let sql = match request.sql {
            sql if crate::syntax::standard::lists_materialized_views(sql) => SHOW_MATERIALIZED_VIEWS,
            sql if crate::syntax::standard::lists_views(sql) => SHOW_VIEWS,
            sql => sql,
        };

        // `false`: parsing is not brief, so it must not hold up other requests on this worker.
        let statement = tenant.evaluate(false, || Statement::parse(sql, parameters)).await?;

        // Resolving declares the named topics in `engine`. The catalog lists the sources as they were before that.
        let views = session.views(&engine.views)?;
        let declared = engine.clone();
        let named = self.resolve_tables(statement.tables().collect(), &views, &mut engine, session).await?;

        // The readers of the statement's tables stop waiting when `readers` is dropped.
        let (sender, readers) = mpsc::channel(1);
        let problems = Arc::<Problems>::default();
        let cluster = Cluster::new(self, sender, tenant.quotas.clone());
        let reading =
            Arc::new(Reading { cluster, problems: problems.clone(), properties: engine.properties.clone() });
        let mut expansion = Expansion {
            server: self,
            session,
            tenant: &tenant,
            views: &views,
            reading,
            is_run: request.is_run,
            needs: Needs::default(),
        };

        // `named` maps the names in the statement to their inputs. `tables` are the relations that are scanned for
        // those names, with plain views expanded.
        let tables = expansion.tables(&statement, named.clone()).await?;

        let mut needs = expansion.needs;
        needs.references.named = named;
        needs.described_table = statement.described_table().filter(|_| needs.references.named.is_empty());
        let listings = self.listings(&needs, &views, &declared, session).await?;

        let admission = self.admit(&tenant, &engine.properties).await?;
        let limits = Limits {
            memory: admission.memory,
            value_bytes: engine.properties.row_budget().bytes(),
            spill_bytes: admission.spill_bytes,
            spill_directory: self.0.tables.spill_directory(),
            threads: admission.threads,
            stack_bytes: crate::STACK_BYTES,
            on_thread_start: service_runtime::panics::unwind_on_this_thread,
        };

        let functions = functions::named(needs.functions.iter().map(String::as_str), &engine);
        let listed = listings.iter().map(|listing| &listing.name).filter(|name| !name.is_public());
        let schemas =
            BTreeSet::from_iter(views.schemas.into_keys().chain(listed.map(|name| name.schema.clone())));
        let schemas = Vec::from_iter(schemas);
        let user = session.user.as_ref().map_or(request.user, |user| user.name()).to_owned();
        let environment = Environment {
            tables,
            functions,
            listings,
            schemas,
            user,
            settings: request.settings,
            time_zone: session.time_zone.clone(),
            notes: Default::default(),
            limits,
        };
        Ok(Admitted { statement, environment, admission, needs, problems, readers })
    }

    /// Returns the columns of a query. The first columns are renamed to `names`.
    pub(crate) async fn describe_query(
        &self,
        query: &str,
        names: &[String],
        session: &Session,
    ) -> Result<Vec<standard_sql::views::TypedColumn>, Rejection> {
        let create = Create {
            name: standard_sql::Name::public(""),
            noun: Noun::View,
            or_replace: false,
            if_not_exists: false,
            columns: names.to_vec(),
            options: Default::default(),
            query: query.to_owned(),
            waits: false,
        };
        Ok(self.plan_view(&create, session).await?.columns)
    }

    /// Authorizes and plans the query of a new view. Only a materialized view gets a plan; a plain view gets just its
    /// columns.
    pub(crate) async fn plan_view(
        &self,
        create: &Create,
        session: &Session,
    ) -> Result<PlannedView, Rejection> {
        let Admitted { statement, environment, admission, needs, .. } = self
            .admit_standard(StandardRequest { is_run: false, ..StandardRequest::new(&create.query) }, session)
            .await?;
        let notes = environment.notes.clone();
        let names = create.columns.clone();
        let lateness = create.options.lateness;
        let is_materialized = create.noun == Noun::MaterializedView;

        let (sender, planned) = oneshot::channel();
        spawn_query_thread(move || {
            let planned = if is_materialized {
                standard_sql::views::plan(statement, &environment, &names, lateness)
                    .map(|(columns, plan)| (columns, Some(plan)))
            } else {
                standard_sql::views::describe(statement, &environment, &names).map(|columns| (columns, None))
            };
            drop(admission);
            let _ = sender.send(planned);
        })?;

        let (columns, plan) = planned.await.map_err(|_| internal_error())??;
        Ok(PlannedView {
            columns,
            plan,
            references: needs.references,
            notes: notes.messages(&session.time_zone),
        })
    }

    /// Returns the type that the use of each parameter implies.
    pub(crate) async fn infer_parameters(
        &self,
        request: StandardRequest<'_>,
        session: &Session,
    ) -> Result<Vec<Option<u32>>, Rejection> {
        let count = request.parameters.len();
        let (sender, types) = oneshot::channel();
        let mut admitted = self.admit_standard(request, session).await?;
        spawn_query_thread(move || {
            let types = Query::infer_parameters(&mut admitted.statement, &admitted.environment, count);
            drop(admitted);
            let _ = sender.send(types);
        })?;
        Ok(types.await.map_err(|_| internal_error())?)
    }

    pub(crate) async fn standard_query(
        &self,
        request: StandardRequest<'_>,
        session: &Session,
    ) -> Result<Results, Rejection> {
        if crate::syntax::standard::is_subscription(request.sql) {
            Box::pin(self.subscribe(request, session)).await
        } else {
            self.select(request, session).await
        }
    }

    /// Plans a query on a thread of its own, which then sends the rows unless the request is only to plan it. Returns
    /// as soon as the columns are known.
    pub(crate) async fn select(
        &self,
        request: StandardRequest<'_>,
        session: &Session,
    ) -> Result<Results, Rejection> {
        let (is_run, convert) = (request.is_run, request.convert);
        let Admitted { statement, environment, admission, problems, needs, readers } =
            self.admit_standard(request, session).await?;

        let (sender, rows) = mpsc::channel(WAITING);
        let (planned, columns) = oneshot::channel();
        // One slot is reserved, so that an error can be sent without waiting when the channel is full.
        let for_error = sender.clone().try_reserve_owned().expect("the channel is empty");
        let notes = environment.notes.clone();

        // The query is canceled when the client drops its receiver. The sender is weak, so that this check does not
        // keep the results from ending.
        let weak = sender.downgrade();
        let is_canceled = move || weak.upgrade().is_none_or(|sender| sender.is_closed());
        let client = Cluster::new(self, sender, Arc::default());
        let sqlstate = Arc::<OnceLock<_>>::default();
        let (server, code) = (self.clone(), sqlstate.clone());

        spawn_query_thread(move || {
            let _admission = admission;
            let query = Query::plan(statement, environment, is_canceled);
            let _ = planned.send(query.as_ref().map(Query::columns).map_err(Clone::clone));
            let (Ok(mut query), true) = (query, is_run) else { return };

            let outcome = catch_unwind(AssertUnwindSafe(|| send_rows(&mut query, &client, convert)));
            server.0.spilled_bytes.fetch_add(query.spilled_bytes() as u64, Ordering::Relaxed);
            match outcome.unwrap_or_else(|_| Err(to_analytics(internal_error()))) {
                Ok(()) => drop(for_error),
                Err(error) => {
                    code.get_or_init(|| error.code);
                    for_error.send(Err(from_analytics(error)));
                }
            }
            // The client need not wait for the threads to end.
            drop((readers, client));
        })?;

        let columns = columns.await.map_err(|_| internal_error())??;
        let type_ids = Some(columns.iter().map(|column| column.oid).collect());
        let column =
            |output: standard_sql::Column| Column { name: output.name, kind: output.kind, role: Role::Value };
        let mut results =
            Results::new(self, Schema(columns.into_iter().map(column).collect()), rows, problems);
        results.type_ids = type_ids;
        results.sqlstate = sqlstate;
        results.notes = needs.warnings;
        results.notes.extend(notes.messages(&session.time_zone));
        results.time_zone = session.time_zone.clone();
        Ok(results)
    }
}

fn send_rows(
    query: &mut Query,
    client: &Cluster,
    convert: fn(&mut crate::Value, u32),
) -> standard_sql::Result<()> {
    let columns = query.columns();
    while let Some(batch) = query.next(client.closed())? {
        for mut row in batch.rows()? {
            for (value, column) in row.iter_mut().zip(&columns) {
                convert(value, column.oid);
            }
            if let Err(Stop::Failed(error)) = client.send(row) {
                return Err(to_analytics(*error));
            }
        }
    }
    Ok(())
}

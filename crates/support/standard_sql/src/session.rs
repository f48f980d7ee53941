//! Configures DataFusion for one statement.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use datafusion::catalog::{
    CatalogProvider, MemoryCatalogProvider, MemorySchemaProvider, SchemaProvider, TableProvider,
};
use datafusion::execution::object_store::ObjectStoreUrl;
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::execution::{FunctionRegistry, SessionState, SessionStateBuilder, SessionStateDefaults};
use datafusion::optimizer::analyzer::type_coercion::TypeCoercion;
use datafusion::optimizer::{Analyzer, AnalyzerRule};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::prelude::SessionConfig;

use crate::arithmetic::CheckedArithmetic;
use crate::catalog::{self, Catalog, DATABASE, Listing, PUBLIC};
use crate::coercion::CommonTypes;
use crate::corrections::Corrections;
use crate::dependencies::{ForgetDependencies, optimizer_rules};
use crate::error::{Error, Result};
use crate::functions::Function;
use crate::joins::SpillingJoins;
use crate::local_times::LocalTimes;
use crate::memory::{Pool, RowWidth};
use crate::notes::Notes;
use crate::relation::{Name, Relation};
use crate::size_limits::{self, BoundedConcatenation};
use crate::subqueries::Subqueries;
use crate::syntax::Statement;
use crate::time_zone::TimeZone;
use crate::times::TypedOperators;
use crate::types::TypeNames;

/// What a query may use.
#[derive(Clone)]
pub struct Limits {
    /// The most bytes of memory, for all operators together.
    pub memory: usize,
    /// The most bytes that one function call may build for a batch of rows.
    pub value_bytes: usize,
    /// The most bytes in spill files.
    pub spill_bytes: u64,
    /// The directory of the spill files.
    pub spill_directory: PathBuf,
    /// The most threads that run operators, and that read one table.
    pub threads: usize,
    /// The stack size of each thread.
    pub stack_bytes: usize,
    /// A function that runs on each thread when the thread starts.
    pub on_thread_start: fn(),
}

/// All that a statement can see.
#[derive(Clone)]
pub struct Environment {
    /// The relation for each of the statement's [`Statement::tables`].
    pub tables: BTreeMap<Name, Relation>,
    /// The caller's functions among [`Statement::functions`]. A built-in function of the same name takes precedence.
    pub functions: BTreeMap<String, Function>,
    /// What the catalog lists, as far as [`Statement::catalog_use`] asks for it.
    pub listings: Vec<Listing>,
    /// The schemas that users have created.
    pub schemas: Vec<String>,
    /// The value of `current_user`.
    pub user: String,
    /// The rows of `pg_settings`.
    pub settings: BTreeMap<String, String>,
    /// The time zone of the session.
    pub time_zone: TimeZone,
    /// The notices for the user, which planning adds to.
    pub notes: Notes,
    /// The memory, disk space and threads that the statement may use.
    pub limits: Limits,
}

/// What a plan is optimized for.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Goal {
    Speed,
    /// One thread, small batches, and no hash joins.
    Memory,
}

/// The most spill files that are merged at once. Without a limit, a merge would take all free memory.
const MERGED_FILES_MAX: usize = 16;
/// The least memory for one thread. Threads divide the memory, and with less than this each they would spill more than
/// they gain.
const THREAD_BYTES_MIN: usize = 16 << 20;

impl Environment {
    /// The positions of a table's key columns.
    pub(crate) fn key(&self, schema: &str, table: &str) -> Option<Vec<usize>> {
        match self.tables.get(&Name { schema: schema.to_owned(), name: table.to_owned() })? {
            Relation::Table(table) if let (_, crate::views::Changes::Updates { key }) = table.input() => {
                key.filter(|key| !key.is_empty())
            }
            _ => None,
        }
    }

    /// The columns that `*` has for a table.
    pub(crate) fn column_names(&self, schema: &str, table: &str) -> Option<Vec<String>> {
        match self.tables.get(&Name { schema: schema.to_owned(), name: table.to_owned() }) {
            Some(relation) => Some(relation.column_names()),
            None => catalog::column_names(schema, table),
        }
    }
}

impl Limits {
    /// Returns the number of threads that run operators.
    pub(crate) fn partitions(&self) -> usize {
        self.threads.min(self.memory / THREAD_BYTES_MIN).max(1)
    }
}

fn config(limits: &Limits, goal: Goal, row_bytes: usize) -> SessionConfig {
    // Each thread's share of the memory should hold `batches` batches.
    let (partitions, batches) = if goal == Goal::Speed { (limits.partitions(), 128) } else { (1, 2048) };
    let share = limits.memory / partitions;
    let mut config = SessionConfig::new()
        .with_default_catalog_and_schema(DATABASE, PUBLIC)
        .with_create_default_catalog_and_schema(false)
        .with_target_partitions(partitions)
        .with_round_robin_repartition(false)
        .with_batch_size((share / batches / row_bytes).clamp(1, 8192))
        .with_extension(Arc::new(RowWidth::new(row_bytes)))
        .with_sort_spill_reservation_bytes(share / 64)
        .with_sort_in_place_threshold_bytes(share / 32);

    let options = config.options_mut();
    options.execution.time_zone = Some(crate::types::utc_setting());
    // This check fails when DataFusion's logical and physical planners disagree on whether a CASE can be null.
    options.execution.skip_physical_aggregate_schema_check = true;
    options.sql_parser.parse_float_as_decimal = true;
    options.sql_parser.map_string_types_to_utf8view = false;
    // Tools rely on the order of a subquery, which PostgreSQL keeps.
    options.sql_parser.enable_subquery_sort_elimination = false;
    // These two optimizations only serve scans of files.
    options.optimizer.enable_leaf_expression_pushdown = false;
    config.set_bool("datafusion.optimizer.enable_dynamic_filter_pushdown", false)
}

pub(crate) fn spilling_to(directory: &Path, bytes_max: u64) -> RuntimeEnvBuilder {
    RuntimeEnvBuilder::new()
        .with_max_spill_merge_fan_in(MERGED_FILES_MAX)
        .with_temp_file_path(directory)
        .with_max_temp_directory_size(bytes_max)
}

/// Returns the rules that correct a logical plan before it is optimized, in the order in which they run.
fn analyzer_rules(environment: &Environment) -> Vec<Arc<dyn AnalyzerRule + Send + Sync>> {
    let mut rules: Vec<Arc<dyn AnalyzerRule + Send + Sync>> = vec![
        Arc::new(crate::laterals::Laterals),
        Arc::new(crate::time_texts::TimeTexts { is_utc: environment.time_zone.is_utc() }),
        Arc::new(CommonTypes),
    ];

    // DataFusion's own rules end with type coercion. That runs again for the expressions that replace subqueries.
    rules.extend(Analyzer::new().rules);
    rules.push(Arc::new(Subqueries));
    rules.push(Arc::new(TypeCoercion::new()));

    // The remaining rules rely on every conversion being an explicit cast.
    rules
        .push(Arc::new(LocalTimes { zone: environment.time_zone.clone(), notes: environment.notes.clone() }));
    rules.push(Arc::new(CheckedArithmetic));
    rules.push(Arc::new(Corrections));
    rules.push(Arc::new(BoundedConcatenation(environment.limits.value_bytes)));
    rules
}

/// Returns the rules for the physical plan, in the order in which they run.
fn physical_rules(limits: &Limits, goal: Goal) -> Vec<Arc<dyn PhysicalOptimizerRule + Send + Sync>> {
    let build_bytes = if goal == Goal::Speed { limits.memory / 2 } else { 0 };
    let mut rules: Vec<Arc<dyn PhysicalOptimizerRule + Send + Sync>> =
        vec![Arc::new(crate::outer_joins::HideConstants), Arc::new(SpillingJoins { build_bytes })];

    // The pushdown of filters only serves scans of files, and confuses the columns of a join that have the same name.
    rules.extend(
        PhysicalOptimizer::new().rules.into_iter().filter(|rule| !rule.name().starts_with("FilterPushdown")),
    );

    // These rules come last, because DataFusion's rules cannot look into the operators that they insert.
    if goal == Goal::Speed {
        rules.push(Arc::new(crate::passes::SplitIntoPasses { memory: limits.memory }));
    }
    rules.push(Arc::new(crate::windows::WindowsByPartition));
    rules.push(Arc::new(crate::cancellation::YieldAfterJoins));
    rules
}

/// Adds Ottla's functions and the caller's to those of DataFusion. The order decides which of two functions with one name is used.
fn register_functions(
    state: &mut SessionState,
    environment: &Environment,
    catalog: &Arc<Catalog>,
) -> Result<()> {
    let bytes_max = environment.limits.value_bytes;
    for function in crate::functions::all(bytes_max).into_iter().chain(catalog::functions(catalog)) {
        state.register_udf(Arc::new(function))?;
    }

    for (name, function) in &environment.functions {
        if state.udf(name).is_err() && state.udaf(name).is_err() && state.udwf(name).is_err() {
            state.register_udf(Arc::new(crate::functions::external(name, function)))?;
        }
    }

    // The caller's functions take precedence over these, because a user may have defined one of them before it was built in.
    for function in crate::postgres::functions(bytes_max) {
        if state.udf(function.name()).is_err() {
            state.register_udf(Arc::new(function))?;
        }
    }
    Ok(())
}

/// Registers the tables that a statement names, and no others.
fn register_tables(
    state: &SessionState,
    statement: &Statement,
    environment: &Environment,
    catalog: &Catalog,
) -> Result<()> {
    let mut schemas = BTreeMap::<_, MemorySchemaProvider>::new();
    for full_name @ Name { schema, name } in &statement.relations {
        let table: Option<Arc<dyn TableProvider>> = match environment.tables.get(full_name) {
            Some(relation) => Some(relation.provider(environment)?),
            None => catalog.table(schema, name)?,
        };
        let table = table.ok_or_else(|| Error::undefined_table(&format!("{schema}.{name}")))?;
        schemas.entry(schema).or_default().register_table(name.clone(), table)?;
    }

    let database = MemoryCatalogProvider::new();
    for (name, schema) in schemas {
        database.register_schema(name, Arc::new(schema))?;
    }
    state.catalog_list().register_catalog(DATABASE.to_owned(), Arc::new(database));
    Ok(())
}

/// Returns a session of DataFusion that can plan and run one statement. `row_bytes` is the width of rows that the plan assumes.
pub(crate) fn state(
    statement: &Statement,
    environment: &Environment,
    goal: Goal,
    row_bytes: usize,
) -> Result<SessionState> {
    let limits = &environment.limits;
    let runtime = spilling_to(&limits.spill_directory, limits.spill_bytes)
        .with_memory_pool(Arc::new(Pool::new(limits.memory)))
        .build_arc()?;
    // Without an object store, no statement can read a file of the server.
    runtime.deregister_object_store(ObjectStoreUrl::local_filesystem().as_ref())?;

    // These planners come before DataFusion's own, so that they get each operator first.
    let mut planners =
        vec![Arc::new(TypedOperators) as _, Arc::new(crate::postgres::json::JsonOperators) as _];
    planners.extend(SessionStateDefaults::default_expr_planners());

    // `for_planning` returns DataFusion's functions with the result types that stored plans rely on, and `bounded`
    // limits the size of their results. `ForgetDependencies` removes the functional dependencies that DataFusion
    // derives for each relation.
    let mut state = SessionStateBuilder::new()
        .with_config(config(limits, goal, row_bytes))
        .with_runtime_env(runtime)
        .with_expr_planners(planners)
        .with_type_planner(Arc::new(TypeNames))
        .with_scalar_functions(size_limits::bounded(
            crate::released_functions::for_planning(),
            limits.value_bytes,
        ))
        .with_aggregate_functions(SessionStateDefaults::default_aggregate_functions())
        .with_window_functions(SessionStateDefaults::default_window_functions())
        .with_table_function_list(SessionStateDefaults::default_table_functions())
        .with_relation_planners(vec![Arc::new(ForgetDependencies::default())])
        .with_analyzer_rules(analyzer_rules(environment))
        .with_optimizer_rules(optimizer_rules())
        .with_physical_optimizer_rules(physical_rules(limits, goal))
        .build();

    let catalog = Arc::new(Catalog::new(environment));
    register_functions(&mut state, environment, &catalog)?;
    register_tables(&state, statement, environment, &catalog)?;
    Ok(state)
}

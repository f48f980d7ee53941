//! What a name in FROM stands for.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::datasource::ViewTable;
use datafusion::logical_expr::{Expr, LogicalPlan, Projection};
use serde::{Deserialize, Serialize};

use crate::catalog::{self, PUBLIC, quote_identifier};
use crate::error::Result;
use crate::memory::RowWidth;
use crate::scan::{Provider, Table};
use crate::session::{self, Environment, Goal};
use crate::syntax::Statement;
use crate::time_zone::TimeZone;

/// The name of a table or view, without quotes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Name {
    /// The schema.
    pub schema: String,
    /// The name within the schema.
    pub name: String,
}

impl Name {
    /// A name in the default schema, which has all streams, tables and topics.
    pub fn public(name: &str) -> Self {
        Self { schema: PUBLIC.to_owned(), name: name.to_owned() }
    }

    /// Whether the name is in the default schema.
    pub fn is_public(&self) -> bool {
        self.schema == PUBLIC
    }

    /// Whether the name is in `pg_catalog` or `information_schema`.
    pub fn is_system(&self) -> bool {
        [catalog::PG_CATALOG, catalog::INFORMATION_SCHEMA].contains(&&*self.schema)
    }
}

/// Writes the name as a statement would, with quotes where they are needed.
impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.is_public() {
            write!(f, "{}.", quote_identifier(&self.schema))?;
        }
        f.write_str(&quote_identifier(&self.name))
    }
}

/// A table or a view.
#[derive(Clone)]
pub enum Relation {
    /// A relation that has rows: a stream, table, topic or materialized view.
    Table(Arc<dyn Table>),
    /// A plain view, whose query is expanded in the statement.
    View(Arc<PlainView>),
}

/// A plain view. The view resolves its own table names, which need not mean the same in the statement that reads it.
pub struct PlainView {
    /// The view's query.
    pub statement: Statement,
    /// The relation for each of the query's [`Statement::tables`].
    pub tables: BTreeMap<Name, Relation>,
    /// The names of the query's first columns. The view shows no other columns.
    pub columns: Vec<String>,
    /// The time zone of the session that created the view.
    pub time_zone: TimeZone,
}

impl Relation {
    /// Returns the columns that `*` expands to.
    pub(crate) fn column_names(&self) -> Vec<String> {
        match self {
            Self::View(view) => view.columns.clone(),
            Self::Table(table) => {
                let is_shown = |name: &String| {
                    table.view_columns().is_some() || !Statement::SYSTEM_COLUMNS.contains(&&**name)
                };
                table.columns().iter().map(|column| column.name.clone()).filter(is_shown).collect()
            }
        }
    }

    /// Returns the relation as a table of DataFusion. A plain view is planned here, in the environment `outer` but
    /// with its own tables.
    pub(crate) fn provider(&self, outer: &Environment) -> Result<Arc<dyn TableProvider>> {
        let view = match self {
            Self::Table(table) => return Ok(Arc::new(Provider(table.clone()))),
            Self::View(view) => view,
        };

        // Until the outer query is analyzed, it only matters whether a zone other than UTC may apply.
        let time_zone = if outer.time_zone.is_utc() { &view.time_zone } else { &outer.time_zone }.clone();
        let environment = Environment { tables: view.tables.clone(), time_zone, ..outer.clone() };
        let state = session::state(&view.statement, &environment, Goal::Speed, RowWidth::DEFAULT)?;
        let plan = crate::query::logical_plan(&mut view.statement.clone(), &environment, &state)?;
        let plan = if environment.time_zone.is_utc() {
            plan
        } else {
            crate::local_times::pin_literals(plan, &view.time_zone)?
        };

        let columns = plan.schema().columns().into_iter().zip(&view.columns);
        let renamed = columns.map(|(column, name)| Expr::Column(column).alias(name)).collect();
        let plan = LogicalPlan::Projection(Projection::try_new(renamed, Arc::new(plan))?);
        Ok(Arc::new(ViewTable::new(plan, None)))
    }
}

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
    /// Its schema.
    pub schema: String,
    /// Its name in that schema.
    pub name: String,
}

impl Name {
    /// A name in the default schema, which has all streams, tables and topics.
    pub fn public(name: &str) -> Self {
        Self { schema: PUBLIC.to_owned(), name: name.to_owned() }
    }

    /// Whether it is in the default schema.
    pub fn is_public(&self) -> bool {
        self.schema == PUBLIC
    }

    /// Whether it is in a schema of the catalog.
    pub fn is_system(&self) -> bool {
        [catalog::PG_CATALOG, catalog::INFORMATION_SCHEMA].contains(&&*self.schema)
    }
}

/// As a statement would write it.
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
    /// It has rows, as a materialized view does.
    Table(Arc<dyn Table>),
    /// It is expanded in the query.
    View(Arc<PlainView>),
}

/// A query with names of its own, which need not mean the same outside it.
pub struct PlainView {
    /// Its query.
    pub statement: Statement,
    /// Those of [`Statement::tables`].
    pub tables: BTreeMap<Name, Relation>,
    /// The names of its first columns. It shows no others.
    pub columns: Vec<String>,
    /// That of its creator.
    pub time_zone: TimeZone,
}

impl Relation {
    /// The columns of `*`.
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

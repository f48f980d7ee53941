//! The statements that define the tables of standard SQL, and FLUSH.

use std::collections::BTreeMap;

use http_server::{Operation, ResourceType};
use standard_sql::Name;
use standard_sql::views::{Type, TypedColumn};

use super::{Execution, Result, noun_of, refuse};
use crate::data::types::SqlType;
use crate::server::session::Session;
use crate::views::statement::{CreateTable, Noun};
use crate::views::{Body, Change, Table, View, ViewId};

/// Whether a table can have this column. Only arrays of scalars and JSON are accepted as nested types: a query returns
/// the times within other nested values as text, which could not be read back.
fn is_storable(column: &TypedColumn) -> bool {
    match &column.kind {
        Type::Array(item) => !matches!(**item, Type::Array(_) | Type::Map(..) | Type::Struct(_)),
        // A document of JSON is a struct too.
        Type::Map(..) | Type::Struct(_) => column.to_source().kind == SqlType::String,
        _ => true,
    }
}

impl Execution<'_> {
    /// Runs CREATE TABLE. If the name is taken, IF NOT EXISTS gives a notice instead of an error. A table is stored in
    /// the catalog as a view without a query or inputs.
    pub(super) async fn create_table(&mut self, create: &CreateTable) -> Result<()> {
        let name = &create.name;

        // `has_table` says that a source or a topic has this name. IF NOT EXISTS treats that as an existing table.
        let is_taken = self.views.named(name).is_some()
            || create.if_not_exists
                && name.is_public()
                && self.server.has_table(&name.name, self.session).await?;
        if is_taken {
            return self.skip(
                create.if_not_exists,
                "42P07",
                format!("relation \"{}\" already exists", name.name),
            );
        }

        // The ACLs of the default topic decide who may take a name.
        self.check_may_create(&Table::default_topic(name))?;
        self.check_new_name(name).await?;
        let columns = self.typed_columns(create).await?;
        let topic = self.choose_topic(Table::default_topic(name), None).await?;
        for clause in &create.ignored {
            self.notices.push(format!("{clause} has no effect on a table."));
        }

        let table = Table { topic, topic_id: None, key: create.key.clone(), rules: create.rules.clone() };
        let view = View {
            id: ViewId(crate::clock_and_random::bits()),
            name: name.clone(),
            sql: String::new(),
            time_zone: None,
            columns,
            owner: self.owner().await?,
            comment: None,
            column_comments: BTreeMap::new(),
            inputs: Vec::new(),
            body: Body::Table(table),
        };
        self.change(Change::Create(Box::new(view)))
    }

    /// Returns the columns of a new table. The planner finds their types from a query that selects each column's
    /// default.
    async fn typed_columns(&self, create: &CreateTable) -> Result<Vec<TypedColumn>> {
        let defaults =
            create.rules.iter().enumerate().map(|(index, rule)| format!("{} AS c{index}", rule.cast(None)));
        let query = format!("SELECT {}", Vec::from_iter(defaults).join(", "));

        // A subquery is refused, because a default runs with the permissions of each writer and could copy what only
        // they may read.
        let is_query =
            |word: &str| ["select", "table"].iter().any(|keyword| word.eq_ignore_ascii_case(keyword));
        if crate::syntax::standard::tokens(&query).skip(1).any(|token| is_query(&query[token])) {
            return refuse("0A000", "cannot use subquery in DEFAULT expression".to_owned());
        }

        let in_utc = Session { time_zone: Default::default(), ..self.session.clone() };
        let mut columns = self.server.describe_query(&query, &create.columns, &in_utc).await?;
        if let Some(column) = columns.iter().find(|column| !is_storable(column)) {
            return refuse("0A000", format!("the column \"{}\" has a nested type: use jsonb", column.name));
        }
        for column in &mut columns {
            column.has_time_texts = false;
        }
        Ok(columns)
    }

    /// Refuses DROP TABLE of a view. Also refuses it for a topic or a source of ksqlDB's dialect, which would
    /// otherwise be reported as missing.
    pub(super) async fn check_is_own_table(&self, name: &Name) -> Result<()> {
        match self.views.named(name).filter(|view| self.session.sees_view(view, &self.views)) {
            Some(view) if noun_of(view) != Noun::Table => {
                refuse("42809", format!("{name} is a {}, not a TABLE", noun_of(view).words()))
            }
            None if name.is_public() && self.server.has_table(&name.name, self.session).await? => refuse(
                "25006",
                format!(
                    "{name} is a topic, or is declared in ksqlDB's dialect: use `ottla topic delete`, or DROP in `ottla sql`"
                ),
            ),
            _ => Ok(()),
        }
    }

    /// A read-only transaction may define views, but may not drop or alter a table, also by a cascade.
    pub(super) fn check_spares_tables(&self, change: &Change) -> Result<()> {
        let is_table = |id: &ViewId| self.views.get(*id).is_ok_and(|view| view.table().is_some());
        match change {
            Change::Drop(ids) if ids.iter().any(is_table) => {
                Ok(self.session.check_may_write("DROP TABLE")?)
            }
            Change::Rename(id, _) | Change::Comment { id, .. } if is_table(id) => {
                Ok(self.session.check_may_write("ALTER TABLE")?)
            }
            _ => Ok(()),
        }
    }

    /// FLUSH: waits for each materialized view that the session may read. A view that has stopped gives only a notice,
    /// so that it does not fail the scripts of other users.
    pub(super) async fn flush(&mut self) -> Result<()> {
        let views = self.server.views();
        for (view, body) in views.materialized() {
            if self.session.caller.allows(Operation::Read, ResourceType::Topic, &body.topic)
                && let Err(rejection) = self.server.wait_for_view(view.id, self.session).await
            {
                self.notices.push(rejection.into_error().message);
            }
        }
        Ok(())
    }
}

//! Evaluates INSERT, UPDATE and DELETE as queries, and encodes their rows as a view would. The records wait for COMMIT.

use std::sync::Arc;

use client::Record;
use standard_sql::views::{TypedColumn, json};
use standard_sql::{Error, Name};

use crate::data::value::Value;
use crate::server::Server;
use crate::server::permissions::Rejection;
use crate::server::session::{Session, WrittenRows};
use crate::server::standard_request::StandardRequest;
use crate::server::throttle::record_size;
use crate::views::statement::{Action, Statement, Write};
use crate::views::{HeaderBuffers, Table, View, ViewId};

/// The most memory in the records of one transaction.
const TRANSACTION_BYTES_MAX: usize = 64 << 20;
const TEXT_OID: u32 = 25;

impl Session {
    fn uncommitted_rows(&self) -> impl Iterator<Item = &WrittenRows> {
        self.definitions.iter().filter_map(|definition| definition.rows.as_deref())
    }

    pub(crate) fn has_uncommitted_rows(&self, table: ViewId) -> bool {
        self.uncommitted_rows().any(|rows| rows.table == table.0)
    }
}

fn check_row(view: &View, table: &Table, row: &[Value]) -> standard_sql::Result<()> {
    for ((column, rule), value) in view.columns.iter().zip(&table.rules).zip(row) {
        let name = &column.name;
        if rule.is_required && value.is_null() {
            let message =
                format!("null value in column \"{name}\" of {} violates not-null constraint", view.name);
            return Err(Error::new("23502", message));
        }
        if let Some((length_max, text)) = rule.length_max.zip(value.as_str())
            && text.chars().count() > length_max
        {
            let message =
                format!("value too long for column \"{name}\", which has at most {length_max} characters");
            return Err(Error::new("22001", message));
        }
    }
    Ok(())
}

/// Returns the record for one result row of a write. `values` are a whole row, or the key that a DELETE has found.
fn record(view: &View, table: &Table, action: &Action, values: &[Value]) -> standard_sql::Result<Record> {
    let key_columns = || table.key.iter().flatten().map(|column| &view.columns[*column]);
    let mut record = Record::new(table.topic.as_str()).partition(0);
    if let Action::Delete { .. } = action {
        return Ok(record.key(json::object(key_columns().zip(values))));
    }
    check_row(view, table, values)?;
    if let Some(key) = &table.key {
        record = record.key(json::object(key_columns().zip(key.iter().map(|column| &values[*column]))));
    }
    Ok(record.value(json::object(view.columns.iter().zip(values))))
}

fn names(columns: &[TypedColumn]) -> Vec<String> {
    columns.iter().map(|column| column.name.clone()).collect()
}

impl Server {
    /// Finds a table that the session may write.
    async fn writable_table(
        &self,
        name: &Name,
        sql: &str,
        session: &Session,
    ) -> Result<Arc<View>, Rejection> {
        let views = session.views(&self.views())?;
        let Some(view) = views.named(name).filter(|view| session.sees_view(view, &views)) else {
            if !name.is_public() || !self.has_table(&name.name, session).await? {
                return Err(Error::undefined_table(&name.to_string()).into());
            }
            let mut message = format!(
                "{name} is a topic, or is declared in ksqlDB's dialect, and standard SQL writes only the tables that it has created. \
                 Use a producer, or INSERT in `ottla sql`."
            );
            if let Err(error) = crate::syntax::parser::statements(&format!("{};", sql.trim_end_matches(';')))
            {
                message += &format!(" In that dialect: {}", error.message);
            }
            return Err(Error::new("25006", message).into());
        };

        let table =
            view.table().ok_or_else(|| Error::new("42809", format!("{name} is a view, not a table")))?;
        self.authorize_write(&session.caller, &table.topic)?;
        self.check_view_not_shadowing(view, session).await?;
        Ok(view.clone())
    }

    /// Returns the queries whose results are the rows that a statement writes.
    async fn write_queries(
        &self,
        write: &Write,
        view: &View,
        request: &StandardRequest<'_>,
        session: &Session,
    ) -> Result<Vec<String>, Rejection> {
        let query_width = match &write.action {
            Action::InsertQuery { query, .. } => {
                // The types of parameters may still be unknown, and text is the type of those that stay so.
                let typed = |(oid, text): &(u32, Option<String>)| {
                    (if *oid == 0 { TEXT_OID } else { *oid }, text.clone())
                };
                let mut parameters = Vec::from_iter(request.parameters.iter().map(typed));
                if request.parameters.iter().any(|(oid, _)| *oid == 0) {
                    let inferred = self.infer_parameters(request.of_query(query, false), session).await?;
                    for ((oid, _), inferred) in parameters.iter_mut().zip(inferred) {
                        *oid = inferred.unwrap_or(*oid);
                    }
                }
                let planned = StandardRequest { parameters: &parameters, ..request.of_query(query, false) };
                self.select(planned, session).await?.schema.0.len()
            }
            _ => 0,
        };
        Ok(write.queries(view.table().expect("it is a table"), &names(&view.columns), query_width)?)
    }

    /// Like [`Self::infer_parameters`], for a statement other than a query.
    pub(crate) async fn infer_written_parameters(
        &self,
        request: StandardRequest<'_>,
        session: &Session,
    ) -> Result<Vec<Option<u32>>, Rejection> {
        let mut types = vec![None; request.parameters.len()];
        let Statement::Write(write) = Statement::parse(request.sql)? else { return Ok(types) };
        let view = self.writable_table(&write.table, request.sql, session).await?;
        for query in self.write_queries(&write, &view, &request, session).await? {
            let inferred = self.infer_parameters(request.of_query(&query, false), session).await?;
            for (known, inferred) in types.iter_mut().zip(inferred) {
                *known = known.or(inferred);
            }
        }
        Ok(types)
    }

    /// Returns the records of a statement, and its warnings.
    pub(super) async fn evaluate_write(
        &self,
        write: &Write,
        request: &StandardRequest<'_>,
        session: &Session,
    ) -> Result<(WrittenRows, Vec<String>), Rejection> {
        let view = self.writable_table(&write.table, request.sql, session).await?;
        let table = view.table().expect("it is a table");
        let queries = self.write_queries(write, &view, request, session).await?;
        let mut rows = WrittenRows { table: view.id.0, records: Vec::new(), bytes: 0, read_end: None };

        // UPDATE and DELETE read the table, and see only its committed rows.
        if write.action.reads_table() {
            if session.has_uncommitted_rows(view.id) || session.creates_view(view.id) {
                let message = format!(
                    "{} would miss the rows that this transaction has written to {}: COMMIT first",
                    write.action.verb(),
                    view.name
                );
                return Err(Error::new("25001", message).into());
            }

            // COMMIT fails if the table has grown beyond this end.
            rows.read_end = Some(self.table_end(&table.topic).await?);
        }

        // The limit of bytes applies to the whole transaction. `types` makes the header that gives sinks the types of
        // a record, and is `None` until the table's schemas are stored.
        let earlier_bytes: usize = session.uncommitted_rows().map(|rows| rows.bytes).sum();
        let types = self.table_types(&view).await?;
        let mut warnings = Vec::new();
        for query in &queries {
            // `true` runs the query, rather than only planning it.
            let mut results = self.select(request.of_query(query, true), session).await?;
            let mut buffers = HeaderBuffers::default();
            while let Some(found) = results.rows.recv().await {
                let found = found.map_err(|error| results.rejection(error))?;
                let mut record = record(&view, table, &write.action, &found.values)?;
                if let Some(types) = &types {
                    record.headers =
                        types.headers(record.key.as_deref(), record.value.as_deref(), &mut buffers);
                }

                rows.bytes += size_of::<Record>() + record_size(record.key.as_ref(), record.value.as_ref());
                if earlier_bytes + rows.bytes > TRANSACTION_BYTES_MAX {
                    let message = format!("a transaction can write {} MiB", TRANSACTION_BYTES_MAX >> 20);
                    return Err(Error::new("54000", message).into());
                }
                rows.records.push(record);
            }
            warnings.extend(results.warning().filter(|warning| !warnings.contains(warning)));
        }
        Ok((rows, warnings))
    }
}

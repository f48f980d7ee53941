//! Responds to the `pg_catalog` queries of `psql` and the JDBC driver. There is no such catalog: each query is recognized by
//! its first columns, and only its name patterns are applied.

use std::sync::Arc;

use formats::regex::Regex;

use super::values::type_of;
use super::{Failure, NOT_SUPPORTED, Result};
use crate::data::schema::{Column, Role};
use crate::expression::like_matches;
use crate::ksql::catalog::Source;
use crate::syntax::expression::Expression;
use crate::syntax::statement::Kind;

/// Rows of text.
#[derive(Clone)]
pub(super) struct Listing {
    pub(super) columns: Vec<String>,
    pub(super) rows: Vec<Vec<Option<String>>>,
}

/// Stands for null in [`Listing::new`].
const NULL: &str = "\0";
/// The first oid of user objects.
const FIRST_OID: i64 = 16_384;

impl Listing {
    /// Creates a listing. `columns` has the column names, separated by commas.
    pub(super) fn new<R: IntoIterator<Item = impl Into<String>>>(
        columns: &str,
        rows: impl IntoIterator<Item = R>,
    ) -> Self {
        let row =
            |row: R| row.into_iter().map(|cell| Some(cell.into()).filter(|cell| cell != NULL)).collect();
        Self {
            columns: columns.split(',').map(str::to_owned).collect(),
            rows: rows.into_iter().map(row).collect(),
        }
    }
}

pub(super) fn is_catalog_query(sql: &str) -> bool {
    let sql = sql.to_ascii_lowercase();
    let mut outside_strings = sql.split('\'').step_by(2);
    outside_strings.any(|part| {
        let mut tables = part.match_indices("from").map(|(at, _)| part[at + 4..].trim_start());
        tables.any(|table| table.starts_with("pg_catalog.") || table.starts_with("pg_type t"))
    })
}

/// Returns the query with single spaces, and with the operators that newer JDBC drivers qualify as older ones write them.
fn normalized(sql: &str) -> String {
    let words = sql.split_whitespace().map(|word| match word {
        "OPERATOR(pg_catalog.=)" => "=",
        "OPERATOR(pg_catalog.~~)" => "LIKE",
        "OPERATOR(pg_catalog.!~)" => "!~",
        _ => word,
    });
    words.collect::<Vec<_>>().join(" ")
}

struct Request<'a> {
    /// The query, as [`normalized`] returns it.
    sql: String,
    parameters: &'a [Expression],
}

impl Request<'_> {
    /// Returns the string literal or string parameter that follows the text `before` in the query.
    fn operand(&self, before: &str) -> Option<String> {
        let rest = self.sql.split_once(before)?.1.trim_start_matches(' ');
        if let Some(number) = rest.strip_prefix('$') {
            let number: usize = number.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()?;
            return if let Expression::String(text) = self.parameters.get(number.checked_sub(1)?)? {
                Some(text.clone())
            } else {
                None
            };
        }
        let (is_escaped, rest) = rest.strip_prefix('E').map_or((false, rest), |rest| (true, rest));
        let text = rest.strip_prefix('\'')?.replace("''", NULL).split('\'').next()?.replace(NULL, "'");
        Some(if is_escaped { text.replace("\\\\", "\\") } else { text })
    }

    /// Whether a name passes the query's condition on a column. Letter case is ignored, because clients fold names to lower case.
    fn selects(&self, column: &str, name: &str) -> bool {
        let by_regex = self
            .operand(&format!("{column} OPERATOR(pg_catalog.~)"))
            // psql starts a name pattern with `^(`. The JDBC driver uses the same operator to find system tables.
            .filter(|pattern| pattern.starts_with("^("))
            .map(|pattern| Regex::new(&format!("(?i){pattern}")).is_ok_and(|regex| regex.is_match(name)));
        let by_like = self
            .operand(&format!("{column} LIKE"))
            .map(|pattern| like_matches(&name.to_uppercase(), &pattern.to_uppercase(), Some('\\')));
        by_regex.or(by_like).unwrap_or(true)
    }
}

fn type_name(column: &Column) -> String {
    match type_of(&column.kind).name {
        "numeric" => column.kind.to_string().replace("DECIMAL", "numeric").replace(' ', ""),
        name => name.to_owned(),
    }
}

/// Answers a catalog query. `sources` are the streams and tables that the user may see. Results that psql reads by
/// position have `c` as every column's name.
pub(super) fn respond(sql: &str, parameters: &[Expression], sources: &[Arc<Source>]) -> Result<Listing> {
    let request = Request { sql: normalized(sql), parameters };
    let has = |text: &str| request.sql.contains(text);
    let oid = |source: &Source| (FIRST_OID + source.id).to_string();
    let named = sources.iter().filter(|source| {
        request.selects("c.relname", &source.name) && request.selects("n.nspname", "public")
    });
    let by_oid = |column: &str| {
        sources.iter().find(|source| request.operand(&format!("{column} =")) == Some(oid(source)))
    };
    let nothing = |columns: &str| Listing::new(columns, [[""; 0]; 0]);

    Ok(match () {
        // psql: \dt and \d.
        () if has(r#"n.nspname as "Schema", c.relname as "Name""#) => {
            // Every source is listed as a table (relkind `r`), so a query for other kinds gets no rows.
            let listed = named.filter(|_| has("relkind IN ('r'"));
            Listing::new(
                "Schema,Name,Type,Topic",
                listed.map(|source| ["public", &source.name, source.kind.word(), &source.topic]),
            )
        }
        // psql: \d NAME.
        () if has("SELECT c.oid, n.nspname, c.relname FROM") => Listing::new(
            "oid,nspname,relname",
            named.map(|source| [oid(source), "public".to_owned(), source.name.clone()]),
        ),
        () if has("SELECT c.relchecks, c.relkind") => {
            // These are the flags of an ordinary, permanent table that has no checks, indexes, rules or triggers.
            let row = by_oid("c.oid")
                .map(|_| ["0", "r", "f", "f", "f", "f", "f", "f", "f", "", "0", "", "p", "d", NULL]);
            Listing::new(&["c"; 15].join(","), row)
        }
        () if has("SELECT a.attname, pg_catalog.format_type") => {
            let columns = by_oid("a.attrelid").into_iter().flat_map(|source| &source.schema.0);
            let row = |column: &Column| {
                [&column.name, &type_name(column), NULL, "f", NULL, "", "", "x", "", NULL, NULL]
                    .map(str::to_owned)
            };
            Listing::new(&["c"; 11].join(","), columns.map(row))
        }
        () if ["pg_policy", "pg_statistic_ext", "pg_publication", "pg_inherits"]
            .iter()
            .any(|table| has(&format!("pg_catalog.{table} "))) =>
        {
            nothing("c")
        }
        // SQLAlchemy and psycopg look for the types of extensions.
        () if has("FROM pg_type t") && (has("'hstore'") || has("to_regtype(")) => nothing("oid,typarray"),
        // psql: \dn and \l.
        () if has(r#"SELECT n.nspname AS "Name""#) => Listing::new("Name", [["public"]]),
        () if has(r#"d.datname as "Name""#) => Listing::new("Name", [["ottla"]]),
        // JDBC: getTables, getColumns, getPrimaryKeys and getSchemas.
        () if has("TABLE_TYPE") && has("pg_catalog.pg_class") => {
            // The driver writes a filter by table type as `AND (false OR …)`. Sources are listed unless that filter
            // leaves out tables.
            let listed = named.filter(|_| !has("AND (false") || has("c.relkind = 'r' AND n.nspname !~"));
            Listing::new(
                "TABLE_CAT,TABLE_SCHEM,TABLE_NAME,TABLE_TYPE,REMARKS,TYPE_CAT,TYPE_SCHEM,TYPE_NAME,SELF_REFERENCING_COL_NAME,REF_GENERATION",
                listed.map(|source| {
                    ["ottla", "public", &source.name, "TABLE", source.kind.word(), "", "", "", "", ""]
                }),
            )
        }
        () if has("a.atttypid") && has("a.attnotnull") && has("typbasetype") => jdbc_columns(&request, named),
        () if has("KEY_SEQ") && (has("indisprimary") || has("con.contype = 'p'")) => {
            jdbc_primary_keys(&request, sources)
        }
        () if has("TABLE_SCHEM") && has("TABLE_CATALOG") => {
            Listing::new("TABLE_SCHEM,TABLE_CATALOG", [["public", "ottla"]])
        }
        () => {
            return Err(Failure::new(
                NOT_SUPPORTED,
                "This query of pg_catalog is not supported. Use information_schema.tables and information_schema.columns.",
            ));
        }
    })
}

/// Answers the query behind JDBC's `getColumns`, for the sources that match its table pattern.
fn jdbc_columns<'a>(request: &Request<'_>, sources: impl Iterator<Item = &'a Arc<Source>>) -> Listing {
    let mut rows = Vec::new();
    for source in sources {
        for (number, column) in (1_i32..).zip(&source.schema.0) {
            if !request.selects("attname", &column.name) {
                continue;
            }

            let pg_type = type_of(&column.kind);
            let oid = pg_type.oid.to_string();
            let modifier = pg_type.modifier.to_string();
            let size = pg_type.size.to_string();
            let number = number.to_string();

            // The values are in the order of the column names below. Every column is nullable, has no default, and is
            // of a base type (`b`).
            let row: [&str; 16] = [
                "ottla",
                "public",
                &source.name,
                &column.name,
                &oid,
                "f",
                &modifier,
                &size,
                "-1",
                &number,
                NULL,
                NULL,
                NULL,
                NULL,
                "0",
                "b",
            ];
            rows.push(row.map(str::to_owned));
        }
    }

    Listing::new(
        "current_database,nspname,relname,attname,atttypid,attnotnull,atttypmod,attlen,typtypmod,attnum,attidentity,attgenerated,adsrc,description,typbasetype,typtype",
        rows,
    )
}

/// Answers the query behind JDBC's `getPrimaryKeys`. Only tables have a primary key.
fn jdbc_primary_keys(request: &Request<'_>, sources: &[Arc<Source>]) -> Listing {
    let table = sources.iter().filter(|source| {
        source.kind == Kind::Table && request.operand("ct.relname =").is_some_and(|name| name == source.name)
    });
    let keys = table.flat_map(|source| {
        (1..)
            .zip(source.schema.0.iter().filter(|column| column.role == Role::Key))
            .map(move |key| (source, key))
    });
    let rows = keys.map(|(source, (number, column)): (_, (i32, _))| {
        ["ottla", "public", &source.name, &column.name, &number.to_string(), NULL].map(str::to_owned)
    });
    Listing::new("TABLE_CAT,TABLE_SCHEM,TABLE_NAME,COLUMN_NAME,KEY_SEQ,PK_NAME", rows)
}

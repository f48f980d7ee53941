//! Parses INSERT, UPDATE and DELETE, and turns each into queries for the rows that it writes.

use std::collections::HashMap;

use standard_sql::{Error, Name, Result};

use super::{Parser, unsupported};
use crate::syntax::standard::tokens;
use crate::views::Table;

/// A long VALUES is evaluated in parts of about this many tokens, because the tokens of one query are limited.
const PART_TOKENS: usize = 20_000;

/// An expression, or `None` for DEFAULT.
type Cell = Option<String>;

pub(crate) struct Write {
    pub(crate) table: Name,
    alias: Option<String>,
    pub(crate) action: Action,
}

pub(crate) enum Action {
    /// Without `columns`, the values are for the table's first ones.
    InsertValues {
        columns: Vec<String>,
        rows: Vec<Vec<Cell>>,
    },
    InsertQuery {
        columns: Vec<String>,
        query: String,
    },
    Update {
        columns: Vec<String>,
        values: Vec<Cell>,
        condition: String,
    },
    Delete {
        condition: String,
    },
}

impl Action {
    pub(crate) fn verb(&self) -> &'static str {
        match self {
            Self::InsertValues { .. } | Self::InsertQuery { .. } => "INSERT",
            Self::Update { .. } => "UPDATE",
            Self::Delete { .. } => "DELETE",
        }
    }

    /// Whether the action changes rows that the table has.
    pub(crate) fn reads_table(&self) -> bool {
        matches!(self, Self::Update { .. } | Self::Delete { .. })
    }
}

/// Finds each name among the columns.
pub(super) fn positions(names: &[String], columns: &[String]) -> Result<Vec<usize>> {
    let mut unused: HashMap<&String, Option<usize>> = columns.iter().zip((0..).map(Some)).collect();
    let position = |name: &String| match unused.get_mut(name).map(Option::take) {
        Some(Some(index)) => Ok(index),
        Some(None) => Err(Error::new("42701", format!("column \"{name}\" specified more than once"))),
        None => Err(Error::new("42703", format!("column \"{name}\" does not exist"))),
    };
    names.iter().map(position).collect()
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Returns the target column of each of an INSERT's `count` values. `listed` are the columns that the statement names.
fn targets(listed: &[String], count: usize, columns: &[String]) -> Result<Vec<usize>> {
    let targets =
        if listed.is_empty() { (0..count.min(columns.len())).collect() } else { positions(listed, columns)? };
    if targets.len() != count {
        return Err(Error::new("42601", format!("INSERT has {count} values for {} columns", targets.len())));
    }
    Ok(targets)
}

/// Returns an expression for each of the table's columns.
fn whole_row(table: &Table, targets: &[usize], values: &[Cell]) -> Vec<String> {
    let mut given = vec![None; table.rules.len()];
    for (column, value) in targets.iter().zip(values) {
        given[*column] = value.as_deref();
    }
    table.rules.iter().zip(given).map(|(rule, value)| rule.cast(value)).collect()
}

fn select(expressions: &[String]) -> String {
    let named =
        expressions.iter().enumerate().map(|(index, expression)| format!("{expression} AS \"${index}\""));
    format!("SELECT {}", Vec::from_iter(named).join(", "))
}

fn values_queries(table: &Table, targets: &[usize], rows: &[Vec<Cell>]) -> Result<Vec<String>> {
    if let [row] = rows {
        return Ok(vec![select(&whole_row(table, targets, row))]);
    }

    let mut queries: Vec<String> = Vec::new();
    let mut part_tokens = PART_TOKENS;
    for row in rows {
        if row.len() != targets.len() {
            return Err(Error::new("42601", "VALUES lists must all be the same length"));
        }
        let row = format!("({})", whole_row(table, targets, row).join(", "));
        let count = tokens(&row).count();
        match queries.last_mut().filter(|_| part_tokens + count <= PART_TOKENS) {
            Some(query) => {
                *query += &format!(", {row}");
                part_tokens += count;
            }
            None => {
                queries.push(format!("VALUES {row}"));
                part_tokens = count;
            }
        }
    }
    Ok(queries)
}

impl Write {
    /// Returns the queries for the whole rows that the statement writes, or for the keys that it deletes. `columns`
    /// are the names of all columns of the table, and `query_width` is the number of columns of an INSERT's own query.
    pub(crate) fn queries(
        &self,
        table: &Table,
        columns: &[String],
        query_width: usize,
    ) -> Result<Vec<String>> {
        let source = |condition: &str| {
            let alias = quoted(self.alias.as_ref().unwrap_or(&self.table.name));
            format!(
                "FROM {}.{} AS {alias} WHERE ({condition})",
                quoted(&self.table.schema),
                quoted(&self.table.name)
            )
        };

        let query = match (&self.action, &table.key) {
            (Action::InsertValues { columns: listed, rows }, _) => {
                return values_queries(table, &targets(listed, rows[0].len(), columns)?, rows);
            }
            (Action::InsertQuery { columns: listed, query }, _) => {
                let names = Vec::from_iter((0..query_width).map(|index| format!("value{index}")));
                let values = Vec::from_iter(names.iter().cloned().map(Some));
                let row = whole_row(table, &targets(listed, query_width, columns)?, &values);
                format!("{} FROM ({query}) AS inserted ({})", select(&row), names.join(", "))
            }
            (Action::Update { columns: listed, values, condition }, Some(key)) => {
                let mut row = Vec::from_iter(columns.iter().map(|name| quoted(name)));
                for (column, value) in positions(listed, columns)?.into_iter().zip(values) {
                    if key.contains(&column) {
                        return unsupported(
                            "UPDATE cannot change a primary key: delete the row and insert another",
                        );
                    }
                    row[column] = table.rules[column].cast(value.as_deref());
                }
                format!("{} {}", select(&row), source(condition))
            }
            (Action::Delete { condition }, Some(key)) => {
                let key = Vec::from_iter(key.iter().map(|column| quoted(&columns[*column])));
                format!("{} {}", select(&key), source(condition))
            }
            (action, None) => {
                let verb = action.verb();
                return unsupported(&format!(
                    "{} only appends: {verb} needs a table with a primary key",
                    self.table
                ));
            }
        };
        Ok(vec![query])
    }
}

impl Parser<'_> {
    pub(super) fn write(&mut self) -> Result<Write> {
        let write = if self.take("insert") {
            self.expect("into")?;
            Write { table: self.name()?, alias: None, action: self.insert()? }
        } else if self.take("update") {
            Write { table: self.name()?, alias: self.alias()?, action: self.update()? }
        } else {
            self.expect("delete from")?;
            Write {
                table: self.name()?,
                alias: self.alias()?,
                action: Action::Delete { condition: self.condition()? },
            }
        };

        if self.take("on conflict") {
            return unsupported(
                "ON CONFLICT is not supported: an INSERT always replaces the row with its primary key",
            );
        }
        if self.is_at(&["returning", "from", "using"]) {
            return unsupported(&format!(
                "{} is not supported in {}",
                self.peek().to_uppercase(),
                write.action.verb()
            ));
        }
        Ok(write)
    }

    fn alias(&mut self) -> Result<Option<String>> {
        let has_alias = self.take("as") || !self.is_at(&["", "set", "where", "using", "returning"]);
        has_alias.then(|| self.identifier()).transpose()
    }

    fn cell(&mut self) -> Result<Cell> {
        if self.take("default") {
            Ok(None)
        } else {
            self.text_until(&[",", "where", "from", "returning"]).map(Some)
        }
    }

    fn condition(&mut self) -> Result<String> {
        if self.take("where") { self.text_until(&["returning"]) } else { Ok("true".to_owned()) }
    }

    fn insert(&mut self) -> Result<Action> {
        let start = self.rest;
        // A parenthesis can also open a query, so the parser backs up if no list of columns follows.
        let columns = self.parenthesized(Self::identifier).unwrap_or_else(|_| {
            self.rest = start;
            Vec::new()
        });
        if self.take("default values") {
            return Ok(Action::InsertValues { columns, rows: vec![Vec::new()] });
        }
        if self.take("values") {
            return Ok(Action::InsertValues {
                columns,
                rows: self.list(",", |parser| parser.parenthesized(Self::cell))?,
            });
        }
        Ok(Action::InsertQuery { columns, query: self.text_until(&["returning"])? })
    }

    fn update(&mut self) -> Result<Action> {
        self.expect("set")?;
        let assignments = self.list(",", |parser| {
            let column = parser.identifier()?;
            parser.expect("=")?;
            Ok((column, parser.cell()?))
        })?;
        let (columns, values) = assignments.into_iter().unzip();
        Ok(Action::Update { columns, values, condition: self.condition()? })
    }
}

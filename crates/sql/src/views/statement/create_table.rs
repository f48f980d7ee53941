//! Parses CREATE TABLE.

use std::collections::BTreeSet;

use standard_sql::{Error, Name, Result};

use super::{Parser, unsupported};
use crate::syntax::standard::tokens;
use crate::views::ColumnRule;

/// The most columns of a table, as in PostgreSQL.
const COLUMNS_MAX: usize = 1600;
/// What ends the type or the default of a column.
const COLUMN_CLAUSES: [&str; 11] = [
    ",",
    "not",
    "null",
    "default",
    "primary",
    "unique",
    "check",
    "references",
    "constraint",
    "generated",
    "collate",
];
/// The type of a `numeric` without a precision, which is the same as in a captured table.
const UNLIMITED_DECIMAL: &str = "NUMERIC(50, 20)";

pub(crate) struct CreateTable {
    pub(crate) name: Name,
    pub(crate) if_not_exists: bool,
    pub(crate) columns: Vec<String>,
    /// The rule of each column.
    pub(crate) rules: Vec<ColumnRule>,
    pub(crate) key: Option<Vec<usize>>,
    /// The kinds of clauses that have no effect.
    pub(crate) ignored: BTreeSet<&'static str>,
}

#[derive(Default)]
struct Elements {
    columns: Vec<String>,
    rules: Vec<ColumnRule>,
    keys: Vec<Vec<String>>,
    ignored: BTreeSet<&'static str>,
}

fn rule_of_type(kind: &str) -> Result<ColumnRule> {
    let words = Vec::from_iter(tokens(kind).map(|token| kind[token].to_lowercase()));
    let words = Vec::from_iter(words.iter().map(String::as_str));
    let (casts, length_max) = match words[..] {
        ["numeric" | "decimal"] => (vec!["NUMERIC", UNLIMITED_DECIMAL], None),
        ["char" | "character"] => (vec!["TEXT"], Some(1)),
        ["varchar" | "char" | "character", "(", length, ")"]
        | ["char" | "character", "varying", "(", length, ")"]
            if let Ok(length) = length.parse() =>
        {
            (vec!["TEXT"], Some(length))
        }
        ["serial" | "bigserial" | "smallserial" | "serial2" | "serial4" | "serial8"] | ["as", ..] => {
            return computed();
        }
        _ if words.contains(&"as") => return computed(),
        _ => (vec![kind], None),
    };
    let casts = casts.into_iter().map(str::to_owned).collect();
    Ok(ColumnRule { casts, default: None, is_required: false, length_max })
}

fn computed<T>() -> Result<T> {
    unsupported(
        "a table has no serial or generated columns: give the column a type and a DEFAULT, or compute it in a view",
    )
}

impl Parser<'_> {
    /// Parses what follows CREATE TABLE. The five-character codes of errors are PostgreSQL's SQLSTATEs.
    pub(super) fn create_table(&mut self) -> Result<CreateTable> {
        let if_not_exists = self.take("if not exists");
        let name = self.name()?;
        if self.is_at(&["as"]) {
            return Err(Error::new("25006", "to keep the result of a query, create a materialized view"));
        }

        let mut elements = Elements::default();
        self.expect("(")?;
        loop {
            self.element(&mut elements)?;
            if !self.take(",") {
                break;
            }
        }
        self.expect(")")?;

        let only_appends = self.take("append only");
        if self.is_at(&["with", "format"]) {
            return unsupported(
                "a table has no options, and makes its own topic. A topic that exists is a table already, and CREATE SOURCE CONNECTOR fills one",
            );
        }

        let Elements { columns, mut rules, keys, ignored } = elements;
        if columns.is_empty() || columns.len() > COLUMNS_MAX {
            return Err(Error::new("54011", format!("a table has between 1 and {COLUMNS_MAX} columns")));
        }
        if keys.len() > usize::from(!only_appends) {
            return Err(Error::new(
                "42P16",
                "a table has at most one primary key, and none if it is APPEND ONLY",
            ));
        }

        let key = keys.first().map(|names| super::write::positions(names, &columns)).transpose()?;
        for column in key.iter().flatten() {
            rules[*column].is_required = true;
        }
        Ok(CreateTable { name, if_not_exists, columns, rules, key, ignored })
    }

    fn element(&mut self, elements: &mut Elements) -> Result<()> {
        if self.take("constraint") {
            self.identifier()?;
        }
        if self.take("primary key") {
            elements.keys.push(self.parenthesized(Self::identifier)?);
            self.take("not enforced");
            return Ok(());
        }
        if self.take("watermark for") {
            return unsupported(
                "a table has no watermark: give the materialized view an option such as WITH (lateness = '5 seconds')",
            );
        }
        let clauses = ["UNIQUE", "CHECK", "FOREIGN KEY"];
        if let Some(clause) = clauses.into_iter().find(|clause| self.take(clause)) {
            elements.ignored.insert(clause);
            return self.text_until(&[","]).map(drop);
        }
        self.column(elements)
    }

    /// Parses a column's definition, and adds it to `elements`. A clause that has no effect is recorded in
    /// `elements.ignored`.
    fn column(&mut self, elements: &mut Elements) -> Result<()> {
        let name = self.identifier()?;
        let mut rule = rule_of_type(&self.text_until(&COLUMN_CLAUSES)?)?;
        while !self.is_at(&[",", ")"]) {
            if self.take("constraint") {
                self.identifier()?;
            } else if self.take("not null") {
                rule.is_required = true;
            } else if self.take("default") {
                rule.default = Some(self.text_until(&COLUMN_CLAUSES)?);
            } else if self.take("primary key") {
                elements.keys.push(vec![name.clone()]);
                self.take("not enforced");
            } else if self.take("unique") {
                elements.ignored.insert("UNIQUE");
            } else if let Some(clause) =
                ["CHECK", "REFERENCES", "COLLATE"].into_iter().find(|clause| self.take(clause))
            {
                elements.ignored.insert(clause);
                self.text_until(&COLUMN_CLAUSES)?;
            } else if self.is_at(&["generated"]) {
                return computed();
            } else {
                self.expect("null")?;
            }
        }
        elements.columns.push(name);
        elements.rules.push(rule);
        Ok(())
    }
}

//! Parses the statements of standard SQL other than queries. Queries and expressions stay text.

mod create_table;
mod subscribe;
mod write;

use std::ops::Range;

use standard_sql::views::Lateness;
use standard_sql::{Error, Name, Result};

use crate::syntax::standard::{split, tokens};
pub(crate) use create_table::CreateTable;
pub(crate) use subscribe::Subscribe;
pub(crate) use write::{Action, Write};

/// The longest name. PostgreSQL cuts a name at 63 bytes. A schema and a name of this length still make a valid topic
/// name.
const NAME_BYTES_MAX: usize = 110;

/// The word that a statement has for a view.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Noun {
    View,
    MaterializedView,
    /// ALTER TABLE applies to views too, as in PostgreSQL.
    Table,
}

#[derive(Default)]
pub(crate) struct Options {
    pub(crate) topic: Option<String>,
    pub(crate) skips_errors: Option<bool>,
    pub(crate) lateness: Option<Lateness>,
    /// Whether OR REPLACE may lose what the view has computed from deleted records.
    pub(crate) accepts_loss: bool,
}

pub(crate) struct Create {
    pub(crate) name: Name,
    pub(crate) noun: Noun,
    pub(crate) or_replace: bool,
    pub(crate) if_not_exists: bool,
    pub(crate) columns: Vec<String>,
    pub(crate) options: Options,
    pub(crate) query: String,
    /// Whether COMMIT waits until the view is current. WITH NO DATA turns this off.
    pub(crate) waits: bool,
}

pub(crate) enum Alteration {
    Rename(Name),
    SkipErrors(bool),
    Resume,
    Comment { column: Option<String>, text: Option<String> },
}

pub(crate) enum Statement {
    CreateSchema { name: String, if_not_exists: bool },
    DropSchemas { names: Vec<String>, if_exists: bool, cascades: bool },
    Create(Create),
    Drop { noun: Noun, names: Vec<Name>, if_exists: bool, cascades: bool },
    Alter { noun: Noun, name: Name, if_exists: bool, alteration: Alteration },
    Refresh(Name),
    CreateTable(CreateTable),
    Write(Write),
    Flush,
    CreateIndex(Index),
}

/// CREATE INDEX, which only tells whether the key of a view serves as that index.
pub(crate) struct Index {
    pub(crate) view: Name,
    /// Empty for CREATE DEFAULT INDEX.
    pub(crate) columns: Vec<String>,
    pub(crate) is_unique: bool,
}

impl Noun {
    pub(crate) fn words(self) -> &'static str {
        match self {
            Self::View => "VIEW",
            Self::MaterializedView => "MATERIALIZED VIEW",
            Self::Table => "TABLE",
        }
    }
}

impl Statement {
    pub(crate) fn parse(sql: &str) -> Result<Self> {
        parse_whole(sql, |parser| parser.statement())
    }

    /// Whether the statement creates or writes a table.
    pub(crate) fn writes(&self) -> bool {
        matches!(self, Self::CreateTable(_) | Self::Write(_))
    }

    /// PostgreSQL's command tag.
    pub(crate) fn tag(&self) -> String {
        match self {
            Self::CreateSchema { .. } => "CREATE SCHEMA".to_owned(),
            Self::DropSchemas { .. } => "DROP SCHEMA".to_owned(),
            Self::Create(create) => format!("CREATE {}", create.noun.words()),
            Self::Drop { noun, .. } => format!("DROP {}", noun.words()),
            Self::Alter { alteration: Alteration::Comment { .. }, .. } => "COMMENT".to_owned(),
            Self::Alter { noun, .. } => format!("ALTER {}", noun.words()),
            Self::Refresh(_) => "REFRESH MATERIALIZED VIEW".to_owned(),
            Self::CreateTable(_) => "CREATE TABLE".to_owned(),
            Self::Write(write) => write.action.verb().to_owned(),
            Self::Flush => "FLUSH".to_owned(),
            Self::CreateIndex(_) => "CREATE INDEX".to_owned(),
        }
    }

    /// Returns what the statement does, without its query, for the audit log.
    pub(crate) fn summary(&self) -> String {
        let names = match self {
            Self::CreateSchema { name, .. } => vec![name.clone()],
            Self::DropSchemas { names, .. } => names.clone(),
            Self::Drop { names, .. } => names.iter().map(Name::to_string).collect(),
            Self::Flush => Vec::new(),
            Self::Create(Create { name, .. })
            | Self::Alter { name, .. }
            | Self::Refresh(name)
            | Self::CreateTable(CreateTable { name, .. })
            | Self::CreateIndex(Index { view: name, .. })
            | Self::Write(Write { table: name, .. }) => vec![name.to_string()],
        };
        format!("{} {}", self.tag(), names.join(", "))
    }
}

fn parse_whole<T>(sql: &str, parse: fn(&mut Parser<'_>) -> Result<T>) -> Result<T> {
    let [only] = &split(sql)[..] else { return Err(Error::new("42601", "send one statement at a time")) };
    let sql = &sql[only.clone()];
    let all: Vec<_> = tokens(sql).collect();
    let mut parser = Parser { sql, rest: &all };
    let statement = parse(&mut parser)?;
    if parser.rest.is_empty() { Ok(statement) } else { Err(parser.unexpected()) }
}

fn unsupported<T>(message: &str) -> Result<T> {
    Err(Error::new("0A000", message))
}

/// Whether two queries differ at most in white space and comments.
pub(crate) fn is_same_query(a: &str, b: &str) -> bool {
    tokens(a).map(|token| &a[token]).eq(tokens(b).map(|token| &b[token]))
}

fn unquoted(token: &str, quote: &str) -> Option<String> {
    Some(token.strip_prefix(quote)?.strip_suffix(quote)?.replace(&quote.repeat(2), quote))
}

fn qualified(parts: &[String]) -> Result<Name> {
    match parts {
        [name] => Ok(Name::public(name)),
        [schema, name] => Ok(Name { schema: schema.clone(), name: name.clone() }),
        [database, rest @ ..] if database == "ottla" && rest.len() == 2 => qualified(rest),
        _ => Err(Error::new("3D000", format!("{} is not a name in the database ottla", parts.join(".")))),
    }
}

struct Parser<'a> {
    sql: &'a str,
    rest: &'a [Range<usize>],
}

impl Parser<'_> {
    fn peek(&self) -> &str {
        self.rest.first().map_or("", |token| &self.sql[token.clone()])
    }

    fn unexpected(&self) -> Error {
        match self.peek() {
            "" => Error::new("42601", "syntax error at end of input"),
            token => Error::new("42601", format!("syntax error at or near \"{token:.100}\"")),
        }
    }

    fn spells(&self, tokens: &[Range<usize>], words: &str) -> bool {
        tokens
            .iter()
            .zip(words.split(' '))
            .all(|(token, word)| self.sql[token.clone()].eq_ignore_ascii_case(word))
    }

    /// Consumes the next tokens if they spell `words`, which are separated by spaces. Returns whether they did.
    fn take(&mut self, words: &str) -> bool {
        match self.rest.split_at_checked(words.split(' ').count()) {
            Some((first, rest)) if self.spells(first, words) => {
                self.rest = rest;
                true
            }
            _ => false,
        }
    }

    /// Like [`Self::take`], for the last tokens of the statement.
    fn take_last(&mut self, words: &str) -> bool {
        match self.rest.len().checked_sub(words.split(' ').count()).map(|start| self.rest.split_at(start)) {
            Some((rest, last)) if self.spells(last, words) => {
                self.rest = rest;
                true
            }
            _ => false,
        }
    }

    fn expect(&mut self, words: &str) -> Result<()> {
        if self.take(words) { Ok(()) } else { Err(self.unexpected()) }
    }

    fn identifier(&mut self) -> Result<String> {
        let token = self.peek();
        let is_word =
            token.starts_with(|first: char| first.is_alphabetic() || first == '_') && !token.contains('\'');
        let name = if is_word { Some(token.to_ascii_lowercase()) } else { unquoted(token, "\"") };
        let name = name
            .filter(|name| !name.is_empty() && !name.contains(char::is_control))
            .ok_or_else(|| self.unexpected())?;
        if name.len() > NAME_BYTES_MAX {
            return Err(Error::new("42622", format!("a name can have at most {NAME_BYTES_MAX} bytes")));
        }
        self.rest = &self.rest[1..];
        Ok(name)
    }

    fn text(&mut self) -> Result<String> {
        let token = self.peek();
        let dollar_quote =
            token.strip_prefix('$').and_then(|rest| rest.find('$')).map(|end| &token[..end + 2]);
        let text = unquoted(token, dollar_quote.unwrap_or("'")).ok_or_else(|| self.unexpected())?;
        self.rest = &self.rest[1..];
        Ok(text)
    }

    fn list<T>(&mut self, separator: &str, item: fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.take(separator) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn name(&mut self) -> Result<Name> {
        qualified(&self.list(".", Self::identifier)?)
    }

    fn noun(&mut self) -> Result<Noun> {
        let found = [Noun::View, Noun::MaterializedView].into_iter().find(|noun| self.take(noun.words()));
        found.ok_or_else(|| self.unexpected())
    }

    fn any_noun(&mut self) -> Result<Noun> {
        if self.take("table") { Ok(Noun::Table) } else { self.noun() }
    }

    fn is_at(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.peek().eq_ignore_ascii_case(word))
    }

    /// Consumes and returns the text up to a closing parenthesis or one of `ends`, outside any brackets. The first
    /// token does not end the text, unless it is a comma.
    fn text_until(&mut self, ends: &[&str]) -> Result<String> {
        let all = self.rest;
        let mut depth = 0_usize;
        while !self.rest.is_empty() {
            let is_first = self.rest.len() == all.len() && self.peek() != ",";
            let previous = all[..all.len() - self.rest.len()].last();
            // The FROM of IS DISTINCT FROM is part of an operator, and ends nothing.
            let is_operator =
                previous.is_some_and(|token| self.sql[token.clone()].eq_ignore_ascii_case("distinct"));
            match self.peek() {
                "(" | "[" => depth += 1,
                ")" | "]" if depth == 0 => break,
                ")" | "]" => depth -= 1,
                _ if depth == 0 && !is_first && !is_operator && self.is_at(ends) => break,
                _ => {}
            }
            self.rest = &self.rest[1..];
        }

        let taken = &all[..all.len() - self.rest.len()];
        let bounds = taken.first().zip(taken.last()).filter(|_| depth == 0);
        let (first, last) = bounds.ok_or_else(|| self.unexpected())?;
        Ok(self.sql[first.start..last.end].to_owned())
    }

    fn parenthesized<T>(&mut self, item: fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        self.expect("(")?;
        let items = self.list(",", item)?;
        self.expect(")").map(|()| items)
    }

    fn cascades(&mut self) -> bool {
        !self.take("restrict") && self.take("cascade")
    }

    /// Parses a statement by its first words. `take` consumes the given words if they come next, and `take_last` if
    /// they end the statement.
    fn statement(&mut self) -> Result<Statement> {
        if self.take("create schema") {
            Ok(Statement::CreateSchema {
                if_not_exists: self.take("if not exists"),
                name: self.identifier()?,
            })
        } else if self.take("drop schema") {
            Ok(Statement::DropSchemas {
                if_exists: self.take("if exists"),
                names: self.list(",", Self::identifier)?,
                cascades: self.cascades(),
            })
        } else if self.take("create table") {
            self.create_table().map(Statement::CreateTable)
        } else if self.is_at(&["insert", "update", "delete"]) {
            self.write().map(Statement::Write)
        } else if self.take("flush") {
            Ok(Statement::Flush)
        } else if self.take("create unique index") {
            self.index(true)
        } else if self.take("create index") || self.take("create default index") {
            self.index(false)
        } else if self.take("create") {
            self.create().map(Statement::Create)
        } else if self.take("drop") {
            Ok(Statement::Drop {
                noun: self.any_noun()?,
                if_exists: self.take("if exists"),
                names: self.list(",", Self::name)?,
                cascades: self.cascades(),
            })
        } else if self.take("alter") {
            self.alter()
        } else if self.take("comment on") {
            self.comment()
        } else {
            self.expect("refresh materialized view")?;

            // These two clauses are accepted, and have no effect.
            self.take("concurrently");
            self.take_last("with data");
            self.name().map(Statement::Refresh)
        }
    }

    fn options(&mut self) -> Result<Options> {
        let mut options = Options::default();
        self.expect("(")?;
        loop {
            let name = self.identifier()?;
            self.expect("=")?;
            self.take("interval");
            let value = self.text().or_else(|_| self.identifier())?;
            match (&*name, &*value.to_lowercase()) {
                ("kafka_topic", _) => options.topic = Some(value),
                ("on_error", choice @ ("skip" | "fail")) => options.skips_errors = Some(choice == "skip"),
                ("accept_loss", choice @ ("true" | "false")) => options.accepts_loss = choice == "true",
                ("lateness", length) if let Some(micros) = Lateness::parse_length(length) => {
                    options.lateness = Some(Lateness { micros, emits_on_close: false })
                }
                _ => {
                    return Err(Error::new(
                        "22023",
                        "the options are kafka_topic, on_error = 'fail' or 'skip', accept_loss, and lateness, such as '5 seconds'",
                    ));
                }
            }
            if !self.take(",") {
                return self.expect(")").map(|()| options);
            }
        }
    }

    /// Parses what follows CREATE in the definition of a view or a materialized view.
    fn create(&mut self) -> Result<Create> {
        let or_replace = self.take("or replace");
        let noun = self.noun()?;
        let is_materialized = noun == Noun::MaterializedView;
        let if_not_exists = self.take("if not exists");
        let name = self.name()?;

        let mut columns = Vec::new();
        if self.take("(") {
            columns = self.list(",", Self::identifier)?;
            self.expect(")")?;
        }
        let mut options =
            if is_materialized && self.take("with") { self.options()? } else { Options::default() };
        self.expect("as")?;

        // The clauses after the query are taken from the end, so that the query itself remains. COMMIT waits for a
        // materialized view unless it has WITH NO DATA.
        let waits = is_materialized && (self.take_last("with data") || !self.take_last("with no data"));
        if is_materialized && self.take_last("emit on window close") {
            let message = "EMIT ON WINDOW CLOSE needs to know how late records may be: add WITH (lateness = '5 seconds') before AS";
            options.lateness.as_mut().ok_or_else(|| Error::new("22023", message))?.emits_on_close = true;
        }

        // The remaining tokens are the query, which must be neither empty nor an EXPLAIN.
        let ends =
            self.rest.first().zip(self.rest.last()).filter(|_| !self.peek().eq_ignore_ascii_case("explain"));
        let (first, last) = ends.ok_or_else(|| self.unexpected())?;
        let query = self.sql[first.start..last.end].to_owned();
        self.rest = &[];
        Ok(Create { name, noun, or_replace, if_not_exists, columns, options, query, waits })
    }

    fn index_column(&mut self) -> Result<String> {
        let name = self.identifier()?;
        let _has_direction = self.take("asc") || self.take("desc");
        Ok(name)
    }

    fn index(&mut self, is_unique: bool) -> Result<Statement> {
        self.take("concurrently");
        self.take("if not exists");
        if !self.take("on") {
            self.identifier()?;
            self.expect("on")?;
        }

        let view = self.name()?;
        if self.take("using") {
            self.identifier()?;
        }
        let mut columns = Vec::new();
        if self.take("(") {
            columns = self.list(",", Self::index_column)?;
            self.expect(")")?;
        }
        Ok(Statement::CreateIndex(Index { view, columns, is_unique }))
    }

    fn alter(&mut self) -> Result<Statement> {
        let noun = self.any_noun()?;
        let if_exists = self.take("if exists");
        let name = self.name()?;
        let alteration = if self.take("rename to") {
            Alteration::Rename(Name { name: self.identifier()?, ..name.clone() })
        } else if self.take("set schema") {
            Alteration::Rename(Name { schema: self.identifier()?, ..name.clone() })
        } else if self.take("resume") {
            Alteration::Resume
        } else if self.take("set")
            && let Options { topic: None, skips_errors: Some(skips), lateness: None, accepts_loss: false } =
                self.options()?
        {
            Alteration::SkipErrors(skips)
        } else {
            return Err(Error::new(
                "0A000",
                "ALTER applies to views, with RENAME TO, SET SCHEMA, SET (on_error = …) or RESUME",
            ));
        };
        Ok(Statement::Alter { noun, name, if_exists, alteration })
    }

    fn comment(&mut self) -> Result<Statement> {
        let is_on_column = self.take("column");
        let noun = if is_on_column {
            Noun::Table
        } else {
            self.any_noun()
                .map_err(|_| Error::new("0A000", "only tables, views and their columns have comments"))?
        };
        let mut parts = self.list(".", Self::identifier)?;
        let column = parts.pop_if(|_| is_on_column);
        self.expect("is")?;
        let text = if self.take("null") { None } else { Some(self.text()?).filter(|text| !text.is_empty()) };
        Ok(Statement::Alter {
            noun,
            name: qualified(&parts)?,
            if_exists: false,
            alteration: Alteration::Comment { column, text },
        })
    }
}

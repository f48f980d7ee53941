//! SELECT and its clauses.

use super::Parser;
use crate::data::sort_key::Order;
use crate::data::types::SqlType;
use crate::error::{Error, Result};
use crate::syntax::expression::{At, Expression, Over, SortKey, Unit};
use crate::syntax::lexer::Token;
use crate::syntax::statement::{
    Emit, From, Join, JoinKind, Query, Relation, SelectItem, WindowClause, WindowKind, Within,
};

impl Parser {
    /// Parses a query, from an optional WITH to its last clause. `words` consumes keywords if they come next, and
    /// returns whether it did.
    pub fn query(&mut self) -> Result<Query> {
        let named = if self.words("WITH") {
            self.list(|parser| {
                let name = parser.name("a name for the query")?;
                parser.expect_words("AS")?;
                parser.expect_symbol("(")?;
                let query = parser.query()?;
                parser.expect_symbol(")")?;
                Ok((name, query))
            })?
        } else {
            Vec::new()
        };

        self.expect_words("SELECT")?;
        let is_distinct = self.words("DISTINCT");
        let select = self.list(Self::select_item)?;

        let from = if self.is_end() || self.is_symbol(";") || self.is_symbol(")") {
            Relation { from: From::Nothing, alias: None, at: At(self.offset()) }
        } else {
            self.expect_words("FROM")?;
            self.relation()?
        };
        let mut joins = Vec::new();
        while let Some(join) = self.join()? {
            joins.push(join);
        }

        let window = if self.words("WINDOW") { Some(self.window()?) } else { None };
        let filter = if self.words("WHERE") { Some(self.expression()?) } else { None };
        let group_by = if self.words("GROUP BY") { Some(self.grouping()?) } else { None };
        let partition_by = if self.words("PARTITION BY") { Some(self.grouping()?) } else { None };
        let having = if self.words("HAVING") { Some(self.expression()?) } else { None };
        let order_by = if self.words("ORDER BY") { self.list(Self::sort_key)? } else { Vec::new() };

        let emit = match self.words("EMIT") {
            false => None,
            true => match self.one_of(&["CHANGES", "FINAL"]) {
                Some("CHANGES") => Some(Emit::Changes),
                Some(_) => Some(Emit::Final),
                None => return Err(self.unexpected("CHANGES or FINAL")),
            },
        };

        // OFFSET may come before or after LIMIT.
        let before_limit = self.row_count("OFFSET")?;
        let limit = self.row_count("LIMIT")?;
        let offset = if before_limit.is_some() { before_limit } else { self.row_count("OFFSET")? };
        if self.is_words("UNION") {
            return Err(Error::syntax(self.offset(), "UNION is not supported"));
        }

        Ok(Query {
            named,
            is_distinct,
            select,
            from,
            joins,
            window,
            filter,
            group_by,
            partition_by,
            having,
            order_by,
            emit,
            limit,
            offset,
        })
    }

    /// Parses LIMIT or OFFSET with its number, if `clause` comes next.
    fn row_count(&mut self, clause: &str) -> Result<Option<i64>> {
        if !self.words(clause) {
            return Ok(None);
        }
        let at = self.offset();
        match self.parameter()? {
            None => self.integer("a number of rows").map(Some),
            Some(Expression::Integer(count)) => Ok(Some(count.into())),
            Some(Expression::Bigint(count)) => Ok(Some(count)),
            Some(Expression::Parameter(_) | Expression::Cast(_, SqlType::Integer | SqlType::Bigint)) => {
                Ok(None)
            }
            Some(_) => Err(Error::syntax(at, format!("{clause} needs an integer"))),
        }
    }

    /// Parses an item of ORDER BY. By default a null sorts as greater than all values, as in PostgreSQL.
    pub(super) fn sort_key(&mut self) -> Result<SortKey> {
        let value = self.expression()?;
        let is_descending = self.one_of(&["ASC", "DESC"]) == Some("DESC");
        let nulls_first =
            self.one_of(&["NULLS FIRST", "NULLS LAST"]).map_or(is_descending, |words| words == "NULLS FIRST");
        Ok(SortKey { value, order: Order { is_descending, nulls_first } })
    }

    /// Parses the window definition that follows `name(arguments) OVER`.
    pub(super) fn over(&mut self, name: String, arguments: Vec<Expression>, at: At) -> Result<Over> {
        self.expect_symbol("(")?;
        let partition_by = if self.words("PARTITION BY") { self.list(Self::expression)? } else { Vec::new() };
        let order_by = if self.words("ORDER BY") { self.list(Self::sort_key)? } else { Vec::new() };

        let mut rows = None;
        if let Some(unit) = self.one_of(&["ROWS", "RANGE"]) {
            let (at, has_end) = (self.offset(), self.words("BETWEEN"));
            let first = self.frame_bound()?;
            let last = if has_end { self.expect_words("AND").and_then(|()| self.frame_bound())? } else { 0 };
            rows = match (unit, first, last) {
                _ if first > last || first == i64::MAX || last == i64::MIN => {
                    return Err(Error::syntax(at, "the frame ends before it starts"));
                }
                ("RANGE", i64::MIN, 0) => None,
                ("ROWS", ..) | (_, i64::MIN, i64::MAX) => Some((first, last)),
                _ => return Err(Error::syntax(at, "this RANGE frame is not supported; use ROWS")),
            };
        }
        self.expect_symbol(")")?;
        Ok(Over { name, arguments, partition_by, order_by, rows, at })
    }

    /// Parses a bound of a window frame as an offset from the current row. UNBOUNDED is `i64::MIN` or `i64::MAX`.
    fn frame_bound(&mut self) -> Result<i64> {
        if self.words("CURRENT ROW") {
            return Ok(0);
        }
        let at = self.offset();
        let count = if self.words("UNBOUNDED") { None } else { Some(self.integer("a number of rows")?) };
        match (self.one_of(&["PRECEDING", "FOLLOWING"]), count) {
            (None, _) => Err(self.unexpected("PRECEDING or FOLLOWING")),
            (_, Some(..0)) => Err(Error::syntax(at, "the number of rows is negative")),
            (Some("PRECEDING"), _) => Ok(count.map_or(i64::MIN, |count| -count)),
            _ => Ok(count.unwrap_or(i64::MAX)),
        }
    }

    fn select_item(&mut self) -> Result<SelectItem> {
        let at = At(self.offset());
        if self.symbol("*") {
            return Ok(SelectItem::All { source: None, at });
        }
        if *self.peek_after(1) == Token::Symbol(".") && *self.peek_after(2) == Token::Symbol("*") {
            let source = Some(self.name("a source")?);
            self.advance();
            self.advance();
            return Ok(SelectItem::All { source, at });
        }
        let value = self.expression()?;
        if self.symbol("->") {
            self.expect_symbol("*")?;
            return Ok(SelectItem::AllFields { value });
        }
        let alias = self.alias()?;
        Ok(SelectItem::One { value, alias, at })
    }

    fn relation(&mut self) -> Result<Relation> {
        let at = At(self.offset());
        let from = if self.symbol("(") {
            let query = self.query()?;
            self.expect_symbol(")")?;
            From::Query(Box::new(query))
        } else {
            self.check_topic_is_quoted()?;
            let mut name = self.name("a stream or table")?;
            // PostgreSQL's clients qualify names with the only schema.
            if name.eq_ignore_ascii_case("public") && self.symbol(".") {
                name = self.name("a stream or table")?;
            } else if name.eq_ignore_ascii_case("information_schema") && self.symbol(".") {
                let table = self.name("a table")?.to_uppercase();
                return Ok(Relation { from: From::Catalog(table), alias: self.alias()?, at });
            }
            From::Source(name)
        };
        if self.is_symbol("(") {
            return Err(self.unexpected("a stream or table, no function"));
        }
        Ok(Relation { from, alias: self.alias()?, at })
    }

    /// Refuses an unquoted name with a dot or a hyphen, and suggests quotes. Topic names often have these characters,
    /// at which an identifier ends.
    fn check_topic_is_quoted(&self) -> Result<()> {
        let mut parts: Vec<&str> = Vec::new();
        let mut end = self.offset();
        for placed in &self.tokens[self.at..] {
            match &placed.token {
                _ if placed.start != end => break,
                Token::Word(text) | Token::Integer(text) | Token::Decimal(text) | Token::Float(text) => {
                    parts.push(text)
                }
                Token::Symbol(symbol @ ("." | "-")) => parts.push(symbol),
                _ => break,
            }
            end = placed.end;
        }

        let is_schema = self.is_words("PUBLIC") || self.is_words("INFORMATION_SCHEMA");
        if parts.len() < 2 || is_schema && parts[1] == "." && parts.len() <= 3 {
            return Ok(());
        }
        let message =
            format!("Syntax Error: a name with a dot or a hyphen needs quotes: \"{}\"", parts.concat());
        Err(Error::syntax(self.offset(), message))
    }

    fn join(&mut self) -> Result<Option<Join>> {
        if self.words("CROSS JOIN") || self.symbol(",") {
            return Ok(Some(Join {
                kind: JoinKind::Inner,
                right: self.relation()?,
                within: None,
                on: Expression::Boolean(true),
            }));
        }

        let kind = if self.words("INNER JOIN") || self.words("JOIN") {
            JoinKind::Inner
        } else if self.words("LEFT OUTER JOIN") || self.words("LEFT JOIN") {
            JoinKind::Left
        } else if self.words("RIGHT OUTER JOIN") || self.words("RIGHT JOIN") {
            JoinKind::Right
        } else if self.words("FULL OUTER JOIN") || self.words("FULL JOIN") || self.words("OUTER JOIN") {
            JoinKind::Full
        } else {
            return Ok(None);
        };

        let right = self.relation()?;
        let within = if self.words("WITHIN") { Some(self.within()?) } else { None };
        self.expect_words("ON")?;
        Ok(Some(Join { kind, right, within, on: self.expression()? }))
    }

    fn within(&mut self) -> Result<Within> {
        let (before, after) = if self.symbol("(") {
            let before = self.duration()?;
            self.expect_symbol(",")?;
            let after = self.duration()?;
            self.expect_symbol(")")?;
            (before, after)
        } else {
            let both = self.duration()?;
            (both, both)
        };
        let grace = if self.words("GRACE PERIOD") { Some(self.duration()?) } else { None };
        Ok(Within { before, after, grace })
    }

    /// Parses a duration such as `5 MINUTES`, and returns it in milliseconds.
    pub fn duration(&mut self) -> Result<i64> {
        let number = self.integer("a length of time")?;
        let at = self.offset();
        let Token::Word(word) = &self.peek().token else { return Err(self.unexpected("a unit of time")) };
        let unit = Unit::of(word).and_then(Unit::millis).ok_or_else(|| self.unexpected("a unit of time"))?;
        self.advance();
        number.checked_mul(unit).ok_or_else(|| Error::syntax(at, "the time is too long"))
    }

    /// Parses what follows the keyword WINDOW, such as `TUMBLING (SIZE 1 MINUTE, GRACE PERIOD 5 SECONDS)`.
    fn window(&mut self) -> Result<WindowClause> {
        // A window's name is accepted and ignored.
        let kinds = ["TUMBLING", "HOPPING", "SESSION"];
        if !kinds.iter().any(|kind| self.is_words(kind)) {
            self.name("TUMBLING, HOPPING or SESSION")?;
        }
        let Some(kind) = self.one_of(&kinds) else {
            return Err(self.unexpected("TUMBLING, HOPPING or SESSION"));
        };

        self.expect_symbol("(")?;
        let kind = match kind {
            "SESSION" => WindowKind::Session { gap: self.duration()? },
            kind => {
                self.expect_words("SIZE")?;
                let size = self.duration()?;
                if kind == "TUMBLING" {
                    WindowKind::Tumbling { size }
                } else {
                    self.expect_symbol(",")?;
                    self.expect_words("ADVANCE BY")?;
                    WindowKind::Hopping { size, advance: self.duration()? }
                }
            }
        };

        let (mut retention, mut grace) = (None, None);
        while self.symbol(",") {
            if self.words("RETENTION") {
                retention = Some(self.duration()?);
            } else {
                self.expect_words("GRACE PERIOD")?;
                grace = Some(self.duration()?);
            }
        }
        self.expect_symbol(")")?;
        Ok(WindowClause { kind, retention, grace })
    }

    /// Parses the expressions of GROUP BY or PARTITION BY: `a, b` or `(a, b)` or `()`. Parentheses enclose the list
    /// only if the clause ends after them, unlike in `(a + b) * c`.
    fn grouping(&mut self) -> Result<Vec<Expression>> {
        let set = self.attempt(|parser| {
            parser.expect_symbol("(")?;
            let all = if parser.is_symbol(")") { Vec::new() } else { parser.list(Self::expression)? };
            parser.expect_symbol(")")?;
            let ends = parser.is_end()
                || parser.is_symbol(";")
                || parser.is_symbol(")")
                || parser.is_result_clause()
                || ["PARTITION", "HAVING", "EMIT", "LIMIT"].iter().any(|word| parser.is_words(word));
            if ends { Ok(all) } else { Err(parser.unexpected("the next clause")) }
        })?;
        match set {
            Some(all) => Ok(all),
            None => self.list(Self::value),
        }
    }
}

//! Parses SUBSCRIBE.

use standard_sql::{Name, Result};

use super::{Parser, parse_whole, unsupported};

pub(crate) struct Subscribe {
    pub(crate) name: Name,
    /// Whether the current rows come first.
    pub(crate) has_snapshot: bool,
}

impl Subscribe {
    pub(crate) const ONLY_STORED_ROWS: &str = "SUBSCRIBE follows a materialized view or a table of CREATE TABLE. For anything else, create a materialized view of it first";

    pub(crate) fn parse(sql: &str) -> Result<Self> {
        parse_whole(sql, |parser| parser.subscribe())
    }
}

impl Parser<'_> {
    fn subscribe(&mut self) -> Result<Subscribe> {
        self.expect("subscribe")?;
        self.take("to");
        let is_query = self.take("(");
        if is_query && !self.take("select * from") {
            return unsupported(Subscribe::ONLY_STORED_ROWS);
        }
        let name = self.name()?;
        if is_query && !self.take(")") {
            return unsupported(Subscribe::ONLY_STORED_ROWS);
        }

        let mut has_snapshot = true;
        if self.take("with ( snapshot") {
            self.take("=");
            has_snapshot = self.take("true") || !self.take("false");
            if self.take(")") && self.rest.is_empty() {
                return Ok(Subscribe { name, has_snapshot });
            }
        } else if self.rest.is_empty() {
            return Ok(Subscribe { name, has_snapshot });
        }
        unsupported("the only option of SUBSCRIBE is WITH (SNAPSHOT = false)")
    }
}

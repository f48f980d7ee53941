//! Types and columns.

use super::Parser;
use crate::data::types::{Field, SqlType};
use crate::error::{Error, Result};
use crate::plan_size::SCALE_MAX;
use crate::syntax::expression::At;
use crate::syntax::lexer::Token;
use crate::syntax::statement::{Constraint, Element};

impl Parser {
    /// Parses a built-in type or the name of a user-defined one.
    pub fn kind(&mut self) -> Result<SqlType> {
        let at = self.offset();
        if let Token::Quoted(name) = &self.peek().token {
            let name = name.clone();
            self.advance();
            return Ok(SqlType::Named(name));
        }

        let word = self.name("a type")?;
        match word.as_str() {
            "ARRAY" if self.symbol("<") => {
                let item = self.kind()?;
                self.close_angle()?;
                Ok(SqlType::array(item))
            }
            "MAP" if self.symbol("<") => {
                let key = self.kind()?;
                self.expect_symbol(",")?;
                let value = self.kind()?;
                self.close_angle()?;
                Ok(SqlType::map(key, value))
            }

            // The lexer reads `<>` as one token, the operator for inequality.
            "STRUCT" if self.symbol("<>") => Ok(SqlType::Struct([].into())),
            "STRUCT" if self.symbol("<") => {
                if self.symbol(">") {
                    return Ok(SqlType::Struct([].into()));
                }
                let fields = self.list(|parser| {
                    let name = parser.name("a field")?;
                    Ok(Field { name, kind: parser.kind()? })
                })?;
                self.close_angle()?;
                Ok(SqlType::Struct(fields.into()))
            }
            "DECIMAL" | "DEC" | "NUMERIC" if self.symbol("(") => {
                let precision = self.integer("the precision")?;
                self.expect_symbol(",")?;
                let scale = self.integer("the scale")?;
                self.expect_symbol(")")?;

                if precision < 1 || scale < 0 || scale > precision {
                    let text = format!(
                        "DECIMAL precision must be >= 1 and its scale between 0 and it: DECIMAL({precision},{scale})"
                    );
                    return Err(Error::statement(text).at(at));
                }
                if scale > SCALE_MAX.into() || precision > i32::MAX.into() {
                    let text = format!(
                        "DECIMAL({precision},{scale}) is too large: the scale can be at most {SCALE_MAX}"
                    );
                    return Err(Error::statement(text).at(at));
                }
                Ok(SqlType::Decimal { precision: precision as u32, scale: scale as u32 })
            }
            name => {
                let Some(simple) = SqlType::simple(name) else { return Ok(SqlType::Named(name.to_owned())) };
                // The argument of VARCHAR(255) and VARCHAR(STRING) is accepted and ignored.
                if self.symbol("(") {
                    if !self.words("STRING") {
                        self.integer("a length")?;
                    }
                    self.expect_symbol(")")?;
                }
                Ok(simple)
            }
        }
    }

    /// Consumes the `>` that closes a type. The lexer has no token `>>`, so nested types need no special case.
    fn close_angle(&mut self) -> Result<()> {
        self.expect_symbol(">")
    }

    /// Parses the definition of a column: `name type [KEY]`.
    pub fn element(&mut self) -> Result<Element> {
        let at = At(self.offset());
        let name = self.name("a column")?;
        let kind = self.kind()?;
        let constraint = if self.words("PRIMARY KEY") {
            Constraint::PrimaryKey
        } else if self.words("KEY") {
            Constraint::Key
        } else if self.words("HEADERS") {
            Constraint::Headers
        } else if self.words("HEADER") {
            self.expect_symbol("(")?;
            let key = self.string("the header's key")?;
            self.expect_symbol(")")?;
            Constraint::Header(key)
        } else {
            Constraint::None
        };
        Ok(Element { name, kind, constraint, at })
    }
}

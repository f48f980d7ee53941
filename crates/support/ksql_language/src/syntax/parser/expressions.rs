//! Expressions, lowest precedence first: OR, AND, NOT, comparisons, `+ - ||`, `* / %`, signs,
//! `-> [] AT TIME ZONE`.

use super::Parser;
use crate::data::decimal::Decimal;
use crate::error::{Error, Result};
use crate::syntax::expression::{Arithmetic, At, Comparison, Expression, Unit};
use crate::syntax::lexer::Token;

const COMPARISONS: &[(&str, Comparison)] = &[
    ("=", Comparison::Equal),
    ("==", Comparison::Equal),
    ("<>", Comparison::NotEqual),
    ("!=", Comparison::NotEqual),
    ("<=", Comparison::LessOrEqual),
    (">=", Comparison::GreaterOrEqual),
    ("<", Comparison::Less),
    (">", Comparison::Greater),
];

fn not(negated: bool, expression: Expression) -> Expression {
    if negated { Expression::Not(Box::new(expression)) } else { expression }
}

/// The functions whose first argument is a time unit.
const UNIT_FIRST: [&str; 6] = ["DATEADD", "DATESUB", "TIMEADD", "TIMESUB", "TIMESTAMPADD", "TIMESTAMPSUB"];

impl Parser {
    pub fn expression(&mut self) -> Result<Expression> {
        let mut left = self.conjunction()?;
        while self.words("OR") {
            left = Expression::Or(Box::new(left), Box::new(self.conjunction()?));
        }
        Ok(left)
    }

    fn conjunction(&mut self) -> Result<Expression> {
        let mut left = self.negation()?;
        while self.words("AND") {
            left = Expression::And(Box::new(left), Box::new(self.negation()?));
        }
        Ok(left)
    }

    fn negation(&mut self) -> Result<Expression> {
        if self.words("NOT") {
            return Ok(Expression::Not(Box::new(self.negation()?)));
        }
        self.predicate()
    }

    /// Parses a value with the comparisons and tests that follow it: IS, BETWEEN, IN and LIKE. `words` and `one_of`
    /// consume the keywords that they match, whereas `is_words` and `is_symbol` only look.
    fn predicate(&mut self) -> Result<Expression> {
        let mut left = self.value()?;
        loop {
            if let Some((_, how)) = COMPARISONS.iter().find(|(symbol, _)| self.is_symbol(symbol)) {
                self.advance();
                left = Expression::Compare(*how, Box::new(left), Box::new(self.value()?));
                continue;
            }

            if self.words("IS") {
                let negated = self.words("NOT");
                if self.words("DISTINCT FROM") {
                    let how = if negated { Comparison::NotDistinct } else { Comparison::Distinct };
                    left = Expression::Compare(how, Box::new(left), Box::new(self.value()?));
                } else {
                    self.expect_words("NULL")?;
                    left = not(negated, Expression::IsNull(Box::new(left)));
                }
                continue;
            }

            let negated = self.is_words("NOT")
                && matches!(self.peek_after(1), Token::Word(word)
                if ["BETWEEN", "IN", "LIKE", "ILIKE"].contains(&word.to_uppercase().as_str()));
            if negated {
                self.advance();
            }

            // ILIKE is not reserved, so it can also be an alias. It counts as the operator only after NOT, or before a
            // string.
            if self.is_words("ILIKE") && !negated && !matches!(self.peek_after(1), Token::String(_)) {
                return Ok(left);
            }

            let predicate = match self.one_of(&["BETWEEN", "IN", "LIKE", "ILIKE"]) {
                Some("BETWEEN") => {
                    let low = self.value()?;
                    self.expect_words("AND")?;
                    Expression::Between(Box::new(left), Box::new(low), Box::new(self.value()?))
                }
                Some("IN") => {
                    self.expect_symbol("(")?;
                    let list = self.list(Self::expression)?;
                    self.expect_symbol(")")?;
                    Expression::In(Box::new(left), list)
                }
                Some(word) => self.like(left, word == "ILIKE")?,
                None => return Ok(left),
            };
            left = not(negated, predicate);
        }
    }

    fn like(&mut self, value: Expression, ignores_case: bool) -> Result<Expression> {
        let fold = |text| match ignores_case {
            true => {
                Expression::Call { name: "LCASE".to_owned(), arguments: vec![text], at: Default::default() }
            }
            false => text,
        };
        let (value, pattern) = (fold(value), Box::new(fold(self.value()?)));

        let escape = if self.words("ESCAPE") {
            let at = self.offset();
            let text = self.string("the escape character")?;
            let mut chars = text.chars();
            match (chars.next(), chars.next()) {
                (Some(escape), None) if ignores_case => escape.to_lowercase().next(),
                (Some(escape), None) => Some(escape),
                _ => return Err(Error::syntax(at, "ESCAPE must be a single character")),
            }
        } else {
            None
        };
        Ok(Expression::Like { value: Box::new(value), pattern, escape })
    }

    /// Parses an expression that binds tighter than a comparison, as in GROUP BY and PARTITION BY.
    pub fn value(&mut self) -> Result<Expression> {
        let mut left = self.product()?;
        loop {
            let how = if self.symbol("+") {
                Arithmetic::Add
            } else if self.symbol("-") {
                Arithmetic::Subtract
            } else if self.symbol("||") {
                left = Expression::Concat(Box::new(left), Box::new(self.product()?));
                continue;
            } else {
                return Ok(left);
            };
            left = Expression::Arithmetic(how, Box::new(left), Box::new(self.product()?));
        }
    }

    fn product(&mut self) -> Result<Expression> {
        let mut left = self.signed()?;
        loop {
            let how = if self.symbol("*") {
                Arithmetic::Multiply
            } else if self.symbol("/") {
                Arithmetic::Divide
            } else if self.symbol("%") {
                Arithmetic::Modulus
            } else {
                return Ok(left);
            };
            left = Expression::Arithmetic(how, Box::new(left), Box::new(self.signed()?));
        }
    }

    fn signed(&mut self) -> Result<Expression> {
        if self.symbol("+") {
            return self.signed();
        }
        let at = self.offset();
        if self.symbol("-") {
            if let Token::Integer(text) | Token::Decimal(text) | Token::Float(text) = &self.peek().token {
                let negative = format!("-{text}");
                let token = self.advance();
                let number = number(&token, &negative, at)?;
                return self.postfix(number);
            }
            return Ok(Expression::Negate(Box::new(self.signed()?)));
        }
        let primary = self.primary()?;
        self.postfix(primary)
    }

    fn postfix(&mut self, mut value: Expression) -> Result<Expression> {
        loop {
            if self.is_symbol("->") && *self.peek_after(1) != Token::Symbol("*") {
                self.advance();
                let field = self.name("a field")?;
                value = Expression::Field(Box::new(value), field);
            } else if self.symbol("[") {
                let index = self.expression()?;
                self.expect_symbol("]")?;
                value = Expression::Subscript(Box::new(value), Box::new(index));
            } else if self.symbol("::") {
                value = Expression::Cast(Box::new(value), self.kind()?);
            } else if self.words("AT TIME ZONE") {
                let zone = self.primary()?;
                value = Expression::AtTimeZone(Box::new(value), Box::new(zone));
            } else {
                return Ok(value);
            }
        }
    }

    fn primary(&mut self) -> Result<Expression> {
        let at = self.offset();
        if let Some(value) = self.parameter()? {
            return Ok(value);
        }
        match self.peek().token.clone() {
            Token::String(text) => {
                self.advance();
                Ok(Expression::String(text))
            }
            token @ (Token::Integer(_) | Token::Decimal(_) | Token::Float(_)) => {
                self.advance();
                let (Token::Integer(text) | Token::Decimal(text) | Token::Float(text)) = &token else {
                    unreachable!("it is a number")
                };
                number(&token, text, at)
            }
            Token::Symbol("(") => self.parentheses(),
            Token::Word(word) => self.word(&word.to_uppercase(), at),
            Token::Quoted(_) => self.reference(),
            _ => Err(self.unexpected("an expression")),
        }
    }

    /// Parses an expression in parentheses, or a lambda with several parameters: `(k, v) => …`.
    fn parentheses(&mut self) -> Result<Expression> {
        let lambda = self.attempt(|parser| {
            parser.expect_symbol("(")?;
            let names = parser.list(|parser| parser.name("a name"))?;
            parser.expect_symbol(")")?;
            parser.expect_symbol("=>")?;
            Ok(names)
        })?;
        if let Some(names) = lambda {
            return Ok(Expression::Lambda(names, Box::new(self.expression()?)));
        }
        self.expect_symbol("(")?;
        let inside = self.expression()?;
        self.expect_symbol(")")?;
        Ok(inside)
    }

    /// Parses an expression that starts with a keyword or an unquoted name. `word` is the next token in upper case,
    /// and `at` is its offset in the text.
    fn word(&mut self, word: &str, at: usize) -> Result<Expression> {
        let follows = |symbol: &'static str| *self.peek_after(1) == Token::Symbol(symbol);
        match word {
            "NULL" | "TRUE" | "FALSE" => {
                self.advance();
                Ok(match word {
                    "NULL" => Expression::Null,
                    truth => Expression::Boolean(truth == "TRUE"),
                })
            }
            "CASE" => self.case(),
            "DATE" | "TIME" | "TIMESTAMP" if matches!(self.peek_after(1), Token::String(_)) => {
                let kind = self.kind()?;
                Ok(Expression::Cast(Box::new(Expression::String(self.string("a literal")?)), kind))
            }
            "CAST" => {
                self.advance();
                self.expect_symbol("(")?;
                let value = self.expression()?;
                self.expect_words("AS")?;
                let kind = self.kind()?;
                self.expect_symbol(")")?;
                Ok(Expression::Cast(Box::new(value), kind))
            }
            "ARRAY" if follows("[") => {
                self.advance();
                self.advance();
                let items = if self.is_symbol("]") { Vec::new() } else { self.list(Self::expression)? };
                self.expect_symbol("]")?;
                Ok(Expression::Array(items))
            }
            "MAP" if follows("(") => {
                self.advance();
                self.advance();
                let entry = |parser: &mut Self| {
                    let key = parser.expression()?;
                    parser.expect_symbol(":=")?;
                    Ok((key, parser.expression()?))
                };
                let entries = if self.is_symbol(")") { Vec::new() } else { self.list(entry)? };
                self.expect_symbol(")")?;
                Ok(Expression::Map(entries))
            }
            "STRUCT" if follows("(") => {
                self.advance();
                self.advance();
                let field = |parser: &mut Self| {
                    let name = parser.name("a field")?;
                    parser.expect_symbol(":=")?;
                    Ok((name, parser.expression()?))
                };
                let fields = if self.is_symbol(")") { Vec::new() } else { self.list(field)? };
                self.expect_symbol(")")?;
                Ok(Expression::Struct(fields))
            }
            _ if follows("=>") => {
                let name = self.name("a name")?;
                self.advance();
                Ok(Expression::Lambda(vec![name], Box::new(self.expression()?)))
            }
            _ if follows("(") => self.call(word, at),
            _ => self.reference(),
        }
    }

    fn case(&mut self) -> Result<Expression> {
        self.expect_words("CASE")?;
        let operand = if self.is_words("WHEN") { None } else { Some(Box::new(self.expression()?)) };
        let mut whens = Vec::new();
        while self.words("WHEN") {
            let when = self.expression()?;
            self.expect_words("THEN")?;
            whens.push((when, self.expression()?));
        }
        if whens.is_empty() {
            return Err(self.unexpected("WHEN"));
        }
        let otherwise = if self.words("ELSE") { Some(Box::new(self.expression()?)) } else { None };
        self.expect_words("END")?;
        Ok(Expression::Case { operand, whens, otherwise })
    }

    /// Parses a function call. The next two tokens are its name and the opening parenthesis. `at` is the name's offset
    /// in the text.
    fn call(&mut self, name: &str, at: usize) -> Result<Expression> {
        // LEFT and RIGHT are reserved for joins, but may still name a function.
        if super::RESERVED.contains(&name) && !["LEFT", "RIGHT"].contains(&name) {
            return Err(self.unexpected("an expression"));
        }

        self.advance();
        self.advance();
        if self.is_words("DISTINCT") && name != "COUNT" {
            return Err(Error::syntax(self.offset(), "DISTINCT is only supported in COUNT"));
        }
        let name = if self.words("DISTINCT") { "COUNT_DISTINCT" } else { name };

        // A word such as DAY is a time unit only as the first argument of these functions. Anywhere else it names a column.
        let unit_at = UNIT_FIRST.contains(&name).then(|| self.peek().start);
        let argument = |parser: &mut Self| {
            if unit_at == Some(parser.peek().start)
                && let Token::Word(word) = &parser.peek().token
                && let Some(unit) = Unit::of(word)
                && matches!(parser.peek_after(1), Token::Symbol("," | ")"))
            {
                parser.advance();
                return Ok(Expression::Unit(unit));
            }
            parser.expression()
        };

        let arguments = if self.is_symbol(")") {
            Vec::new()
        } else if self.symbol("*") {
            vec![Expression::Star]
        } else {
            self.list(argument)?
        };
        self.expect_symbol(")")?;

        // OVER starts a window only before a parenthesis. Otherwise it is left to be read as an alias.
        if *self.peek_after(1) == Token::Symbol("(") && self.words("OVER") {
            return Ok(Expression::Over(Box::new(self.over(name.to_owned(), arguments, At(at))?)));
        }
        Ok(Expression::Call { name: name.to_owned(), arguments, at: At(at) })
    }

    /// Parses `column` or `source.column`.
    fn reference(&mut self) -> Result<Expression> {
        let at = At(self.offset());
        let first = self.name("an expression")?;
        if self.is_symbol(".") && matches!(self.peek_after(1), Token::Word(_) | Token::Quoted(_)) {
            self.advance();
            let name = self.name("a column")?;
            return Ok(Expression::Column { source: Some(first), name, at });
        }
        Ok(Expression::Column { source: None, name: first, at })
    }
}

/// Converts a number token to a literal. `text` is the text of the token, with its sign.
fn number(token: &Token, text: &str, at: usize) -> Result<Expression> {
    let invalid = || Error::syntax(at, format!("Invalid numeric literal: {text}"));
    match token {
        Token::Integer(_) => {
            let number = text.parse::<i64>().map_err(|_| invalid())?;
            Ok(i32::try_from(number).map_or(Expression::Bigint(number), Expression::Integer))
        }
        Token::Decimal(_) => Ok(Expression::Decimal(text.parse::<Decimal>().map_err(|_| invalid())?)),
        _ => {
            let number = text.parse::<f64>().map_err(|_| invalid())?;
            if number.is_infinite() {
                return Err(Error::syntax(at, format!("Number overflows DOUBLE: {text}")));
            }
            Ok(Expression::Double(number))
        }
    }
}

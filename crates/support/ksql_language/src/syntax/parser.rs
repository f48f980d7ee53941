//! A recursive-descent parser, with submodules for expressions, queries, statements and types.

mod depth;
mod expressions;
mod field_paths;
mod queries;
mod statements;
mod types;

use std::ops::Range;

use super::expression::Expression;
use super::lexer::{Placed, Token, tokens};
use super::statement::Statement;
use super::variables;
use crate::error::{Error, ErrorKind, Result};

/// Reserved words, which are identifiers only if quoted.
const RESERVED: &[&str] = &[
    "ALTER", "AND", "AS", "BETWEEN", "BY", "CASE", "CAST", "CREATE", "CROSS", "DELETE", "DESCRIBE",
    "DISTINCT", "DROP", "ELSE", "END", "EXISTS", "FALSE", "FROM", "FULL", "GROUP", "HAVING", "IN", "INNER",
    "INSERT", "INTO", "IS", "JOIN", "LEFT", "LIKE", "LIMIT", "NOT", "NULL", "ON", "OR", "OUTER", "RIGHT",
    "SELECT", "THEN", "TRUE", "VALUES", "WHEN", "WHERE", "WITH", "WITHIN",
];

/// Words that start a clause, and so cannot be an alias without AS.
const CLAUSES: &[&str] = &["WINDOW", "EMIT", "PARTITION", "GRACE"];

/// A statement and its range in the text, without its semicolon.
#[derive(Clone, Debug)]
pub struct Parsed {
    pub statement: Statement,
    pub text: Range<usize>,
}

/// All statements of a text. The last one may lack its semicolon.
pub fn statements(sql: &str) -> Result<Vec<Parsed>> {
    statements_with(sql, Vec::new())
}

/// Like [`statements`], with the values of `$1`, `$2` and so on. The values never pass through the lexer, so they
/// cannot inject SQL.
pub fn statements_with(sql: &str, parameters: Vec<Expression>) -> Result<Vec<Parsed>> {
    let expansion_left = variables::EXPANSION_MAX + parameters.iter().map(text_size).sum::<usize>();
    let mut parser = Parser { parameters, expansion_left, ..Parser::new(sql)? };

    let mut all = Vec::new();
    loop {
        while parser.symbol(";") {}
        if parser.is_end() {
            return Ok(all);
        }

        let start = parser.peek().start;
        let statement = parser.statement()?;
        let end = parser.before_end;
        if !parser.is_end() {
            parser.expect_symbol(";")?;
        }
        all.push(Parsed { statement, text: start..end });
    }
}

fn text_size(parameter: &Expression) -> usize {
    match parameter {
        Expression::String(text) => text.len(),
        Expression::Decimal(number) => number.precision() as usize,
        other => other.parts().into_iter().map(text_size).sum(),
    }
}

/// Returns the ranges of a text's statements, without parsing them.
pub fn split(sql: &str) -> Result<Vec<Range<usize>>> {
    let tokens = tokens(sql)?;
    let pieces = tokens.split(|placed| matches!(placed.token, Token::Symbol(";") | Token::End));
    Ok(pieces.filter_map(|piece| Some(piece.first()?.start..piece.last()?.end)).collect())
}

/// Parses a standalone expression.
pub fn expression(sql: &str) -> Result<Expression> {
    expression_of(tokens(sql)?)
}

/// Like [`expression`], but also accepts paths such as `customer.address.city`, and fields such as `from`.
pub(crate) fn expression_with_paths(sql: &str) -> Result<Expression> {
    expression(sql).or_else(|_| {
        let mut tokens = tokens(sql)?;
        field_paths::rewrite(&mut tokens);
        expression_of(tokens)
    })
}

fn expression_of(tokens: Vec<Placed>) -> Result<Expression> {
    let mut parser = Parser::of_tokens(tokens)?;
    let expression = parser.expression()?;
    if parser.is_end() { Ok(expression) } else { Err(parser.unexpected("the end")) }
}

/// Normalizes an identifier from JSON or a setting: upper case, unless it is quoted.
pub fn identifier(text: &str) -> String {
    let quoted = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    quoted('`').or_else(|| quoted('"')).map_or_else(|| text.to_uppercase(), str::to_owned)
}

/// Parses a standalone type, such as `ARRAY<INT>`.
pub fn kind(sql: &str) -> Result<crate::data::types::SqlType> {
    let mut parser = Parser::new(sql)?;
    let kind = parser.kind()?;
    if parser.is_end() { Ok(kind) } else { Err(parser.unexpected("the end")) }
}

/// Parses a list of columns as a schema shows them, such as `ID INT KEY, NAME STRING`.
pub fn elements(sql: &str) -> Result<Vec<super::statement::Element>> {
    let mut parser = Parser::new(sql)?;
    if parser.is_end() {
        return Ok(Vec::new());
    }
    parser.list(Parser::element)
}

/// Whether a name must be quoted to be read as it is.
pub fn needs_quotes(name: &str) -> bool {
    let mut chars = name.chars();
    let plain = chars.next().is_some_and(|c| c.is_ascii_uppercase() || c == '_')
        && chars.all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_');
    !plain || RESERVED.contains(&name) || CLAUSES.contains(&name)
}

pub struct Parser {
    tokens: Vec<Placed>,
    /// The index of the next token.
    at: usize,
    /// The end offset of the previous token.
    before_end: usize,
    parameters: Vec<Expression>,
    /// How many more bytes the values of parameters may add to the statements.
    expansion_left: usize,
}

impl Parser {
    fn new(sql: &str) -> Result<Self> {
        Self::of_tokens(tokens(sql)?)
    }

    fn of_tokens(tokens: Vec<Placed>) -> Result<Self> {
        depth::check(&tokens)?;
        Ok(Self {
            tokens,
            at: 0,
            before_end: 0,
            parameters: Vec::new(),
            expansion_left: variables::EXPANSION_MAX,
        })
    }

    fn peek(&self) -> &Placed {
        &self.tokens[self.at]
    }

    fn peek_after(&self, by: usize) -> &Token {
        &self.tokens[(self.at + by).min(self.tokens.len() - 1)].token
    }

    fn offset(&self) -> usize {
        self.peek().start
    }

    fn is_end(&self) -> bool {
        self.peek().token == Token::End
    }

    /// Consumes the next token, but never advances past the end token.
    fn advance(&mut self) -> Token {
        let Placed { token, end, .. } = self.peek().clone();
        self.before_end = end;
        if token != Token::End {
            self.at += 1;
        }
        token
    }

    fn unexpected(&self, expected: &str) -> Error {
        let found = match &self.peek().token {
            Token::End => "the end of the statement".to_owned(),
            Token::Word(word) => format!("'{word}'"),
            Token::Quoted(name) => format!("'`{name}`'"),
            Token::String(text) => format!("the string '{text}'"),
            Token::Integer(number) | Token::Decimal(number) | Token::Float(number) => format!("'{number}'"),
            Token::Parameter(number) => format!("'${number}'"),
            Token::Symbol(symbol) => format!("'{symbol}'"),
        };
        Error::syntax(self.offset(), format!("Syntax Error: expected {expected}, found {found}"))
    }

    fn is_symbol(&self, symbol: &str) -> bool {
        matches!(&self.peek().token, Token::Symbol(found) if *found == symbol)
    }

    /// Consumes the symbol if it comes next.
    fn symbol(&mut self, symbol: &str) -> bool {
        let found = self.is_symbol(symbol);
        if found {
            self.advance();
        }
        found
    }

    fn expect_symbol(&mut self, symbol: &str) -> Result<()> {
        if self.symbol(symbol) { Ok(()) } else { Err(self.unexpected(&format!("'{symbol}'"))) }
    }

    /// Whether the words come next, in any case.
    fn is_words(&self, words: &str) -> bool {
        words.split(' ').enumerate().all(|(index, word)| {
            matches!(self.peek_after(index), Token::Word(found) if found.eq_ignore_ascii_case(word))
        })
    }

    /// Consumes the keywords if they all come next.
    fn words(&mut self, words: &str) -> bool {
        let found = self.is_words(words);
        if found {
            words.split(' ').for_each(|_| drop(self.advance()));
        }
        found
    }

    fn expect_words(&mut self, words: &str) -> Result<()> {
        if self.words(words) { Ok(()) } else { Err(self.unexpected(words)) }
    }

    /// Consumes and returns the first of these keywords or phrases that comes next.
    fn one_of<'a>(&mut self, words: &[&'a str]) -> Option<&'a str> {
        words.iter().copied().find(|word| self.words(word))
    }

    /// Parses an identifier, and upper-cases it unless it is quoted.
    fn name(&mut self, what: &str) -> Result<String> {
        match &self.peek().token {
            Token::Word(word) if !RESERVED.contains(&word.to_uppercase().as_str()) => {
                let name = word.to_uppercase();
                self.advance();
                Ok(name)
            }
            Token::Quoted(name) => {
                let name = name.clone();
                self.advance();
                Ok(name)
            }
            _ => Err(self.unexpected(what)),
        }
    }

    /// Parses an optional alias, with or without AS.
    fn alias(&mut self) -> Result<Option<String>> {
        if self.words("AS") {
            return self.name("an alias").map(Some);
        }
        match &self.peek().token {
            Token::Word(word) => {
                let word = word.to_uppercase();
                let is_clause =
                    RESERVED.contains(&&*word) || CLAUSES.contains(&&*word) || self.is_result_clause();
                if is_clause { Ok(None) } else { self.name("an alias").map(Some) }
            }
            Token::Quoted(_) => self.name("an alias").map(Some),
            _ => Ok(None),
        }
    }

    /// Whether ORDER BY, OFFSET or UNION comes next. These words are not reserved, so that stored statements can use them as names.
    fn is_result_clause(&self) -> bool {
        ["ORDER BY", "UNION ALL", "UNION SELECT"].iter().any(|words| self.is_words(words))
            || self.is_words("OFFSET")
                && matches!(self.peek_after(1), Token::Integer(_) | Token::Parameter(_))
    }

    /// Takes the parameter that comes next, if any.
    fn parameter(&mut self) -> Result<Option<Expression>> {
        let Token::Parameter(number) = self.peek().token else { return Ok(None) };
        let value = self.parameters.get(usize::from(number) - 1).cloned();
        let value =
            value.ok_or_else(|| Error::syntax(self.offset(), format!("there is no parameter ${number}")))?;
        self.expansion_left =
            self.expansion_left.checked_sub(text_size(&value)).ok_or_else(variables::too_large)?;
        self.advance();
        Ok(Some(value))
    }

    /// Parses a non-empty, comma-separated list.
    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.symbol(",") {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn string(&mut self, what: &str) -> Result<String> {
        match &self.peek().token {
            Token::String(text) => {
                let text = text.clone();
                self.advance();
                Ok(text)
            }
            _ => Err(self.unexpected(what)),
        }
    }

    /// Parses an optionally signed integer.
    fn integer(&mut self, what: &str) -> Result<i64> {
        let at = self.offset();
        let negative = self.symbol("-");
        match &self.peek().token {
            Token::Integer(digits) => {
                let number = digits.parse::<i64>();
                let number =
                    number.map_err(|_| Error::syntax(at, format!("the number {digits} is too large")))?;
                self.advance();
                Ok(if negative { -number } else { number })
            }
            _ => Err(self.unexpected(what)),
        }
    }

    /// Tries to parse something, and backtracks on a syntax error.
    fn attempt<T>(&mut self, read: impl Fn(&mut Self) -> Result<T>) -> Result<Option<T>> {
        let (at, before_end) = (self.at, self.before_end);
        match read(self) {
            Ok(found) => Ok(Some(found)),
            Err(error) if error.kind == ErrorKind::Syntax => {
                (self.at, self.before_end) = (at, before_end);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

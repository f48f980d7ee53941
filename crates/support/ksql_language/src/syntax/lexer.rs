//! The SQL lexer.
//!
//! Invariant: tokens are in source order, and each has its start offset.

use crate::error::{Error, Result};

#[derive(Clone, Debug, PartialEq)]
pub enum Token {
    /// A keyword or unquoted identifier, as written.
    Word(String),
    /// A quoted identifier. It is case-sensitive and never a keyword.
    Quoted(String),
    String(String),
    /// An integer literal.
    Integer(String),
    /// A number with a decimal point.
    Decimal(String),
    /// A number with an exponent.
    Float(String),
    /// A parameter such as `$1`.
    Parameter(u16),
    Symbol(&'static str),
    End,
}

/// A token with its position in the text.
#[derive(Clone, Debug, PartialEq)]
pub struct Placed {
    pub token: Token,
    /// The byte offset at which the token starts.
    pub start: usize,
    pub end: usize,
}

/// The operators and punctuation. Longer symbols come first, because the first match wins.
const SYMBOLS: &[&str] = &[
    "<>", "!=", "==", "<=", ">=", "||", "->", "=>", ":=", "::", "(", ")", "[", "]", ",", ".", ";", "+", "-",
    "*", "/", "%", "=", "<", ">", "{", "}", ":",
];

/// Returns all tokens of the text, followed by an end token.
pub fn tokens(sql: &str) -> Result<Vec<Placed>> {
    let mut lexer = Lexer { sql, at: 0 };
    let mut tokens = Vec::new();
    loop {
        lexer.skip_blanks()?;
        let start = lexer.at;
        let token = lexer.next()?;
        let is_end = token == Token::End;
        tokens.push(Placed { token, start, end: lexer.at });
        if is_end {
            return Ok(tokens);
        }
    }
}

struct Lexer<'a> {
    sql: &'a str,
    at: usize,
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || c == '@'
}

impl Lexer<'_> {
    fn rest(&self) -> &str {
        &self.sql[self.at..]
    }

    fn skip_blanks(&mut self) -> Result<()> {
        loop {
            let rest = self.rest();
            let blank =
                rest.len() - rest.trim_start_matches(|c: char| c.is_whitespace() || c == '\u{feff}').len();
            if blank > 0 {
                self.at += blank;
            } else if rest.starts_with("--") {
                self.at += rest.find(['\n', '\r']).unwrap_or(rest.len());
            } else if rest.starts_with("/*") {
                let end = rest.find("*/").ok_or_else(|| Error::syntax(self.at, "the comment has no end"))?;
                self.at += end + 2;
            } else {
                return Ok(());
            }
        }
    }

    fn next(&mut self) -> Result<Token> {
        let Some(first) = self.rest().chars().next() else { return Ok(Token::End) };
        match first {
            '\'' => Ok(Token::String(self.quoted('\'', "the string has no end")?)),
            '"' | '`' => Ok(Token::Quoted(self.quoted(first, "the quoted name has no end")?)),
            '0'..='9' => Ok(self.number()),
            '.' if self.rest()[1..].starts_with(|c: char| c.is_ascii_digit()) => Ok(self.number()),
            '$' if self.rest()[1..].starts_with(|c: char| c.is_ascii_digit()) => {
                let start = self.at;
                self.at += 1;
                self.digits();
                let number = self.sql[start + 1..self.at].parse().ok().filter(|number| *number > 0);
                number
                    .map(Token::Parameter)
                    .ok_or_else(|| Error::syntax(start, "parameters are $1 to $65535"))
            }
            c if is_word(c) => Ok(Token::Word(self.word())),
            _ => {
                let symbol = SYMBOLS.iter().find(|symbol| self.rest().starts_with(**symbol));
                let symbol = symbol.ok_or_else(|| {
                    Error::syntax(self.at, format!("Syntax Error: '{first}' means nothing here"))
                })?;
                self.at += symbol.len();
                Ok(Token::Symbol(symbol))
            }
        }
    }

    fn word(&mut self) -> String {
        let rest = self.rest();
        let word = rest[..rest.find(|c| !is_word(c)).unwrap_or(rest.len())].to_owned();
        self.at += word.len();
        word
    }

    /// Reads quoted text, in which a doubled quote is an escaped quote.
    fn quoted(&mut self, quote: char, unfinished: &str) -> Result<String> {
        let start = self.at;
        let mut text = String::new();
        self.at += 1;
        loop {
            let rest = &self.sql[self.at..];
            let end = rest.find(quote).ok_or_else(|| Error::syntax(start, unfinished))?;
            text.push_str(&rest[..end]);
            self.at += end + 1;
            if !self.rest().starts_with(quote) {
                return Ok(text);
            }
            text.push(quote);
            self.at += 1;
        }
    }

    fn digits(&mut self) {
        let rest = self.rest();
        self.at += rest.len() - rest.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    }

    /// Reads a number, or a name that begins with digits.
    fn number(&mut self) -> Token {
        let start = self.at;
        self.digits();
        let mut has_point = false;

        // A dot before a letter is no decimal point: it separates a name that begins with digits from the next name.
        if self.rest().starts_with('.')
            && !self.rest()[1..].starts_with(|c: char| c.is_alphabetic() || c == '_')
        {
            has_point = true;
            self.at += 1;
            self.digits();
        }

        // An `e` starts an exponent only if digits follow and end the word.
        let before = self.at;
        if self.rest().starts_with(['e', 'E']) {
            self.at += 1;
            if self.rest().starts_with(['+', '-']) {
                self.at += 1;
            }
            let exponent = self.at;
            self.digits();
            if self.at > exponent && !self.rest().starts_with(is_word) {
                return Token::Float(self.sql[start..self.at].to_owned());
            }
            self.at = before;
        }

        // Names may begin with digits.
        if !has_point && self.rest().starts_with(is_word) {
            self.at = start;
            return Token::Word(self.word());
        }

        let text = self.sql[start..self.at].to_owned();
        if has_point { Token::Decimal(text) } else { Token::Integer(text) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(sql: &str, expect: &[Token]) {
        let found: Vec<Token> = tokens(sql).unwrap().into_iter().map(|placed| placed.token).collect();
        assert_eq!(found[..found.len() - 1], expect[..], "{sql}");
    }

    #[test]
    fn words_numbers_and_quotes_are_told_apart() {
        let word = |text: &str| Token::Word(text.to_owned());
        check("a1 1a -- no\n_b /* no */", &[word("a1"), word("1a"), word("_b")]);
        check(
            "'it''s' `a``b` \"c\"",
            &[Token::String("it's".into()), Token::Quoted("a`b".into()), Token::Quoted("c".into())],
        );
        check(
            "1 1.5 .5 1e3 1.0E-5",
            &[
                Token::Integer("1".into()),
                Token::Decimal("1.5".into()),
                Token::Decimal(".5".into()),
                Token::Float("1e3".into()),
                Token::Float("1.0E-5".into()),
            ],
        );
        check("a->b:=c", &[word("a"), Token::Symbol("->"), word("b"), Token::Symbol(":="), word("c")]);
        assert!(tokens("'open").is_err());
        assert!(tokens("/* open").is_err());
        assert!(tokens("a ? b").is_err());
    }
}

//! Splits SQL text into tokens by the server's rules, and reads them in order.

use super::schema_history::TableName;

/// The settings of a server and a session that change how text is split.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Dialect {
    pub(super) is_mariadb: bool,
    pub(super) sql_mode: u64,
}

impl Dialect {
    pub(super) const REAL_AS_FLOAT: u64 = 1;
    pub(super) const ANSI_QUOTES: u64 = 1 << 2;
    pub(super) const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;

    pub(super) fn has(self, mode: u64) -> bool {
        self.sql_mode & mode != 0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TokenKind {
    /// A keyword, a number or an unquoted identifier.
    Word,
    /// An identifier that cannot be a keyword.
    Identifier,
    String,
    Symbol,
}

#[derive(Debug)]
pub(super) struct Token {
    pub(super) text: String,
    pub(super) kind: TokenKind,
}

impl Token {
    /// Whether the token is one of these keywords or symbols, which `|` separates.
    pub(super) fn is(&self, alternatives: &str) -> bool {
        matches!(self.kind, TokenKind::Word | TokenKind::Symbol)
            && alternatives.split('|').any(|word| self.text.eq_ignore_ascii_case(word))
    }
}

fn is_word(letter: char) -> bool {
    !letter.is_ascii() || letter.is_ascii_alphanumeric() || matches!(letter, '_' | '$')
}

/// Splits a statement from the binlog. The server has already turned the versioned comments that it skipped into plain ones.
pub(super) fn tokens(mut rest: &str, dialect: Dialect) -> impl Iterator<Item = Token> {
    let mut in_versioned_comment = false;
    std::iter::from_fn(move || {
        loop {
            let first = rest.chars().next()?;
            let versioned =
                rest.strip_prefix("/*!").or(rest.strip_prefix("/*M!").filter(|_| dialect.is_mariadb));
            let is_blank = |byte: &u8| *byte == b' ' || byte.is_ascii_control();
            rest = if matches!(first, ' ' | '\t'..='\r') {
                &rest[1..]
            } else if let Some(text) = versioned {
                in_versioned_comment = true;
                let digits = text.bytes().take(6).take_while(u8::is_ascii_digit).count();
                &text[if digits >= 5 { digits } else { 0 }..]
            } else if let Some(text) = rest.strip_prefix("/*") {
                text.split_once("*/")?.1
            } else if rest.starts_with("*/") && std::mem::take(&mut in_versioned_comment) {
                &rest[2..]
            } else if first == '#' || rest.starts_with("--") && rest.as_bytes().get(2).is_none_or(is_blank) {
                rest.split_once('\n')?.1
            } else {
                let token;
                (token, rest) = token_at(rest, first, dialect);
                return Some(token);
            };
        }
    })
}

fn token_at(text: &str, first: char, dialect: Dialect) -> (Token, &str) {
    let (kind, length) = match first {
        '`' => return quoted(&text[1..], first, TokenKind::Identifier, false),
        '"' if dialect.has(Dialect::ANSI_QUOTES) => {
            return quoted(&text[1..], first, TokenKind::Identifier, false);
        }
        '"' | '\'' => {
            return quoted(&text[1..], first, TokenKind::String, !dialect.has(Dialect::NO_BACKSLASH_ESCAPES));
        }
        _ if is_word(first) => (TokenKind::Word, text.find(|letter| !is_word(letter)).unwrap_or(text.len())),
        _ => (TokenKind::Symbol, 1),
    };
    (Token { text: text[..length].to_owned(), kind }, &text[length..])
}

/// Reads a token up to its closing quote. Without a closing quote, the token is a symbol that no grammar accepts.
fn quoted(text: &str, quote: char, kind: TokenKind, has_escapes: bool) -> (Token, &str) {
    let (mut input, mut text) = (text.chars(), String::new());
    while let Some(next) = input.next() {
        if next == quote && !input.as_str().starts_with(quote) {
            return (Token { text, kind }, input.as_str());
        }
        let is_escape = next == '\\' && has_escapes;
        match if next == quote || is_escape { input.next() } else { Some(next) } {
            Some('n') if is_escape => text.push('\n'),
            Some('r') if is_escape => text.push('\r'),
            Some('t') if is_escape => text.push('\t'),
            Some('b') if is_escape => text.push('\x08'),
            Some('Z') if is_escape => text.push('\x1a'),
            Some('0') if is_escape => text.push('\0'),
            Some(wildcard @ ('%' | '_')) if is_escape => text.extend([next, wildcard]),
            other => text.extend(other),
        }
    }
    (Token { text: quote.to_string(), kind: TokenKind::Symbol }, "")
}

/// The tokens that are still to be read. A phrase is a sequence of alternatives, such as `DROP TABLE|TABLES`.
#[derive(Clone, Copy)]
pub(super) struct Tokens<'a>(pub(super) &'a [Token]);

impl<'a> Tokens<'a> {
    /// Consumes the phrase if all of it follows.
    pub(super) fn accept(&mut self, phrase: &str) -> bool {
        let mut rest = self.0.iter();
        let is_next = phrase.split(' ').all(|word| rest.next().is_some_and(|token| token.is(word)));
        if is_next {
            self.0 = rest.as_slice();
        }
        is_next
    }

    /// Consumes the first of these phrases that follows.
    pub(super) fn accept_any(&mut self, phrases: &[&str]) -> bool {
        phrases.iter().any(|phrase| self.accept(phrase))
    }

    pub(super) fn require(&mut self, phrase: &str) -> Option<()> {
        self.accept(phrase).then_some(())
    }

    pub(super) fn starts_with(mut self, phrase: &str) -> bool {
        self.accept(phrase)
    }

    /// Consumes everything up to and including the phrase.
    pub(super) fn skip_past(&mut self, phrase: &str) -> Option<()> {
        while !self.accept(phrase) {
            self.0.split_off_first()?;
        }
        Some(())
    }

    /// Consumes the next token if it has one of these kinds.
    pub(super) fn take(&mut self, kinds: &[TokenKind]) -> Option<&'a str> {
        self.0.first().filter(|token| kinds.contains(&token.kind))?;
        self.0.split_off_first().map(|token| &*token.text)
    }

    pub(super) fn identifier(&mut self) -> Option<String> {
        self.take(&[TokenKind::Word, TokenKind::Identifier]).map(str::to_owned)
    }

    /// Reads a word, an identifier or a string.
    pub(super) fn value(&mut self) -> Option<&'a str> {
        self.take(&[TokenKind::Word, TokenKind::Identifier, TokenKind::String])
    }

    pub(super) fn table_name(&mut self, default_database: &str) -> Option<TableName> {
        self.accept(".");
        let first = self.identifier()?;
        Some(if self.accept(".") {
            (first, self.identifier()?)
        } else {
            (default_database.to_owned(), first)
        })
    }

    /// Consumes balanced parentheses if they follow, and returns their content.
    pub(super) fn group(&mut self) -> Option<Self> {
        let mut depth = 0_i64;
        let is_closed = |token: &Token| {
            depth += i64::from(token.is("(")) - i64::from(token.is(")"));
            depth <= 0
        };
        let end = self.0.iter().position(is_closed).filter(|end| *end > 0)?;
        self.0.split_off(..=end).map(|group| Self(&group[1..end]))
    }

    /// Reads one or more items that commas separate.
    pub(super) fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.accept(",") {
            items.push(item(self)?);
        }
        Some(items)
    }

    pub(super) fn parenthesized_list<T>(
        &mut self,
        item: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        self.require("(")?;
        self.list(item).filter(|_| self.accept(")"))
    }

    /// Skips MariaDB's `SET STATEMENT … FOR`.
    pub(super) fn skip_settings(&mut self) {
        while self.accept("SET STATEMENT") {
            self.skip_past("FOR");
        }
    }
}

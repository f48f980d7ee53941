//! JAAS login configurations. A configuration is only data: a module's class name selects a built-in mechanism, and no
//! class is loaded.
//!
//! ```text
//! Section { module.Class required key=word key="quoted"; … };
//! ```

use std::collections::BTreeMap;
use std::iter::Peekable;

use crate::{Environment, Error, Result, misconfigured};

/// The Java property that names the JAAS file.
pub const FILE_PROPERTY: &str = "java.security.auth.login.config";

/// One login module with its options.
#[derive(Clone)]
#[non_exhaustive]
pub struct Module {
    /// The class name.
    pub class: String,
    /// The options by name.
    pub options: BTreeMap<String, String>,
}

impl Module {
    /// Returns an option.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    /// Returns an option that must be set.
    pub fn required(&self, name: &str) -> Result<&str> {
        self.option(name)
            .ok_or_else(|| misconfigured(format!("the JAAS entry {} needs the option {name}", self.class)))
    }

    pub(crate) fn is_true(&self, name: &str) -> bool {
        self.option(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns the options that start with `prefix`, without it.
    pub(crate) fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = (&str, &str)> {
        self.options
            .iter()
            .filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }
}

/// Parses a value of `sasl.jaas.config`.
pub fn parse_module(text: &str) -> Result<Module> {
    let mut parser = Parser::new(text)?;
    let module = parser.module()?;
    match parser.tokens.peek() {
        None => Ok(module),
        Some(_) => Err(parser.expected("one login module only")),
    }
}

/// Parses a JAAS file into its sections.
pub fn parse_file(text: &str) -> Result<BTreeMap<String, Vec<Module>>> {
    let (mut parser, mut sections) = (Parser::new(text)?, BTreeMap::new());
    while parser.tokens.peek().is_some() {
        let name = parser.text("a section name such as KafkaServer")?;
        parser.require('{', "{ after the section name")?;
        let mut modules = Vec::new();
        while !parser.skip('}') {
            modules.push(parser.module()?);
        }
        parser.require(';', "; after }")?;
        if sections.insert(name, modules).is_some() {
            return Err(parser.expected("each section only once"));
        }
    }
    Ok(sections)
}

/// Returns the modules of the first of `names` that the JAAS file has; none if there is no such file or section.
pub fn section(names: &[&str], environment: &dyn Environment) -> Result<Vec<Module>> {
    let Some(path) = environment.java_property(FILE_PROPERTY) else { return Ok(Vec::new()) };
    let file = environment.load(FILE_PROPERTY, path.trim_start_matches("file:"))?;
    let text = base::text::decode(&file).map_err(|error| misconfigured(error.to_string()).context(&path))?;
    let mut sections = parse_file(&text).map_err(|error| error.context(&path))?;

    let mut modules = names.iter().find_map(|name| sections.remove(*name)).unwrap_or_default();
    for (name, value) in modules.iter_mut().flat_map(|module| &mut module.options) {
        *value = expand(value, environment).ok_or_else(|| {
            misconfigured(format!(
                "{path}: the option {name} refers to a Java property that KAFKA_OPTS does not set"
            ))
        })?;
    }
    Ok(modules)
}

/// Replaces `${property}`, as Java does in JAAS files.
fn expand(mut text: &str, environment: &dyn Environment) -> Option<String> {
    let mut expanded = String::new();
    while let Some((before, (name, after))) =
        text.split_once("${").and_then(|(before, rest)| Some((before, rest.split_once('}')?)))
    {
        expanded += before;
        expanded += &match name {
            "/" => "/".to_owned(),
            "user.home" => environment.variable("HOME")?,
            _ => environment.java_property(name)?,
        };
        text = after;
    }
    Some(expanded + text)
}

/// Quotes text for use as an option value.
pub fn quote(text: &str) -> String {
    format!(
        "\"{}\"",
        text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r")
    )
}

#[derive(PartialEq)]
enum Token {
    Text(String),
    Symbol(char),
}

struct Parser {
    tokens: Peekable<std::vec::IntoIter<(Token, usize)>>,
    line: usize,
}

impl Parser {
    fn new(text: &str) -> Result<Self> {
        Ok(Self {
            tokens: tokenize(&text.replace("\r\n", "\n").replace('\r', "\n"))?.into_iter().peekable(),
            line: 1,
        })
    }

    fn module(&mut self) -> Result<Module> {
        const FLAG: &str = "required, requisite, sufficient or optional after the class name";
        let class = self.text("the class name of a login module")?;
        if !["required", "requisite", "sufficient", "optional"]
            .contains(&self.text(FLAG)?.to_lowercase().as_str())
        {
            return Err(self.expected(FLAG));
        }

        let mut options = BTreeMap::new();
        while !self.skip(';') {
            let name = self.text("; at the end of the entry")?;
            self.require(
                '=',
                "name=\"value\", with straight quotes around a value that has spaces or symbols",
            )?;
            options.insert(name, self.text("a value after =")?);
        }
        Ok(Module { class, options })
    }

    /// Consumes a word or a quoted string. `what` describes it in the error.
    fn text(&mut self, what: &str) -> Result<String> {
        let Some((Token::Text(text), line)) = self.tokens.next() else { return Err(self.expected(what)) };
        self.line = line;
        Ok(text)
    }

    /// Consumes the next token if it is `symbol`, and returns whether it was.
    fn skip(&mut self, symbol: char) -> bool {
        let Some((_, line)) = self.tokens.next_if(|(token, _)| *token == Token::Symbol(symbol)) else {
            return false;
        };
        self.line = line;
        true
    }

    fn require(&mut self, symbol: char, what: &str) -> Result<()> {
        if self.skip(symbol) { Ok(()) } else { Err(self.expected(what)) }
    }

    fn expected(&self, what: &str) -> Error {
        expected(self.line, what)
    }
}

/// Returns a syntax error. The offending text is not quoted, because it may be part of a password.
fn expected(line: usize, what: &str) -> Error {
    misconfigured(format!("invalid JAAS in line {line}: expected {what}"))
}

/// Splits JAAS text into tokens, each with its line number, and drops whitespace and comments.
fn tokenize(text: &str) -> Result<Vec<(Token, usize)>> {
    const SYMBOLS: &str = "{};=";
    let mut tokens = Vec::new();
    let mut rest = text;
    let mut line = 1;
    while let Some(first) = rest.chars().next() {
        // Each arm gives the token, if there is one, and the number of bytes to consume. The 4 counts a comment's
        // delimiters.
        let (token, length) = match first {
            _ if first.is_whitespace() => (None, first.len_utf8()),
            _ if rest.starts_with("//") => (None, rest.find('\n').unwrap_or(rest.len())),
            _ if rest.starts_with("/*") => {
                (None, rest[2..].find("*/").ok_or_else(|| expected(line, "*/"))? + 4)
            }
            _ if SYMBOLS.contains(first) => (Some(Token::Symbol(first)), 1),
            '“' | '”' | '‘' | '„' => {
                return Err(expected(line, "straight quotes, not typographic ones"));
            }
            '"' | '\'' => {
                let (text, length) = unquote(rest, first).ok_or_else(|| expected(line, "a closing quote"))?;
                (Some(Token::Text(text)), length)
            }
            _ => {
                let length = rest
                    .find(|c: char| c.is_whitespace() || SYMBOLS.contains(c) || c == '"')
                    .unwrap_or(rest.len());
                (Some(Token::Text(rest[..length].to_owned())), length)
            }
        };

        tokens.extend(token.map(|token| (token, line)));
        line += rest[..length].matches('\n').count();
        rest = &rest[length..];
    }
    Ok(tokens)
}

/// Returns the quoted string at the start of `text`, with the escapes of Java's `StreamTokenizer`, and its length in `text`.
fn unquote(text: &str, quote: char) -> Option<(String, usize)> {
    let (mut value, mut chars) = (String::new(), text.char_indices().skip(1).peekable());
    loop {
        value.push(match chars.next()? {
            (at, c) if c == quote => return Some((value, at + 1)),
            (_, '\n') => return None,
            (_, '\\') => match chars.next()?.1 {
                'a' => '\x07',
                'b' => '\x08',
                'f' => '\x0c',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'v' => '\x0b',
                // An octal escape has up to three digits, and its value fits a byte.
                first @ '0'..='7' => {
                    let digits = std::iter::from_fn(|| chars.next_if(|(_, c)| c.is_digit(8))?.1.to_digit(8));
                    char::from_u32(
                        digits
                            .take(if first <= '3' { 2 } else { 1 })
                            .fold(first.to_digit(8)?, |code, digit| code * 8 + digit),
                    )?
                }
                other => other,
            },
            (_, c) => c,
        });
    }
}

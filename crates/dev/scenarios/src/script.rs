//! The format of scenario files: each request, followed by its recorded responses and records.
//!
//! ```text
//! # A comment.
//! let admin = DescribeGroups groups: [$group]        a request template
//! one JoinGroup v3                                   before the first title: setup for each scenario
//!   < ok, generationId: 1                            the response
//!
//! == The title of a scenario
//! topic u 2                                          a topic with two partitions
//! two JoinGroup v3 memberId: $one,
//!     protocols: {range: x}                          a continuation line, indented by four or more
//!   < waits                                          no response yet
//! wait 1200 ms
//!   two < ok, generationId: 2                        the response to a request of an earlier step
//!   + GroupMetadata v3 generation: 2                 a record that the broker appended
//! ```
//! Invariant: parsing and printing a file reproduces it, except for the wrapping of long lines.

use std::fmt::{self, Write};

use serde_json::{Map, Value};

use crate::notation::read_fields;

/// The column at which lines are wrapped.
const WIDTH: usize = 118;

/// A file of scenarios.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Script {
    /// The setup items, which precede the first title.
    pub before: Vec<Item>,
    /// The scenarios, in order.
    pub scenarios: Vec<Scenario>,
}

/// A titled sequence of steps and their recorded outcomes.
#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    /// The title.
    pub title: String,
    /// Its lines.
    pub items: Vec<Item>,
}

/// A line of a file, other than an outcome.
#[derive(Clone, Debug, PartialEq)]
pub enum Item {
    /// A comment or an empty line, verbatim.
    Comment(String),
    /// The definition of a request template.
    Let(Word),
    /// A step to play.
    Step(Step),
}

/// A named request template.
#[derive(Clone, Debug, PartialEq)]
pub struct Word {
    /// The name.
    pub name: String,
    /// The request that it expands to.
    pub request: Request,
    text: String,
}

/// A request: an API or a template ([`Word`]), and the fields that it overrides.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// The name of the API or template.
    pub what: String,
    /// The API version. The default is the template's, or else the latest stable one.
    pub version: Option<i16>,
    /// Fields of the request.
    pub fields: Map<String, Value>,
}

/// An action and its recorded outcome.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// The action.
    pub action: Action,
    /// The recorded responses and records, one per line.
    pub outcome: Vec<String>,
    text: String,
}

/// What a step does.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Creates a topic, unless it exists.
    Topic {
        /// Its name.
        name: String,
        /// Its partition count.
        partitions: i32,
    },
    /// Lets time pass.
    Wait {
        /// The duration, in milliseconds.
        ms: u64,
    },
    /// Sends a request.
    Ask {
        /// The client's name. Each client has its own connection.
        client: String,
        /// The request.
        request: Request,
    },
}

impl Script {
    /// Parses a file.
    ///
    /// # Errors
    /// A syntax error, with its line number.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut script = Self::default();
        for (number, line) in logical_lines(text) {
            script.add(&line).map_err(|error| format!("line {number}: {error}"))?;
        }
        Ok(script)
    }

    fn add(&mut self, line: &str) -> Result<(), String> {
        if let Some(title) = line.strip_prefix("== ") {
            self.scenarios.push(Scenario { title: title.trim().to_owned(), items: Vec::new() });
            return Ok(());
        }
        let items = match self.scenarios.last_mut() {
            Some(scenario) => &mut scenario.items,
            None => &mut self.before,
        };
        if let Some(outcome) = line.strip_prefix("  ") {
            let Some(Item::Step(step)) = items.last_mut() else {
                return Err("an outcome without a step before it".to_owned());
            };
            step.outcome.push(outcome.to_owned());
            return Ok(());
        }
        items.push(Item::parse(line)?);
        Ok(())
    }
}

/// Returns the lines with their numbers, with continuation lines joined.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let mut lines: Vec<(usize, String)> = Vec::new();
    for (index, line) in text.lines().enumerate() {
        match lines.last_mut() {
            Some((_, last)) if line.starts_with("    ") && !last.is_empty() => {
                last.push(' ');
                last.push_str(line.trim());
            }
            _ => lines.push((index + 1, line.trim_end().to_owned())),
        }
    }
    lines
}

impl Item {
    fn parse(line: &str) -> Result<Self, String> {
        if line.is_empty() || line.starts_with('#') {
            return Ok(Self::Comment(line.to_owned()));
        }
        let text = line.to_owned();
        let words: Vec<&str> = line.split(' ').collect();
        let action = match words[..] {
            ["let", name, "=", ..] => {
                let (_, request) = line.split_once("= ").ok_or("expected let NAME = REQUEST")?;
                return Ok(Self::Let(Word {
                    name: name.to_owned(),
                    request: Request::parse(request)?,
                    text,
                }));
            }
            ["topic", name, partitions] => Action::Topic {
                name: name.to_owned(),
                partitions: partitions.parse().map_err(|_| "topic NAME PARTITIONS")?,
            },
            ["wait", ms, "ms"] => Action::Wait { ms: ms.parse().map_err(|_| "wait NUMBER ms")? },
            _ => {
                let (client, request) = line.split_once(' ').ok_or("expected CLIENT API …")?;
                Action::Ask { client: client.to_owned(), request: Request::parse(request)? }
            }
        };
        Ok(Self::Step(Step { action, outcome: Vec::new(), text }))
    }
}

impl Step {
    /// The step as it was written.
    pub fn text(&self) -> &str {
        &self.text
    }
}

impl Request {
    fn parse(text: &str) -> Result<Self, String> {
        let (what, rest) = text.split_once(' ').unwrap_or((text, ""));
        let (first, after) = rest.split_once(' ').unwrap_or((rest, ""));
        let version = first.strip_prefix('v').and_then(|number| number.parse().ok());
        let fields = if version.is_some() { after } else { rest };
        Ok(Self { what: what.to_owned(), version, fields: read_fields(fields)? })
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.before.iter().try_for_each(|item| item.fmt(f))?;
        for scenario in &self.scenarios {
            writeln!(f, "== {}", scenario.title)?;
            scenario.items.iter().try_for_each(|item| item.fmt(f))?;
        }
        Ok(())
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Comment(text) => writeln!(f, "{text}"),
            Self::Let(word) => f.write_str(&broken(&word.text, "    ")),
            Self::Step(step) => {
                f.write_str(&broken(&step.text, "    "))?;
                step.outcome.iter().try_for_each(|line| f.write_str(&broken(&format!("  {line}"), "      ")))
            }
        }
    }
}

/// Wraps a long line after commas that are outside quotes.
fn broken(line: &str, indentation: &str) -> String {
    let mut out = String::new();
    let mut column = 0;
    for part in parts(line) {
        if column > 0 && column + part.trim_end().len() > WIDTH {
            out.truncate(out.trim_end().len());
            let _ = write!(out, "\n{indentation}");
            column = indentation.len();
        }
        out.push_str(part);
        column += part.len();
    }
    out.push('\n');
    out
}

/// Splits a line after each comma and space, except inside lists and quotes.
fn parts(line: &str) -> Vec<&str> {
    let (mut parts, mut start, mut quoted, mut last) = (Vec::new(), 0, false, ' ');
    let mut open = Vec::new();
    for (at, letter) in line.char_indices() {
        match letter {
            '"' if last != '\\' => quoted = !quoted,
            _ if quoted => {}
            '[' | '{' => open.push(letter),
            ']' | '}' => drop(open.pop()),
            ' ' if last == ',' && open.last() != Some(&'[') => {
                parts.push(&line[start..=at]);
                start = at + 1;
            }
            _ => {}
        }
        last = letter;
    }
    parts.push(&line[start..]);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "\
# What it is about.
let admin = DescribeGroups v5 groups: [$group]
one JoinGroup v3
  < ok, generationId: 1

== A title
topic u 2
two JoinGroup
  < waits
wait 1200 ms
  two < ok, generationId: 2
  + GroupMetadata v3 generation: 2
";

    #[test]
    fn a_file_is_written_as_it_was() {
        let script = Script::parse(FILE).unwrap();
        assert_eq!(script.to_string(), FILE);
        let [scenario] = &script.scenarios[..] else { panic!("{script:?}") };
        assert_eq!((scenario.title.as_str(), scenario.items.len()), ("A title", 3));
        let Some(Item::Step(step)) = scenario.items.last() else { panic!("{scenario:?}") };
        assert_eq!((&step.action, step.outcome.len()), (&Action::Wait { ms: 1200 }, 2));
    }

    #[test]
    fn a_long_line_is_broken_and_joined() {
        let long =
            format!("one JoinGroup reason: \"{}\", memberId: {}", "so it is ".repeat(15), "x".repeat(80));
        let text = Script::parse(&long).unwrap().to_string();
        assert!(text.contains("\",\n    memberId"), "{text}");
        assert_eq!(Script::parse(&text).unwrap(), Script::parse(&long).unwrap());
    }

    #[test]
    fn a_line_that_is_none_is_told() {
        for (text, number) in [("  < ok", 1), ("# a\none", 2), ("a b\nwait x ms", 2), ("a b c", 1)] {
            let error = Script::parse(text).unwrap_err();
            assert!(error.starts_with(&format!("line {number}: ")), "{error}");
        }
    }
}

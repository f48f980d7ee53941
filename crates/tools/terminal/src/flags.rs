//! A table-driven flag parser that behaves like that of most Kafka tools (JOpt Simple).
//!
//! `--name value` and `--name=value` are the same; a unique prefix of a name will do; a flag's value may begin with `-`.
//! Error messages have Kafka's wording.

pub mod commands;

use std::collections::BTreeMap;
use std::str::FromStr;

use base::text::nearest;

use crate::failure::{Failure, Result, usage};
use crate::hints::hinted;
use commands::{Command, Commands};

/// What follows a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takes {
    /// Nothing.
    Nothing,
    /// A value. The text names the value in the help.
    Value(&'static str),
    /// A value or nothing.
    Optional(&'static str),
    /// One value or several, up to the next flag.
    Several(&'static str),
}

/// A flag.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    /// The flag's name without the dashes.
    pub name: &'static str,
    /// Whether the flag has a value.
    pub takes: Takes,
    /// The flag's description in the help.
    pub about: &'static str,
    /// Whether the flag must be given.
    pub required: bool,
    /// The flag that replaces this deprecated one.
    pub instead: Option<&'static str>,
    /// The flag's short form, as in `-c FILE`.
    pub letter: Option<char>,
}

/// A tool's flags.
#[derive(Clone, Copy, Debug)]
pub struct Flags {
    /// The flags, in the order of the help.
    pub flags: &'static [Flag],
    /// Whether a call without arguments asks for help.
    pub needs_arguments: bool,
    /// The subcommands. If there are any, the first argument must name one, and that subcommand's flags follow.
    pub commands: &'static [Command],
}

/// A flag without value.
pub const fn switch(name: &'static str, about: &'static str) -> Flag {
    Flag { name, takes: Takes::Nothing, about, required: false, instead: None, letter: None }
}

/// A flag with a value.
pub const fn value(name: &'static str, value: &'static str, about: &'static str) -> Flag {
    Flag { name, takes: Takes::Value(value), about, required: false, instead: None, letter: None }
}

/// A flag with one value or several.
pub const fn several(name: &'static str, value: &'static str, about: &'static str) -> Flag {
    Flag { name, takes: Takes::Several(value), about, required: false, instead: None, letter: None }
}

/// Marks a flag as required.
pub const fn required(mut flag: Flag) -> Flag {
    flag.required = true;
    flag
}

/// A flag that another one replaces.
pub const fn deprecated(mut flag: Flag, instead: &'static str) -> Flag {
    flag.instead = Some(instead);
    flag
}

/// A flag with a letter.
pub const fn letter(letter: char, mut flag: Flag) -> Flag {
    flag.letter = Some(letter);
    flag
}

/// Flags that every tool has.
const COMMON: &[Flag] = &[
    letter('h', switch("help", "Print this help.")),
    switch("version", "Print the version of Kafka and of Ottla."),
];

/// A parsed command line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Arguments {
    /// The subcommand.
    pub command: Option<String>,
    /// The whole command line, which some of Kafka's tools echo.
    pub line: String,
    /// The positional arguments.
    pub words: Vec<String>,
    values: BTreeMap<&'static str, Vec<Option<String>>>,
    /// The flags in the order of the command line.
    order: Vec<&'static str>,
    deprecated: BTreeMap<&'static str, &'static str>,
}

impl Flags {
    /// The flags of a tool without subcommands, which prints its help if it gets no arguments.
    pub const fn of(flags: &'static [Flag]) -> Self {
        Self { flags, needs_arguments: true, commands: &[] }
    }

    /// Like [`Self::of`], for a tool that also runs without arguments, if only to report what is missing.
    pub const fn allowing_no_arguments(flags: &'static [Flag]) -> Self {
        Self { flags, needs_arguments: false, commands: &[] }
    }

    /// The flags of a tool with subcommands.
    pub const fn by_command(commands: &'static [Command]) -> Self {
        Self { flags: &[], needs_arguments: false, commands }
    }

    fn all(&self) -> impl Iterator<Item = &Flag> {
        self.flags.iter().chain(COMMON)
    }

    /// Returns an argument's flag and its value after `=`, or `None` for a positional argument.
    fn flag<'a>(&self, argument: &'a str) -> Result<Option<(&Flag, Option<&'a str>)>> {
        if let Some(name) = argument.strip_prefix("--") {
            let (name, value) = match name.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (name, None),
            };
            return self.find(name).map(|flag| Some((flag, value)));
        }
        Ok(argument.strip_prefix('-').and_then(|text| self.flag_with_one_dash(text)))
    }

    /// Finds the flag of an argument with one dash: a letter, a whole name, or `-b` as Ottla's own commands take it.
    /// If `-b` were ignored, the tool would act on the default cluster.
    fn flag_with_one_dash<'a>(&self, text: &'a str) -> Option<(&Flag, Option<&'a str>)> {
        let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
        let is_letter = |flag: &Flag| flag.letter.is_some_and(|letter| name.chars().eq([letter]));
        if let Some(flag) = self.all().find(|flag| is_letter(flag) || flag.name == name) {
            return Some((flag, value));
        }
        let bootstrap = self.all().find(|flag| flag.name == "bootstrap-server")?;
        match name.strip_prefix('b')? {
            "" => Some((bootstrap, value)),
            address => address.contains(':').then_some((bootstrap, Some(address))),
        }
    }

    /// Finds a flag by its name or a unique prefix.
    fn find(&self, name: &str) -> Result<&Flag> {
        if let Some(flag) = self.all().find(|flag| flag.name == name) {
            return Ok(flag);
        }
        let mut matching = self.all().filter(|flag| !name.is_empty() && flag.name.starts_with(name));
        match (matching.next(), matching.next()) {
            (Some(flag), None) => Ok(flag),
            _ => Err(self.unknown(name)),
        }
    }

    /// Returns the error for an unknown flag, with a suggestion.
    fn unknown(&self, name: &str) -> Failure {
        let near =
            || nearest(name, self.all().map(|flag| flag.name)).map(|flag| format!("did you mean --{flag}?"));
        let hint = match name {
            "zookeeper" => {
                Some("Kafka no longer uses ZooKeeper; pass a broker with --bootstrap-server".to_owned())
            }
            _ => near(),
        };
        Failure::Error(hinted(format!("{name} is not a recognized option"), hint))
    }

    /// Reads the arguments of a tool.
    ///
    /// # Errors
    /// Unknown or ambiguous flags, missing values.
    pub fn parse(&self, tool: &'static str, arguments: &[String]) -> Result<Arguments> {
        if !self.commands.is_empty() {
            return Commands { tool, all: self.commands }.parse(arguments);
        }

        let mut parsed = Arguments { line: arguments.join(" "), ..Arguments::default() };
        let mut rest = arguments.iter().peekable();
        while let Some(argument) = rest.next() {
            // Most of Kafka's tools pass over words that belong to no flag.
            let Some((flag, value)) = self.flag(argument)? else {
                parsed.words.push(argument.clone());
                continue;
            };

            let mut given = value.map(str::to_owned);
            let is_value = |next: &&&String| !next.starts_with("--");
            match flag.takes {
                Takes::Nothing => given = None,
                Takes::Value(_) | Takes::Several(_) if given.is_none() => match rest.next() {
                    Some(next) => given = Some(next.clone()),
                    None => {
                        return Err(Failure::Error(format!("Option {} requires an argument", flag.name)));
                    }
                },
                Takes::Optional(_) if given.is_none() => {
                    given = rest.next_if(|next| is_value(&next)).cloned();
                }

                // The value was given after an equals sign.
                _ => {}
            }

            parsed.order.push(flag.name);
            let values = parsed.values.entry(flag.name).or_default();
            values.push(given);
            if let Takes::Several(_) = flag.takes {
                while let Some(next) = rest.next_if(|next| is_value(&next)) {
                    values.push(Some(next.clone()));
                }
            }
            parsed.deprecated.extend(flag.instead.map(|instead| (flag.name, instead)));
        }
        Ok(parsed)
    }

    /// Checks that all required flags are present.
    pub fn check_required(&self, arguments: &Arguments) -> Result<()> {
        match self.flags.iter().find(|flag| flag.required && !arguments.has(flag.name)) {
            Some(flag) => usage(format!("Missing required argument \"[{}]\"", flag.name)),
            None => Ok(()),
        }
    }

    /// Returns the help that a tool with subcommands prints on standard output. Other tools treat `--help` as
    /// a usage error.
    pub fn command_help(&self, tool: &'static str, arguments: &Arguments, about: &str) -> Option<String> {
        let asked = !self.commands.is_empty() && arguments.has("help");
        asked.then(|| Commands { tool, all: self.commands }.help(arguments, about))
    }

    /// The flags in two columns.
    pub fn help(&self) -> String {
        let mut rows: Vec<(String, String)> = self.all().map(row).collect();
        rows.sort();
        columns(rows)
    }
}

/// Formats the rows of a help text in two columns, below a heading.
fn columns(rows: Vec<(String, String)>) -> String {
    let width = rows.iter().map(|(left, _)| left.len()).max().unwrap_or(0).clamp(24, 40) + 2;
    let mut help = format!("{:<width$}Description\n{:<width$}-----------\n", "Option", "------");
    for (left, right) in rows {
        let mut right = wrap(&right, 100 - width).into_iter();
        let first = right.next().unwrap_or_default();
        if left.len() + 2 > width {
            help.push_str(&format!("{left}\n{:<width$}{first}\n", ""));
        } else {
            help.push_str(&format!("{left:<width$}{first}\n"));
        }
        for line in right {
            help.push_str(&format!("{:<width$}{line}\n", ""));
        }
    }
    help
}

fn row(flag: &Flag) -> (String, String) {
    let letter = flag.letter.map(|letter| format!(", -{letter}")).unwrap_or_default();
    let name = format!("--{}{letter}", flag.name);
    let left = match flag.takes {
        Takes::Nothing => name,
        Takes::Value(value) => format!("{name} <{value}>"),
        Takes::Optional(value) => format!("{name} [{value}]"),
        Takes::Several(value) => format!("{name} <{value}> …"),
    };
    let required = if flag.required { "REQUIRED: " } else { "" };
    let instead = flag.instead.map(|name| format!("(DEPRECATED: use --{name}) ")).unwrap_or_default();
    (left, format!("{required}{instead}{}", flag.about))
}

fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

impl Arguments {
    /// Returns the arguments with a default for a flag.
    pub fn or(&self, name: &'static str, default: &str) -> Self {
        if self.has(name) { self.clone() } else { self.clone().with(name, Some(default.to_owned())) }
    }

    fn with(mut self, name: &'static str, value: Option<String>) -> Self {
        self.values.entry(name).or_default().push(value);
        self
    }

    /// Whether the flag is there.
    pub fn has(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// The flag's last value.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name)?.last()?.as_deref()
    }

    /// All values of a flag that may be repeated.
    pub fn each(&self, name: &str) -> impl Iterator<Item = &str> {
        self.values.get(name).into_iter().flatten().filter_map(Option::as_deref)
    }

    /// The values of these flags in the order of the command line; `None` for a switch.
    pub fn in_order(&self, names: &[&str]) -> Vec<Option<&str>> {
        let mut values: BTreeMap<_, _> =
            self.values.iter().map(|(name, values)| (name, values.iter())).collect();
        self.order
            .iter()
            .filter(|name| names.contains(name))
            .filter_map(|name| Some(values.get_mut(name)?.next()?.as_deref()))
            .collect()
    }

    /// Parses the flag's value.
    ///
    /// # Errors
    /// The value is not a valid `T`.
    pub fn parsed<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let Some(text) = self.get(name) else { return Ok(None) };
        match text.parse() {
            Ok(value) => Ok(Some(value)),
            Err(_) => Err(Failure::Error(format!("Cannot parse argument '{text}' of option {name}"))),
        }
    }

    /// Returns each deprecated flag that was used, with its replacement.
    pub fn deprecated(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        self.deprecated.iter().map(|(flag, instead)| (*flag, *instead))
    }

    /// Refuses `name` together with any of `others`.
    pub fn exclude(&self, name: &str, others: &[&str]) -> Result<()> {
        match others.iter().find(|other| self.has(name) && self.has(other)) {
            Some(other) => usage(format!("Option \"[{name}]\" can't be used with option \"[{other}]\"")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLAGS: Flags = Flags::of(&[
        value("topic", "String: topic", "A topic."),
        value("time", "Long: time", "A time."),
        switch("list", "List."),
        value("bootstrap-server", "String: host:port", "A broker."),
        Flag { takes: Takes::Optional("codec"), ..switch("codec", "A codec.") },
        letter('p', several("property", "k=v", "Properties.")),
        deprecated(value("messages", "Long", "Old."), "num-records"),
    ]);

    fn parse(line: &str) -> Result<Arguments> {
        let arguments: Vec<String> =
            line.split(' ').filter(|word| !word.is_empty()).map(str::to_owned).collect();
        FLAGS.parse("kafka-test", &arguments)
    }

    #[test]
    fn values_are_found_in_any_form() {
        let check = |line: &str, name: &str, expect: &[&str]| {
            let parsed = parse(line).unwrap();
            assert_eq!(parsed.each(name).collect::<Vec<_>>(), expect, "{line}");
        };
        check("--topic a --list", "topic", &["a"]);
        check("--topic=a=b", "topic", &["a=b"]);
        check("--to a", "topic", &["a"]);
        check("--time -1", "time", &["-1"]);
        check("--topic a --topic b", "topic", &["a", "b"]);
        check("--property a=b c=d --list", "property", &["a=b", "c=d"]);
        check("-p a=b --list", "property", &["a=b"]);
        for line in ["-b h:1", "-b=h:1", "-bh:1", "-bootstrap-server h:1", "-bootstrap-server=h:1"] {
            check(line, "bootstrap-server", &["h:1"]);
        }
        assert_eq!(parse("-big -1 -").unwrap().words, ["-big", "-1", "-"]);
        check("--codec --list", "codec", &[]);
        check("--codec gzip", "codec", &["gzip"]);
        assert!(parse("--codec --list").unwrap().has("codec"));
        let deprecated: Vec<_> = parse("--messages 5 --messages 6").unwrap().deprecated().collect();
        assert_eq!(deprecated, [("messages", "num-records")]);
    }

    #[test]
    fn mistakes_are_named_in_kafkas_words() {
        let check = |line: &str, expect: &str| {
            assert_eq!(parse(line), Err(Failure::Error(expect.to_owned())), "{line}");
        };
        check("--foo", "foo is not a recognized option");
        check("--tpoic x", "tpoic is not a recognized option\nHint: did you mean --topic?");
        let old = "Kafka no longer uses ZooKeeper; pass a broker with --bootstrap-server";
        check("--zookeeper x", &format!("zookeeper is not a recognized option\nHint: {old}"));
        check("--t x", "t is not a recognized option");
        check("--topic", "Option topic requires an argument");
        let number = parse("--time soon").unwrap().parsed::<i64>("time");
        assert_eq!(number, Err(Failure::Error("Cannot parse argument 'soon' of option time".to_owned())));
    }

    #[test]
    fn help_names_every_flag() {
        let help = FLAGS.help();
        for flag in FLAGS.all() {
            assert!(help.contains(&format!("--{}", flag.name)), "{help}");
        }
    }
}

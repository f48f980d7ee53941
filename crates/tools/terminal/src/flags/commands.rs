//! The parser for tools with subcommands (`kafka-storage format …`). It behaves like argparse4j, which these
//! Kafka tools use.
//!
//! Positional arguments are errors, short flags may be combined (`-gs`), and a value may be attached
//! (`-r4.3`). Errors follow a usage line and are justified as in Kafka.

use base::text::nearest;

use super::{Arguments, Flag, Takes, columns, row};
use crate::failure::{Failure, Result};
use crate::hints::hinted;

/// A subcommand of a tool. A tool without subcommands has one `Command` with an empty name.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    /// The word that selects the subcommand.
    pub name: &'static str,
    /// The subcommand's description in the help.
    pub about: &'static str,
    /// The subcommand's own flags.
    pub flags: &'static [Flag],
    /// Mutually exclusive flags, which must be adjacent in `flags`. A group of one is required, and is
    /// checked after all other flags.
    pub exclusive: &'static [&'static str],
}

/// The line width of usage and error messages.
const WIDTH: usize = 75;

/// A tool's commands, while its arguments are read.
pub(super) struct Commands {
    pub(super) tool: &'static str,
    pub(super) all: &'static [Command],
}

impl Commands {
    /// Parses the arguments. A request for help sets the flag `help`.
    ///
    /// # Errors
    /// The usage followed by the error.
    pub(super) fn parse(&self, arguments: &[String]) -> Result<Arguments> {
        let mut parsed = Arguments { line: arguments.join(" "), ..Arguments::default() };
        if let [command] = self.all
            && command.name.is_empty()
        {
            parsed.command = Some(String::new());
            return match arguments.first().map(String::as_str) {
                None => Ok(parsed.with("help", None)),
                Some("--version") => Ok(parsed.with("version", None)),
                Some(_) => CommandParser { commands: self, command, parsed }.run(arguments),
            };
        }

        let arguments = &self.command_first(arguments);
        let Some(first) = arguments.first() else {
            return Err(self.error(None, "too few arguments"));
        };
        match first.as_str() {
            "-h" | "--help" => return Ok(parsed.with("help", None)),
            "--version" => return Ok(parsed.with("version", None)),
            word if word.starts_with('-') => {
                return Err(self.error(None, &format!("unrecognized arguments: '{word}'")));
            }
            word => parsed.command = Some(self.find(word)?.name.to_owned()),
        }

        let command = self.command(&parsed).expect("it was found by its name");
        CommandParser { commands: self, command, parsed }.run(&arguments[1..])
    }

    /// Moves the subcommand to the front: common flags with a value may precede it.
    fn command_first(&self, arguments: &[String]) -> Vec<String> {
        let is_common = |name: &str| {
            let has = |command: &Command| {
                command.flags.iter().any(|flag| flag.name == name && !matches!(flag.takes, Takes::Nothing))
            };
            // Connection flags may precede the subcommand even if some subcommands lack them.
            let names_cluster =
                ["bootstrap-server", "bootstrap-controller", "command-config"].contains(&name);
            self.all.iter().all(has) || (names_cluster && self.all.iter().any(has))
        };

        let mut place = 0;
        while let Some(name) = arguments.get(place).and_then(|word| word.strip_prefix("--")) {
            let (name, has_value) = name.split_once('=').map_or((name, false), |(name, _)| (name, true));
            if !is_common(name) {
                return arguments.to_vec();
            }
            place += if has_value { 1 } else { 2 };
        }

        match arguments.get(place) {
            Some(command) => {
                let (before, behind) = (&arguments[..place], &arguments[place + 1..]);
                [std::slice::from_ref(command), before, behind].concat()
            }
            None => arguments.to_vec(),
        }
    }

    /// Returns the subcommand that the parsed arguments name.
    fn command(&self, parsed: &Arguments) -> Option<&'static Command> {
        self.all.iter().find(|command| Some(command.name) == parsed.command.as_deref())
    }

    /// Finds a command by its name or a unique prefix.
    fn find(&self, word: &str) -> Result<&'static Command> {
        let names: Vec<&str> = self.all.iter().map(|command| command.name).collect();
        match match_name(word, &names) {
            NameMatch::One(place) => Ok(&self.all[place]),
            NameMatch::Several(names) => {
                Err(self.error(None, &format!("ambiguous command: {word} could match {names}")))
            }
            NameMatch::None => {
                let quoted: Vec<_> = names.iter().map(|name| format!("'{name}'")).collect();
                let text = format!("invalid choice: '{word}' (choose from {})", quoted.join(", "));
                let hint = nearest(word, names).map(|name| format!("did you mean {name}?"));
                Err(self.hinted_error(None, &text, hint))
            }
        }
    }

    /// The usage of a command, or of the tool.
    fn usage(&self, command: Option<&Command>) -> String {
        let mut items = vec!["[-h]".to_owned()];
        let mut head = format!("usage: {}", self.name());
        let indent = head.len() + 1;
        match command {
            Some(command) => {
                head = format!("{head} {}", command.name).trim_end().to_owned();
                items.extend(command.flags.iter().map(|flag| command.item(flag)));
            }
            None => {
                let names: Vec<_> = self.all.iter().map(|command| command.name).collect();
                items.extend([format!("{{{}}}", names.join(",")), "...".to_owned()]);
            }
        }

        let mut lines = vec![head];
        for item in items {
            let last = lines.last_mut().expect("the head");
            if last.len() + 1 + item.len() > WIDTH {
                lines.push(format!("{:indent$}{item}", ""));
            } else {
                *last = format!("{last} {item}");
            }
        }
        lines.join("\n")
    }

    /// Returns the program name shown in the usage.
    fn name(&self) -> &'static str {
        let alone = self.all.iter().all(|command| command.name.is_empty());
        self.tool.strip_prefix("kafka-").filter(|_| alone).unwrap_or(self.tool)
    }

    fn error(&self, command: Option<&Command>, text: &str) -> Failure {
        self.hinted_error(command, text, None)
    }

    fn hinted_error(&self, command: Option<&Command>, text: &str, hint: Option<String>) -> Failure {
        let message = justified(&format!("{}: error: {text}", self.name()));
        Failure::Error(hinted(format!("{}\n{message}", self.usage(command)), hint))
    }

    /// What help prints: for the command that was named, or for all.
    pub(super) fn help(&self, parsed: &Arguments, about: &str) -> String {
        let command = self.command(parsed);
        let rows = match command {
            Some(command) => command.flags.iter().map(row).collect(),
            None => {
                self.all.iter().map(|command| (command.name.to_owned(), command.about.to_owned())).collect()
            }
        };
        let about = command.map_or(about, |command| command.about);
        format!("{}\n\n{about}\n\n{}", self.usage(command), columns(rows))
    }
}

impl Command {
    /// Formats a flag for the usage line.
    fn item(&self, flag: &Flag) -> String {
        let shown = match flag.takes {
            Takes::Nothing => format!("--{}", flag.name),
            Takes::Value(value) | Takes::Optional(value) | Takes::Several(value) => {
                format!("--{} {value}", flag.name)
            }
        };
        match self.exclusive.iter().position(|name| *name == flag.name) {
            Some(_) if self.exclusive.len() == 1 => shown,
            Some(place) => {
                let (first, last) = (place == 0, place + 1 == self.exclusive.len());
                format!("{}{shown}{}", if first { "[" } else { "" }, if last { "]" } else { " |" })
            }
            None if flag.required => shown,
            None => format!("[{shown}]"),
        }
    }
}

/// Formats a flag for an error message: `--config/-c`.
fn shown(flag: &Flag) -> String {
    flag.letter.map_or_else(|| format!("--{}", flag.name), |letter| format!("--{}/-{letter}", flag.name))
}

/// The state of parsing a command's arguments.
struct CommandParser<'a> {
    commands: &'a Commands,
    command: &'static Command,
    parsed: Arguments,
}

impl CommandParser<'_> {
    fn run(mut self, arguments: &[String]) -> Result<Arguments> {
        let mut rest = arguments;
        while let Some((first, after)) = rest.split_first() {
            let read = match first.strip_prefix("--") {
                Some("") => return Err(self.unrecognized(&after.join(" "))),
                Some(name) => self.long(first, name, after)?,
                None if is_flag(first) => self.letters(first, after)?,
                None => return Err(self.unrecognized(&rest.join(" "))),
            };
            let Some(taken) = read else { return Ok(self.parsed.with("help", None)) };
            rest = &after[taken..];
        }

        let is_group_of_one = |flag: &Flag| self.command.exclusive == [flag.name];
        let mut missing: Vec<_> = self.command.flags.iter().collect();
        missing.retain(|flag| (flag.required || is_group_of_one(flag)) && !self.parsed.has(flag.name));
        let Some(flag) = missing.into_iter().min_by_key(|flag| (is_group_of_one(flag), flag.name)) else {
            return Ok(self.parsed);
        };
        let what = if flag.required { "argument" } else { "one of the arguments" };
        Err(self.error(&format!("{what} {} is required", shown(flag))))
    }

    fn error(&self, text: &str) -> Failure {
        self.commands.error(Some(self.command), text)
    }

    fn unrecognized(&self, words: &str) -> Failure {
        self.error(&format!("unrecognized arguments: '{words}'"))
    }

    /// Parses `--name` or `--name=value`. Returns how many following arguments it consumed, or `None` for
    /// help.
    fn long(&mut self, argument: &str, name: &str, after: &[String]) -> Result<Option<usize>> {
        let (name, value) = match name.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (name, None),
        };
        let names: Vec<&str> = self.command.flags.iter().map(|flag| flag.name).chain(["help"]).collect();
        match match_name(name, &names) {
            NameMatch::One(place) => match self.command.flags.get(place) {
                Some(flag) => self.set(flag, value, after).map(Some),
                None => Ok(None),
            },
            NameMatch::Several(names) => {
                let names = names.split(", ").map(|name| format!("--{name}")).collect::<Vec<_>>().join(", ");
                Err(self.error(&format!("ambiguous option: --{name} could match {names}")))
            }
            NameMatch::None => {
                let hint = nearest(name, names).map(|name| format!("did you mean --{name}?"));
                let text = format!("unrecognized arguments: '{argument}'");
                Err(self.commands.hinted_error(Some(self.command), &text, hint))
            }
        }
    }

    /// Parses `-gs`, `-r 4.3`, `-r4.3` or `-r=4.3`. Returns the same as [`Self::long`].
    fn letters(&mut self, argument: &str, after: &[String]) -> Result<Option<usize>> {
        let mut letters = argument[1..].chars();
        while let Some(letter) = letters.next() {
            if letter == 'h' {
                return Ok(None);
            }
            let Some(flag) = self.command.flags.iter().find(|flag| flag.letter == Some(letter)) else {
                return Err(self.unrecognized(argument));
            };
            let rest = letters.as_str();
            let value = rest.strip_prefix('=');
            if flag.takes != Takes::Nothing || value.is_some() {
                let value = value.or((!rest.is_empty()).then_some(rest));
                return self.set(flag, value, after).map(Some);
            }
            self.set(flag, None, after)?;
        }
        Ok(Some(0))
    }

    /// Stores a flag with its attached `value`, or else with the first argument of `after`. Returns how many arguments
    /// of `after` it consumed.
    fn set(&mut self, flag: &'static Flag, value: Option<&str>, after: &[String]) -> Result<usize> {
        let group = self.command.exclusive;
        let other = group.iter().find(|name| **name != flag.name && self.parsed.has(name));
        if let Some(other) = other.filter(|_| group.contains(&flag.name)) {
            let other = self.command.flags.iter().find(|flag| flag.name == *other).expect("of this command");
            let text = format!("argument {}: not allowed with argument {}", shown(flag), shown(other));
            return Err(self.error(&text));
        }

        let mut taken = 0;
        let value = match (flag.takes, value) {
            (Takes::Nothing, Some(value)) => {
                let text = format!("argument {}: ignore implicit argument '{value}'", shown(flag));
                return Err(self.error(&text));
            }
            (Takes::Nothing, None) => None,
            (_, Some(value)) => Some(value.to_owned()),
            (_, None) => {
                taken = 1;
                let next = after.first().filter(|next| !is_flag(next)).cloned();
                let text = || format!("argument {}: expected one argument", shown(flag));
                Some(next.ok_or_else(|| self.error(&text()))?)
            }
        };
        self.parsed.values.entry(flag.name).or_default().push(value);
        Ok(taken)
    }
}

/// Whether a word looks like a flag: a negative number does not.
fn is_flag(word: &str) -> bool {
    word.strip_prefix('-').is_some_and(|rest| !rest.is_empty() && rest.parse::<u64>().is_err())
}

enum NameMatch {
    One(usize),
    /// The names of all matches, sorted and separated by commas.
    Several(String),
    None,
}

/// Resolves a name or a unique prefix among `names`.
fn match_name(name: &str, names: &[&str]) -> NameMatch {
    if let Some(place) = names.iter().position(|candidate| *candidate == name) {
        return NameMatch::One(place);
    }
    let begun = |place: &usize| !name.is_empty() && names[*place].starts_with(name);
    let mut begun: Vec<usize> = (0..names.len()).filter(begun).collect();
    begun.sort_by_key(|place| names[*place]);
    match begun[..] {
        [] => NameMatch::None,
        [place] => NameMatch::One(place),
        _ => NameMatch::Several(begun.iter().map(|place| names[*place]).collect::<Vec<_>>().join(", ")),
    }
}

/// Justifies all lines of a paragraph but the last to [`WIDTH`].
fn justified(text: &str) -> String {
    let mut lines: Vec<Vec<(bool, String)>> = vec![Vec::new()];
    let mut used = 0;
    for (spaced, piece) in pieces(text) {
        let line = lines.last_mut().expect("never empty");
        let width = piece.chars().count() + usize::from(spaced && !line.is_empty());
        if !line.is_empty() && used + width > WIDTH {
            used = piece.chars().count();
            lines.push(vec![(false, piece)]);
        } else {
            used += width;
            line.push((spaced && !line.is_empty(), piece));
        }
    }

    let last = lines.len() - 1;
    let lines = lines.iter().enumerate().map(|(place, line)| filled(line, place < last));
    lines.collect::<Vec<_>>().join("\n")
}

/// Splits text at possible line breaks, including after a hyphen or full stop that precedes a letter. Each
/// piece comes with whether a space precedes it.
fn pieces(text: &str) -> Vec<(bool, String)> {
    let mut pieces = Vec::new();
    for word in text.split(' ') {
        let mut piece = String::new();
        let mut spaced = true;
        for letter in word.chars() {
            if piece.ends_with(['-', '.']) && letter.is_alphabetic() {
                pieces.push((spaced, std::mem::take(&mut piece)));
                spaced = false;
            }
            piece.push(letter);
        }
        pieces.push((spaced, piece));
    }
    pieces
}

/// Joins the pieces of a line, and with `fill` stretches the line to [`WIDTH`]. Spaces that cannot be spread evenly go
/// to the blanks in the middle.
fn filled(line: &[(bool, String)], fill: bool) -> String {
    let width: usize = line.iter().map(|(spaced, piece)| usize::from(*spaced) + piece.chars().count()).sum();
    let blanks = line.iter().filter(|(spaced, _)| *spaced).count();
    let more = if fill { WIDTH.saturating_sub(width) } else { 0 };
    let (extra_per_blank, left) = (more / blanks.max(1), more % blanks.max(1));
    let wider = (blanks - left).div_ceil(2)..(blanks - left).div_ceil(2) + left;

    let mut text = String::new();
    let mut blank = 0;
    for (spaced, piece) in line {
        if *spaced {
            let count = 1 + extra_per_blank + usize::from(wider.contains(&blank));
            text.extend(std::iter::repeat_n(' ', count));
            blank += 1;
        }
        text.push_str(piece);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::{letter, required, switch, value};
    use super::*;

    const COMMANDS: Commands = Commands {
        tool: "kafka-storage",
        all: &[
            Command {
                name: "info",
                about: "Info.",
                flags: &[letter('c', required(value("config", "CONFIG", "A file.")))],
                exclusive: &[],
            },
            Command {
                name: "format",
                about: "Format.",
                flags: &[
                    letter('c', required(value("config", "CONFIG", "A file."))),
                    letter('t', required(value("cluster-id", "CLUSTER_ID", "An id."))),
                    letter('g', switch("ignore-formatted", "Ignore.")),
                    letter('f', value("feature", "FEATURE", "A level.")),
                    letter('s', switch("standalone", "Alone.")),
                    letter('N', switch("no-initial-controllers", "None.")),
                ],
                exclusive: &["standalone", "no-initial-controllers"],
            },
            Command { name: "feature-dependencies", about: "Levels.", flags: &[], exclusive: &[] },
        ],
    };

    fn parse(line: &str) -> Result<Arguments> {
        let words: Vec<String> = line.split(' ').filter(|word| !word.is_empty()).map(str::to_owned).collect();
        COMMANDS.parse(&words)
    }

    #[test]
    fn flags_are_read_in_every_form() {
        let check = |line: &str, expect: &[(&str, &[&str])]| {
            let parsed = parse(line).unwrap();
            for (name, values) in expect {
                assert!(parsed.has(name), "{line}: {name}");
                assert_eq!(parsed.each(name).collect::<Vec<_>>(), *values, "{line}: {name}");
            }
            assert_eq!(parsed.values.len(), expect.len(), "{line}");
        };
        check("info -c x", &[("config", &["x"])]);
        check("inf --conf=x", &[("config", &["x"])]);
        check(
            "format -gscx -t=y",
            &[("ignore-formatted", &[]), ("standalone", &[]), ("config", &["x"]), ("cluster-id", &["y"])],
        );
        check(
            "format -t -1 --co= --f a=1 -f b=-1",
            &[("cluster-id", &["-1"]), ("config", &[""]), ("feature", &["a=1", "b=-1"])],
        );
        check("format -hx", &[("help", &[])]);
        check("format -s --he", &[("standalone", &[]), ("help", &[])]);
        check("-h", &[("help", &[])]);
    }

    #[test]
    fn mistakes_are_named_in_kafkas_words() {
        let check = |line: &str, expect: &str| {
            let Err(Failure::Error(text)) = parse(line) else { panic!("{line} is no mistake") };
            let at = text.find("\nkafka-storage:").unwrap() + 1;
            assert_eq!(&text[at..], format!("kafka-storage:{expect}"), "{line}");
        };
        check("", " error: too few arguments");
        check("--bogus", " error: unrecognized arguments: '--bogus'");
        check(
            "bogus",
            "  error:  invalid  choice:   'bogus'   (choose  from  'info',\n'format', 'feature-dependencies')",
        );
        check("f", "  error:   ambiguous   command:   f   could   match  feature-\ndependencies, format");
        check("info", " error: argument --config/-c is required");
        check("info -c", " error: argument --config/-c: expected one argument");
        check("info -c -x", " error: argument --config/-c: expected one argument");
        check("info x -c y", " error: unrecognized arguments: 'x -c y'");
        check("info -- x", " error: unrecognized arguments: 'x'");
        check("info -z", " error: unrecognized arguments: '-z'");
        check("info --bogus=3 -c x", " error: unrecognized arguments: '--bogus=3'");
        check("format", " error: argument --cluster-id/-t is required");
        check("format --c x", " error: ambiguous option:  --c  could  match --cluster-id, --\nconfig");
        check("format -s=3", " error: argument  --standalone/-s:  ignore  implicit argument\n'3'");
        check(
            "format -s -N",
            " error:  argument  --no-initial-controllers/-N:  not  allowed\nwith argument --standalone/-s",
        );
        check(
            "info --this-is-a-long-flag-name-that-should.wrap/somewhere",
            " error: unrecognized  arguments: '--this-is-a-long-flag-name-\nthat-should.wrap/somewhere'",
        );
    }

    #[test]
    fn usage_is_kafkas() {
        let lines = COMMANDS.usage(Some(&COMMANDS.all[1]));
        let indent = " ".repeat(21);
        let expect = format!(
            "usage: kafka-storage format [-h] --config CONFIG --cluster-id CLUSTER_ID\n\
             {indent}[--ignore-formatted] [--feature FEATURE]\n\
             {indent}[--standalone | --no-initial-controllers]"
        );
        assert_eq!(lines, expect);
        let lines = COMMANDS.usage(None);
        assert_eq!(lines, "usage: kafka-storage [-h] {info,format,feature-dependencies} ...");
    }
}

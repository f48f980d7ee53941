//! The options of `ottla --ephemeral`.

use super::{EPHEMERAL, split_flag};
use crate::error::UsageError;
use crate::initial_topic::InitialTopic;

pub const EPHEMERAL_USAGE: &str = "\
Usage: ottla --ephemeral [OPTIONS] [-- COMMAND [ARGUMENT ...]]

Starts a cluster on free ports, with its data in a temporary directory. Runs COMMAND, deletes the cluster, and exits with
the command's status. The command finds the cluster in KAFKA_BOOTSTRAP_SERVERS, SPRING_KAFKA_BOOTSTRAP_SERVERS and
SCHEMA_REGISTRY_URL, and Ottla's own commands need no flag inside it.

  ottla --ephemeral --topic orders:3 -- npm test

Without a command, it prints the addresses as one line of JSON, and runs until standard input closes. Each line of that
input gets one line of JSON: kill ID, pause ID, resume ID or restart ID.

Options:
  --topic NAME[:PARTITIONS]  create a topic; may be repeated
  --env NAME                 give the command the brokers' addresses in this variable too; may be repeated
  --nodes N                  the number of nodes, whose ids are 1 to N (default: 1)
  --secure                   turn on TLS, SASL and ACLs; OTTLA_COMMAND_CONFIG names the client file of the admin user
  --default-ports            listen on 9092, 8081 and the other default ports, for a suite with fixed addresses
  --override NAME=VALUE      set a config on every node; may be repeated";

/// The options of `ottla --ephemeral`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EphemeralArguments {
    /// `--nodes`: the number of nodes.
    pub nodes: u16,
    /// The `--override` arguments, in order.
    pub overrides: Vec<String>,
    /// `--topic`: the topics to create.
    pub topics: Vec<InitialTopic>,
    /// `--env`: further variables in which the command gets the brokers' addresses.
    pub address_variables: Vec<String>,
    /// `--secure`: whether TLS, SASL and ACLs are on.
    pub is_secure: bool,
    /// `--default-ports`: whether the cluster listens on the usual ports instead of free ones.
    pub has_default_ports: bool,
    /// The number of words after `--`. The command gets them as they were given, also if they are not UTF-8.
    pub command_words: usize,
}

/// Returns the words before the first `--`, and those after it.
pub(super) fn split_command(arguments: &[String]) -> (&[String], Option<&[String]>) {
    match arguments.iter().position(|word| word == "--") {
        Some(index) => (&arguments[..index], Some(&arguments[index + 1..])),
        None => (arguments, None),
    }
}

impl EphemeralArguments {
    pub(super) fn parse(arguments: &[String]) -> Result<Self, UsageError> {
        let needs = |flag: &str, expected| UsageError::InvalidValue { flag: flag.to_owned(), expected };
        let (options, command) = split_command(arguments);
        let parsed = Self::parse_options(options)?;
        match command {
            Some([]) => Err(needs("--", "a command")),
            Some(words) => Ok(Self { command_words: words.len(), ..parsed }),
            None if parsed.address_variables.is_empty() => Ok(parsed),
            None => Err(needs("--env", "a command after --")),
        }
    }

    /// Parses the options, without the command to run. `--ephemeral` itself may stand anywhere among them, and is
    /// skipped.
    pub(super) fn parse_options(options: &[String]) -> Result<Self, UsageError> {
        let mut parsed = Self { nodes: 1, ..Self::default() };
        let mut rest = options.iter().map(String::as_str).filter(|word| *word != EPHEMERAL);
        while let Some(argument) = rest.next() {
            // `attached` is the value in `--flag=value`. Otherwise a flag's value is the next argument.
            let (flag, attached) = split_flag(argument);
            let mut value = || attached.or_else(|| rest.next());
            let needs = |expected| UsageError::InvalidValue { flag: flag.to_owned(), expected };
            match flag {
                "--secure" if attached.is_none() => parsed.is_secure = true,
                "--default-ports" if attached.is_none() => parsed.has_default_ports = true,
                "--override" => {
                    let setting = value().ok_or_else(|| UsageError::MissingValue(flag.to_owned()))?;
                    parsed.overrides.push(setting.to_owned());
                }
                "--nodes" => {
                    let count = value().and_then(|text| text.parse().ok());
                    let count = count.filter(|count| (1..=100).contains(count));
                    parsed.nodes = count.ok_or_else(|| needs("a number from 1 to 100"))?;
                }
                "--topic" => {
                    let topics = value().filter(|text| !text.starts_with("--"));
                    let topics = topics.and_then(|text| InitialTopic::parse_list(text).ok());
                    let topics = topics.filter(|topics| !topics.is_empty());
                    parsed.topics.extend(topics.ok_or_else(|| needs("NAME[:PARTITIONS], such as orders:3"))?);
                }
                "--env" => {
                    let name = value().filter(|name| is_variable_name(name));
                    let name = name.ok_or_else(|| needs("the name of a variable, such as KAFKA_BROKERS"))?;
                    parsed.address_variables.push(name.to_owned());
                }
                _ if !argument.starts_with('-') => {
                    return Err(UsageError::CommandWithoutDashes(argument.to_owned()));
                }
                _ => return Err(UsageError::UnknownEphemeralOption(argument.to_owned())),
            }
        }
        Ok(parsed)
    }
}

fn is_variable_name(name: &str) -> bool {
    !name.is_empty() && !name.starts_with('-') && !name.contains('=')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<EphemeralArguments, String> {
        let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
        EphemeralArguments::parse(&arguments).map_err(|error| error.to_string())
    }

    #[test]
    fn the_options_of_the_command_are_its_own() {
        let parsed = parse("--topic a:3,b --secure --topic=c -- npm test -- --nodes 3 --ephemeral").unwrap();
        let names: Vec<_> = parsed.topics.iter().map(|topic| topic.name.as_str()).collect();
        assert_eq!((names, parsed.is_secure), (vec!["a", "b", "c"], true));
        assert_eq!((parsed.nodes, parsed.command_words), (1, 6));
    }

    #[test]
    fn a_mistake_is_named() {
        let mistakes = [
            ("--topic a:0 -- true", "--topic needs NAME[:PARTITIONS]"),
            ("--topic --secure -- true", "--topic needs NAME[:PARTITIONS]"),
            ("--env A=b -- true", "--env needs the name of a variable"),
            ("--env A", "--env needs a command after --"),
            ("--nodes 0", "--nodes needs a number"),
            ("--", "-- needs a command"),
            ("npm test", "put -- before the command: ottla --ephemeral -- npm"),
        ];
        for (line, message) in mistakes {
            let error = parse(line).unwrap_err();
            assert!(error.starts_with(message), "{line}: {error}");
        }
    }
}

//! The `scenarios` command: plays scenarios against a broker, to record its responses or to compare them.

use std::fs;
use std::net::{AddrParseError, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::str::FromStr;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Parser};
use scenarios::files::{self, File};
use scenarios::play;
use scenarios::site::tcp::Tcp;

/// Plays scenarios against a broker.
#[derive(Parser)]
enum Command {
    /// Write the broker's responses into the files.
    Record(Target),
    /// Show where the broker's responses differ from the files. Exits with 1 if any does.
    Check(Target),
}

#[derive(Args)]
struct Target {
    /// The broker's address, such as 127.0.0.1:9092, or `simulated` for an in-process node per scenario.
    broker: Broker,
    /// Files, or folders of them.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// The number of scenarios played concurrently. They spend most of their time waiting.
    #[arg(long, default_value_t = 16)]
    threads: usize,
}

#[derive(Clone, Copy)]
enum Broker {
    Listening(SocketAddr),
    Simulated,
}

impl FromStr for Broker {
    type Err = AddrParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "simulated" => Ok(Self::Simulated),
            address => address.parse().map(Self::Listening),
        }
    }
}

fn main() -> ExitCode {
    let done = match Command::parse() {
        Command::Record(target) => record(&target),
        Command::Check(target) => check(&target),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("scenarios: {error}");
            ExitCode::FAILURE
        }
    }
}

fn record(target: &Target) -> Result<bool, String> {
    let mut files = files::read(&target.files)?;
    let results = play(target, &files)?;
    let failures = results.iter().filter(|(_, played)| played.is_err());
    let failures: Vec<_> = failures.filter_map(|result| play::difference(&files, result)).collect();
    play::record(&mut files, &results);
    for File { path, script, .. } in &files {
        fs::write(path, script.to_string()).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    failures.iter().for_each(|failure| print!("{failure}"));
    println!("{} scenarios recorded, {} failed", results.len() - failures.len(), failures.len());
    Ok(failures.is_empty())
}

fn check(target: &Target) -> Result<bool, String> {
    let files = files::read(&target.files)?;
    let results = play(target, &files)?;
    let differences: Vec<_> = results.iter().filter_map(|result| play::difference(&files, result)).collect();
    differences.iter().for_each(|difference| println!("{difference}"));
    println!("{} scenarios match, {} differ", results.len() - differences.len(), differences.len());
    Ok(differences.is_empty())
}

fn play(target: &Target, files: &[File]) -> Result<Vec<(play::Place, play::Played)>, String> {
    match target.broker {
        Broker::Simulated => Ok(play::simulated(files)),
        Broker::Listening(address) => {
            play::make_topics(files, &mut Tcp::new(address)?)?;
            // Use new group ids, because the broker may have run the same scenarios before.
            let run = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis());
            Ok(play::play(files, target.threads, &format!("{run:x}"), |_| Tcp::new(address)))
        }
    }
}

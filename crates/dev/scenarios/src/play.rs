//! Plays scenarios concurrently, and compares their outcomes with the recorded ones.

use std::collections::VecDeque;
use std::fmt::Write;
use std::thread;

use base::sync::Mutex;

use crate::files::File;
use crate::player::Player;
use crate::script::{Action, Item, Script, Step};
use crate::site::Site;
use crate::site::simulated::Simulated;
use crate::topics;

/// The result of a scenario: the outcome of each item, starting with the file's setup items.
pub type Played = Result<Vec<Vec<String>>, String>;

/// The position of a scenario in a list of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The index of the file.
    pub file: usize,
    /// The index of the scenario in the file.
    pub scenario: usize,
}

/// Returns the shared request templates, which are defined before each file's own lines.
///
/// # Panics
/// If `words.txt` does not parse.
pub fn words() -> Vec<Item> {
    Script::parse(include_str!("words.txt")).expect("words.txt parses").before
}

/// Creates the topics that scenarios share, so that none appears while a scenario runs.
///
/// # Errors
/// A topic cannot be created.
pub fn make_topics<S: Site>(files: &[File], site: &mut S) -> Result<(), String> {
    let connection = site.connect()?;
    let scripts = files.iter().map(|file| &file.script);
    let items = scripts.flat_map(|script| {
        let own = script.scenarios.iter().flat_map(|scenario| &scenario.items);
        script.before.iter().chain(own)
    });
    for item in items {
        if let Item::Step(Step { action: Action::Topic { name, partitions }, .. }) = item
            && !name.contains('$')
        {
            topics::make(site, connection, name, *partitions)?;
        }
    }
    Ok(())
}

/// Plays every scenario, `threads` at a time, each on its own site from `open`. `run` makes the group ids
/// unique across runs against one broker. Results are in file order.
pub fn play<S: Site>(
    files: &[File],
    threads: usize,
    run: &str,
    open: impl Fn(&File) -> Result<S, String> + Sync,
) -> Vec<(Place, Played)> {
    let places = files.iter().enumerate().flat_map(|(file, found)| {
        (0..found.script.scenarios.len()).map(move |scenario| Place { file, scenario })
    });
    let queue: Mutex<VecDeque<(usize, Place)>> = Mutex::new(places.enumerate().collect());
    let results = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let next = queue.lock().pop_front();
                    let Some((number, place)) = next else { break };
                    // A fixed width, so that no group id is a prefix of another.
                    let group = format!("scenario-{run}-{number:04}");
                    let file = &files[place.file];
                    let played = open(file).and_then(|mut site| play_one(&mut site, &group, file, place));
                    results.lock().push((place, played));
                }
            });
        }
    });
    let mut results = results.into_inner();
    results.sort_by_key(|(place, _)| *place);
    results
}

/// Plays every scenario on its own in-process node.
pub fn simulated(files: &[File]) -> Vec<(Place, Played)> {
    let threads = thread::available_parallelism().map_or(1, usize::from);
    play(files, threads, "simulated", |file| Simulated::start(&file.configs))
}

fn play_one<S: Site>(site: &mut S, group: &str, file: &File, place: Place) -> Played {
    let mut player = Player::new(site, group)?;
    for word in words() {
        player.play(&word)?;
    }
    let scenario = &file.script.scenarios[place.scenario];
    let play = |item: &Item| {
        player.play(item).map_err(|error| match item {
            Item::Step(step) => format!("{}: {error}", step.text()),
            _ => error,
        })
    };
    file.script.before.iter().chain(&scenario.items).map(play).collect()
}

/// Stores the scenarios' outcomes in the files' scripts.
pub fn record(files: &mut [File], results: &[(Place, Played)]) {
    for (place, played) in results {
        let Ok(outcomes) = played else { continue };
        let script = &mut files[place.file].script;
        let (before, own) = outcomes.split_at(script.before.len());
        let set = |items: &mut [Item], outcomes: &[Vec<String>]| {
            for (item, outcome) in items.iter_mut().zip(outcomes) {
                if let Item::Step(step) = item {
                    step.outcome.clone_from(outcome);
                }
            }
        };
        if place.scenario == 0 {
            set(&mut script.before, before);
        }
        set(&mut script.scenarios[place.scenario].items, own);
    }
}

/// Returns a scenario's name: its file and its title.
pub fn name(files: &[File], place: Place) -> String {
    let file = &files[place.file];
    format!("{}: {}", file.path.display(), file.script.scenarios[place.scenario].title)
}

/// Describes how a scenario differs from its recording; `None` if it does not.
pub fn difference(files: &[File], (place, played): &(Place, Played)) -> Option<String> {
    let script = &files[place.file].script;
    let scenario = &script.scenarios[place.scenario];
    let mut out = String::new();
    let _ = writeln!(out, "{}", name(files, *place));
    let outcomes = match played {
        Ok(outcomes) => outcomes,
        Err(error) => {
            let _ = writeln!(out, "  {error}");
            return Some(out);
        }
    };
    let mut differs = false;
    for (item, outcome) in script.before.iter().chain(&scenario.items).zip(outcomes) {
        let Item::Step(step) = item else { continue };
        if step.outcome == *outcome {
            continue;
        }
        differs = true;
        let _ = writeln!(out, "  {}", step.text());
        for line in step.outcome.iter().filter(|line| !outcome.contains(line)) {
            let _ = writeln!(out, "  - {line}");
        }
        for line in outcome.iter().filter(|line| !step.outcome.contains(line)) {
            let _ = writeln!(out, "  + {line}");
        }
        if step.outcome.iter().all(|line| outcome.contains(line)) && step.outcome.len() == outcome.len() {
            let _ = writeln!(out, "  the same lines in another order: {outcome:#?}");
        }
    }
    differs.then_some(out)
}

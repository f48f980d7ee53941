//! Plays the scenarios of files, many at a time, and compares what came of them with what was recorded.

use std::collections::VecDeque;
use std::fmt::Write;
use std::sync::{Mutex, PoisonError};
use std::thread;

use crate::files::File;
use crate::player::Player;
use crate::script::{Action, Item, Script, Step};
use crate::site::Site;
use crate::site::simulated::Simulated;
use crate::topics;

/// What came of a scenario: the outcome of each of its items, those before the first title first.
pub type Played = Result<Vec<Vec<String>>, String>;

/// A scenario of some files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// Which file.
    pub file: usize,
    /// Which of its scenarios.
    pub scenario: usize,
}

/// What every file may use: its lines are played before those of the file.
///
/// # Panics
/// When it is no script.
pub fn words() -> Vec<Item> {
    Script::parse(include_str!("words.txt")).expect("it is tested").before
}

/// Makes all topics that scenarios share, so that none of them appears while somebody is at work.
///
/// # Errors
/// When they cannot be made.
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

/// Plays every scenario, `threads` at a time, each on a site of its own that `open` gives for its file. `run` tells apart
/// the groups of runs against the same broker. Results come in order.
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
                    let next = queue.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
                    let Some((number, place)) = next else { break };
                    // Of one length, so that no group's id begins another one's.
                    let group = format!("scenario-{run}-{number:04}");
                    let file = &files[place.file];
                    let played = open(file).and_then(|mut site| play_one(&mut site, &group, file, place));
                    results.lock().unwrap_or_else(PoisonError::into_inner).push((place, played));
                }
            });
        }
    });
    let mut results = results.into_inner().unwrap_or_else(PoisonError::into_inner);
    results.sort_by_key(|(place, _)| *place);
    results
}

/// Plays every scenario on a node of its own in this process.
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

/// Writes into the files what came of their scenarios.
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

/// How a scenario is called: its file and its title.
pub fn name(files: &[File], place: Place) -> String {
    let file = &files[place.file];
    format!("{}: {}", file.path.display(), file.script.scenarios[place.scenario].title)
}

/// How a scenario differs from what was recorded; nothing when it does not.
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

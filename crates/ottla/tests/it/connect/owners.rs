//! Measures how long connectors and tasks have no live worker, according to the REST API's statuses.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::{Worker, ask};

/// Polls the statuses on a background thread until [`Owners::longest`] is called.
pub struct Owners {
    alive: Arc<Mutex<Vec<String>>>,
    end: mpsc::Sender<()>,
    watching: JoinHandle<(Duration, String)>,
}

impl Owners {
    /// Starts watching the connectors and tasks that these workers have now.
    pub fn watch(workers: &[Worker]) -> Self {
        let alive = Arc::new(Mutex::new(workers.iter().map(|worker| worker.address.clone()).collect()));
        let (end, ended) = mpsc::channel();
        let workers = alive.clone();
        let watching = std::thread::spawn(move || watch(&workers, &ended));
        Self { alive, end, watching }
    }

    /// Marks a worker as dead, so that it no longer counts as an owner.
    pub fn dies(&self, worker: &Worker) {
        self.alive.lock().unwrap().retain(|address| *address != worker.address);
    }

    pub fn begins(&self, worker: &Worker) {
        self.alive.lock().unwrap().push(worker.address.clone());
    }

    /// Returns the longest time that a connector or task had no owner, and its name.
    pub fn longest(self) -> (Duration, String) {
        drop(self.end);
        self.watching.join().unwrap()
    }
}

fn watch(alive: &Mutex<Vec<String>>, ended: &mpsc::Receiver<()>) -> (Duration, String) {
    let mut owned: BTreeMap<String, Instant> = BTreeMap::new();
    // The history of observed statuses, for diagnosing a failure.
    let mut seen: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let begun = Instant::now();
    let mut longest = (Duration::ZERO, String::new());
    while ended.recv_timeout(Duration::from_millis(100)) == Err(mpsc::RecvTimeoutError::Timeout) {
        let now = Instant::now();
        let workers = alive.lock().unwrap().clone();
        let answers =
            workers.iter().filter_map(|worker| ask(worker, "GET", "/connectors?expand=status", "").ok());
        let Some(all) = answers.filter_map(|(_, body)| serde_json::from_str::<Value>(&body).ok()).next()
        else {
            continue;
        };
        for (name, one) in all.as_object().into_iter().flatten() {
            let status = &one["status"];
            let tasks = status["tasks"].as_array().into_iter().flatten();
            let parts = tasks.map(|task| (format!("{name}-{}", task["id"]), task));
            for (part, state) in parts.chain([(name.clone(), &status["connector"])]) {
                let worker = state["worker_id"].as_str().unwrap_or_default();
                let has_owner = state["state"] != "UNASSIGNED" && workers.iter().any(|alive| alive == worker);
                let last = owned.entry(part.clone()).or_insert(now);
                let without = now.duration_since(*last);
                if without > longest.0 {
                    longest = (without, part.clone());
                }
                let (seen, text) = (seen.entry(part).or_default(), format!("{} at {worker}", state["state"]));
                if seen.last().is_none_or(|last| !last.ends_with(&text)) {
                    seen.push(format!("{:.1} s: {text}", begun.elapsed().as_secs_f64()));
                }
                if has_owner {
                    *last = now;
                }
            }
        }
    }
    eprintln!("{}: {:#?}", longest.1, seen.get(&longest.1));
    longest
}

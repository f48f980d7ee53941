//! The command topic: the log of statements that all servers of a service replay.

use std::hash::{BuildHasher, Hasher};

use bytes::Bytes;
use registry::{Journal, JournalOptions, Shared};

use super::command_replay::{Entry, Outcome, State};
use super::{Options, unreachable};
use crate::error::{Error, Result};
use crate::ksql::engine::{Effect, Engine};
use crate::storage::table_shards::membership::Announcement;

/// Writes entries to the command topic, and replays the topic into the shared state.
pub(crate) struct Statements {
    journal: Journal,
    state: Shared<State>,
}

/// The key of records that are not statements. Servers of every version skip such records when they replay statements,
/// so announcements use this key too.
const MARK: &str = "mark";

/// A write failure, caused by the statement or by the cluster.
struct Refused(Error);

impl From<client::Error> for Refused {
    fn from(error: client::Error) -> Self {
        Self(unreachable(error))
    }
}

impl Statements {
    /// Opens the command topic, and applies its records to `state`, now and as they arrive.
    pub(crate) async fn open(options: &client::Secured<Options>, state: Shared<State>) -> Result<Self> {
        let replayed_state = state.clone();
        let replay = move |offset: i64, key: &Bytes, value: Option<&Bytes>| {
            let id = String::from_utf8_lossy(key);
            let Some(value) = value else { return };
            let mut state = replayed_state.write();

            // A mark is not a statement. It is either a server's announcement, or an empty record that a writer reads
            // back to know that it has caught up.
            if id == MARK {
                if let Ok(announcement) = serde_json::from_slice(value) {
                    state.announce(announcement);
                }
                return;
            }
            match serde_json::from_slice::<Entry>(value) {
                Ok(entry) => state.apply(offset, &id, entry),
                Err(error) => {
                    let error = Error::statement(format!("malformed command topic record: {error}"));
                    state.set_aside(offset, &String::from_utf8_lossy(value), &error);
                }
            }
        };

        let journal = JournalOptions {
            client: options.client.clone(),
            topic: options.command_topic(),
            replication_factor: None,
            compacted: false,
            mark: (MARK.into(), "{}".into()),
        };
        let journal =
            Journal::open(options.security.attach(journal), Box::new(replay)).await.map_err(unreachable)?;
        Ok(Self { journal, state })
    }

    pub(crate) async fn announce(&self, announcement: &Announcement) -> Result<()> {
        let value = Bytes::from(serde_json::to_vec(announcement).expect("announcements are JSON"));
        self.journal.write(|| Ok(((), vec![(MARK.into(), Some(value.clone()))]))).await.map_err(unreachable)
    }

    /// Writes an entry, unless it or `check` is refused on the latest state, and waits until it was executed here. `check` gets
    /// the engines before and after the entry, and its effects.
    pub(crate) async fn write(
        &self,
        entry: &Entry,
        check: impl Fn(&Engine, &Engine, &[Effect]) -> Result<()>,
    ) -> Result<Outcome> {
        let random = || std::hash::RandomState::new().build_hasher().finish();
        let id = format!("{:016x}{:016x}", random(), random());

        let state = || self.state.read();
        let decide = || {
            let state = state();
            let mut entry = Entry { plan: None, ..entry.clone() };
            let (after, effects) = state.attempt_new(&mut entry).map_err(Refused)?;
            check(&state.engine, &after, &effects).map_err(Refused)?;
            let value = serde_json::to_vec(&entry).expect("entries are JSON");
            Ok(((), vec![(Bytes::from(id.clone()), Some(value.into()))]))
        };
        self.journal.write(decide).await.map_err(|Refused(error)| error)?;

        let outcome = state().outcome(&id).cloned();
        outcome.unwrap_or_else(|| Err(Error::server("the statement was written, but its outcome is unknown")))
    }
}

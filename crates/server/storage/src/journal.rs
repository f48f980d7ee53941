//! A log directory's journal: one fsync makes the appends of all its durable logs safe.
//!
//! A log writes each batch to its segment as usual, and also copies the batch to the journal. After a crash,
//! [`recover`] writes those copies to the segments again, before the logs are opened.
//!
//! The journal alternates between two files of a fixed size. Each period of appending to one file is a generation.
//!
//! ```text
//!  current file   append ─► pending frames ─► commit: write, fsync
//!  spare file     Free ── the current file is full ──► TrimDue ──► Trimming: fsync its segments, erase it ──► Free
//! ```
//! The journal refuses an append for which it has no room, and that log then fsyncs its own segment.
//!
//! Invariants, checked by `tests/journal.rs` and by the simulator's mode `journal`:
//! - A file is erased only after the segments of its entries are fsynced, and is reused only after the erasure is
//!   fsynced.
//! - An entry stays valid only while its segment is active and merely grows: see [`Member::withdraw`].
//! - After any failed write or fsync, nothing is committed or erased.

mod format;
mod member;
mod replay;

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use base::ids::Offset;
use base::sync::Mutex;

use self::format::{FRAME_HEADER_BYTES, Frame};
pub(crate) use self::member::{Coverage, Member};
pub(crate) use self::replay::check_complete;
pub use self::replay::{exists, recover};
use crate::disk::{Disk, File, OpenMode};
use crate::error::{Error, IoContext};

/// The size of each of the two files, on a volume with enough space.
pub const FILE_BYTES: u64 = 64 << 20;
pub(crate) const FILE_NAMES: [&str; 2] = [".ottla_journal_0", ".ottla_journal_1"];
/// The directory of the witness file, which shows that no other broker has opened the logs since the journal was
/// created. The directory is named like a deleted partition, and the file like a deleted segment. So every broker that
/// ignores the journal removes the file when it opens the logs. The witness exists only while both files of the
/// journal do.
pub(crate) const WITNESS_DIR: &str = "__ottla_journal_keep_this-0.00000000000000000000000000000000-delete";
const WITNESS_FILE: &str = "witness.deleted";
/// Bounds the memory of the entries that wait for a commit.
const PENDING_BYTES_MAX: usize = 4 << 20;

/// The journal of one log directory. Any thread may use the journal.
pub struct Journal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    files: [Arc<dyn File>; 2],
    file_bytes: u64,
    /// This lock is never held during I/O, because shards take it for each append.
    state: Mutex<State>,
    /// This lock is held during a commit, so that commits run one at a time.
    committing: Mutex<()>,
    /// The last durable [`Ticket`].
    committed: AtomicU64,
    next_segment_id: AtomicU64,
    has_failed: AtomicBool,
}

/// The sequence number of a journal entry, counted from 1.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ticket(u64);

struct State {
    generation: u64,
    /// The end of the current file's frames, including pending frames.
    position: u64,
    /// The frames that the next commit writes.
    pending: Vec<Frame>,
    last_ticket: Ticket,
    /// The segments with entries in this generation, by id.
    unsynced: BTreeMap<u64, Unsynced>,
    spare: Spare,
}

/// The state of the file that is not appended to.
enum Spare {
    /// The file is erased, and can take the next generation.
    Free,
    /// The file is full, and these segments must be fsynced before the file is erased.
    TrimDue(Vec<Unsynced>),
    /// A [`TrimJob`] for the file exists.
    Trimming,
}

/// A segment that has journal entries, from its first entry until its withdrawal.
struct JournaledSegment {
    id: u64,
    path: PathBuf,
    /// The encoded [`format::Target`].
    target: Vec<u8>,
    /// A trim has fsynced the records below this offset.
    synced_end: AtomicI64,
}

/// A segment whose records up to `end` may be durable only in the journal.
struct Unsynced {
    segment: Arc<JournaledSegment>,
    end: Offset,
}

/// The fsyncs that free the spare file. The job may run on any thread.
#[must_use = "the journal stays full until this has run"]
pub struct TrimJob {
    journal: Arc<Journal>,
    generation: u64,
    segments: Vec<Unsynced>,
}

impl Journal {
    /// Creates an empty journal in `dir`, after [`recover`]. Returns `None` if the volume has too little space.
    ///
    /// `random` makes the generations unpredictable, so that old records in a reused file cannot pass for a frame.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn create(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        file_bytes_max: u64,
        random: u64,
    ) -> Result<Option<Arc<Self>>, Error> {
        assert!(!exists(&**disk, dir)?, "the previous journal must be recovered first");

        // Each file takes at most 1/32 of the free space. There is no journal if that leaves less than 1/64 of the
        // wanted size.
        let usable_bytes = disk.space(dir).map_or(u64::MAX, |space| space.usable_bytes);
        let file_bytes = file_bytes_max.min(usable_bytes / 32);
        if file_bytes < file_bytes_max / 64 {
            return Ok(None);
        }

        let [first, second] = FILE_NAMES.map(|name| create_file(&**disk, &dir.join(name), file_bytes));
        let files = [first?, second?];
        disk.sync_dir(dir).context("sync", dir)?;

        // The witness is a file that any broker without journal support removes when it opens the logs. So a replay
        // can tell whether that has happened.
        create_witness(&**disk, dir)?;

        let state = State {
            // The top bit is cleared, so that the generation never wraps.
            generation: random >> 1,
            position: 0,
            pending: Vec::new(),
            last_ticket: Ticket::default(),
            unsynced: BTreeMap::new(),
            spare: Spare::Free,
        };
        Ok(Some(Arc::new(Self {
            disk: disk.clone(),
            dir: dir.to_owned(),
            files,
            file_bytes,
            state: Mutex::new(state),
            committing: Mutex::default(),
            committed: AtomicU64::default(),
            next_segment_id: AtomicU64::default(),
            has_failed: AtomicBool::default(),
        })))
    }

    /// Returns a job once for each file that has become full.
    pub fn trim_job(self: &Arc<Self>) -> Option<TrimJob> {
        let mut state = self.state.lock();
        let Spare::TrimDue(segments) = &mut state.spare else { return None };
        let segments = std::mem::take(segments);
        state.spare = Spare::Trimming;
        Some(TrimJob { journal: self.clone(), generation: state.generation - 1, segments })
    }

    /// Copies batches that end at the offset `end`, and were written at `position` of the segment. Returns `None` if
    /// the journal has no room.
    fn append<'a>(
        &self,
        segment: &Arc<JournaledSegment>,
        position: u64,
        end: Offset,
        parts: impl Iterator<Item = &'a [u8]> + Clone,
    ) -> Option<Ticket> {
        let length = parts.clone().map(<[u8]>::len).sum();
        let entry_bytes = format::batches_entry_bytes(&segment.target, length);

        let mut state = self.state.lock();
        if !state.make_room(entry_bytes, self.file_bytes) {
            return None;
        }

        let unsynced =
            state.unsynced.entry(segment.id).or_insert_with(|| Unsynced { segment: segment.clone(), end });
        unsynced.end = end;
        Some(state.add(|frame| frame.add_batches(segment.id, &segment.target, position, length, parts)))
    }

    /// Fsyncs a segment, and then durably voids the segment's entries. A withdrawal is never refused, so it may grow
    /// the journal file beyond its size.
    fn withdraw(&self, segment: &JournaledSegment) -> Result<(), Error> {
        self.sync_segment(segment)?;
        let mut state = self.state.lock();
        state.unsynced.remove(&segment.id);
        let ticket = state.add(|frame| frame.add_withdrawal(segment.id));
        drop(state);
        self.commit(ticket)
    }

    /// Makes all entries up to `ticket` durable, along with any later entries.
    fn commit(&self, ticket: Ticket) -> Result<(), Error> {
        let is_committed = || self.committed.load(Ordering::Acquire) >= ticket.0;
        if is_committed() {
            return Ok(());
        }

        // The commit that held the lock before may have covered this ticket.
        let _committing = self.committing.lock();
        if is_committed() {
            return Ok(());
        }

        let mut state = self.state.lock();
        let frames = std::mem::take(&mut state.pending);
        let last_ticket = state.last_ticket;
        drop(state);
        self.check_intact()?;
        for mut frame in frames {
            self.write_durably(frame.generation, frame.position, frame.seal())?;
        }
        self.committed.store(last_ticket.0, Ordering::Release);
        Ok(())
    }

    fn write_durably(&self, generation: u64, position: u64, bytes: &[u8]) -> Result<(), Error> {
        self.check_intact()?;
        let index = (generation % 2) as usize;
        let failed = |action, source| {
            self.fail();
            Error::Io { action, path: self.dir.join(FILE_NAMES[index]), source }
        };
        let file = &self.files[index];
        file.write_at(&mut [IoSlice::new(bytes)], position).map_err(|source| failed("write", source))?;
        file.sync_data().map_err(|source| failed("sync", source))
    }

    fn sync_segment(&self, segment: &JournaledSegment) -> Result<(), Error> {
        match self.disk.open(&segment.path, OpenMode::Write).and_then(|file| file.sync_data()) {
            // The segment was withdrawn, and thereby fsynced, before it was deleted or moved.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result.inspect_err(|_| self.fail()).context("sync", &segment.path),
        }
    }

    /// Marks the journal as failed, which keeps all its entries for the next start. The kernel may have dropped the
    /// pages of a failed fsync, and another fsync would hide that loss.
    fn fail(&self) {
        self.has_failed.store(true, Ordering::Release);
    }

    fn check_intact(&self) -> Result<(), Error> {
        if self.has_failed.load(Ordering::Acquire) { Err(Error::Offline(self.dir.clone())) } else { Ok(()) }
    }
}

impl State {
    /// Returns whether an entry fits, after starting the next generation if that helps.
    fn make_room(&mut self, entry_bytes: usize, file_bytes: u64) -> bool {
        let pending_bytes: usize = self.pending.iter().map(Frame::size).sum();
        let needed = (FRAME_HEADER_BYTES + entry_bytes) as u64;
        if pending_bytes + entry_bytes > PENDING_BYTES_MAX || needed > file_bytes {
            return false;
        }
        if self.position + needed <= file_bytes {
            return true;
        }

        // The current file is full, so the next generation starts in the spare file, if that is free.
        if !matches!(self.spare, Spare::Free) {
            return false;
        }
        self.spare = Spare::TrimDue(std::mem::take(&mut self.unsynced).into_values().collect());
        self.generation += 1;
        self.position = 0;
        true
    }

    /// Lets `encode` add one entry to the current generation's pending frame.
    fn add(&mut self, encode: impl FnOnce(&mut Frame)) -> Ticket {
        if self.pending.last().is_none_or(|frame| frame.generation != self.generation) {
            self.pending.push(Frame::new(self.generation, self.position));
        }
        let frame = self.pending.last_mut().expect("one was just added if there was none");
        encode(frame);
        self.position = frame.position + frame.size() as u64;
        self.last_ticket.0 += 1;
        self.last_ticket
    }
}

impl TrimJob {
    /// Fsyncs the segments that have entries in the spare file, and then erases that file.
    ///
    /// # Errors
    /// An I/O operation failed: the journal has failed for good.
    pub fn run(self) -> Result<(), Error> {
        let journal = &self.journal;
        // Commit first, because a pending frame must not reach the file after its erasure.
        let last_ticket = journal.state.lock().last_ticket;
        journal.commit(last_ticket)?;

        for unsynced in &self.segments {
            journal.sync_segment(&unsynced.segment)?;
        }
        journal.write_durably(self.generation, 0, &[0; FRAME_HEADER_BYTES])?;

        for unsynced in &self.segments {
            unsynced.segment.synced_end.store(unsynced.end.0, Ordering::Release);
        }
        let spare = std::mem::replace(&mut journal.state.lock().spare, Spare::Free);
        assert!(matches!(spare, Spare::Trimming), "only this job ends a trim");
        Ok(())
    }
}

fn create_witness(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    let witness_dir = dir.join(WITNESS_DIR);
    let path = witness_dir.join(WITNESS_FILE);
    disk.create_dir_all(&witness_dir).context("create", &witness_dir)?;
    disk.open(&path, OpenMode::Create).and_then(|file| file.sync_data()).context("create", &path)?;
    disk.sync_dir(&witness_dir).context("sync", &witness_dir)?;
    disk.sync_dir(dir).context("sync", dir)
}

fn create_file(disk: &dyn Disk, path: &Path, bytes: u64) -> Result<Arc<dyn File>, Error> {
    let file = disk.open(path, OpenMode::Truncate).context("create", path)?;
    // Some file systems cannot allocate, and the file then grows during its first generation.
    if let Err(error) = file.allocate(bytes) {
        tracing::debug!(path = %path.display(), %error, "cannot allocate the journal");
    }
    Ok(file)
}

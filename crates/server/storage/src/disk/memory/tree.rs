//! The in-memory disk's inodes, each with a current and a last fsynced state.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::ops::Range;
use std::path::{Component, Path};

use base::time::WallTime;

use super::super::{DirEntry, Metadata, OpenMode};
use super::{Crash, SECTOR_SIZE};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InodeId(usize);

const ROOT: InodeId = InodeId(0);

#[derive(Clone)]
pub(super) struct Tree {
    inodes: Vec<Inode>,
}

#[derive(Clone)]
enum Inode {
    File(FileContent),
    Dir(DirContent),
}

#[derive(Clone, Default)]
struct FileContent {
    current: Vec<u8>,
    synced: Vec<u8>,
    /// The range in which `current` and `synced` may differ.
    dirty: Range<usize>,
    modified: WallTime,
}

#[derive(Clone, Default)]
struct DirContent {
    current: BTreeMap<String, InodeId>,
    synced: BTreeMap<String, InodeId>,
    /// The unsynced changes in order; each is atomic.
    changes: Vec<Change>,
}

/// One atomic change of a directory. A rename within the directory both removes and adds a name.
#[derive(Clone)]
struct Change {
    removed: Option<String>,
    added: Option<(String, InodeId)>,
}

impl Default for Tree {
    fn default() -> Self {
        Self { inodes: vec![Inode::Dir(DirContent::default())] }
    }
}

impl Tree {
    pub(super) fn open(&mut self, path: &Path, mode: OpenMode, wall: WallTime) -> io::Result<InodeId> {
        let (dir, name) = self.parent(path)?;
        if let Some(&id) = self.dir_content(dir)?.current.get(&name) {
            if mode == OpenMode::Truncate {
                self.set_len(id, 0, wall)?;
            }
            return match self.inodes[id.0] {
                Inode::File(_) => Ok(id),
                Inode::Dir(_) => Err(io::ErrorKind::IsADirectory.into()),
            };
        }

        if matches!(mode, OpenMode::Read | OpenMode::Write) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let id = self.add(Inode::File(FileContent { modified: wall, ..FileContent::default() }));
        self.dir_content(dir)?.change(Change { removed: None, added: Some((name, id)) });
        Ok(id)
    }

    /// Returns the total size of all linked files.
    pub(super) fn used_bytes(&self) -> u64 {
        let mut used = 0;
        let mut pending = vec![ROOT];
        while let Some(id) = pending.pop() {
            match &self.inodes[id.0] {
                Inode::File(content) => used += content.current.len() as u64,
                Inode::Dir(dir_content) => pending.extend(dir_content.current.values()),
            }
        }
        used
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let (from_dir, from_name) = self.parent(from)?;
        let (to_dir, to_name) = self.parent(to)?;
        let id = *self.dir_content(from_dir)?.current.get(&from_name).ok_or(io::ErrorKind::NotFound)?;
        if from_dir == to_dir {
            self.dir_content(to_dir)?.change(Change { removed: Some(from_name), added: Some((to_name, id)) });
        } else {
            self.dir_content(to_dir)?.change(Change { removed: None, added: Some((to_name, id)) });
            self.dir_content(from_dir)?.change(Change { removed: Some(from_name), added: None });
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, path: &Path, expects_dir: bool) -> io::Result<()> {
        let (parent, name) = self.parent(path)?;
        let id = *self.dir_content(parent)?.current.get(&name).ok_or(io::ErrorKind::NotFound)?;
        match &self.inodes[id.0] {
            Inode::Dir(dir_content) if expects_dir && !dir_content.current.is_empty() => {
                return Err(io::ErrorKind::DirectoryNotEmpty.into());
            }
            Inode::Dir(_) if !expects_dir => return Err(io::ErrorKind::IsADirectory.into()),
            Inode::File(_) if expects_dir => return Err(io::ErrorKind::NotADirectory.into()),
            _ => {}
        }
        self.dir_content(parent)?.change(Change { removed: Some(name), added: None });
        Ok(())
    }

    pub(super) fn list(&mut self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let id = self.find(dir)?;
        let current = self.dir_content(id)?.current.clone();
        let is_dir = |id: InodeId| matches!(self.inodes[id.0], Inode::Dir(_));
        Ok(current
            .into_iter()
            .map(|(name, id)| DirEntry { name, is_dir: is_dir(id), is_link: false })
            .collect())
    }

    pub(super) fn metadata(&mut self, path: &Path) -> io::Result<Metadata> {
        let id = self.find(path)?;
        Ok(match &self.inodes[id.0] {
            Inode::File(content) => {
                let length = content.current.len() as u64;
                Metadata { length, allocated_bytes: length, modified: content.modified, is_dir: false }
            }
            Inode::Dir(_) => Metadata { length: 0, allocated_bytes: 0, modified: WallTime(0), is_dir: true },
        })
    }

    pub(super) fn create_dir_all(&mut self, dir: &Path) -> io::Result<()> {
        let mut at = ROOT;
        for name in path_components(dir)? {
            at = match self.dir_content(at)?.current.get(&name) {
                Some(&id) => id,
                None => {
                    let id = self.add(Inode::Dir(DirContent::default()));
                    self.dir_content(at)?.change(Change { removed: None, added: Some((name, id)) });
                    id
                }
            };
        }
        self.dir_content(at).map(|_| ())
    }

    pub(super) fn sync_dir(&mut self, dir: &Path) -> io::Result<()> {
        let id = self.find(dir)?;
        let dir_content = self.dir_content(id)?;
        dir_content.synced = dir_content.current.clone();
        dir_content.changes.clear();
        Ok(())
    }

    pub(super) fn set_content(&mut self, path: &Path, content: &[u8], wall: WallTime) {
        let dir = path.parent().expect("a file has a directory").to_owned();
        self.create_dir_all(&dir).expect("the path is made of directories");
        let id = self.open(path, OpenMode::Truncate, wall).expect("the directory is there");
        self.write(id, content, 0, wall);
        self.sync(id);
        self.sync_dir(&dir).expect("the directory is there");
    }

    pub(super) fn read(&self, id: InodeId, buffer: &mut [u8], position: u64) -> usize {
        let current = &self.content(id).current;
        let start = usize::try_from(position).unwrap_or(usize::MAX).min(current.len());
        let count = buffer.len().min(current.len() - start);
        buffer[..count].copy_from_slice(&current[start..start + count]);
        count
    }

    pub(super) fn write(&mut self, id: InodeId, bytes: &[u8], position: u64, wall: WallTime) {
        let content = self.content_mut(id);
        let start = usize::try_from(position).expect("a test's files are small");
        let end = start + bytes.len();
        let old_length = content.current.len();
        if end > old_length {
            content.current.resize(end, 0);
        }
        content.current[start..end].copy_from_slice(bytes);
        content.touch(start.min(old_length)..end, wall);
    }

    /// Returns the number of bytes by which a write would extend the file.
    pub(super) fn bytes_beyond(&self, id: InodeId, position: u64, length: usize) -> usize {
        (position as usize + length).saturating_sub(self.content(id).current.len())
    }

    pub(super) fn set_len(&mut self, id: InodeId, length: u64, wall: WallTime) -> io::Result<()> {
        let length = usize::try_from(length).map_err(|_| io::ErrorKind::FileTooLarge)?;
        let Inode::File(content) = &mut self.inodes[id.0] else {
            return Err(io::ErrorKind::IsADirectory.into());
        };
        let old = content.current.len();
        content.current.resize(length, 0);
        content.touch(old.min(length)..old.max(length), wall);
        Ok(())
    }

    pub(super) fn set_modified(&mut self, id: InodeId, modified: WallTime) {
        self.content_mut(id).modified = modified;
    }

    pub(super) fn sync(&mut self, id: InodeId) {
        let content = self.content_mut(id);
        content.synced.resize(content.current.len(), 0);
        let dirty = content.dirty.start..content.dirty.end.min(content.current.len());
        if dirty.start < dirty.end {
            content.synced[dirty.clone()].copy_from_slice(&content.current[dirty]);
        }
        content.dirty = 0..0;
    }

    pub(super) fn len(&self, id: InodeId) -> u64 {
        self.content(id).current.len() as u64
    }

    /// Simulates a crash: every file and directory falls back to its fsynced state, plus the unsynced changes that
    /// `crash` lets survive. A torn inode keeps a seeded random part of them.
    pub(super) fn crash(&mut self, crash: Crash) {
        let mut rng = SplitMix(match crash {
            Crash::Torn(seed) => seed,
            _ => 0,
        });

        // First move the changes that survive into the synced state.
        for inode in &mut self.inodes {
            match (crash, inode) {
                (Crash::KeepAll, Inode::File(content)) => content.synced.clone_from(&content.current),
                (Crash::KeepAll, Inode::Dir(dir_content)) => {
                    dir_content.synced.clone_from(&dir_content.current)
                }
                (Crash::LoseUnsynced, _) => {}
                (Crash::Torn(_), Inode::File(content)) => content.tear(&mut rng),
                (Crash::Torn(_), Inode::Dir(dir_content)) => dir_content.tear(&mut rng),
            }
        }

        // Then replace the current state with the synced state.
        for inode in &mut self.inodes {
            match inode {
                Inode::File(content) => {
                    content.current.clone_from(&content.synced);
                    content.dirty = 0..0;
                }
                Inode::Dir(dir_content) => {
                    dir_content.current.clone_from(&dir_content.synced);
                    dir_content.changes.clear();
                }
            }
        }
    }

    /// Returns a hash of the current names and contents.
    pub(super) fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        let mut dirs = vec![ROOT];
        while let Some(dir) = dirs.pop() {
            let Inode::Dir(dir_content) = &self.inodes[dir.0] else {
                unreachable!("only directories are pushed")
            };
            dir_content.current.len().hash(&mut hasher);
            for (name, id) in &dir_content.current {
                name.hash(&mut hasher);
                match &self.inodes[id.0] {
                    Inode::File(content) => content.current.hash(&mut hasher),
                    Inode::Dir(_) => dirs.push(*id),
                }
            }
        }
        hasher.finish()
    }

    fn add(&mut self, inode: Inode) -> InodeId {
        self.inodes.push(inode);
        InodeId(self.inodes.len() - 1)
    }

    fn find(&mut self, path: &Path) -> io::Result<InodeId> {
        let mut at = ROOT;
        for name in path_components(path)? {
            at = *self.dir_content(at)?.current.get(&name).ok_or(io::ErrorKind::NotFound)?;
        }
        Ok(at)
    }

    /// Returns the directory that holds `path`, and the last component of `path`.
    fn parent(&mut self, path: &Path) -> io::Result<(InodeId, String)> {
        let mut components = path_components(path)?;
        let name = components.pop().ok_or(io::ErrorKind::InvalidInput)?;
        let mut at = ROOT;
        for name in components {
            at = *self.dir_content(at)?.current.get(&name).ok_or(io::ErrorKind::NotFound)?;
        }
        Ok((at, name))
    }

    fn dir_content(&mut self, id: InodeId) -> io::Result<&mut DirContent> {
        match &mut self.inodes[id.0] {
            Inode::Dir(dir_content) => Ok(dir_content),
            Inode::File(_) => Err(io::ErrorKind::NotADirectory.into()),
        }
    }

    fn content(&self, id: InodeId) -> &FileContent {
        match &self.inodes[id.0] {
            Inode::File(content) => content,
            Inode::Dir(_) => unreachable!("only files are opened"),
        }
    }

    fn content_mut(&mut self, id: InodeId) -> &mut FileContent {
        match &mut self.inodes[id.0] {
            Inode::File(content) => content,
            Inode::Dir(_) => unreachable!("only files are opened"),
        }
    }
}

impl FileContent {
    /// Records that `range` of the file was modified at the time `wall`.
    fn touch(&mut self, range: Range<usize>, wall: WallTime) {
        self.modified = wall;
        self.dirty = if self.dirty.is_empty() {
            range
        } else {
            self.dirty.start.min(range.start)..self.dirty.end.max(range.end)
        };
    }

    /// Simulates torn writes: picks a length between the synced and the current one, and keeps either the new
    /// or the old bytes of each sector (zeros if there were none).
    fn tear(&mut self, rng: &mut SplitMix) {
        let (old, new) = (self.synced.len(), self.current.len());
        if self.dirty.is_empty() && old == new {
            return;
        }

        let length = match rng.below(4) {
            0 => old,
            1 | 2 => new,
            _ => old.min(new) + rng.below(old.abs_diff(new) as u64 + 1) as usize,
        };

        // Half of the crashes lose few sectors, so that damage near the end of a file is often the first.
        let loss_one_in = [2, 16][rng.below(2) as usize];
        self.synced.resize(length, 0);
        let mut sector = self.dirty.start / SECTOR_SIZE * SECTOR_SIZE;
        while sector < length.min(new) {
            let end = (sector + SECTOR_SIZE).min(length).min(new);
            if rng.below(loss_one_in) != 0 {
                self.synced[sector..end].copy_from_slice(&self.current[sector..end]);
            }
            sector += SECTOR_SIZE;
        }
    }
}

impl DirContent {
    fn change(&mut self, change: Change) {
        change.apply(&mut self.current);
        self.changes.push(change);
    }

    /// Makes a random prefix of the unsynced changes durable.
    fn tear(&mut self, rng: &mut SplitMix) {
        let kept = rng.below(self.changes.len() as u64 + 1) as usize;
        for change in &self.changes[..kept] {
            change.apply(&mut self.synced);
        }
    }
}

impl Change {
    fn apply(&self, dir_content: &mut BTreeMap<String, InodeId>) {
        if let Some(name) = &self.removed {
            dir_content.remove(name);
        }
        if let Some((name, id)) = &self.added {
            dir_content.insert(name.clone(), *id);
        }
    }
}

/// A SplitMix64 generator.
struct SplitMix(u64);

impl SplitMix {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }
}

fn path_components(path: &Path) -> io::Result<Vec<String>> {
    path.components()
        .filter(|part| !matches!(part, Component::RootDir | Component::CurDir))
        .map(|part| match part {
            Component::Normal(name) => {
                Ok(name.to_str().ok_or(io::Error::from(io::ErrorKind::InvalidInput))?.to_owned())
            }
            _ => Err(io::ErrorKind::InvalidInput.into()),
        })
        .collect()
}

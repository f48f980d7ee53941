//! Reads the files of security settings and remembers them, so that a change is noticed.

use std::collections::BTreeMap;
use std::io;
use std::path::{Component, Path, PathBuf};

use base::sync::Mutex;
use net::system::SYSTEM;
use security::Environment;

/// The setting with further directories in which a dynamic config may name files.
pub(super) const ALLOWED_PATHS: &str = "ottla.security.allowed.paths";

/// The contents of files by path; `None` for a file that cannot be read.
pub(super) type Contents = BTreeMap<String, Option<Vec<u8>>>;

#[derive(Default)]
pub(super) struct Files {
    /// The directories in which files may be read, or `None` if any file may be.
    allowed: Option<Vec<PathBuf>>,
    /// The files that have been read. Their contents are compared, because a replaced file may keep its size and time.
    seen: Mutex<Contents>,
}

impl Files {
    pub(super) fn within(directories: Vec<PathBuf>) -> Self {
        Self { allowed: Some(directories), ..Self::default() }
    }

    /// The contents of all files that have been read.
    pub(super) fn contents(&self) -> Contents {
        self.seen.lock().clone()
    }

    /// Reads these contents in place of their files.
    pub(super) fn with(self, contents: Contents) -> Self {
        Self { seen: Mutex::new(contents), ..self }
    }

    /// Also notices changes of the files that `other` has read.
    pub(super) fn watch_also(&self, other: &Self) {
        let mut contents = other.contents();
        let mut seen = self.seen.lock();
        contents.append(&mut seen);
        *seen = contents;
    }

    pub(super) fn directories(&self) -> Vec<PathBuf> {
        self.seen.lock().keys().filter_map(|path| directory_of(path)).collect()
    }

    pub(super) fn have_changed(&self) -> bool {
        self.seen.lock().iter().any(|(path, contents)| SYSTEM.read(path).ok() != *contents)
    }
}

impl Environment for Files {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        if let Some(allowed) = &self.allowed
            && !directory_of(path).is_some_and(|directory| allowed.contains(&directory))
        {
            return Err(io::Error::other(format!(
                "it is neither beside a file of the node's own settings nor in {ALLOWED_PATHS}"
            )));
        }

        // All listeners get the same contents, even if the file is replaced meanwhile.
        if let Some(Some(contents)) = self.seen.lock().get(path) {
            return Ok(contents.clone());
        }
        let contents = SYSTEM.read(path);
        self.seen.lock().insert(path.to_owned(), contents.as_ref().ok().cloned());
        contents
    }

    fn variable(&self, name: &str) -> Option<String> {
        SYSTEM.variable(name)
    }

    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        SYSTEM.list(directory)
    }

    fn root_certificates(&self) -> Vec<Vec<u8>> {
        SYSTEM.root_certificates()
    }
}

/// Returns the directory of a file. Links are not resolved: the operator owns them, and certificate renewal often
/// changes their targets.
fn directory_of(path: &str) -> Option<PathBuf> {
    let path = std::path::absolute(path)
        .ok()
        .filter(|path| path.components().next_back() != Some(Component::ParentDir))?;
    path.parent().map(Path::to_owned)
}

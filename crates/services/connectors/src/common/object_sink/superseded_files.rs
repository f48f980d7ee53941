//! Deletes the files that a new one replaces, where names have a last offset and a repeated write may therefore get another name.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use connect::Result;

use crate::common::object_storage::Store;

/// More directories are listed again.
const DIRECTORIES_MAX: usize = 1000;

/// The files that earlier tasks wrote for one partition, with their first offsets, by the part of their names before that offset.
#[derive(Default)]
pub(super) struct SupersededFiles(HashMap<String, Vec<(i64, String)>>);

impl SupersededFiles {
    /// Deletes the other files that begin within the offsets of the stored file `name`. Any later records of theirs are written again.
    /// `extensions` are its own, and that of earlier releases.
    pub(super) async fn delete(
        &mut self,
        store: &Store,
        name: &str,
        prefix: &str,
        extensions: [&str; 2],
        offsets: RangeInclusive<i64>,
    ) -> Result<()> {
        if self.0.len() > DIRECTORIES_MAX {
            self.0.clear();
        }
        let mut files = match self.0.remove(prefix) {
            Some(files) => files,
            None => {
                let first = |name: &str| {
                    extensions
                        .iter()
                        .find_map(|extension| name.strip_suffix(extension))?
                        .strip_prefix(prefix)?
                        .split(|letter: char| !letter.is_ascii_digit())
                        .next()?
                        .parse()
                        .ok()
                };
                let listed = store.list(prefix.rsplit_once('/').unwrap_or_default().0).await?;
                listed.into_iter().filter_map(|file| Some((first(&file.name)?, file.name))).collect()
            }
        };
        for (first, other) in &files {
            if offsets.contains(first) && other != name {
                store.delete(other).await?;
            }
        }
        files.retain(|(first, _)| first > offsets.end());
        self.0.insert(prefix.to_owned(), files);
        Ok(())
    }
}

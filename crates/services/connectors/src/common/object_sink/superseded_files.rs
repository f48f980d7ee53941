//! Replaces files in HDFS, where names have a last offset and a repeated write may therefore get another name.
//!
//! Files in HDFS have no labels. Instead, an empty hidden file beside the files of a partition names their topic's id:
//! `.orders+0+CLUSTER+TOPIC_ID.origin`.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use connect::{Release, Result, TopicIdentity};

use crate::common::object_destination::{
    Destination, OF_ANOTHER_LOG, OF_UNKNOWN_LOG, Origin, would_overwrite,
};
use crate::common::object_storage::{Listed, Upload};

/// The most directories whose listings are cached. Beyond that, the cache is cleared, and directories are listed
/// again.
pub(super) const DIRECTORIES_MAX: usize = 1000;
const MARKER_EXTENSION: &str = ".origin";

/// The names of one partition's files in one directory.
pub(super) struct Names<'a> {
    /// What precedes the first offset.
    pub(super) prefix: &'a str,
    pub(super) extensions: &'a [&'a str],
}

impl Names<'_> {
    pub(super) fn first_offset(&self, name: &str) -> Option<i64> {
        let stem = self.extensions.iter().find_map(|extension| name.strip_suffix(extension))?;
        stem.strip_prefix(self.prefix)?.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
    }

    fn marker_prefix(&self) -> String {
        let (directory, file) = self.prefix.split_at(self.prefix.rfind('/').map_or(0, |slash| slash + 1));
        format!("{directory}.{file}")
    }
}

/// The files that earlier tasks wrote for one partition, with their first offsets, by the prefix of their names.
#[derive(Default)]
pub(super) struct SupersededFiles(HashMap<String, Vec<(i64, String)>>);

impl SupersededFiles {
    /// Stores a file, and deletes the other files that begin within its offsets. If those had later records, the task
    /// writes them again.
    pub(super) async fn replace(
        &mut self,
        destination: &Destination,
        upload: &Upload,
        names: &Names<'_>,
        offsets: RangeInclusive<i64>,
        origin: Option<&Origin>,
    ) -> Result<()> {
        let store = &destination.store;
        if self.0.len() > DIRECTORIES_MAX {
            self.0.clear();
        }

        // `self.0` caches the files of earlier tasks for each name prefix, so a directory is listed only once.
        if !self.0.contains_key(names.prefix) {
            let listed = store.siblings(names.prefix).await?;
            let files: Vec<_> = listed
                .iter()
                .filter_map(|file| Some((names.first_offset(&file.name)?, file.name.clone())))
                .filter(|(first, _)| first >= offsets.start())
                .collect();
            if let Some(origin) = origin {
                // `claim` writes the `.origin` file, and fails if the first of these files may be from another topic.
                let replaced = files.iter().min().map(|(_, name)| name.as_str());
                claim(destination, names, &listed, replaced, &origin.topic).await?;
            }
            self.0.insert(names.prefix.to_owned(), files);
        }

        // The new file is stored first, so that a crash loses no record.
        store.upload(upload).await?;
        let files = self.0.entry(names.prefix.to_owned()).or_default();
        for (first, other) in files.iter() {
            if offsets.contains(first) && *other != upload.name {
                store.delete(other).await?;
            }
        }
        files.retain(|(first, _)| first > offsets.end());
        Ok(())
    }
}

/// Marks the directory's files as those of `topic`. Fails if that would replace a file of another topic.
async fn claim(
    destination: &Destination,
    names: &Names<'_>,
    listed: &[Listed],
    replaced: Option<&str>,
    topic: &TopicIdentity,
) -> Result<()> {
    let prefix = names.marker_prefix();
    let marker = listed.iter().find_map(|file| {
        let identity = file.name.strip_prefix(&prefix)?.strip_suffix(MARKER_EXTENSION)?;
        Some((&file.name, TopicIdentity::from(&*identity.replace('+', "/"))))
    });

    match (marker, replaced) {
        (Some((_, earlier)), _) if earlier.is_same_log(topic) => return Ok(()),
        (Some(_), Some(file)) => return Err(would_overwrite(file, OF_ANOTHER_LOG)),
        (Some((marker, _)), None) => destination.store.delete(marker).await?,
        (None, _) if destination.release < Release::V1_1 => return Ok(()),
        (None, Some(file)) => return Err(would_overwrite(file, OF_UNKNOWN_LOG)),
        (None, None) => {}
    }

    let identity = topic.to_string().replace('/', "+");
    destination.store.put(&format!("{prefix}{identity}{MARKER_EXTENSION}"), Vec::new()).await
}

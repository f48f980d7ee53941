//! Deletes a connector's earlier objects once it has written all their offsets again under other names, as it does after an
//! offset reset with another `flush.size`.
//!
//! Invariant: an object stays if it has a record that was not written again, such as one that compaction has removed.

use std::collections::{BTreeSet, HashMap};

use connect::Result;

use super::superseded_files::{DIRECTORIES_MAX, Names};
use crate::common::object_destination::{Destination, Origin};

/// The directories of one partition, by the prefix of their objects' names.
#[derive(Default)]
pub(super) struct SupersededObjects(HashMap<String, Directory>);

#[derive(Default)]
struct Directory {
    /// The existing objects that begin after this task's first object, with their first offsets.
    earlier: BTreeSet<(i64, String)>,
    /// The offsets that this task has stored, from the first offset of `earlier` on.
    rewritten: Vec<i64>,
}

impl SupersededObjects {
    /// Deletes the objects that are superseded, now that an object with these offsets is stored. A listing can start
    /// after the name `list_after`.
    pub(super) async fn delete(
        &mut self,
        destination: &Destination,
        names: &Names<'_>,
        list_after: &str,
        offsets: &[i64],
        origin: &Origin,
    ) -> Result<()> {
        let store = &destination.store;
        if self.0.len() > DIRECTORIES_MAX {
            self.0.clear();
        }

        // `self.0` has the state of each name prefix. `earlier` has the existing objects that begin after this task's
        // first object, and `rewritten` has the offsets that this task has stored.
        let is_listed = self.0.contains_key(names.prefix);
        let Directory { earlier, rewritten } = self.0.entry(names.prefix.to_owned()).or_default();
        if !is_listed {
            for name in store.names_after(names.prefix, list_after).await? {
                if let Some(first) = names.first_offset(&name).filter(|first| *first > offsets[0]) {
                    earlier.insert((first, name));
                }
            }
        }

        // A batch is stored again after an error, so its offsets may already be in the list.
        rewritten.retain(|offset| *offset < offsets[0]);
        rewritten.extend(offsets);

        // Only an object that begins within the stored offsets can be superseded. The others stay in `earlier`.
        let later = earlier.split_off(&(origin.last_offset + 1, String::new()));
        for (first, name) in std::mem::replace(earlier, later) {
            // An object with this first offset has the name of the one that was just stored.
            if first == offsets[0] {
                continue;
            }

            // An object's label names its writer and describes its offsets. An object without a label, or from another
            // writer, is never deleted.
            let candidate =
                Origin::of_object(store, &name).await?.filter(|other| other.is_same_writer(origin));
            let Some(candidate) = candidate else { continue };

            let from_first = &rewritten[rewritten.partition_point(|offset| *offset < first)..];
            let within = &from_first[..from_first.partition_point(|offset| *offset <= candidate.last_offset)];

            // An object that reaches beyond the stored offsets is looked at again after the next upload.
            if candidate.last_offset > origin.last_offset {
                earlier.insert((first, name));
            } else if candidate.has_exactly(within) {
                store.delete(&name).await?;
            } else {
                destination.warnings.warn(
                    "overlapping objects",
                    format_args!("{name} is kept, because its offsets now have other records"),
                );
            }
        }

        // Offsets before the first remaining object are never compared again, so they are forgotten.
        let needed = earlier.first().map_or(i64::MAX, |(first, _)| *first);
        rewritten.retain(|offset| *offset >= needed);
        Ok(())
    }
}

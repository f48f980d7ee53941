//! Decides which files to read, including those that were rotated while no task ran.

use connect::{OffsetMap, Result, SourceTaskContext};

use super::rows::Format;
use super::tail::{self, Entry, Tail};

fn name((path, ..): &Entry) -> &[u8] {
    path.as_os_str().as_encoded_bytes()
}

/// Returns the indexes of the entries whose name is `current` with a number or a date appended, as in `app.log.1`.
/// `candidates` are indexes into `entries`, sorted by name.
fn rotations(current: &[u8], candidates: &[usize], entries: &[Entry]) -> Vec<usize> {
    let first = candidates.partition_point(|index| name(&entries[*index]) < current);
    let mut found: Vec<_> = candidates[first..]
        .iter()
        .map_while(|index| Some((*index, name(&entries[*index]).strip_prefix(current)?)))
        .filter(|(_, suffix)| suffix.iter().all(|byte| byte.is_ascii_digit() || b".-_".contains(byte)))
        .map(|(index, _)| index)
        .collect();
    found.sort_unstable();
    found
}

/// The result of [`begin_all`].
pub(super) struct StartedFiles {
    /// The files to read.
    pub(super) tails: Vec<Tail>,
    /// The source partitions whose offsets fit a file that has been or will be read to its end.
    pub(super) continued: Vec<OffsetMap>,
}

/// Starts the files with a matching name, and the rotated ones that have unread records. `entries` are sorted by
/// modification time. Each has a file's path (`.0`), its metadata (`.1`), and whether its name matches (`.2`).
pub(super) fn begin_all(
    configured_path: &str,
    entries: &[Entry],
    context: &SourceTaskContext,
    format: &Format,
) -> Result<StartedFiles> {
    let mut continued = Vec::new();
    let stored = |entry: &Entry| context.offset(&tail::partition(configured_path, &entry.1));
    let mut tails = entries
        .iter()
        .map(|entry| tail::begin(configured_path, entry, stored(entry), format))
        .collect::<Result<Vec<_>>>()?;

    let position = |tail: &Option<Tail>| tail.as_ref().map_or(0, Tail::consumed);
    let (named, mut others): (Vec<_>, Vec<_>) = (0..entries.len()).partition(|index| entries[*index].2);
    others.sort_unstable_by_key(|index| name(&entries[*index]));

    // A file is wanted if its name matches, or if it was awaited: an earlier task has followed it, but has read
    // nothing of it.
    let mut is_wanted: Vec<_> = entries
        .iter()
        .zip(&tails)
        .map(|(entry, tail)| entry.2 || tail.as_ref().is_some_and(Tail::was_awaited))
        .collect();

    // A matching file that starts at its beginning may have replaced one that was rotated while no task ran.
    for current in named {
        if position(&tails[current]) > 0 {
            continue;
        }
        let rotated = rotations(name(&entries[current]), &others, entries);

        // After a copy and a truncation, the offset of the current file fits the copy.
        for &index in &rotated {
            if position(&tails[index]) == 0 {
                let copy = tail::begin(configured_path, &entries[index], stored(&entries[current]), format)?;
                if let Some(mut copy) = copy.filter(|copy| copy.consumed() > 0) {
                    copy.is_stored_as_followed = false;
                    tails[index] = Some(copy);
                    continued.push(tail::partition(configured_path, &entries[current].1));
                }
            }
        }

        // The rotated files that are newer than the last one that was read are unread.
        if let Some(last_read) = rotated.iter().rposition(|index| position(&tails[*index]) > 0) {
            for &index in &rotated[last_read + 1..] {
                is_wanted[index] = true;
            }
        }
    }

    let mut started = Vec::new();
    for ((tail, entry), is_wanted) in tails.into_iter().zip(entries).zip(is_wanted) {
        let Some(tail) = tail else { continue };

        // `continued` has the source partitions whose stored offsets still fit a file. The caller warns of the others.
        if tail.continues && (is_wanted || tail.consumed() > 0) {
            continued.push(OffsetMap::clone(&tail.partition));
        }
        // A file that was partly read is finished, whatever its name is now.
        if is_wanted || (1..entry.1.len()).contains(&tail.consumed()) {
            started.push(tail);
        }
    }

    Ok(StartedFiles { tails: started, continued })
}

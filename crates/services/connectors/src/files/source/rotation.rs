//! Decides which files to read, including those that were rotated while no task ran.

use connect::{Result, SourceTaskContext};

use super::rows::Format;
use super::tail::{self, Entry, Tail};

fn name((path, ..): &Entry) -> &[u8] {
    path.as_os_str().as_encoded_bytes()
}

/// Returns the entries that have the name `current` with a number or a date appended, as in `app.log.1`. `candidates` are sorted by name.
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

/// Starts the files with a matching name, and the rotated ones that have unread records. `entries` are sorted by modification time.
/// Also returns whether any entry continues a stored offset.
pub(super) fn begin_all(
    wanted: &str,
    entries: &[Entry],
    context: &SourceTaskContext,
    format: &Format,
) -> Result<(Vec<Tail>, bool)> {
    let stored = |entry: &Entry| context.offset(&tail::partition(wanted, &entry.1));
    let mut tails = entries
        .iter()
        .map(|entry| tail::begin(wanted, entry, stored(entry), format))
        .collect::<Result<Vec<_>>>()?;
    let position = |tail: &Option<Tail>| tail.as_ref().map_or(0, Tail::consumed);
    let (named, mut others): (Vec<_>, Vec<_>) = (0..entries.len()).partition(|index| entries[*index].2);
    others.sort_unstable_by_key(|index| name(&entries[*index]));
    let mut is_wanted: Vec<_> = entries.iter().map(|entry| entry.2).collect();
    for current in named {
        if position(&tails[current]) > 0 {
            continue;
        }
        let rotated = rotations(name(&entries[current]), &others, entries);
        // After a copy and a truncation, the offset of the current file fits the copy.
        for &index in &rotated {
            if position(&tails[index]) == 0 {
                tails[index] = tail::begin(wanted, &entries[index], stored(&entries[current]), format)?;
            }
        }
        if let Some(last_read) = rotated.iter().rposition(|index| position(&tails[*index]) > 0) {
            rotated[last_read + 1..].iter().for_each(|index| is_wanted[*index] = true);
        }
    }
    let continues = tails.iter().any(|tail| position(tail) > 0);
    let all = tails.into_iter().zip(entries).zip(is_wanted);
    let started = all
        .filter_map(|((tail, entry), is_wanted)| {
            tail.filter(|tail| is_wanted || (1..entry.1.len()).contains(&tail.consumed()))
        })
        .collect();
    Ok((started, continues))
}

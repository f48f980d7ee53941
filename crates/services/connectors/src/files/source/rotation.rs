//! Decides which files to read, including those that were rotated while no task ran.

use connect::{Result, SourceTaskContext};

use super::rows::Format;
use super::tail::{self, Entry, Tail};

/// Whether a name is that of `current` with a number or a date appended, as in `app.log.1`.
fn is_rotated_name((path, ..): &Entry, (current, ..): &Entry) -> bool {
    let suffix = path.as_os_str().as_encoded_bytes().strip_prefix(current.as_os_str().as_encoded_bytes());
    suffix.is_some_and(|suffix| suffix.iter().all(|byte| byte.is_ascii_digit() || b".-_".contains(byte)))
}

/// Starts the files with a matching name, and the rotated ones that have unread records. `entries` are sorted by modification time.
pub(super) fn begin_all(
    wanted: &str,
    entries: &[Entry],
    context: &SourceTaskContext,
    format: &Format,
) -> Result<Vec<Tail>> {
    let stored = |entry: &Entry| context.offset(&tail::partition(wanted, &entry.1));
    let mut tails = entries
        .iter()
        .map(|entry| tail::begin(wanted, entry, stored(entry), format))
        .collect::<Result<Vec<_>>>()?;
    let position = |tail: &Option<Tail>| tail.as_ref().map_or(0, Tail::consumed);
    let (named, others): (Vec<_>, Vec<_>) = (0..entries.len()).partition(|index| entries[*index].2);
    let mut is_wanted: Vec<_> = entries.iter().map(|entry| entry.2).collect();
    for current in named {
        if position(&tails[current]) > 0 {
            continue;
        }
        let rotated: Vec<_> = others
            .iter()
            .copied()
            .filter(|index| is_rotated_name(&entries[*index], &entries[current]))
            .collect();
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
    let all = tails.into_iter().zip(entries).zip(is_wanted);
    Ok(all
        .filter_map(|((tail, entry), is_wanted)| {
            tail.filter(|tail| is_wanted || (1..entry.1.len()).contains(&tail.consumed()))
        })
        .collect())
}

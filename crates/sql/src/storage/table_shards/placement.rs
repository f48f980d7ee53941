//! Which shard has a key, and which servers have a shard. These are pure functions that must be the same in every
//! version, because servers must agree on them.

use super::ShardId;
use crate::data::sort_key;
use crate::data::value::Value;

pub(crate) const SHARDS: usize = 16;

/// Returns the prefix of the stored keys of a key's rows. In a windowed table, the window follows the prefix.
pub(crate) fn key_prefix(columns: &[Value]) -> Vec<u8> {
    let mut prefix = Vec::with_capacity(32);
    for value in columns {
        sort_key::put(&mut prefix, value);
    }
    prefix
}

pub(crate) fn shard_of(prefix: &[u8]) -> usize {
    (mix(crc_fast::crc32_iscsi(prefix).into()) % SHARDS as u64) as usize
}

/// The finalizer of SplitMix64.
fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// The members in their order for a shard; the first `copies` store it. This is rendezvous hashing, except that a member that has
/// its share of the table's earlier shards comes last.
pub(super) fn ranked(members: &[u64], (table, shard): ShardId, copies: usize) -> Vec<u64> {
    let share = (SHARDS * copies.min(members.len())).div_ceil(members.len().max(1));
    let mut loads: Vec<(u64, usize)> = members.iter().map(|member| (*member, 0)).collect();
    for index in 0..=shard {
        let seed = mix(mix(table as u64).wrapping_add(index as u64));
        loads.sort_by_key(|(member, load)| (*load >= share, mix(member ^ seed)));
        for (_, load) in loads.iter_mut().take(copies) {
            *load += 1;
        }
    }
    loads.into_iter().map(|(member, _)| member).collect()
}

/// Returns a hash that is equal for equal sets of members.
pub(super) fn view(members: &[u64]) -> u64 {
    members.iter().fold(0, |view, member| view ^ mix(*member))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_spread_evenly_and_few_move_to_a_new_server() {
        let mut moved = 0;
        for table in 0..50 {
            let holders = |members: &[u64]| -> Vec<Vec<u64>> {
                (0..SHARDS).map(|shard| ranked(members, (table, shard), 2)[..2].to_vec()).collect()
            };
            let (before, after) = (holders(&[11, 12, 13]), holders(&[11, 12, 13, 14]));
            assert_eq!(before, holders(&[13, 11, 12]));
            for member in [11, 12, 13] {
                let count = before.iter().filter(|holders| holders.contains(&member)).count();
                assert!((8..=13).contains(&count), "{count}");
            }
            let pairs = before.iter().zip(&after);
            moved += pairs.flat_map(|(old, new)| new.iter().filter(|member| !old.contains(member))).count();
        }
        // A quarter of the 1,600 copies must move.
        assert!((350..560).contains(&moved), "{moved}");
    }
}

//! Decides which snapshots and metadata files expire, without any I/O.
//!
//! The `iceberg` crate has these rules too, but needs the whole history in memory, and commits by itself.

use std::collections::HashSet;

use connect::Result;
use serde_json::Value as Json;

use crate::iceberg::history::{Author, Link, Links};
use crate::iceberg::metadata::{directory, elements, property};

pub(super) const COUNT: &str = "history.expire.min-snapshots-to-keep";
pub(super) const AGE: &str = "history.expire.max-snapshot-age-ms";
pub(super) const DELETES_METADATA: &str = "write.metadata.delete-after-commit.enabled";
pub(super) const AGE_DEFAULT_MS: i64 = 5 * 86_400_000;

/// The tags, and the branches other than `main`.
pub(super) fn other_refs(metadata: &Json) -> impl Iterator<Item = (&String, &Json)> {
    metadata["refs"].as_object().into_iter().flatten().filter(|(name, _)| *name != "main")
}

/// Returns the snapshots that nothing retains, oldest first. A link is a snapshot's place in the table's history.
pub(super) fn expired<'a>(metadata: &Json, links: &'a Links, now_ms: i64) -> Result<Vec<&'a Link>> {
    let count: i64 = property(metadata, COUNT, 1)?;
    let age_ms = property(metadata, AGE, AGE_DEFAULT_MS)?;
    let is_younger = |link: &Link, age_ms: i64| now_ms.saturating_sub(link.timestamp_ms) <= age_ms;

    // Each pair is the id of a reference's newest snapshot, and the reference with its retention settings.
    let main = (metadata["current-snapshot-id"].as_i64(), &metadata["refs"]["main"]);
    let others = other_refs(metadata).map(|(_, reference)| (reference["snapshot-id"].as_i64(), reference));
    let mut retained = HashSet::new();
    let mut on_branches = HashSet::new();
    for (head, reference) in others.chain([main]) {
        retained.extend(head);

        // A tag retains only its own snapshot, whereas a branch also retains some of that snapshot's ancestors.
        if reference["type"] == "tag" {
            continue;
        }
        let count = reference["min-snapshots-to-keep"].as_i64().unwrap_or(count);
        let age_ms = reference["max-snapshot-age-ms"].as_i64().unwrap_or(age_ms);
        // A reader may have begun with an old snapshot just before its child was committed.
        let mut was_current = false;
        for (link, depth) in links.ancestors(head).zip(0..) {
            on_branches.insert(link.id);
            if depth < count || was_current || is_younger(link, age_ms) {
                retained.insert(link.id);
            }
            was_current = is_younger(link, age_ms);
        }
    }

    // A staged or rolled back snapshot also stays as long as those of `main` from its time.
    let oldest = links.ancestors(main.0).take_while(|link| retained.contains(&link.id)).last();
    let is_recent =
        |link: &Link| is_younger(link, age_ms) || oldest.is_none_or(|oldest| link.sequence > oldest.sequence);
    let mut expired: Vec<_> = links
        .iter()
        .filter(|link| !retained.contains(&link.id) && (on_branches.contains(&link.id) || !is_recent(link)))
        .collect();
    expired.sort_by_key(|link| link.sequence);
    Ok(expired)
}

/// Returns the retained snapshots that must be searched for files of the expired snapshots. `expired_sequence` is the
/// highest sequence number among the expired ones.
///
/// A later snapshot of the sink has only its parent's files and new ones, so searching its parent is enough. Another
/// writer's snapshot may bring back any file.
pub(super) fn roots(links: &Links, expired_sequence: i64) -> Vec<&Link> {
    let is_root = |link: &&Link| {
        link.author == Author::Other || link.sequence <= expired_sequence || links.get(link.parent).is_none()
    };
    links.iter().filter(is_root).collect()
}

/// Whether a file is in the table's directories. A file that was imported from elsewhere is never deleted.
pub(super) fn is_owned(metadata: &Json, path: &str) -> bool {
    ["data", "metadata"].into_iter().any(|kind| {
        let name = path.strip_prefix(&directory(metadata, kind));
        name.is_some_and(|name| name.starts_with('/') && name.split('/').all(|part| part != ".."))
    })
}

/// Returns the files of an earlier metadata log that have since dropped off its old end.
pub(super) fn expired_metadata<'a>(earlier: &'a Json, log: &Json) -> Vec<&'a str> {
    let oldest = elements(log).filter_map(|entry| entry["timestamp-ms"].as_i64()).min();
    let listed: HashSet<_> = elements(log).filter_map(|entry| entry["metadata-file"].as_str()).collect();
    elements(earlier)
        .filter(|entry| entry["timestamp-ms"].as_i64().is_some_and(|time| Some(time) <= oldest))
        .filter_map(|entry| entry["metadata-file"].as_str())
        .filter(|file| !listed.contains(file))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Takes ids with their parents. An id is also the sequence number and the time.
    fn links(pairs: &[(i64, i64)]) -> Links {
        let link = |&(id, parent): &(i64, i64)| {
            let author = if id == 8 { Author::Other } else { Author::Sink };
            Link { id, parent: Some(parent), sequence: id, timestamp_ms: id, author }
        };
        Links::new(pairs.iter().map(link).collect())
    }

    fn ids(links: Vec<&Link>) -> Vec<i64> {
        links.iter().map(|link| link.id).collect()
    }

    #[test]
    fn properties_tags_and_branches_retain_snapshots() {
        // 3 and 7 are not ancestors of 8.
        let links = links(&[(1, 0), (2, 1), (3, 2), (4, 2), (5, 4), (6, 5), (7, 6), (8, 6)]);
        let check = |properties: Json, refs: Json, expected: &[i64]| {
            let metadata = json!({"current-snapshot-id": 8, "properties": properties, "refs": refs});
            assert_eq!(ids(expired(&metadata, &links, 10).unwrap()), expected, "{metadata}");
        };
        let two = || json!({COUNT: "2", AGE: "1"});
        check(json!({}), json!({}), &[]);
        check(two(), json!({}), &[1, 2, 3, 4, 5]);
        check(json!({COUNT: "0", AGE: "0"}), json!({}), &[1, 2, 3, 4, 5, 6, 7]);
        check(json!({AGE: "7"}), json!({}), &[1]);
        check(json!({AGE: "2"}), json!({}), &[1, 2, 3, 4, 5]);
        check(two(), json!({"a": {"type": "tag", "snapshot-id": 3}}), &[1, 2, 4, 5]);
        check(two(), json!({"a": {"type": "branch", "snapshot-id": 3}}), &[1, 4, 5]);
        check(two(), json!({"a": {"type": "branch", "snapshot-id": 3, "max-snapshot-age-ms": 9}}), &[4, 5]);
        check(two(), json!({"main": {"type": "branch", "min-snapshots-to-keep": 4}}), &[1, 2, 3]);
        assert!(expired(&json!({"properties": {AGE: "7d"}}), &links, 10).is_err());
    }

    #[test]
    fn older_snapshots_and_those_of_other_writers_are_searched_for_files() {
        assert_eq!(ids(roots(&links(&[(2, 1), (3, 2), (6, 5), (7, 6), (8, 7), (9, 8)]), 5)), [2, 3, 6, 8]);
    }

    #[test]
    fn only_files_in_the_tables_directories_are_its_own() {
        let metadata = json!({"location": "s3://b/t"});
        assert!(is_owned(&metadata, "s3://b/t/data/day=1/a") && is_owned(&metadata, "s3://b/t/metadata/a"));
        for path in ["s3://b/t2/data/a", "s3://b/t/data2/a", "s3://b/t/data/../../u/a", "s3://c/t/data/a"] {
            assert!(!is_owned(&metadata, path), "{path}");
        }
    }

    #[test]
    fn metadata_files_expire_only_at_the_old_end_of_the_log() {
        let log = |times: &[i64]| -> Json {
            times
                .iter()
                .map(|time| json!({"timestamp-ms": time, "metadata-file": time.to_string()}))
                .collect()
        };
        assert_eq!(expired_metadata(&log(&[1, 2, 3, 4]), &log(&[2, 3])), ["1"]);
        assert!(expired_metadata(&log(&[1, 2]), &log(&[])).is_empty());
    }
}

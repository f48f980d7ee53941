//! Maps application ids to directories under `state.dir`, and does every recursive delete of this crate.
//!
//! An application id contains a query id, which is a user's text. Invariant: whatever the id, its directory is
//! a direct child of the state directory, and no other id has the same one.

use std::io::ErrorKind;
use std::path::{Component, Path};

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

const ESCAPED: &AsciiSet = &CONTROLS.add(b'/').add(b'\\').add(b'%');

/// Returns the name of an application's directory. An id that is a valid topic name is its own name.
pub(crate) fn name(application: &str) -> String {
    utf8_percent_encode(application, ESCAPED).to_string()
}

/// Deletes the entry `name` of `state_dir` with its contents. Refuses anything but a direct child.
pub(crate) fn remove(state_dir: &Path, name: &str) {
    if !Path::new(name).components().eq([Component::Normal(name.as_ref())]) {
        return tracing::error!(name, "refusing to delete a path that is not a child of the state directory");
    }
    match std::fs::remove_dir_all(state_dir.join(name)) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            tracing::warn!(name, %error, "cannot delete obsolete state");
        }
        _ => {}
    }
}

/// Like [`remove`], for a directory whose name the server has chosen.
pub(crate) fn remove_own(directory: &Path) {
    let name = directory.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    remove(directory.parent().unwrap_or(directory), name);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinct_ids_get_distinct_names_without_separators() {
        for (id, expected) in [
            ("query_CTAS_A-b.c_1", "query_CTAS_A-b.c_1"),
            ("query_X/../..", "query_X%2F..%2F.."),
            ("query_X%2F..%2F..", "query_X%252F..%252F.."),
            ("query_a\0\n\\", "query_a%00%0A%5C"),
        ] {
            assert_eq!(name(id), expected);
        }
    }

    #[test]
    fn only_a_direct_child_is_removed() {
        let root = tempfile::tempdir().unwrap();
        let (state, canary) = (root.path().join("state"), root.path().join("canary"));
        for directory in [&state.join("a/b"), &canary] {
            std::fs::create_dir_all(directory).unwrap();
        }
        for name in ["", ".", "..", "a/..", "a/../..", "a/b", "a/", "../canary", canary.to_str().unwrap()] {
            remove(&state, name);
            assert!(state.join("a/b").exists() && canary.exists(), "{name:?}");
        }
        remove(&state, "a");
        assert!(state.exists() && !state.join("a").exists());
    }
}

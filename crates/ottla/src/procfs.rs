//! Linux's `/proc` and `/sys`.

use std::path::Path;

/// Returns the text of a file there. A [portable](base::platform) process has none.
pub fn read(path: impl AsRef<Path>) -> Option<String> {
    if base::platform::is_portable() { None } else { std::fs::read_to_string(path).ok() }
}

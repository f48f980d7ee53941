//! Finds the top-level modules of its own crate that a source file refers to.
//!
//! The search is textual. It reads `crate::` paths, and `super::` chains that reach the crate root.

use std::collections::BTreeSet;

/// Returns the first segments of the crate-relative paths in `source`. `depth` is the number of modules between
/// the crate root and the file, itself included: 1 for `a.rs`, 2 for `a/b.rs`.
///
/// Inside an inline module, a `super::` chain may be reported although it stops below the root.
pub fn top_level_imports(source: &str, depth: usize) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    for root in ["crate::".to_owned(), "super::".repeat(depth)] {
        for (start, _) in source.match_indices(&root) {
            let line = &source[source[..start].rfind('\n').map_or(0, |end| end + 1)..start];
            if !line.trim_start().starts_with("//") && !line.ends_with(is_identifier) {
                first_segments(&source[start + root.len()..], &mut names);
            }
        }
    }
    names
}

fn is_identifier(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

fn identifier(text: &str) -> &str {
    text.trim_start().split(|letter| !is_identifier(letter)).next().unwrap_or_default()
}

/// Adds `a` for the path `a::b`, and `a` and `c` for the group `{a::{b, d}, c}`.
fn first_segments<'a>(path: &'a str, names: &mut BTreeSet<&'a str>) {
    let mut level = 0;
    let mut starts = vec![0];
    for (index, letter) in path.char_indices() {
        match letter {
            '{' => level += 1,
            '}' => level -= 1,
            _ => {}
        }
        match (level, letter) {
            (0, _) => break,
            (1, '{' | ',') => starts.push(index + 1),
            _ => {}
        }
    }
    names.extend(starts.into_iter().map(|start| identifier(&path[start..])).filter(|name| !name.is_empty()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_groups_and_super_chains_are_read() {
        let check = |source, depth, expected: &[&str]| {
            assert_eq!(Vec::from_iter(top_level_imports(source, depth)), expected, "{source}");
        };
        check("use crate::a::b;", 1, &["a"]);
        check("use crate::{\n    a::{b, d},\n    c,\n};\nfn f(x: u8, y: u8) {}", 1, &["a", "c"]);
        check("let x = crate::a::f(b, c);", 1, &["a"]);
        check("use super::a; use super::super::b::c;", 2, &["b"]);
        check("/// See [`crate::a`].\nuse other_crate::b;", 1, &[]);
    }
}

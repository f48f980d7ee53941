//! The pages of the current manual and of the latest release's, which `tests/releases` archives.
//!
//! A released page is changed only by the entries of `manual-differences.txt`, each of which must match one line.

use std::process::Command;

use crate::Area;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");
const LATEST_RELEASE: &str = "e3e84b22";

/// Returns what `examples_of` finds in a page, such as `docs/cli.md`: in today's manual, then in the latest release's if that has the
/// page. The released page is a long test of `area`.
///
/// Equal examples are returned once. The iterator prints each item's origin, so the output of a failed test names it.
pub fn in_each_manual<T: PartialEq>(
    area: Area,
    page: &str,
    examples_of: impl Fn(&str) -> T,
) -> impl Iterator<Item = T> {
    let mut editions = vec![("the working tree", examples_of(&read(page)))];
    if area.runs("its page of the released manual")
        && let Some(text) = archived(page)
    {
        let examples = examples_of(&with_differences(page, text));
        if examples != editions[0].1 {
            editions.push((LATEST_RELEASE, examples));
        }
    }

    editions.into_iter().map(move |(origin, examples)| {
        println!("running {page} of {origin}");
        examples
    })
}

fn read(path: &str) -> String {
    std::fs::read_to_string(format!("{ROOT}/{path}")).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn archived(page: &str) -> Option<String> {
    let archive = format!("{ROOT}/tests/releases/{LATEST_RELEASE}-manual.tar.gz");
    let has_page = tar(&["-tzf", &archive]).lines().any(|name| name == page);
    has_page.then(|| tar(&["-xzOf", &archive, page]))
}

fn tar(arguments: &[&str]) -> String {
    let output = Command::new("tar").args(arguments).output().expect("tar starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("the manual is UTF-8")
}

fn with_differences(page: &str, mut text: String) -> String {
    let file = read("tests/releases/manual-differences.txt");
    let lines: Vec<_> = file.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    for entry in lines.chunks(3) {
        let [place, old, new] = entry else { panic!("an entry has three lines: {entry:?}") };
        let old = old.strip_prefix("- ").expect("an entry's second line starts with `- `");
        let new = new.strip_prefix("+ ").expect("an entry's third line starts with `+ `");
        if *place == page {
            let line = format!("\n{old}\n");
            assert_eq!(text.matches(&line).count(), 1, "{place} must have this line once: {old}");
            text = text.replace(&line, &format!("\n{new}\n"));
        }
    }
    text
}

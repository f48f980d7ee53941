//! The pages of the current manual and of the released ones, which `tests/releases` archives.
//!
//! A released page is changed only by the entries of `manual-differences.txt`, each of which must match one line.

use std::process::Command;

use crate::Area;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");
const RELEASES: [&str; 6] = ["e3e84b22", "5cadd623", "7bde5034", "39fa3469", "81e394ad", "8c9d898"];

/// Returns what `examples_of` finds in a page, such as `docs/cli.md`: in today's manual, then in each release that has the page.
/// The releases are long tests of `area`.
///
/// Equal examples are returned once. The iterator prints each item's origin, so the output of a failed test names it.
pub fn in_each_manual<T: PartialEq>(
    area: Area,
    page: &str,
    examples_of: impl Fn(&str) -> T,
) -> impl Iterator<Item = T> {
    let mut editions = vec![("the working tree", examples_of(&read(page)))];
    let releases: &[&str] = if area.runs("its page of older manuals") { &RELEASES } else { &[] };
    for release in releases {
        let Some(text) = archived(release, page) else { continue };
        let examples = examples_of(&with_differences(release, page, text));
        if editions.iter().all(|(_, known)| *known != examples) {
            editions.push((release, examples));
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

fn archived(release: &str, page: &str) -> Option<String> {
    let archive = format!("{ROOT}/tests/releases/{release}-manual.tar.gz");
    let has_page = tar(&["-tzf", &archive]).lines().any(|name| name == page);
    has_page.then(|| tar(&["-xzOf", &archive, page]))
}

fn tar(arguments: &[&str]) -> String {
    let output = Command::new("tar").args(arguments).output().expect("tar starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("the manual is UTF-8")
}

fn with_differences(release: &str, page: &str, mut text: String) -> String {
    let file = read("tests/releases/manual-differences.txt");
    let lines: Vec<_> = file.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    for entry in lines.chunks(3) {
        let [place, old, new] = entry else { panic!("an entry has three lines: {entry:?}") };
        let old = old.strip_prefix("- ").expect("an entry's second line starts with `- `");
        let new = new.strip_prefix("+ ").expect("an entry's third line starts with `+ `");
        if *place == format!("{release} {page}") {
            let line = format!("\n{old}\n");
            assert_eq!(text.matches(&line).count(), 1, "{place} must have this line once: {old}");
            text = text.replace(&line, &format!("\n{new}\n"));
        }
    }
    text
}

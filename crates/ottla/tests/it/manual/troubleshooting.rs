//! Checks that the troubleshooting page has one entry for each code of a finding.

use reports::findings::{Code, Severity};

#[test]
fn each_code_has_one_entry() {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/troubleshooting.md"))
        .unwrap();
    let mut entries = Vec::new();
    for section in page.split("\n## ") {
        let severity = if section.starts_with("Warnings") { Severity::Warning } else { Severity::Problem };
        let table = section.lines().skip_while(|line| !line.starts_with("| Code |"));
        let rows = table.take_while(|line| line.starts_with('|'));
        entries.extend(rows.filter_map(|row| Some((row.strip_prefix("| `")?.split_once('`')?.0, severity))));
    }
    let mut codes = Vec::from_iter(Code::ALL.iter().map(|code| (code.name(), code.severity())));
    let missing = Vec::from_iter(codes.iter().filter(|code| !entries.contains(code)));
    assert!(missing.is_empty(), "docs/troubleshooting.md lacks {missing:?}");
    entries.sort();
    codes.sort();
    assert_eq!(entries, codes);
}

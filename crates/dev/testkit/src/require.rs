//! Prerequisites of tests. A missing one fails the test under `CI=true` and is a visible skip elsewhere.

use std::fmt::Display;
use std::io::Write;
use std::path::PathBuf;

/// Returns a server, tool or data set that the test needs, or reports the test as skipped.
///
/// # Panics
/// If it is missing and `CI` is `true`.
pub fn require<T>(found: Result<T, impl Display>) -> Option<T> {
    check(found, std::env::var("CI").is_ok_and(|value| value == "true"))
}

fn check<T>(found: Result<T, impl Display>, in_ci: bool) -> Option<T> {
    found
        .inspect_err(|reason| {
            assert!(!in_ci, "a prerequisite of this test is missing: {reason}");
            unsupported(reason);
        })
        .ok()
}

/// Reports the test as skipped for a lack that CI cannot remedy, such as a feature of the kernel.
pub fn unsupported(reason: impl Display) {
    let line = format!("SKIPPED: {}: {reason}\n", std::thread::current().name().unwrap_or("test"));
    // The test harness captures `eprintln!` and hides it when the test passes.
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// The script that runs Apache Kafka, named by `OTTLA_ORACLE`.
pub fn oracle() -> Option<String> {
    require(
        std::env::var("OTTLA_ORACLE")
            .map_err(|_| "OTTLA_ORACLE does not name the script that starts Apache Kafka"),
    )
}

/// A file or directory of the public conformance cases: under `OTTLA_CASES`, by default `../shared/cases`.
/// They are not part of the repository, so even CI skips without them, unless the variable is set.
pub fn cases(name: &str) -> Option<PathBuf> {
    let default = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../../shared/cases"));
    let Some(root) =
        std::env::var_os("OTTLA_CASES").map(PathBuf::from).or(default.exists().then_some(default))
    else {
        unsupported("OTTLA_CASES does not name the public cases; see CONTRIBUTING.md");
        return None;
    };
    existing(root.join(name), "OTTLA_CASES")
}

/// Reports the test as skipped unless a program is in `PATH`.
pub fn require_program(name: &str) -> Option<()> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_installed = std::env::split_paths(&path).any(|directory| directory.join(name).is_file());
    require(if is_installed { Ok(()) } else { Err(format!("{name} is not installed")) })
}

/// Runs a script of `tests/` and returns its standard output. Exit status 77 means that a
/// prerequisite is missing.
///
/// # Panics
/// If the script fails.
pub fn compat(script: &str, arguments: &[&str]) -> Option<String> {
    let path = format!("{}/../../../tests/{script}", env!("CARGO_MANIFEST_DIR"));
    let ran = std::process::Command::new(path).args(arguments).output().expect("the script starts");
    let (output, errors) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
    assert!(matches!(ran.status.code(), Some(0 | 77)), "{script}: {}\n{output}\n{errors}", ran.status);
    require(if ran.status.success() { Ok(output.into_owned()) } else { Err(errors) })
}

fn existing(path: PathBuf, variable: &str) -> Option<PathBuf> {
    require(path.canonicalize().map_err(|error| format!("{}: {error}; set {variable}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "no database")]
    fn a_missing_prerequisite_fails_in_ci() {
        check(Err::<(), _>("no database"), true);
    }
}

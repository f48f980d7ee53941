//! The `ottla` binary under test.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use crate::require;

struct Binary {
    path: PathBuf,
    newer_source: Option<PathBuf>,
}

/// Found once, so that an edit does not fail tests that are already running.
static BINARY: LazyLock<Binary> = LazyLock::new(|| {
    // Cargo sets the second variable when it has just built the binary.
    if let Some(named) = ["OTTLA", "CARGO_BIN_EXE_ottla"].into_iter().find_map(std::env::var_os) {
        return Binary { path: std::path::absolute(named).expect("OTTLA is a path"), newer_source: None };
    }
    let test = std::env::current_exe().expect("the test has a path");
    let path = test.ancestors().nth(2).expect("tests are in target/PROFILE/deps").join("ottla");
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("crates/dev/testkit");
    Binary { newer_source: newer_source(&path, workspace), path }
});

/// Returns the path that `OTTLA` names, by default that of the binary which Cargo builds beside the tests.
///
/// # Panics
/// If Cargo's binary is older than one of its sources.
pub fn ottla_path() -> &'static str {
    let path = BINARY.path.to_str().expect("the binary's path is UTF-8");
    if let Some(source) = &BINARY.newer_source {
        panic!(
            "{path} is older than {}. Use `cargo it CRATE [FILTER]`, which rebuilds it, or run `cargo build` first",
            source.display()
        );
    }
    path
}

/// Returns [`ottla_path`], or reports the test as skipped if the binary is not built. The tests of other crates
/// than `ottla` start with this.
pub fn ottla_binary() -> Option<PathBuf> {
    let path = ottla_path();
    require(
        fs::canonicalize(path)
            .map_err(|error| format!("{path}: {error}; use `cargo it CRATE`, or set OTTLA")),
    )
}

/// Returns a `PATH` in which a script finds the binary as `ottla`.
pub fn search_path() -> String {
    let directory = Path::new(ottla_path()).parent().expect("the path is absolute");
    format!("{}:{}", directory.display(), std::env::var("PATH").unwrap_or_default())
}

/// Runs the binary with arguments that have no spaces. Returns whether it succeeded, and all that it printed.
pub fn ottla(line: &str) -> (bool, String) {
    let output =
        Command::new(ottla_path()).args(line.split_whitespace()).output().expect("the binary starts");
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Looks through `ottla.d`, the Makefile rule in which `cargo build` lists the binary's sources.
fn newer_source(binary: &Path, workspace: &Path) -> Option<PathBuf> {
    let modified = |path: &Path| fs::metadata(path).and_then(|metadata| metadata.modified()).ok();
    let built = modified(binary)?;
    let target = binary.parent()?;
    // A space within a path is escaped.
    let rule = fs::read_to_string(binary.with_extension("d")).ok()?.replace("\\ ", "\0");
    let sources = rule.split_whitespace().skip(1).map(|word| PathBuf::from(word.replace('\0', " ")));
    // Generated files may belong to a build with other features.
    let mut sources = sources.filter(|source| source.starts_with(workspace) && !source.starts_with(target));
    sources.find(|source| modified(source) > Some(built))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn only_a_listed_source_that_changed_after_the_build_outdates_the_binary() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        let touch = |name: &str, second| {
            let file = fs::File::create(root.join(name)).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::from_secs(second)).unwrap();
        };
        fs::create_dir(root.join("target")).unwrap();
        let rule = "@/target/ottla: @/deleted.rs @/target/generated.rs @/a\\ b.rs\n";
        let escaped_root = root.display().to_string().replace(' ', "\\ ");
        fs::write(root.join("target/ottla.d"), rule.replace('@', &escaped_root)).unwrap();
        for (name, second) in [("a b.rs", 1), ("target/ottla", 2), ("target/generated.rs", 3), ("test.rs", 3)]
        {
            touch(name, second);
        }
        assert_eq!(newer_source(&root.join("target/ottla"), root), None);
        touch("a b.rs", 3);
        assert_eq!(newer_source(&root.join("target/ottla"), root), Some(root.join("a b.rs")));
    }
}

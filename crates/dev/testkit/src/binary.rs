//! The `ottla` binary under test.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::SystemTime;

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
    let profile = test.ancestors().nth(5).expect("tests are in target/PROFILE/build/PACKAGE/HASH/out");
    assert!(profile.join("build").is_dir(), "Cargo's layout has changed: {}", test.display());
    let path = profile.join("ottla");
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

fn newer_source(binary: &Path, workspace: &Path) -> Option<PathBuf> {
    let built = modified(binary)?;
    let target = binary.parent()?;
    // Generated files may belong to a build with other features.
    let is_product = |source: &PathBuf| {
        source.starts_with(workspace)
            && !source.starts_with(target)
            && !source.starts_with(workspace.join("crates/dev"))
    };
    let sources = dep_info_files(binary).into_iter().flat_map(|file| sources_in(&file));
    sources
        .map(|source| workspace.join(source))
        .filter(is_product)
        .find(|source| modified(source) > Some(built))
}

/// `cargo build` lists all sources in `ottla.d`. `cargo test` leaves only the compiler's list for each crate.
fn dep_info_files(binary: &Path) -> Vec<PathBuf> {
    let whole = binary.with_extension("d");
    if whole.exists() {
        return vec![whole];
    }
    let units = entries(&binary.with_file_name("build")).flat_map(|package| entries(&package));
    let outputs = units.flat_map(|unit| entries(&unit.join("out")));
    outputs.filter(|file| is_dep_info_of_product(file, binary)).collect()
}

fn is_dep_info_of_product(file: &Path, binary: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let Some(unit) = name.strip_suffix(".d") else { return false };
    let is_library = file.with_file_name(format!("lib{unit}.rlib")).exists();
    // The binary is a link to one of the executables. The others are tests.
    let is_binary = modified(&file.with_file_name(unit)) == modified(binary);
    is_library || is_binary
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The first line is a Makefile rule, in which a space within a path is escaped.
fn sources_in(dep_info: &Path) -> Vec<String> {
    let text = fs::read_to_string(dep_info).unwrap_or_default();
    let (_, sources) = text.lines().next().and_then(|rule| rule.split_once(": ")).unwrap_or_default();
    sources.replace("\\ ", "\0").split_whitespace().map(|word| word.replace('\0', " ")).collect()
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).ok()?.modified().ok()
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
        let newer = || newer_source(&root.join("target/ottla"), root);
        for unit in ["ottla/1", "sql/1", "sql/2"] {
            fs::create_dir_all(root.join(format!("target/build/{unit}/out"))).unwrap();
        }
        for built in ["ottla", "build/ottla/1/out/ottla", "build/sql/1/out/libsql-1.rlib"] {
            touch(&format!("target/{built}"), 2);
        }
        for other in ["target/generated.rs", "target/build/sql/2/out/sql-2", "test.rs"] {
            touch(other, 3);
        }
        fs::write(root.join("target/build/sql/2/out/sql-2.d"), "sql-2: test.rs\n").unwrap();
        for (dep_info, source) in [
            ("build/ottla/1/out/ottla.d", "main.rs"),
            ("build/sql/1/out/sql-1.d", "lib.rs"),
            ("ottla.d", "a b.rs"),
        ] {
            let rule = format!("output: deleted.rs target/generated.rs {}\n", source.replace(' ', "\\ "));
            fs::write(root.join("target").join(dep_info), rule).unwrap();
            touch(source, 3);
            assert_eq!(newer(), Some(root.join(source)));
            touch(source, 1);
            assert_eq!(newer(), None, "{source}");
        }
    }
}

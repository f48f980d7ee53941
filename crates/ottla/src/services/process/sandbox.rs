//! Confines the process of a service, and the programs that it starts, with Linux's Landlock.
//!
//! Landlock is a second line of defense behind the services' own checks of names and paths. Reading is not restricted:
//! Landlock names what is allowed by inode, so it would deny every certificate or system file that is replaced later.

use std::path::{Path, PathBuf};

use landlock::{
    ABI, AccessFs, CompatLevel, Compatible, Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetError,
    RulesetStatus, Scope, path_beneath_rules,
};

/// Forbids the calling thread and its future threads to signal or trace other processes, and to change files outside
/// `writable`, if that is given. Returns whether the kernel enforces any of that.
pub fn confine(writable: Option<&[PathBuf]>) -> Result<bool, RulesetError> {
    let ruleset = Ruleset::default().scope(Scope::Signal)?;
    let created = match writable {
        None => ruleset.create()?,
        Some(paths) => {
            let changes = AccessFs::from_write(ABI::V3);
            let failpoints = std::env::var_os("OTTLA_FAILPOINTS");
            // Before Linux 5.19, Landlock would forbid every move between directories.
            ruleset
                .set_compatibility(CompatLevel::SoftRequirement)
                .handle_access(AccessFs::Refer)?
                .set_compatibility(CompatLevel::BestEffort)
                .handle_access(changes)?
                .create()?
                .add_rules(path_beneath_rules(
                    paths.iter().filter_map(|path| nearest_directory(path)),
                    changes,
                ))?
                .add_rules(path_beneath_rules(["/dev/null"], changes))?
                .add_rules(path_beneath_rules(failpoints, AccessFs::RemoveFile))?
        }
    };
    Ok(created.restrict_self()?.ruleset != RulesetStatus::NotEnforced)
}

/// Returns the closest existing directory at or above `path`. A rule needs an inode that stays, and a file or a
/// missing directory may be created or replaced later.
fn nearest_directory(path: &Path) -> Option<PathBuf> {
    let path = path.canonicalize().or_else(|_| std::path::absolute(path)).ok()?;
    path.ancestors().find(|ancestor| ancestor.is_dir()).map(Path::to_owned)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_confined_thread_changes_only_its_own_files() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        for name in ["data/t-0", "state", "out"] {
            fs::create_dir_all(at(name)).unwrap();
        }
        fs::write(at("data/log"), "kept").unwrap();
        std::os::unix::fs::symlink("../data", at("state/link")).unwrap();
        let confined = || {
            let is_enforced = confine(Some(&[at("state"), at("out/new/file")])).unwrap();
            fs::create_dir(at("out/new")).and_then(|()| fs::write(at("state/a"), "")).unwrap();
            fs::rename(at("state/a"), at("out/new/file")).unwrap();
            assert_eq!(fs::read_to_string(at("data/log")).unwrap(), "kept");
            let changes = [
                fs::write(at("state/../data/new"), ""),
                fs::write(at("state/link/log"), ""),
                fs::hard_link(at("data/log"), at("state/b")),
                fs::remove_dir(at("data/t-0")),
                fs::rename(at("data"), at("state/data")),
            ];
            assert_eq!(changes.map(|change| change.is_err()), [is_enforced; 5]);
        };
        std::thread::scope(|scope| drop(scope.spawn(confined)));
    }
}

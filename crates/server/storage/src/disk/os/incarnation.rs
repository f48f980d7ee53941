//! Identifies the boot and the mount, to detect whether unsynced writes may have been lost.
//!
//! Dirty pages are lost only if the kernel stops or the file system is remounted, as after a disk failure. The boot id
//! detects the former, and unique mount ids (Linux 6.8) detect the latter. Without these ids there is no incarnation.

use std::io;
use std::path::Path;

pub(super) const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Returns `<boot id> <mount id> <directory inode>`.
#[cfg(target_os = "linux")]
pub(super) fn of(dir: &Path) -> io::Result<Option<String>> {
    use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

    /// `STATX_MNT_ID_UNIQUE`
    const UNIQUE_MOUNT: StatxFlags = StatxFlags::from_bits_retain(0x4000);

    let Some(boot) = read(BOOT_ID)? else { return Ok(None) };
    let found = match statx(CWD, dir, AtFlags::empty(), StatxFlags::INO | UNIQUE_MOUNT) {
        Ok(found) if found.stx_mask & UNIQUE_MOUNT.bits() != 0 => found,
        Ok(_) | Err(rustix::io::Errno::NOSYS) => return Ok(None),
        Err(error) => return Err(error.into()),
    };

    // A mount inside the directory could be remounted without a change of the directory's own mount id.
    let Some(mounts) = read("/proc/self/mountinfo")? else { return Ok(None) };
    if has_mount_below(&mounts, &dir.canonicalize()?) {
        return Ok(None);
    }
    Ok(Some(format!("{} {} {}", boot.trim(), found.stx_mnt_id, found.stx_ino)))
}

#[cfg(not(target_os = "linux"))]
pub(super) fn of(_dir: &Path) -> io::Result<Option<String>> {
    Ok(None)
}

/// Reads a file of `/proc`. Returns `None` if the file does not exist, or in portable mode.
pub(super) fn read(path: &str) -> io::Result<Option<String>> {
    if base::platform::is_portable() {
        return Ok(None);
    }
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns whether a mount point lies inside `dir`. The mount point is the fifth field of a `mountinfo` line, with
/// whitespace and backslashes escaped in octal.
#[cfg(target_os = "linux")]
fn has_mount_below(mounts: &str, dir: &Path) -> bool {
    let dir = dir.to_string_lossy();
    let escape = |text: &str| {
        text.replace('\\', "\\134").replace(' ', "\\040").replace('\t', "\\011").replace('\n', "\\012")
    };
    let below = format!("{}/", escape(dir.trim_end_matches('/')));
    mounts.lines().filter_map(|line| line.split(' ').nth(4)).any(|point| point.starts_with(&below))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_directorys_incarnation_is_stable() {
        let dir = tempfile::tempdir().unwrap();
        let Some(first) = of(dir.path()).unwrap() else {
            testkit::unsupported("this kernel has no unique mount ids");
            return;
        };
        assert_eq!(of(dir.path()).unwrap().as_deref(), Some(first.as_str()));
        let other = tempfile::tempdir().unwrap();
        assert_ne!(of(other.path()).unwrap(), Some(first), "another directory is not the same");
        assert_eq!(of(Path::new("/")).unwrap(), None, "a directory with submounts has no incarnation");
    }

    #[test]
    fn submounts_are_detected() {
        let check = |dir: &str, expect: bool| {
            let mounts = "21 1 8:1 / / rw - ext4 /dev/a rw\n\
                          22 21 8:2 / /data/t-0 rw - ext4 /dev/b rw\n\
                          23 21 8:3 / /my\\040data/x rw - xfs /dev/c rw\n";
            assert_eq!(has_mount_below(mounts, Path::new(dir)), expect, "{dir}");
        };
        check("/data", true);
        check("/data/", true);
        check("/data/t-0", false);
        check("/dat", false);
        check("/my data", true);
        check("/", true);
    }
}

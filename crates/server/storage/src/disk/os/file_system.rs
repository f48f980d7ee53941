//! The file systems whose behaviour has been measured.

use std::fs::File;

/// The kind of a file's volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux has these"))]
pub(super) enum FileSystem {
    Ext4,
    Xfs,
    Tmpfs,
    /// Any other file system. With `OTTLA_PORTABLE`, every file system counts as this.
    Other,
}

impl FileSystem {
    #[cfg(target_os = "linux")]
    pub(super) fn of(file: &File) -> Self {
        if base::platform::is_portable() {
            return Self::Other;
        }
        match rustix::fs::fstatfs(file).map(|volume| volume.f_type as u32) {
            Ok(0xEF53) => Self::Ext4,
            Ok(0x5846_5342) => Self::Xfs,
            Ok(0x0102_1994) => Self::Tmpfs,
            _ => Self::Other,
        }
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) fn of(_: &File) -> Self {
        Self::Other
    }

    /// Returns whether overwriting a file needs no new blocks, which makes a writable mapping safe. A store into a
    /// mapping that fails ends the process with SIGBUS, and on a copy-on-write or network file system a full disk
    /// would be enough to cause that.
    pub(super) fn overwrites_in_place(self) -> bool {
        self != Self::Other
    }

    /// Returns whether preallocating segments helps. On other file systems preallocation can do harm: btrfs does not
    /// compress what is written into preallocated blocks.
    #[cfg(target_os = "linux")]
    pub(super) fn gains_from_preallocation(self) -> bool {
        matches!(self, Self::Ext4 | Self::Xfs)
    }
}

//! The switch between Linux's interfaces and their portable fallbacks.

use std::sync::LazyLock;

/// Whether this process avoids the interfaces that only Linux has. `OTTLA_PORTABLE=1` sets it on Linux, so that tests can
/// run the code that macOS uses.
#[inline]
pub fn is_portable() -> bool {
    static IS_SET: LazyLock<bool> = LazyLock::new(|| {
        std::env::var_os("OTTLA_PORTABLE").is_some_and(|value| !value.is_empty() && value != "0")
    });
    !cfg!(target_os = "linux") || *IS_SET
}

//! Keeps a static glibc from loading the host's modules for name lookups.
//!
//! glibc would load the modules that `nsswitch.conf` names, and with them a second copy of glibc. systemd's module
//! `myhostname` then crashes.

/// Restricts lookups to the sources that are built into glibc. Call it before the first thread starts.
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
#[expect(unsafe_code, reason = "glibc's name service has no safe interface")]
pub fn use_built_in_sources() {
    use std::ffi::{c_char, c_int};

    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
    }
    for (database, sources) in
        [(c"hosts", c"files dns"), (c"passwd", c"files"), (c"group", c"files"), (c"services", c"files")]
    {
        // SAFETY: both are static C strings, and no other thread looks up a name yet.
        unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
    }
}

/// Does nothing, because a dynamic C library can load the host's modules.
#[cfg(not(all(target_env = "gnu", target_feature = "crt-static")))]
pub fn use_built_in_sources() {}

//! The host's files and environment variables, for loading security settings.
#![expect(clippy::disallowed_methods, reason = "this is the implementation that pure crates are given")]

use std::io::{self, Read};
use std::path::Path;
use std::sync::LazyLock;

use security::Environment;

/// The largest key store, keytab or secret file.
const FILE_MAX: u64 = 16 << 20;

/// The [`Environment`] of the host that the process runs on.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct System;

/// The only [`System`].
pub const SYSTEM: &System = &System;

impl Environment for System {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        if std::fs::File::open(path)?.take(FILE_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_MAX {
            return Err(io::Error::other("the file is larger than 16 MiB"));
        }
        Ok(bytes)
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }

    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let entries = std::fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
        let files = entries.into_iter().filter(|entry| entry.path().is_file());
        Ok(files.filter_map(|entry| entry.file_name().into_string().ok()).collect())
    }

    fn is_host(&self) -> bool {
        true
    }

    fn is_below(&self, path: &Path, directory: &Path) -> bool {
        path.canonicalize()
            .is_ok_and(|path| directory.canonicalize().is_ok_and(|directory| path.starts_with(directory)))
    }

    fn root_certificates(&self) -> Vec<Vec<u8>> {
        static ROOTS: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
            rustls_native_certs::load_native_certs().certs.iter().map(|der| der.to_vec()).collect()
        });
        ROOTS.clone()
    }
}

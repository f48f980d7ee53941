//! Writes valid initial inputs into `corpus/`, for the targets of the enabled features.
//!
//! The seeds of the `services` targets need no feature. Those of `security` need `openssl` and `keytool`.

#[cfg(feature = "kafka")]
mod kafka;
#[cfg(feature = "security")]
mod security;
mod services;

use std::path::{Path, PathBuf};
use std::{fs, io};

fn directory(name: &str) -> io::Result<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(name);
    fs::create_dir_all(&directory).map(|()| directory)
}

fn save(target: &str, name: &str, input: &[u8]) -> io::Result<()> {
    fs::write(directory(target)?.join(name), input)
}

fn main() -> io::Result<()> {
    #[cfg(feature = "kafka")]
    kafka::write()?;
    #[cfg(feature = "security")]
    security::write()?;
    services::write()
}

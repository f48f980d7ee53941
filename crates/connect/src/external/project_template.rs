//! Generates a connector project in Python or Rust.

use std::path::Path;

use super::discovery::MANIFEST;
use crate::error::{Error, Result};

macro_rules! sdk {
    ($name:expr) => {
        include_str!(concat!("../../sdk/", $name))
    };
}

/// Creates a directory with a working connector, its test and the SDK. Returns the connector's class, which follows from the directory's name.
///
/// # Errors
/// A name that gives no class, a directory that exists, or an error of the file system.
pub fn generate(directory: &Path, is_source: bool) -> Result<String> {
    let (connector, test) = match is_source {
        true => (sdk!("python/source/connector.py"), sdk!("python/source/test_connector.py")),
        false => (sdk!("python/sink/connector.py"), sdk!("python/sink/test_connector.py")),
    };
    let files = [
        (MANIFEST, "command=python3 connector.py\n"),
        ("ottla_connect.py", sdk!("python/ottla_connect.py")),
        ("connector.py", connector),
        ("test_connector.py", test),
    ];
    write_project(directory, is_source, &files)
}

/// Like [`generate`], but creates a Cargo project.
///
/// # Errors
/// Those of [`generate`].
pub fn generate_rust(directory: &Path, is_source: bool) -> Result<String> {
    let files = [
        (MANIFEST, "command=target/release/connector\n"),
        ("Cargo.toml", sdk!("rust/Cargo.toml.in")),
        ("src/ottla_connect.rs", sdk!("rust/ottla_connect.rs")),
        ("src/main.rs", if is_source { sdk!("rust/source.rs") } else { sdk!("rust/sink.rs") }),
    ];
    write_project(directory, is_source, &files)
}

/// Creates the project's directory, and writes `files`, each a relative path with its text. Returns the connector's
/// class name, which is made from the directory's name and replaces `ExampleSource` or `ExampleSink` in the texts.
fn write_project(directory: &Path, is_source: bool, files: &[(&str, &str)]) -> Result<String> {
    let name = directory.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if !name.starts_with(|c: char| c.is_ascii_alphabetic())
        || !name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    {
        return Err(Error::config(format!(
            "'{name}' must begin with a letter, and have only letters, digits, - and _"
        )));
    }

    let suffix = if is_source { "Source" } else { "Sink" };
    let words: String = name
        .split(['-', '_'])
        .filter(|word| !word.is_empty())
        .map(|word| word[..1].to_uppercase() + &word[1..])
        .collect();
    let class = match words.strip_suffix(suffix) {
        Some("") => format!("My{suffix}"),
        Some(_) => words,
        None => words + suffix,
    };

    let write = || {
        directory.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        std::fs::create_dir(directory)?;
        files.iter().try_for_each(|(name, text)| {
            directory.join(name).parent().map_or(Ok(()), std::fs::create_dir_all)?;
            std::fs::write(directory.join(name), text.replace(&format!("Example{suffix}"), &class))
        })
    };
    write().map_err(|error| Error::config(format!("cannot create {}: {error}", directory.display())))?;
    Ok(class)
}

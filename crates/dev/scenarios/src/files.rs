//! Loads scenario files, and the broker configs that each needs.

use std::fs;
use std::path::{Path, PathBuf};

use crate::script::Script;

/// A parsed scenario file.
#[derive(Clone, Debug)]
pub struct File {
    /// The file's path.
    pub path: PathBuf,
    /// Its scenarios.
    pub script: Script,
    /// The broker configs that it needs, from the nearest `broker.properties` in its folder or above.
    pub configs: Vec<(String, String)>,
}

/// Reads all scenario files in `roots`, which may be files or folders, sorted by path.
///
/// # Errors
/// A file cannot be read or parsed, or has no `broker.properties`.
pub fn read(roots: &[PathBuf]) -> Result<Vec<File>, String> {
    let mut paths = Vec::new();
    for root in roots {
        find(root, &mut paths)?;
    }
    paths.sort();
    let read = |path: PathBuf| {
        let in_it = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
        let text = fs::read_to_string(&path).map_err(|error| in_it(&error))?;
        let script = Script::parse(&text).map_err(|error| in_it(&error))?;
        let configs = configs(&path)?;
        Ok(File { path, script, configs })
    };
    paths.into_iter().map(read).collect()
}

fn find(path: &Path, found: &mut Vec<PathBuf>) -> Result<(), String> {
    if path.is_dir() {
        let entries = fs::read_dir(path).map_err(|error| format!("{}: {error}", path.display()))?;
        for entry in entries {
            find(&entry.map_err(|error| error.to_string())?.path(), found)?;
        }
    } else if path.extension().is_some_and(|extension| extension == "txt") {
        found.push(path.to_owned());
    }
    Ok(())
}

fn configs(path: &Path) -> Result<Vec<(String, String)>, String> {
    let mut found = path.ancestors().skip(1).map(|folder| folder.join("broker.properties"));
    let path = found
        .find(|path| path.is_file())
        .ok_or_else(|| format!("{}: there is no broker.properties in its folder or above", path.display()))?;
    let text = fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let set = lines.filter_map(|line| line.split_once('='));
    Ok(set.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

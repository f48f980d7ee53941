//! The files with the scenarios, and the broker that each of them needs.

use std::fs;
use std::path::{Path, PathBuf};

use crate::script::Script;

/// A file and what stands in it.
#[derive(Clone, Debug)]
pub struct File {
    /// Where it lies.
    pub path: PathBuf,
    /// Its scenarios.
    pub script: Script,
    /// Lines of `server.properties` that its broker needs: those of `broker.properties` in its folder or the nearest above.
    pub configs: Vec<(String, String)>,
}

/// All files below `roots`, or the roots themselves where they are files, by name.
///
/// # Errors
/// When one cannot be read or is none.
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

//! Kafka's names for this program: `kafka-topics.sh` and the others as symlinks.

use std::io;
use std::path::{Path, PathBuf};

use crate::console::Console;
use crate::{WORKERS, tools};

/// Scripts that the `ottla` binary implements itself.
const SERVER_SCRIPTS: [&str; 2] = ["kafka-server-start", "kafka-server-stop"];

/// Creates `DIR/kafka-topics.sh`, `DIR/kafka-topics` and such links for every other tool, all pointing to this program.
/// Existing links are replaced; any other file of the same name is left alone and is an error. Returns the links.
///
/// # Errors
/// The directory or a link cannot be created.
pub fn install_aliases(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let program = std::env::current_exe()?;
    std::fs::create_dir_all(directory)?;

    let mut made = Vec::new();
    let workers = WORKERS.iter().map(|(name, _)| name);
    let names = tools::all().map(|tool| &tool.name).chain(workers).chain(&SERVER_SCRIPTS);
    for link in names.flat_map(|name| [directory.join(format!("{name}.sh")), directory.join(name)]) {
        match std::fs::symlink_metadata(&link) {
            Ok(found) if found.is_symlink() => std::fs::remove_file(&link)?,
            Ok(_) => {
                let text = format!("{} exists and is not a link", link.display());
                return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
            }
            Err(_) => {}
        }
        std::os::unix::fs::symlink(&program, &link)?;
        made.push(link);
    }
    Ok(made)
}

/// Runs `install-aliases DIR`, and returns the exit code.
pub(crate) fn run(arguments: &[String], console: &mut Console) -> u8 {
    let [directory] = arguments else {
        console.error(format_args!("install-aliases needs a directory: install-aliases DIR"));
        return 1;
    };
    match install_aliases(Path::new(directory)) {
        Ok(links) => {
            for link in links {
                console.line(format_args!("{}", link.display()));
            }
            0
        }
        Err(error) => {
            console.error(format_args!("The aliases cannot be created in {directory}: {error}"));
            1
        }
    }
}

//! Which files connectors and config providers may use: `connector.allowed.paths` and `connector.denied.paths`.
//!
//! The policy belongs to the process, as its files do. A connector calls [`check`] each time before it opens, creates, moves or
//! lists a path.

use std::collections::BTreeSet;
use std::io;
use std::path::{Component, Path, PathBuf};

use base::sync::RwLock;
use net::system::SYSTEM;
use security::Environment;

use crate::config::Properties;
use crate::error::{Error, Result};

static POLICY: RwLock<Policy> = RwLock::new(Policy { allowed: BTreeSet::new(), denied: BTreeSet::new() });

/// Linux follows at most this many symbolic links in a path.
const LINKS_MAX: usize = 40;

/// The allowed and the denied paths. The longest entry that contains a path decides, and an allowed entry wins over
/// the same denied one.
struct Policy {
    /// The allowed paths. If there are none, everything that is not denied is allowed.
    allowed: BTreeSet<PathBuf>,
    denied: BTreeSet<PathBuf>,
}

/// Denies these files and directories from now on. Once anything is denied or allowed, `/proc` and every Kafka log directory
/// are denied too.
pub fn deny(paths: impl IntoIterator<Item = PathBuf>) {
    POLICY.write().denied.extend(paths);
}

/// Applies the settings of a worker.
pub(crate) fn configure(worker: &crate::Config) {
    let paths = |name| worker.list(name).iter().filter(|path| !path.is_empty()).map(PathBuf::from);
    deny(paths("connector.denied.paths"));
    POLICY.write().allowed.extend(paths("connector.allowed.paths"));
}

/// Whether any path is denied.
pub fn is_restricted() -> bool {
    POLICY.read().is_restricted()
}

/// Checks that a connector may use a path, which need not exist.
///
/// # Errors
/// A configuration error that names the path as it was given.
pub fn check(path: impl AsRef<Path>) -> Result<()> {
    let path = path.as_ref();
    let policy = POLICY.read();
    if policy.allows(path) {
        return Ok(());
    }
    let advice = if policy.allowed.is_empty() {
        "it is beside the node's keys or data, or in connector.denied.paths. To allow it, set the worker's connector.allowed.paths=/,PATH"
    } else {
        "to allow it, add it to the worker's connector.allowed.paths"
    };
    Err(Error::config(format!("connectors may not use the path {path:?}: {advice}")))
}

/// Returns the files with private keys or tickets that `ssl.*` and `sasl.*` settings name, under any prefix. A trust store has
/// no secret, and is only ever parsed as certificates.
pub fn key_files(settings: &Properties) -> Vec<PathBuf> {
    const SUFFIXES: [&str; 3] = ["ssl.keystore.location", "ssl.key.location", "sasl.kerberos.keytab"];
    let mut files = Vec::new();
    for (name, value) in settings {
        if SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
            || (name.contains("sasl.") && name.ends_with(".file"))
        {
            files.push(value.clone());
        } else if name.ends_with("sasl.jaas.config")
            && let Ok(module) = security::jaas::parse_module(value)
        {
            files.extend(
                ["keyTab", "ticketCache"]
                    .iter()
                    .filter_map(|option| module.option(option))
                    .map(str::to_owned),
            );
        }
    }

    // Kerberos accepts a scheme before a path.
    let spellings = files.iter().map(|file| file.trim()).flat_map(|file| {
        let plain = file.trim_start_matches("FILE:").trim_start_matches("file:");
        [file].into_iter().chain((plain != file).then_some(plain))
    });
    spellings.filter(|file| !file.is_empty()).map(PathBuf::from).collect()
}

/// Checks the [`key_files`] of a connector's clients and converters.
///
/// # Errors
/// Those of [`check`].
pub fn check_key_files(settings: &Properties) -> Result<()> {
    key_files(settings).iter().try_for_each(check)
}

/// The host as the config providers of connectors see it.
pub(crate) struct Restricted;

impl Environment for Restricted {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        check(path).map_err(|error| io::Error::new(io::ErrorKind::PermissionDenied, error.to_string()))?;
        SYSTEM.read(path)
    }

    fn variable(&self, name: &str) -> Option<String> {
        SYSTEM.variable(name)
    }

    fn is_below(&self, path: &Path, directory: &Path) -> bool {
        SYSTEM.is_below(path, directory)
    }
}

impl Policy {
    fn is_restricted(&self) -> bool {
        !self.allowed.is_empty() || !self.denied.is_empty()
    }

    /// Returns whether a connector may use a path. The entries are resolved at each check, because the renewal of a
    /// key may point a link elsewhere.
    fn allows(&self, path: &Path) -> bool {
        if !self.is_restricted() {
            return true;
        }

        let Some(Resolved { target, links }) = resolve(path) else { return false };
        let entries = |paths: &BTreeSet<PathBuf>| -> Vec<PathBuf> {
            paths.iter().filter_map(|path| Some(resolve(path)?.target)).collect()
        };
        let (allowed, denied) = (entries(&self.allowed), entries(&self.denied));

        let decision = |path: &Path| {
            path.ancestors().find_map(|place| {
                let is_in = |entries: &[PathBuf]| entries.iter().any(|entry| entry == place);
                let is_denied = || {
                    is_in(&denied) || place == Path::new("/proc") || place.join("meta.properties").exists()
                };
                if is_in(&allowed) { Some(true) } else { is_denied().then_some(false) }
            })
        };

        // The links on the way are checked too. A link in a denied directory may lead to a key that is kept elsewhere,
        // and a connector could move or delete that link.
        decision(&target).unwrap_or(self.allowed.is_empty())
            && (allowed.contains(&target) || links.iter().all(|link| decision(link) != Some(false)))
    }
}

struct Resolved {
    /// The path that the links lead to: absolute, and without links or `..`.
    target: PathBuf,
    /// The locations of the symbolic links that were followed.
    links: Vec<PathBuf>,
}

/// Resolves a path as the kernel would once its missing directories are created. Returns `None` for a loop of links, and for a
/// path that leaves a missing directory again, whose creation would be a side effect elsewhere.
fn resolve(path: &Path) -> Option<Resolved> {
    let mut resolved = Resolved { target: PathBuf::new(), links: Vec::new() };
    resolved.follow(&if path.is_absolute() {
        path.to_owned()
    } else {
        std::env::current_dir().ok()?.join(path)
    })?;
    Some(resolved)
}

impl Resolved {
    fn follow(&mut self, path: &Path) -> Option<()> {
        for component in path.components() {
            match component {
                Component::CurDir => {}
                Component::ParentDir if !self.target.is_dir() => return None,
                Component::ParentDir => _ = self.target.pop(),
                Component::RootDir | Component::Prefix(_) => self.target.push(component),
                Component::Normal(name) => {
                    let next = self.target.join(name);
                    match std::fs::read_link(&next) {
                        Ok(_) if self.links.len() == LINKS_MAX => return None,
                        Ok(destination) => {
                            self.links.push(next);
                            self.follow(&destination)?;
                        }
                        Err(_) => self.target = next,
                    }
                }
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_and_dots_do_not_lead_into_a_denied_directory() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        for name in ["keys/public", "keys2", "in/deep", "logs/t-0", "vault"] {
            std::fs::create_dir_all(at(name)).unwrap();
        }
        std::fs::write(at("logs/meta.properties"), "").unwrap();
        let links = [
            ("../keys", "in/keys"),
            ("../keys/new", "in/dangling"),
            ("loop", "in/loop"),
            ("in/deep", "deep"),
            ("../vault/key", "keys/linked"),
        ];
        links.iter().for_each(|(destination, link)| symlink(destination, at(link)).unwrap());
        let policy = |allowed: &[&str]| Policy {
            allowed: allowed.iter().map(|name| at(name)).collect(),
            denied: [at("in/../keys")].into(),
        };
        let denied = "keys keys/a keys/./new/a in/../keys/a in/keys/a in/dangling in/loop deep/../../keys/a keys/linked \
                      keys/new/../../in/a logs/t-0/a /proc/self/environ /proc/self/root/etc";
        for name in denied.split(' ') {
            assert!(!policy(&[]).allows(&at(name)), "{name}");
        }
        for name in ["a", "keys2/a", "in/new/a", "deep/a", "keys/../in/a"] {
            assert!(policy(&[]).allows(&at(name)), "{name}");
        }
        let listed = policy(&["in", "keys/public"]);
        let allowed = ["in/a", "deep/a", "keys/public/a", "a", "in/../a", "in/keys/a", "keys/a"];
        assert_eq!(
            allowed.map(|name| listed.allows(&at(name))),
            [true, true, true, false, false, false, false]
        );
        assert!(!policy(&[""]).allows(&at("keys/a")));
    }

    #[test]
    fn key_files_are_found_under_any_prefix() {
        let settings = [
            (
                "a.sasl.jaas.config",
                "com.sun.security.auth.module.Krb5LoginModule required keyTab=\"FILE:/k\";",
            ),
            ("source.cluster.ssl.keystore.location", " node.pem"),
            ("ssl.key.location", ""),
            ("ssl.truststore.location", "ca.pem"),
        ];
        let files = key_files(&settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
        assert_eq!(files, ["FILE:/k", "/k", "node.pem"].map(PathBuf::from));
    }
}

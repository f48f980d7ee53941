//! MIT's file formats: `krb5.conf`, keytabs and ticket caches.

use std::collections::BTreeMap;

use base::time::WallTime;

use super::{Key, Name, Ticket};
use crate::binary::Cursor;
use crate::{Environment, Result, misconfigured};

const INCLUDE_DEPTH_MAX: usize = 4;

/// The parts of `krb5.conf` that locate a KDC.
#[derive(Default)]
pub(super) struct Realms {
    pub(super) default: String,
    /// The addresses of the KDCs, by realm.
    pub(super) kdcs: BTreeMap<String, Vec<String>>,
    /// The realm of each host or domain.
    domains: BTreeMap<String, String>,
}

impl Realms {
    /// Reads `krb5.conf`. The Java properties for the realm and the KDC take precedence over the file.
    pub(super) fn load(environment: &dyn Environment) -> Result<Self> {
        let mut realms = Self::default();
        let path = environment
            .java_property("java.security.krb5.conf")
            .or_else(|| environment.variable("KRB5_CONFIG"));
        let file = match path {
            Some(path) => environment.load("krb5.conf", &path)?,
            None => environment.read("/etc/krb5.conf").unwrap_or_default(),
        };
        realms.parse(&file, environment, 0)?;

        if let Some((realm, kdc)) = environment
            .java_property("java.security.krb5.realm")
            .zip(environment.java_property("java.security.krb5.kdc"))
        {
            realms.kdcs.insert(realm.clone(), vec![kdc]);
            realms.default = realm;
        }
        Ok(realms)
    }

    /// Adds the settings of one file, and of those that it includes. `depth` counts the includes so far.
    fn parse(&mut self, file: &[u8], environment: &dyn Environment, depth: usize) -> Result<()> {
        let (text, mut section, mut realm) = (base::text::decode_lossy(file), "", "");
        for line in text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])) {
            if line.starts_with('[') {
                section = line;
            }

            // The limit on the depth ends a cycle of files that include each other.
            if let Some(path) = line.strip_prefix("include ").filter(|_| depth < INCLUDE_DEPTH_MAX) {
                self.parse(&environment.load("krb5.conf", path.trim())?, environment, depth + 1)?;
            }
            if let Some(directory) = line.strip_prefix("includedir ").filter(|_| depth < INCLUDE_DEPTH_MAX) {
                for path in included_files(directory.trim(), environment)? {
                    self.parse(&environment.load("krb5.conf", &path)?, environment, depth + 1)?;
                }
            }

            let Some((name, value)) = line.split_once('=') else { continue };
            match (section, name.trim(), value.trim().trim_matches('"')) {
                ("[libdefaults]", "default_realm", value) if self.default.is_empty() => {
                    value.clone_into(&mut self.default);
                }

                // `NAME = {` opens the block of a realm. The brace may also stand on the next line.
                ("[realms]", name, "{" | "") => realm = name,
                ("[realms]", "kdc", address) => self
                    .kdcs
                    .entry(realm.to_owned())
                    .or_default()
                    .push(address.trim_start_matches("tcp/").to_owned()),
                ("[domain_realm]", domain, value) => {
                    drop(self.domains.insert(domain.to_lowercase(), value.to_owned()))
                }

                // No other setting is used.
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the realm of a host, by its name or else by its nearest domain.
    pub(super) fn of_host(&self, host: &str) -> Option<&String> {
        let suffixes = host.match_indices('.').flat_map(|(at, _)| [&host[at..], &host[at + 1..]]);
        [host].into_iter().chain(suffixes).find_map(|domain| self.domains.get(domain))
    }
}

/// Returns the files that an `includedir` line includes. Hidden files and backups are skipped, as in MIT's library. A
/// directory that does not exist is empty.
fn included_files(directory: &str, environment: &dyn Environment) -> Result<Vec<String>> {
    let mut names = match environment.list(directory) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        listed => {
            listed.map_err(|error| misconfigured(format!("krb5.conf: cannot list {directory}: {error}")))?
        }
    };

    names.retain(|name| {
        name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            || name.ends_with(".conf") && !name.starts_with('.')
    });
    names.sort();
    Ok(names.iter().map(|name| format!("{}/{name}", directory.trim_end_matches('/'))).collect())
}

/// Returns the supported keys of a principal, newest first. The result is not empty.
pub(super) fn load_keys(path: &str, principal: &Name, environment: &dyn Environment) -> Result<Vec<Key>> {
    let file = environment.load("keyTab", without_scheme(path))?;
    let entries = parse_keytab(&file).ok_or_else(|| misconfigured(format!("{path} is not a keytab")))?;
    let keys: Vec<_> = entries
        .into_iter()
        .rev()
        .filter(|(name, key)| name == principal && key.is_supported())
        .map(|(_, key)| key)
        .collect();
    if keys.is_empty() {
        return Err(misconfigured(format!("{path} has no AES key for {principal}; see `klist -ke`")));
    }
    Ok(keys)
}

pub(super) fn load_tickets(path: &str, environment: &dyn Environment) -> Result<Vec<Ticket>> {
    let tickets = environment.read(without_scheme(path)).ok().and_then(|file| parse_cache(&file));
    tickets.ok_or_else(|| {
        misconfigured(format!("cannot read the ticket cache {path}; run kinit with KRB5CCNAME=FILE:path"))
    })
}

fn without_scheme(path: &str) -> &str {
    path.trim_start_matches("FILE:").trim_start_matches("file:")
}

/// Parses a keytab of version 5.2 into principals with their keys.
fn parse_keytab(file: &[u8]) -> Option<Vec<(Name, Key)>> {
    let (mut file, mut entries) = (Cursor(file.strip_prefix(&[5, 2])?), Vec::new());
    while let Some(size) = file.u32().map(u32::cast_signed) {
        let mut entry = Cursor(file.take(size.unsigned_abs() as usize)?);
        // A negative size marks a deleted entry.
        if size > 0 {
            let name = read_name(entry.u16()?.into(), || entry.bytes16())?;
            let _type_time_and_version = entry.take(9)?;
            entries.push((name, Key { encryption: entry.u16()?.into(), bytes: entry.bytes16()?.to_vec() }));
        }
    }
    Some(entries)
}

/// Parses a ticket cache of version 5.4.
fn parse_cache(file: &[u8]) -> Option<Vec<Ticket>> {
    let name = |file: &mut Cursor<'_>| read_name(file.u32().and(file.u32())?, || file.bytes32());
    let (mut file, mut tickets) = (Cursor(file.strip_prefix(&[5, 4])?), Vec::new());
    let (_header, _owner) = (file.bytes16()?, name(&mut file)?);

    while !file.0.is_empty() {
        let (client, service) = (name(&mut file)?, name(&mut file)?);
        let key = Key { encryption: file.u16()?.into(), bytes: file.bytes32()?.to_vec() };
        let (_start, end, _renewal_and_flags) = (file.take(8)?, file.u32()?, file.take(9)?);
        for _list in ["addresses", "authorization data"] {
            for _ in 0..file.u32()? {
                file.u16().and(file.bytes32())?;
            }
        }
        let (encoded, _second_ticket) = (file.bytes32()?.to_vec(), file.bytes32()?);
        tickets.push(Ticket { client, service, key, expires: WallTime(i64::from(end) * 1000), encoded });
    }
    Some(tickets)
}

/// Reads a realm and then this many name components, each with `next`.
fn read_name<'a>(components: u32, mut next: impl FnMut() -> Option<&'a [u8]>) -> Option<Name> {
    let mut text = || next().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    Some(Name {
        realm: text().filter(|_| components > 0)?,
        components: (0..components).map(|_| text()).collect::<Option<_>>()?,
    })
}

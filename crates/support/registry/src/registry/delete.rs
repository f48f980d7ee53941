//! Soft and permanent deletion of versions and subjects. A referenced version cannot be deleted.

use super::{Registered, Registry, Version};
use crate::error::{Error, Result};
use crate::topic_records::{Change, DeleteValue, Key, SchemaValue};

impl Registry {
    fn check_deletable(&self, one: &Registered) -> Result<()> {
        self.check_writable(Some(&one.subject))?;
        let users = self.referenced_by(&one.subject, one.version);
        if users.is_empty() {
            return Ok(());
        }
        Err(Error::new(
            42206,
            format!(
                "One or more references exist to the schema {{magic=1,keytype=SCHEMA,subject={},version={}}}.",
                one.subject, one.version
            ),
        ))
    }

    /// A new subject of the same name must not inherit the config and the mode.
    fn delete_settings(&self, subject: &str) -> impl Iterator<Item = Change> {
        let name = || Some(subject.to_owned());
        let config = self.own_config(Some(subject)).map(|_| Key::Config { subject: name(), magic: 0 });
        let mode = self.own_mode(Some(subject)).map(|_| Key::Mode { subject: name(), magic: 0 });
        config.into_iter().chain(mode).map(Change::delete)
    }

    /// Soft-deletes a version, or permanently deletes a soft-deleted one.
    pub(crate) fn delete_version(
        &self,
        subject: &str,
        version: Version,
        permanent: bool,
    ) -> Result<(i32, Vec<Change>)> {
        if let Version::Number(number) = version
            && !permanent
            && self.version(subject, version, true)?.deleted
        {
            return Err(Error::new(
                40406,
                format!(
                    "Subject '{subject}' Version {number} was soft deleted.Set permanent=true to delete permanently"
                ),
            ));
        }
        let one = self.version(subject, version, permanent)?;
        let key = Key::Schema { subject: subject.to_owned(), version: one.version, magic: 1 };
        self.check_deletable(one)?;
        match (permanent, one.deleted) {
            (true, false) => Err(Error::new(
                40407,
                format!(
                    "Subject '{subject}' Version {} was not deleted first before being permanently deleted",
                    one.version
                ),
            )),
            (true, true) => {
                let mut changes = [self.retire_ids([one.id]), vec![Change::delete(key)]].concat();
                if self.versions(subject, true).len() == 1 {
                    changes.extend(self.delete_settings(subject));
                }
                Ok((one.version, changes))
            }
            (false, _) => {
                Ok((one.version, vec![Change::new(key, &SchemaValue { deleted: true, ..one.value() })]))
            }
        }
    }

    /// Soft-deletes a subject, or permanently deletes a soft-deleted one.
    pub(crate) fn delete_subject(&self, subject: &str, permanent: bool) -> Result<(Vec<i32>, Vec<Change>)> {
        let all = self.all(subject, permanent)?;
        all.iter().try_for_each(|one| self.check_deletable(one))?;
        let numbers: Vec<i32> = all.iter().map(|one| one.version).collect();
        if !permanent {
            let last = numbers.last().copied().unwrap_or(0);
            let value = DeleteValue { subject: subject.to_owned(), version: last };
            let key = Key::DeleteSubject { subject: subject.to_owned(), magic: 0 };
            return Ok((numbers, vec![Change::new(key, &value)]));
        }
        if all.iter().any(|one| !one.deleted) {
            return Err(Error::new(
                40405,
                format!("Subject '{subject}' was not deleted first before being permanently deleted"),
            ));
        }
        let key = |version: &i32| Key::Schema { subject: subject.to_owned(), version: *version, magic: 1 };
        let mut changes = self.retire_ids(all.iter().map(|one| one.id));
        changes.extend(numbers.iter().map(|version| Change::delete(key(version))));
        changes.extend(self.delete_settings(subject));
        Ok((numbers, changes))
    }
}

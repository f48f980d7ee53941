//! Soft and permanent deletion of versions and subjects. A referenced version cannot be deleted.

use super::{Registered, Registry, Version};
use crate::error::{Error, Result};
use crate::topic_records::{Change, DeleteValue, Key, SchemaValue};

impl Registry {
    fn check_deletable(&self, registered: &Registered) -> Result<()> {
        self.check_writable(Some(&registered.subject))?;
        let users = self.referenced_by(&registered.subject, registered.version);
        if users.is_empty() {
            return Ok(());
        }
        Err(Error::new(
            42206,
            format!(
                "One or more references exist to the schema {{magic=1,keytype=SCHEMA,subject={},version={}}}.",
                registered.subject, registered.version
            ),
        ))
    }

    /// Returns the records that delete a subject's config and mode, which a new subject of the same name must not
    /// inherit.
    fn delete_settings(&self, subject: &str) -> impl Iterator<Item = Change> {
        let name = || Some(subject.to_owned());
        let config = self.own_config(Some(subject)).map(|_| Key::Config { subject: name(), magic: 0 });
        let mode = self.own_mode(Some(subject)).map(|_| Key::Mode { subject: name(), magic: 0 });
        config.into_iter().chain(mode).map(Change::delete)
    }

    /// Soft-deletes a version, or permanently deletes a soft-deleted one. Returns the version's number and the records
    /// to write.
    pub(crate) fn delete_version(
        &self,
        subject: &str,
        version: Version,
        permanent: bool,
    ) -> Result<(i32, Vec<Change>)> {
        // The last argument of `version` and `versions` includes soft-deleted versions. The error codes are
        // Confluent's.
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

        let registered = self.version(subject, version, permanent)?;
        let key = Key::Schema { subject: subject.to_owned(), version: registered.version, magic: 1 };

        // The subject must be writable, and no other schema may refer to this version.
        self.check_deletable(registered)?;
        match (permanent, registered.deleted) {
            (true, false) => Err(Error::new(
                40407,
                format!(
                    "Subject '{subject}' Version {} was not deleted first before being permanently deleted",
                    registered.version
                ),
            )),
            (true, true) => {
                // The id is retired, so that it is never allocated again. The subject's settings go with its last
                // version.
                let mut changes = [self.retire_ids([registered.id]), vec![Change::delete(key)]].concat();
                if self.versions(subject, true).len() == 1 {
                    changes.extend(self.delete_settings(subject));
                }
                Ok((registered.version, changes))
            }
            (false, _) => Ok((
                registered.version,
                vec![Change::new(key, &SchemaValue { deleted: true, ..registered.value() })],
            )),
        }
    }

    /// Soft-deletes a subject, or permanently deletes a soft-deleted one.
    pub(crate) fn delete_subject(&self, subject: &str, permanent: bool) -> Result<(Vec<i32>, Vec<Change>)> {
        let all = self.all(subject, permanent)?;
        all.iter().try_for_each(|registered| self.check_deletable(registered))?;
        let numbers: Vec<i32> = all.iter().map(|registered| registered.version).collect();

        if !permanent {
            let last = numbers.last().copied().unwrap_or(0);
            let value = DeleteValue { subject: subject.to_owned(), version: last };
            let key = Key::DeleteSubject { subject: subject.to_owned(), magic: 0 };
            return Ok((numbers, vec![Change::new(key, &value)]));
        }

        if all.iter().any(|registered| !registered.deleted) {
            return Err(Error::new(
                40405,
                format!("Subject '{subject}' was not deleted first before being permanently deleted"),
            ));
        }

        let key = |version: &i32| Key::Schema { subject: subject.to_owned(), version: *version, magic: 1 };
        let mut changes = self.retire_ids(all.iter().map(|registered| registered.id));
        changes.extend(numbers.iter().map(|version| Change::delete(key(version))));
        changes.extend(self.delete_settings(subject));
        Ok((numbers, changes))
    }
}

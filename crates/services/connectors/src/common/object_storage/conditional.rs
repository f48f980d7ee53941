//! Writes that replace nothing, and the label that an object carries beside its content.
//!
//! A label is user metadata in a bucket, and an extended attribute in a local directory.

use std::borrow::Cow;
use std::fs::File;
use std::io::ErrorKind;

use bytes::Bytes;
use connect::{Error, Result};
use object_store::{Attribute, GetOptions, PutMode, PutOptions, TagSet};
use rustix::fs::XattrFlags;
use rustix::io::Errno;

use super::{Store, allowed, failed, object_key, write};

/// The user metadata that holds the label. Azure allows no hyphen in its name, and some proxies drop headers with an
/// underscore.
const METADATA: Attribute = Attribute::Metadata(Cow::Borrowed("ottlaorigin"));
const ATTRIBUTE: &str = "user.ottla.origin";
const LABEL_BYTES_MAX: usize = 1024;

/// What a store has under a name.
pub(crate) enum Existing {
    Nothing,
    Labelled(String),
    Unlabelled,
    /// A file in a file system without extended attributes.
    LabelsUnsupported,
    /// The store does not reveal whether the object exists, or what its label is.
    Unreadable,
}

#[derive(Clone, Default)]
pub(crate) struct Upload {
    pub(crate) name: String,
    pub(crate) bytes: Bytes,
    /// The object's tags. Only S3 keeps tags.
    pub(crate) tags: TagSet,
    pub(crate) label: Option<String>,
}

impl Upload {
    pub(crate) fn new(name: impl Into<String>, bytes: impl Into<Bytes>) -> Self {
        Self { name: name.into(), bytes: bytes.into(), ..Self::default() }
    }

    pub(super) fn options(&self, mode: PutMode) -> PutOptions {
        let attributes = self.label.iter().map(|label| (METADATA, label.clone())).collect();
        PutOptions { mode, tags: self.tags.clone(), attributes, ..PutOptions::default() }
    }
}

/// The result of a conditional write.
#[derive(PartialEq, Eq)]
pub(crate) enum Creation {
    Created,
    AlreadyExists,
    /// The store has no conditional writes, and nothing was written.
    Unsupported,
}

impl Store {
    pub(crate) async fn existing(&self, name: &str) -> Result<Existing> {
        match self {
            Self::Folder(folder) => {
                let mut label = [0; LABEL_BYTES_MAX];
                Ok(match rustix::fs::getxattr(allowed(folder, name)?, ATTRIBUTE, &mut label[..]) {
                    Ok(length) => Existing::Labelled(String::from_utf8_lossy(&label[..length]).into_owned()),
                    Err(_) if !folder.join(name).exists() => Existing::Nothing,
                    Err(Errno::NOTSUP) => Existing::LabelsUnsupported,
                    Err(_) => Existing::Unlabelled,
                })
            }
            Self::WriteOnly(_) => Ok(Existing::Unreadable),
            Self::Objects(store) | Self::Azure(store) => {
                let head = GetOptions { head: true, ..GetOptions::default() };
                match store.get_opts(&object_key(name)?, head).await {
                    Ok(object) => Ok(match object.attributes.get(&METADATA) {
                        Some(label) => Existing::Labelled(label.as_ref().to_owned()),
                        None => Existing::Unlabelled,
                    }),
                    Err(object_store::Error::NotFound { .. }) => Ok(Existing::Nothing),
                    Err(object_store::Error::PermissionDenied { .. }) => Ok(Existing::Unreadable),
                    Err(error) if is_unsupported(&error) => Ok(Existing::Unreadable),
                    Err(error) => Err(failed(&format!("store {name}"), &error)),
                }
            }
        }
    }

    /// Stores an object in a bucket on the condition that it is new. Some stores ignore the condition.
    pub(crate) async fn upload_if_absent(&self, upload: &Upload) -> Result<Creation> {
        let (Self::Objects(store) | Self::Azure(store)) = self else { return Ok(Creation::Unsupported) };
        let key = self.key_to_write(&upload.name)?;
        match store.put_opts(&key, upload.bytes.clone().into(), upload.options(PutMode::Create)).await {
            Ok(_) => Ok(Creation::Created),
            Err(object_store::Error::AlreadyExists { .. }) => Ok(Creation::AlreadyExists),
            Err(error) if is_unsupported(&error) => Ok(Creation::Unsupported),
            Err(error) => Err(failed(&format!("store {}", upload.name), &error)),
        }
    }

    /// Stores a small object that several tasks may create at once. Returns `false` if it exists.
    pub(crate) async fn create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        let upload = Upload::new(name, bytes);
        if let Self::Folder(folder) = self {
            let file = allowed(folder, name)?;
            let part = allowed(folder, &format!("{name}.{}.part", uuid::Uuid::new_v4()))?;
            // Unlike a rename, a hard link fails if the file exists.
            let written = write(&file, &part, &upload, |part, file| {
                let linked = std::fs::hard_link(part, file);
                linked.and(std::fs::remove_file(part))
            });
            return match written {
                Ok(()) => Ok(true),
                Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
                Err(error) => Err(Error::fatal(format!("cannot store {name}: {error}"))),
            };
        }

        if self.find(name).await?.is_some() {
            return Ok(false);
        }
        let creation = self.upload_if_absent(&upload).await?;
        if creation == Creation::Unsupported {
            self.upload(&upload).await?;
        }
        Ok(creation != Creation::AlreadyExists)
    }
}

/// Labels a file, if its file system allows that.
pub(super) fn set_label(file: &File, label: &str) -> std::io::Result<()> {
    match rustix::fs::fsetxattr(file, ATTRIBUTE, label.as_bytes(), XattrFlags::empty()) {
        Ok(()) | Err(Errno::NOTSUP | Errno::PERM | Errno::ACCESS) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Whether the store does not support the request. `object_store` has the status of such a response only in its
/// message.
fn is_unsupported(error: &object_store::Error) -> bool {
    let message = error.to_string();
    matches!(error, object_store::Error::NotImplemented { .. })
        || [400, 405, 501].iter().any(|status| message.contains(&format!("status code: {status} ")))
}

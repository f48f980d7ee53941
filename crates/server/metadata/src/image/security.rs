//! Access control entries, client quotas, SCRAM credentials and delegation tokens, kept as the log has them.

use std::sync::Arc;

use base::uuid::Uuid;
use protocol::records::access_control_entry_record::AccessControlEntryRecord;
use protocol::records::delegation_token_record::DelegationTokenRecord;
use protocol::records::user_scram_credential_record::UserScramCredentialRecord;
use security::acl::{Acl, AclIndex};

use super::Image;

/// A quota entity: sorted pairs of entity type (`user`, `client-id`, `ip`) and name. `None` is the default
/// entity.
pub type QuotaEntity = Vec<(Arc<str>, Option<Arc<str>>)>;

pub(crate) fn acl_of(record: &AccessControlEntryRecord) -> Acl {
    Acl::from_codes(
        (record.resource_type, record.resource_name.clone(), record.pattern_type),
        (record.principal.clone(), record.host.clone(), record.operation, record.permission_type),
    )
}

impl Image {
    /// Returns the ACLs, indexed for authorization.
    pub fn acl_index(&self) -> &AclIndex {
        &self.acl_index
    }

    /// Returns the value of one quota of an entity.
    pub fn client_quota(&self, entity: &QuotaEntity, key: &str) -> Option<f64> {
        self.client_quotas.get(entity)?.get(key).copied()
    }

    /// Returns whether the quotas may differ from those of an earlier image.
    pub fn has_other_quotas(&self, before: &Self) -> bool {
        !self.client_quotas.ptr_eq(&before.client_quotas)
    }

    /// Returns a user's credential for one SCRAM mechanism.
    pub fn scram_credential(&self, user: &str, mechanism: i8) -> Option<&UserScramCredentialRecord> {
        self.scram.get(&(user.into(), mechanism)).map(Arc::as_ref)
    }

    /// Returns the delegation token with this id.
    pub fn delegation_token(&self, id: &str) -> Option<&DelegationTokenRecord> {
        self.delegation_tokens.get(id).map(Arc::as_ref)
    }

    /// Returns all access control entries, sorted by id.
    pub fn acls(&self) -> impl Iterator<Item = &AccessControlEntryRecord> {
        self.acls.values().map(Arc::as_ref)
    }

    /// Returns the access control entry with this id.
    pub fn acl(&self, id: Uuid) -> Option<&AccessControlEntryRecord> {
        self.acls.get(&id).map(Arc::as_ref)
    }

    /// Returns all client quotas as entity, quota key and value.
    pub fn client_quotas(&self) -> impl Iterator<Item = (&QuotaEntity, &str, f64)> {
        let quotas = self.client_quotas.iter();
        quotas.flat_map(|(entity, values)| {
            values.iter().map(move |(key, value)| (entity, key.as_ref(), *value))
        })
    }

    /// Returns all SCRAM credentials, sorted by user and mechanism.
    pub fn scram_credentials(&self) -> impl Iterator<Item = &UserScramCredentialRecord> {
        self.scram.values().map(Arc::as_ref)
    }

    /// Returns all delegation tokens, sorted by id.
    pub fn delegation_tokens(&self) -> impl Iterator<Item = &DelegationTokenRecord> {
        self.delegation_tokens.values().map(Arc::as_ref)
    }
}

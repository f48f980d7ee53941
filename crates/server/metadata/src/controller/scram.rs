//! AlterUserScramCredentials (51). A request may change each user once.

use std::collections::BTreeMap;

use base::error_code::ErrorCode;
use base::refusal::{Refusal, code_and_message};
use protocol::messages::alter_user_scram_credentials_request::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use protocol::messages::alter_user_scram_credentials_response::{
    AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
};
use protocol::metadata_record::MetadataRecord;
use protocol::records::remove_user_scram_credential_record::RemoveUserScramCredentialRecord;
use protocol::records::user_scram_credential_record::UserScramCredentialRecord;
use security::sasl::scram::{Credential, Hash, ITERATIONS};

use super::topics::check_record_count;
use crate::image::{Image, METADATA_VERSION};
use crate::record_versions::level;

/// Returns the record that stores a user's SCRAM credential.
pub fn credential_record(user: &str, hash: Hash, credential: Credential) -> MetadataRecord {
    MetadataRecord::UserScramCredential(UserScramCredentialRecord {
        name: user.to_owned(),
        mechanism: hash as i8,
        salt: credential.salt.into(),
        stored_key: credential.stored_key.into(),
        server_key: credential.server_key.into(),
        iterations: credential.iterations,
        ..Default::default()
    })
}

pub(super) fn alter(
    image: &Image,
    request: &AlterUserScramCredentialsRequest,
) -> (Vec<MetadataRecord>, AlterUserScramCredentialsResponse) {
    let deletions = request.deletions.iter().map(|deletion| (&deletion.name, delete(image, deletion)));
    let upsertions = request.upsertions.iter().map(|upsertion| (&upsertion.name, upsert(image, upsertion)));
    let mut by_user: BTreeMap<&String, Result<MetadataRecord, Refusal>> = BTreeMap::new();
    for (user, change) in deletions.chain(upsertions) {
        let change = match by_user.remove(user) {
            Some(earlier) => earlier.and(Err(Refusal::new(
                ErrorCode::DUPLICATE_RESOURCE,
                "A user credential cannot be altered twice in the same request",
            ))),
            None => change,
        };
        by_user.insert(user, change);
    }

    let count = by_user.len();
    let mut records = Vec::new();
    let mut results = Vec::new();
    for (user, change) in by_user {
        let (error_code, error_message) =
            code_and_message(check_record_count(count).and(change).map(|record| records.push(record)));
        results.push(AlterUserScramCredentialsResult { user: user.clone(), error_code, error_message });
    }
    (records, AlterUserScramCredentialsResponse { results, ..Default::default() })
}

fn delete(
    image: &Image,
    ScramCredentialDeletion { name, mechanism }: &ScramCredentialDeletion,
) -> Result<MetadataRecord, Refusal> {
    validate(image, name, *mechanism)?;
    if image.scram_credential(name, *mechanism).is_none() {
        return Err(Refusal::new(
            ErrorCode::RESOURCE_NOT_FOUND,
            "Attempt to delete a user credential that does not exist",
        ));
    }
    Ok(MetadataRecord::RemoveUserScramCredential(RemoveUserScramCredentialRecord {
        name: name.clone(),
        mechanism: *mechanism,
        ..Default::default()
    }))
}

fn upsert(image: &Image, user: &ScramCredentialUpsertion) -> Result<MetadataRecord, Refusal> {
    let hash = validate(image, &user.name, user.mechanism)?;
    if !ITERATIONS.contains(&user.iterations) {
        let message =
            if user.iterations < *ITERATIONS.start() { "Too few iterations" } else { "Too many iterations" };
        return Err(Refusal::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, message));
    }
    Ok(credential_record(
        &user.name,
        hash,
        Credential::new(hash, &user.salted_password, &user.salt, user.iterations),
    ))
}

fn validate(image: &Image, user: &str, mechanism: i8) -> Result<Hash, Refusal> {
    if image.feature(METADATA_VERSION) < level::SCRAM {
        return Err(Refusal::new(
            ErrorCode::UNSUPPORTED_VERSION,
            "The current metadata.version does not support SCRAM",
        ));
    }
    if user.is_empty() {
        return Err(Refusal::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, "Username must not be empty"));
    }
    Hash::from_code(mechanism)
        .ok_or_else(|| Refusal::new(ErrorCode::UNSUPPORTED_SASL_MECHANISM, "Unknown SCRAM mechanism"))
}

//! SCRAM users and delegation tokens.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::messages::alter_user_scram_credentials_request::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use protocol::messages::create_delegation_token_request::{CreatableRenewers, CreateDelegationTokenRequest};
use protocol::messages::describe_delegation_token_request::{
    DescribeDelegationTokenOwner, DescribeDelegationTokenRequest,
};
use protocol::messages::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use protocol::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use protocol::messages::renew_delegation_token_request::RenewDelegationTokenRequest;
use security::Principal;
use security::sasl::scram::{Credential, Hash};

use super::Admin;
use crate::error::{Error, Result};

/// A delegation token. Times are in ms since the epoch.
#[derive(Clone)]
#[non_exhaustive]
pub struct DelegationToken {
    /// The SCRAM user name.
    pub id: String,
    /// The secret; in base64 it is the SCRAM password.
    pub hmac: Bytes,
    /// The principal that clients authenticate as with this token.
    pub owner: Principal,
    /// The principal that created the token.
    pub requester: Principal,
    /// Other principals that may renew the token.
    pub renewers: Vec<Principal>,
    /// When the token was created.
    pub issued: i64,
    /// When the token expires unless it is renewed.
    pub expires: i64,
    /// The time beyond which no renewal can extend the token.
    pub expires_at_latest: i64,
}

impl Admin {
    /// Creates a SCRAM user or changes its password. Only the salted password is sent.
    pub async fn set_scram_password(
        &self,
        user: &str,
        mechanism: Hash,
        password: &str,
        iterations: i32,
    ) -> Result<()> {
        let salt = Credential::random_salt();
        let salted_password = mechanism.salt_password(password, &salt, iterations).into();
        let upsertions = vec![ScramCredentialUpsertion {
            name: user.to_owned(),
            mechanism: mechanism as i8,
            iterations,
            salt: salt.into(),
            salted_password,
        }];
        self.alter_scram(AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await
    }

    /// Deletes a user's credential for one mechanism.
    pub async fn delete_scram_password(&self, user: &str, mechanism: Hash) -> Result<()> {
        let deletions = vec![ScramCredentialDeletion { name: user.to_owned(), mechanism: mechanism as i8 }];
        self.alter_scram(AlterUserScramCredentialsRequest { deletions, ..Default::default() }).await
    }

    async fn alter_scram(&self, request: AlterUserScramCredentialsRequest) -> Result<()> {
        self.request("altering a SCRAM credential", request, |response| {
            response
                .results
                .into_iter()
                .try_for_each(|result| Error::check(result.error_code, result.error_message))
        })
        .await
    }

    /// Returns the iteration counts of all SCRAM users, by mechanism.
    pub async fn describe_scram_users(&self) -> Result<BTreeMap<String, BTreeMap<Hash, i32>>> {
        self.request(
            "describing SCRAM users",
            DescribeUserScramCredentialsRequest { users: None },
            |response| {
                Error::check(response.error_code, response.error_message)?;
                let users = response.results.into_iter().map(|result| {
                    let infos = result.credential_infos.iter();
                    let iterations =
                        infos.filter_map(|info| Some((Hash::from_code(info.mechanism)?, info.iterations)));
                    (result.user, iterations.collect())
                });
                Ok(users.collect())
            },
        )
        .await
    }

    /// Creates a token for `owner`, or for the caller. A lifetime of -1 means the cluster's maximum.
    pub async fn create_delegation_token(
        &self,
        owner: Option<Principal>,
        renewers: &[Principal],
        max_lifetime_ms: i64,
    ) -> Result<DelegationToken> {
        let listed = renewers
            .iter()
            .cloned()
            .map(|renewer| CreatableRenewers { principal_type: renewer.kind, principal_name: renewer.name });
        let mut request = CreateDelegationTokenRequest {
            renewers: listed.collect(),
            max_lifetime_ms,
            ..Default::default()
        };
        if let Some(owner) = owner {
            request.owner_principal_type = Some(owner.kind);
            request.owner_principal_name = Some(owner.name);
        }

        self.request("creating a delegation token", request, |token| {
            Error::check(token.error_code, None).map(|()| DelegationToken {
                id: token.token_id,
                hmac: token.hmac,
                owner: Principal { kind: token.principal_type, name: token.principal_name },
                requester: Principal {
                    kind: token.token_requester_principal_type,
                    name: token.token_requester_principal_name,
                },
                renewers: renewers.to_vec(),
                issued: token.issue_timestamp_ms,
                expires: token.expiry_timestamp_ms,
                expires_at_latest: token.max_timestamp_ms,
            })
        })
        .await
    }

    /// Renews a token and returns its new expiry. A period of -1 means the cluster's default.
    pub async fn renew_delegation_token(&self, hmac: Bytes, renew_period_ms: i64) -> Result<i64> {
        let request = RenewDelegationTokenRequest { hmac, renew_period_ms };
        self.request("renewing a delegation token", request, |response| {
            Error::check(response.error_code, None).map(|()| response.expiry_timestamp_ms)
        })
        .await
    }

    /// Expires a token after a period, or immediately with -1, and returns its new expiry.
    pub async fn expire_delegation_token(&self, hmac: Bytes, expiry_time_period_ms: i64) -> Result<i64> {
        let request = ExpireDelegationTokenRequest { hmac, expiry_time_period_ms };
        self.request("expiring a delegation token", request, |response| {
            Error::check(response.error_code, None).map(|()| response.expiry_timestamp_ms)
        })
        .await
    }

    /// Returns the tokens of these owners, or all that the caller may see if `owners` is empty.
    pub async fn describe_delegation_tokens(&self, owners: &[Principal]) -> Result<Vec<DelegationToken>> {
        let listed = owners.iter().cloned().map(|owner| DescribeDelegationTokenOwner {
            principal_type: owner.kind,
            principal_name: owner.name,
        });
        let request =
            DescribeDelegationTokenRequest { owners: (!owners.is_empty()).then(|| listed.collect()) };

        self.request("describing delegation tokens", request, |response| {
            let tokens = response.tokens.into_iter().map(|token| DelegationToken {
                id: token.token_id,
                hmac: token.hmac,
                owner: Principal { kind: token.principal_type, name: token.principal_name },
                requester: Principal {
                    kind: token.token_requester_principal_type,
                    name: token.token_requester_principal_name,
                },
                renewers: token
                    .renewers
                    .into_iter()
                    .map(|renewer| Principal { kind: renewer.principal_type, name: renewer.principal_name })
                    .collect(),
                issued: token.issue_timestamp,
                expires: token.expiry_timestamp,
                expires_at_latest: token.max_timestamp,
            });
            Error::check(response.error_code, None).map(|()| tokens.collect())
        })
        .await
    }
}

//! Creating, renewing and expiring delegation tokens (38 to 40). A token's secret is derived from its id and
//! never stored.

use base::config::BrokerConfig;
use base::error_code::ErrorCode;
use base::time::{Now, WallTime};
use base::uuid::Uuid;
use machine::TimerChange;
use protocol::messages::create_delegation_token_request::CreateDelegationTokenRequest;
use protocol::messages::create_delegation_token_response::CreateDelegationTokenResponse;
use protocol::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use protocol::messages::expire_delegation_token_response::ExpireDelegationTokenResponse;
use protocol::messages::renew_delegation_token_request::RenewDelegationTokenRequest;
use protocol::messages::renew_delegation_token_response::RenewDelegationTokenResponse;
use protocol::metadata_record::MetadataRecord;
use protocol::records::delegation_token_record::DelegationTokenRecord;
use protocol::records::remove_delegation_token_record::RemoveDelegationTokenRecord;
use security::sasl::token_hmac;
use security::{Principal, secrets_match};

use super::ControllerTimer;
use super::topics::RECORDS_PER_REQUEST_MAX;
use crate::image::{Image, METADATA_VERSION};
use crate::record_versions::level;

/// The first version whose response names the requester.
const REQUESTER_FROM: i16 = 3;

/// The `delegation.token.*` settings.
#[derive(Default)]
pub(super) struct Tokens {
    secret_key: Option<String>,
    lifetime_ms: i64,
    renewal_ms: i64,
    sweep_ms: i64,
}

/// Returns `delegation.token.secret.key` if tokens are enabled.
pub fn secret_key(config: &BrokerConfig) -> Option<&str> {
    config.delegation_token_secret_key.as_ref().map(|key| key.expose()).filter(|key| !key.is_empty())
}

/// Returns the owner that a request names, or else the requester.
pub fn owner(request: &CreateDelegationTokenRequest, requester: &Principal) -> Principal {
    match request.owner_principal_name.clone().filter(|name| !name.is_empty()) {
        Some(name) => Principal { kind: request.owner_principal_type.clone().unwrap_or_default(), name },
        None => requester.clone(),
    }
}

/// Returns whether a principal owns, requested or may renew a token.
pub fn is_held_by(token: &DelegationTokenRecord, principal: &str) -> bool {
    token.renewers.iter().chain([&token.owner, &token.requester]).any(|holder| holder == principal)
}

impl Tokens {
    pub(super) fn new(config: &BrokerConfig) -> Self {
        Self {
            secret_key: secret_key(config).map(str::to_owned),
            lifetime_ms: config.delegation_token_max_lifetime_ms,
            renewal_ms: config.delegation_token_expiry_time_ms,
            sweep_ms: config.delegation_token_expiry_check_interval_ms,
        }
    }

    /// Returns the timer of the next sweep for expired tokens, or `None` if tokens are disabled.
    pub(super) fn next_sweep(&self, now: Now) -> Option<TimerChange<ControllerTimer>> {
        self.secret_key
            .as_ref()
            .map(|_| TimerChange::Arm(ControllerTimer::TokenExpiry, now.mono.plus_ms(self.sweep_ms)))
    }

    /// Handles CreateDelegationToken. `version` is the request's version, and `id` becomes the token id. Returns the
    /// records and the response.
    pub(super) fn create(
        &self,
        image: &Image,
        requester: Principal,
        (request, version): (&CreateDelegationTokenRequest, i16),
        id: Uuid,
        now: WallTime,
    ) -> (Vec<MetadataRecord>, CreateDelegationTokenResponse) {
        let owner = owner(request, &requester);
        let max_timestamp = now.plus_ms(shortened(self.lifetime_ms, request.max_lifetime_ms)).0;
        let token = DelegationTokenRecord {
            owner: owner.to_string(),
            requester: requester.to_string(),
            renewers: request
                .renewers
                .iter()
                .map(|renewer| Principal::user(&renewer.principal_name).to_string())
                .collect(),
            issue_timestamp: now.0,
            max_timestamp,
            expiration_timestamp: max_timestamp.min(now.plus_ms(self.renewal_ms).0),
            token_id: id.to_string(),
            ..Default::default()
        };

        let mut response = CreateDelegationTokenResponse {
            principal_type: owner.kind,
            principal_name: owner.name,
            ..Default::default()
        };
        if version >= REQUESTER_FROM {
            response.token_requester_principal_type = requester.kind;
            response.token_requester_principal_name = requester.name;
        }

        // The errors of the request take precedence over those of `key`, which fails if tokens are disabled or the
        // `metadata.version` is too old.
        response.error_code = match self.key(image) {
            _ if request.renewers.iter().any(|renewer| renewer.principal_type != Principal::USER) => {
                ErrorCode::INVALID_PRINCIPAL_TYPE
            }
            _ if token.owner.len() + token.renewers.iter().map(String::len).sum::<usize>()
                > i16::MAX as usize =>
            {
                ErrorCode::INVALID_REQUEST
            }
            Err(code) => code,
            Ok(key) => {
                let response = CreateDelegationTokenResponse {
                    issue_timestamp_ms: now.0,
                    expiry_timestamp_ms: token.expiration_timestamp,
                    max_timestamp_ms: max_timestamp,
                    token_id: token.token_id.clone(),
                    hmac: token_hmac(key, &token.token_id).into(),
                    ..response
                };
                return (vec![MetadataRecord::DelegationToken(token)], response);
            }
        };
        (Vec::new(), response)
    }

    pub(super) fn renew(
        &self,
        image: &Image,
        requester: &Principal,
        request: &RenewDelegationTokenRequest,
        now: WallTime,
    ) -> (Vec<MetadataRecord>, RenewDelegationTokenResponse) {
        match self.set_period(
            image,
            requester,
            &request.hmac,
            shortened(self.renewal_ms, request.renew_period_ms),
            now,
        ) {
            Ok((record, expiry_timestamp_ms)) => {
                (vec![record], RenewDelegationTokenResponse { expiry_timestamp_ms, ..Default::default() })
            }
            Err(error_code) => {
                (Vec::new(), RenewDelegationTokenResponse { error_code, ..Default::default() })
            }
        }
    }

    pub(super) fn expire(
        &self,
        image: &Image,
        requester: &Principal,
        request: &ExpireDelegationTokenRequest,
        now: WallTime,
    ) -> (Vec<MetadataRecord>, ExpireDelegationTokenResponse) {
        match self.set_period(image, requester, &request.hmac, request.expiry_time_period_ms, now) {
            Ok((record, expiry_timestamp_ms)) => {
                (vec![record], ExpireDelegationTokenResponse { expiry_timestamp_ms, ..Default::default() })
            }
            Err(error_code) => {
                (Vec::new(), ExpireDelegationTokenResponse { error_code, ..Default::default() })
            }
        }
    }

    /// Lets the token with this HMAC expire after `period_ms`, but no later than its maximum lifetime. Returns the
    /// record and the new expiry. A negative period removes the token, even if it has expired.
    fn set_period(
        &self,
        image: &Image,
        requester: &Principal,
        hmac: &[u8],
        period_ms: i64,
        now: WallTime,
    ) -> Result<(MetadataRecord, i64), ErrorCode> {
        let key = self.key(image)?;

        // No HMAC is stored, so each token's HMAC is derived from its id for the comparison.
        let token = image
            .delegation_tokens()
            .find(|token| secrets_match(&token_hmac(key, &token.token_id), hmac))
            .ok_or(ErrorCode::DELEGATION_TOKEN_NOT_FOUND)?;

        if period_ms >= 0 && token.expiration_timestamp < now.0 {
            return Err(ErrorCode::DELEGATION_TOKEN_EXPIRED);
        }
        if !is_held_by(token, &requester.to_string()) {
            return Err(ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH);
        }

        if period_ms < 0 {
            return Ok((removal(token), now.0));
        }
        let expiration_timestamp = token.max_timestamp.min(now.plus_ms(period_ms).0);
        Ok((
            MetadataRecord::DelegationToken(DelegationTokenRecord { expiration_timestamp, ..token.clone() }),
            expiration_timestamp,
        ))
    }

    fn key(&self, image: &Image) -> Result<&str, ErrorCode> {
        let key = self.secret_key.as_deref().ok_or(ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED)?;
        if image.feature(METADATA_VERSION) < level::DELEGATION_TOKENS {
            Err(ErrorCode::UNSUPPORTED_VERSION)
        } else {
            Ok(key)
        }
    }
}

/// Returns the records that remove expired tokens, as many as fit into one batch.
pub(super) fn sweep(image: &Image, now: WallTime) -> Vec<MetadataRecord> {
    image
        .delegation_tokens()
        .filter(|token| token.expiration_timestamp < now.0)
        .take(RECORDS_PER_REQUEST_MAX)
        .map(removal)
        .collect()
}

fn removal(token: &DelegationTokenRecord) -> MetadataRecord {
    MetadataRecord::RemoveDelegationToken(RemoveDelegationTokenRecord {
        token_id: token.token_id.clone(),
        ..Default::default()
    })
}

/// Returns the period that applies. A request can only shorten the configured period.
fn shortened(configured_ms: i64, requested_ms: i64) -> i64 {
    if requested_ms > 0 { configured_ms.min(requested_ms) } else { configured_ms }
}

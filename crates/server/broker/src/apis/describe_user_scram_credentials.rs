//! DescribeUserScramCredentials: the mechanisms and iteration counts of users, never their keys.

use std::collections::BTreeMap;

use base::error_code::ErrorCode;
use metadata::image::Image;
use net::session::Close;
use protocol::messages::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult,
};
use security::sasl::scram::Hash;

use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DescribeUserScramCredentialsRequest = call.decode()?;
    let image = call.broker.image();

    // A request that names no user asks for all of them.
    let mut mentions = BTreeMap::<&str, usize>::new();
    for user in request.users.iter().flatten() {
        *mentions.entry(&user.name).or_default() += 1;
    }
    if mentions.is_empty() {
        mentions.extend(image.scram_credentials().map(|credential| (credential.name.as_str(), 1)));
    }

    let results = mentions.into_iter().map(|(user, mentions)| describe(&image, user, mentions)).collect();
    call.send_response(&DescribeUserScramCredentialsResponse { results, ..Default::default() })
}

fn describe(image: &Image, user: &str, mentions: usize) -> DescribeUserScramCredentialsResult {
    let credentials = Hash::ALL.into_iter().filter_map(|hash| image.scram_credential(user, hash as i8));
    let credential_infos: Vec<_> = credentials
        .map(|credential| CredentialInfo {
            mechanism: credential.mechanism,
            iterations: credential.iterations,
        })
        .collect();

    let result = DescribeUserScramCredentialsResult { user: user.to_owned(), ..Default::default() };
    let (error_code, message) = match mentions {
        2.. => (
            ErrorCode::DUPLICATE_RESOURCE,
            "Cannot describe SCRAM credentials for the same user twice in a single request",
        ),
        _ if credential_infos.is_empty() => {
            (ErrorCode::RESOURCE_NOT_FOUND, "Attempt to describe a user credential that does not exist")
        }
        _ => return DescribeUserScramCredentialsResult { credential_infos, ..result },
    };
    DescribeUserScramCredentialsResult {
        error_code,
        error_message: Some(format!("{message}: {user}")),
        ..result
    }
}

//! `kafka-delegation-tokens`: creates, renews, expires and describes delegation tokens.

use base64::prelude::{BASE64_STANDARD, Engine};
use client::admin::{DelegationToken, Principal};

use super::Tool;
use super::acls::principals;
use crate::bootstrap_check::connect;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, block_on, client_options};
use crate::console::Console;
use crate::failure::{Result, failed, usage};
use crate::flags::{Arguments, Flags, switch, value};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-delegation-tokens",
    about: "Creates, renews, expires and describes delegation tokens.",
    flags: Flags::of(&[
        BOOTSTRAP,
        COMMAND_CONFIG,
        switch("create", "Create a token."),
        switch("renew", "Renew a token."),
        switch("expire", "Expire a token."),
        switch("describe", "List tokens."),
        value("owner-principal", "String: principal", "The owner, if it is not the caller."),
        value("renewer-principal", "String: principal", "Another principal that may renew the token."),
        value("max-life-time-period", "Long: ms", "With --create; -1 means the cluster's maximum."),
        value("renew-time-period", "Long: ms", "With --renew; -1 means the cluster's default."),
        value("expiry-time-period", "Long: ms", "With --expire; -1 means immediately."),
        value("hmac", "String: base64", "The token's secret."),
    ]),
    run,
};

/// Runs the one action that the flags name.
fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let actions: Vec<_> =
        ["create", "renew", "expire", "describe"].into_iter().filter(|flag| arguments.has(flag)).collect();
    let [action] = actions[..] else {
        return usage("Command must include exactly one action: --create, --renew, --expire or --describe");
    };
    arguments.exclude("create", &["hmac", "renew-time-period", "expiry-time-period"])?;
    arguments.exclude(
        "renew",
        &["max-life-time-period", "expiry-time-period", "owner-principal", "renewer-principal"],
    )?;
    arguments.exclude(
        "expire",
        &["max-life-time-period", "renew-time-period", "owner-principal", "renewer-principal"],
    )?;

    let (owners, renewers) =
        (principals(arguments, "owner-principal")?, principals(arguments, "renewer-principal")?);

    // A period of -1 means the broker's default when creating or renewing, and at once when expiring.
    let period = |flag| arguments.parsed(flag).map(|ms| ms.unwrap_or(-1_i64));
    let hmac = || match arguments.get("hmac").map(|text| BASE64_STANDARD.decode(text.trim())) {
        Some(Ok(hmac)) => Ok(hmac.into()),
        _ => failed(format!("--{action} needs the token's --hmac in base64.")),
    };

    let options = client_options(arguments, console)?;
    block_on(async {
        let admin = connect(options, console).await?;
        let expiry = match action {
            "create" => {
                let lifetime = period("max-life-time-period")?;
                console.line(format_args!(
                    "Calling create token operation with renewers :{} , max-life-time-period :{lifetime}",
                    list(&renewers)
                ));
                let token =
                    admin.create_delegation_token(owners.first().cloned(), &renewers, lifetime).await?;
                console.line(format_args!(
                    "Created delegation token with tokenId : {}\n{}",
                    token.id.clone(),
                    table(&[token])
                ));
                return Ok(());
            }
            "describe" => {
                let whose = if owners.is_empty() {
                    "current user.".to_owned()
                } else {
                    format!("owners: {}", list(&owners))
                };
                console.line(format_args!("Calling describe token operation for {whose}"));
                let tokens = admin.describe_delegation_tokens(&owners).await?;
                console.line(format_args!("Total number of tokens : {}{}", tokens.len(), table(&tokens)));
                return Ok(());
            }
            "renew" => admin.renew_delegation_token(hmac()?, period("renew-time-period")?).await?,
            _ => admin.expire_delegation_token(hmac()?, period("expiry-time-period")?).await?,
        };
        console.line(format_args!("Completed {action} operation. New expiry date : {}", date(expiry)));
        Ok(())
    })
}

fn table(tokens: &[DelegationToken]) -> String {
    let header = ["TOKENID", "HMAC", "OWNER", "REQUESTER", "RENEWERS", "ISSUEDATE", "EXPIRYDATE", "MAXDATE"]
        .map(str::to_owned);
    let rows = tokens.iter().map(|token| {
        [
            token.id.clone(),
            BASE64_STANDARD.encode(&token.hmac),
            token.owner.to_string(),
            token.requester.to_string(),
            list(&token.renewers),
            date(token.issued),
            date(token.expires),
            date(token.expires_at_latest),
        ]
    });
    let lines = [header].into_iter().chain(rows).map(|[id, hmac, owner, requester, renewers, issued, expires, latest]| {
        format!("\n{id:<15} {hmac:<30} {owner:<15} {requester:<15} {renewers:<25} {issued:<15} {expires:<15} {latest:<15}")
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn list(principals: &[Principal]) -> String {
    format!("[{}]", principals.iter().map(Principal::to_string).collect::<Vec<_>>().join(", "))
}

fn date(ms: i64) -> String {
    crate::time::format(ms, "yyyy-MM-dd HH:mm").replace(' ', "T")
}

//! `ottla user`.

use std::io::IsTerminal;

use clap::Subcommand;
use operations::{Error, ErrorKind, Result, Session, access};
use serde_json::json;

use crate::output::{DryRun, Output};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List the users that have a SCRAM password
    #[command(alias = "ls")]
    List,
    /// Create a user or change the password, which is read from standard input
    #[command(alias = "create")]
    Set { name: String },
    /// Delete a user's passwords; the ACLs stay
    #[command(alias = "rm")]
    Delete {
        name: String,
        #[command(flatten)]
        dry_run: DryRun,
    },
}

pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    match command {
        Command::List => output.rows(access::users(session).await?, "name mechanisms"),
        Command::Set { name } => {
            access::set_password(
                session,
                &name,
                &password().map_err(|error| Error::invalid(format!("cannot read the password: {error}")))?,
            )
            .await?;
            output.done(json!({"name": name}), &format!("Set the password of {name}."))
        }
        Command::Delete { name, dry_run } => {
            if dry_run.dry_run && !access::users(session).await?.iter().any(|user| user.name == name) {
                return Err(Error::new(ErrorKind::NotFound, format!("User '{name}' does not exist.")));
            }
            if dry_run.stops(output, &json!({"name": name}), "", &format!("Delete the user {name}"))? {
                return Ok(());
            }
            access::delete_user(session, &name).await?;
            output.done(json!({"name": name}), &format!("Deleted {name}."))
        }
    }
}

/// Reads a password from the terminal or from standard input. A password is never an argument, which other users of
/// the machine could see.
pub(crate) fn password() -> std::io::Result<String> {
    if std::io::stdin().is_terminal() {
        eprint!("Password: ");
        return console::Term::stderr().read_secure_line();
    }
    Ok(std::io::stdin()
        .lines()
        .next()
        .transpose()?
        .unwrap_or_default()
        .trim_start_matches('\u{feff}')
        .to_owned())
}

//! `ottla user` and `ottla acl`.

use std::io::IsTerminal;

use clap::{Args, Subcommand};
use operations::{Error, Result, Session, access};
use serde_json::{Value as Json, json};

use crate::output::{Output, table};

#[derive(Subcommand)]
pub(crate) enum UserCommand {
    /// List the users that have a SCRAM password
    #[command(alias = "ls")]
    List,
    /// Create a user or change the password, which is read from standard input
    #[command(alias = "create")]
    Set { name: String },
    /// Delete a user's passwords; the ACLs stay
    #[command(alias = "rm")]
    Delete { name: String },
}

#[derive(Subcommand)]
pub(crate) enum AclCommand {
    /// List the ACLs
    #[command(alias = "ls")]
    List {
        /// Only those of this user or principal
        principal: Option<String>,
    },
    /// Allow or deny operations on resources
    Create(Acls),
    /// Delete exactly the ACLs that `create` adds with the same arguments
    #[command(alias = "rm")]
    Delete(Acls),
}

#[derive(Args)]
pub(crate) struct Acls {
    /// A user's name, or TYPE:NAME
    principal: String,
    /// read, write, create, delete, alter, describe, describe-configs, alter-configs, cluster-action or all, separated by commas
    #[arg(required = true, value_delimiter = ',')]
    operations: Vec<String>,
    #[command(flatten)]
    resources: Resources,
    /// Apply to all names that begin with the given ones
    #[arg(long)]
    prefixed: bool,
    /// Deny instead of allowing
    #[arg(long)]
    deny: bool,
    /// The client's IP address
    #[arg(long, default_value = "*")]
    host: String,
}

#[derive(Args)]
#[group(required = true, multiple = true)]
struct Resources {
    /// A topic, or *
    #[arg(long)]
    topic: Vec<String>,
    /// A group, or *
    #[arg(long)]
    group: Vec<String>,
    /// A transactional id, or *
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster
    #[arg(long)]
    cluster: bool,
}

const COLUMNS: &str = "principal permission operation resource_type name pattern host";

impl Acls {
    fn rows(&self) -> Vec<Json> {
        let (resources, cluster) =
            (&self.resources, Vec::from_iter(self.resources.cluster.then(|| "kafka-cluster".to_owned())));
        let kinds = [
            ("topic", &resources.topic),
            ("group", &resources.group),
            ("transactional_id", &resources.transactional_id),
            ("cluster", &cluster),
        ];
        let mut rows = Vec::new();
        for (kind, name) in
            kinds.into_iter().flat_map(|(kind, names)| names.iter().map(move |name| (kind, name)))
        {
            rows.extend(self.operations.iter().map(|operation| {
                json!({
                    "principal": self.principal, "permission": if self.deny { "deny" } else { "allow" }, "operation": operation, "resource_type": kind,
                    "name": name, "pattern": if self.prefixed && kind != "cluster" { "prefixed" } else { "literal" }, "host": self.host,
                })
            }));
        }
        rows
    }
}

pub(crate) async fn run_user(command: UserCommand, session: &Session, output: &Output) -> Result<()> {
    match command {
        UserCommand::List => output.rows(access::users(session).await?, "name mechanisms"),
        UserCommand::Set { name } => {
            access::set_password(
                session,
                &name,
                &password().map_err(|error| Error::invalid(format!("cannot read the password: {error}")))?,
            )
            .await?;
            output.done(json!({"name": name}), &format!("Set the password of {name}."))
        }
        UserCommand::Delete { name } => {
            output.confirm(&format!("Delete the user {name}?"))?;
            access::delete_user(session, &name).await?;
            output.done(json!({"name": name}), &format!("Deleted {name}."))
        }
    }
}

/// It is never an argument, which other users of the machine could see.
fn password() -> std::io::Result<String> {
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

pub(crate) async fn run_acl(command: AclCommand, session: &Session, output: &Output) -> Result<()> {
    match command {
        AclCommand::List { principal } => {
            let mut rows = access::acls(session).await?;
            rows.retain(|row| {
                principal.as_ref().is_none_or(|name| {
                    row["principal"] == *name || row["principal"] == format!("User:{name}")
                })
            });
            output.rows(rows, COLUMNS)
        }
        AclCommand::Create(acls) => {
            access::create_acls(session, &acls.rows()).await?;
            output.rows(acls.rows(), COLUMNS)
        }
        AclCommand::Delete(acls) => {
            output.confirm(&format!("\n{}Delete these ACLs?", table(&acls.rows().into(), COLUMNS)))?;
            let count = access::delete_acls(session, &acls.rows()).await?;
            output.done(json!({"deleted": count}), &format!("ACLs deleted: {count}."))
        }
    }
}

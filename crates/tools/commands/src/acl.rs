//! `ottla acl`.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use client::admin::acl::{Operation, ResourceType};
use operations::{Result, Session, access};
use serde_json::{Value as Json, json};

use crate::output::{DryRun, Output, table, warn};

#[derive(Subcommand)]
pub(crate) enum Command {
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
    Delete {
        #[command(flatten)]
        acls: Acls,
        #[command(flatten)]
        dry_run: DryRun,
    },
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
    /// Returns an ACL for each combination of a resource and an operation.
    fn rows(&self) -> Vec<Json> {
        let resources = &self.resources;
        let cluster = Vec::from_iter(resources.cluster.then(|| "kafka-cluster".to_owned()));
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

    /// Returns the ACLs whose operation exists for their resource type, and warnings. If that would leave out an
    /// operation or a resource type entirely, its ACLs are kept, with a warning.
    fn meaningful_rows(&self) -> (Vec<Json>, BTreeSet<String>) {
        let (mut rows, meaningless): (Vec<_>, Vec<_>) = self.rows().into_iter().partition(has_meaning);
        let is_used = |row: &Json, field: &str| rows.iter().any(|other| other[field] == row[field]);
        let is_kept = |row: &Json| !is_used(row, "operation") || !is_used(row, "resource_type");
        let kept: Vec<_> = meaningless.into_iter().filter(is_kept).collect();

        let warning = |row: &Json| {
            let [operation, kind] =
                ["operation", "resource_type"].map(|field| row[field].as_str().unwrap_or_default());
            format!(
                "A {} has no operation {operation}, so that ACL has no effect of its own.",
                kind.replace('_', " ")
            )
        };
        let warnings = kept.iter().map(warning).collect();
        rows.extend(kept);
        (rows, warnings)
    }
}

/// Whether an ACL's operation exists for its resource type. A misspelled operation also passes, so that it is refused
/// later and not dropped.
fn has_meaning(row: &Json) -> bool {
    let operation = row["operation"].as_str().map(str::trim).and_then(Operation::parse);
    let kind = row["resource_type"].as_str().and_then(ResourceType::parse);
    operation
        .zip(kind)
        .is_none_or(|(operation, kind)| operation == Operation::All || kind.operations().contains(&operation))
}

/// Lists, creates or deletes ACLs.
pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    match command {
        Command::List { principal } => {
            let mut rows = access::acls(session).await?;
            rows.retain(|row| {
                principal
                    .as_ref()
                    .is_none_or(|name| row.principal == *name || row.principal == format!("User:{name}"))
            });
            output.rows(rows, COLUMNS)
        }
        Command::Create(acls) => {
            // `meaningful_rows` leaves out the combinations whose operation does not exist for their resource type.
            let (rows, warnings) = acls.meaningful_rows();
            warnings.iter().chain(&access::create_acls(session, &rows).await?).for_each(warn);
            output.rows(rows, COLUMNS)
        }
        Command::Delete { acls, dry_run } => {
            // The existing ACLs are looked up only if they will be shown, in a dry run or in the question.
            let rows = if output.is_confirmed() && !dry_run.dry_run {
                json!(acls.rows())
            } else {
                json!(access::existing_acls(session, &acls.rows()).await?)
            };

            // `stops` prints the effect of a dry run and returns true. Otherwise it asks for confirmation.
            if dry_run.stops(output, &rows, &table(&rows, COLUMNS), "Delete these ACLs")? {
                return Ok(());
            }
            let count = access::delete_acls(session, &acls.rows()).await?;
            output.done(json!({"deleted": count}), &format!("ACLs deleted: {count}."))
        }
    }
}

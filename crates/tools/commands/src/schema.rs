//! `ottla schema`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use operations::{Error, ErrorKind, Result, Session, schemas};
use serde_json::{Value as Json, json};

use crate::io_error;
use crate::output::{DryRun, Output, printable};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List the subjects
    #[command(alias = "ls")]
    List,
    /// Print a subject's schema
    Get {
        subject: String,
        /// [default: the latest]
        #[arg(long)]
        version: Option<i32>,
    },
    /// Register a schema as a subject's next version
    Register(Schema),
    /// Check that a schema is compatible with a subject
    Check(Schema),
    /// Set a subject's compatibility level, such as BACKWARD or NONE
    Compatibility { subject: String, level: String },
    /// Soft-delete a subject or one of its versions
    #[command(alias = "rm")]
    Delete {
        subject: String,
        /// [default: all]
        #[arg(long)]
        version: Option<i32>,
        #[command(flatten)]
        dry_run: DryRun,
    },
}

#[derive(Args)]
pub(crate) struct Schema {
    /// TOPIC-value or TOPIC-key, for the records of a topic
    subject: String,
    file: PathBuf,
    /// [default: by extension, .avsc, .proto or .json]
    #[arg(long, value_parser = ["avro", "protobuf", "json"], ignore_case = true)]
    r#type: Option<String>,
    /// A schema that it refers to
    #[arg(long, value_name = "NAME=SUBJECT:VERSION", value_parser = reference)]
    reference: Vec<Json>,
}

fn reference(text: &str) -> Result<Json, &'static str> {
    let parse = || {
        let (name, rest) = text.split_once('=')?;
        let (subject, version) = rest.rsplit_once(':')?;
        Some(json!({"name": name, "subject": subject, "version": version.parse::<i32>().ok()?}))
    };
    parse().ok_or("expected NAME=SUBJECT:VERSION")
}

impl Schema {
    /// Returns the schema's type and text.
    fn read(&self) -> Result<(String, String)> {
        let text = terminal::configuration::read_text(&self.file).map_err(io_error(&self.file))?;
        // Avro schemas are often saved as .json too.
        let is_avro = || {
            serde_json::from_str::<Json>(&text)
                .is_ok_and(|schema| schema["type"] == "record" || schema.is_string())
        };
        let kind = match (
            self.r#type.as_deref(),
            &*self.file.extension().unwrap_or_default().to_string_lossy().to_lowercase(),
        ) {
            (Some(kind), _) => kind,
            (_, "proto") => "protobuf",
            (_, "json") if !is_avro() => "json",
            (_, "avsc" | "json") => "avro",
            _ => {
                return Err(Error::invalid(format!(
                    "The name {} does not tell the type of the schema. Pass --type.",
                    self.file.display()
                )));
            }
        };
        Ok((kind.to_owned(), text))
    }
}

/// Warns if a subject does not exist. The registry accepts checks and settings for any name, even a misspelled one.
async fn warn_if_unknown(session: &Session, subject: &str) {
    if schemas::get(session, subject, None).await.is_err_and(|error| error.kind == ErrorKind::NotFound) {
        crate::output::warn(format!("The subject {subject} has no versions."));
    }
}

/// Runs a subcommand. `dry_run.stops` prints the effect of a dry run and returns true, and otherwise asks for
/// confirmation.
pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    match command {
        Command::List => output.rows(schemas::list(session).await?, "name type version id"),

        // The `true` makes `printable` keep the schema's layout while it escapes other control characters.
        Command::Get { subject, version } => output
            .print(schemas::get(session, &subject, version).await?, |found| {
                format!("{}\n", printable(found["schema"].as_str().unwrap_or_default().trim_end(), true))
            }),
        Command::Register(schema) => {
            let (kind, text) = schema.read()?;
            let registered =
                schemas::register(session, &schema.subject, &kind, &text, &schema.reference.into()).await?;
            output.done(
                registered.clone(),
                &format!("Registered {} with id {}.", schema.subject, registered["id"]),
            )
        }
        Command::Check(schema) => {
            let (kind, text) = schema.read()?;
            schemas::check(session, &schema.subject, &kind, &text, &schema.reference.into()).await?;

            // The registry accepts checks and settings for any subject, even a misspelled one, so an unknown subject
            // gets a warning.
            warn_if_unknown(session, &schema.subject).await;
            output.done(json!({"compatible": true}), "The schema is compatible.")
        }
        Command::Compatibility { subject, level } => {
            schemas::set_compatibility(session, &subject, &level).await?;
            warn_if_unknown(session, &subject).await;
            output.done(json!({"name": subject}), &format!("Set the compatibility of {subject}."))
        }
        Command::Delete { subject, version, dry_run } => {
            let what =
                version.map_or_else(|| subject.clone(), |version| format!("version {version} of {subject}"));

            // The schema is fetched only if it will be shown, because that could need further permissions.
            if dry_run.needs_effect(output) {
                let found = schemas::get(session, &subject, version).await?;
                let versions = crate::output::fields(&found, "name type versions");
                if dry_run.stops(output, &found, &versions, &format!("Delete {what}"))? {
                    return Ok(());
                }
            }
            schemas::delete(session, &subject, version).await?;
            output.done(json!({"name": subject, "version": version}), &format!("Deleted {what}."))
        }
    }
}

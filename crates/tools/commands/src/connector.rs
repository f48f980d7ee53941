//! `ottla connector`.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use operations::{Error, ErrorKind, Result, Service, Session, connectors, status};
use serde_json::{Value as Json, json};

use crate::output::{DryRun, Output, fields, printable, table, warn};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List the connectors
    #[command(alias = "ls")]
    List,
    /// Show a connector's state, tasks and error
    Describe { name: String },
    /// List the connector classes
    Plugins,
    /// Create a connector from a JSON, YAML or properties file
    Create {
        file: PathBuf,
        /// Replace the configuration if the connector exists
        #[arg(long)]
        replace: bool,
    },
    /// Keep the tables of a PostgreSQL, MySQL or MariaDB database in topics and in SQL
    Capture {
        /// Such as postgres://user@localhost/shop. The password comes from PGPASSWORD, MYSQL_PWD or a prompt.
        url: String,
        /// The connector's name and the prefix of its topics [default: the database's name]
        #[arg(long)]
        name: Option<String>,
        /// Another setting of the connector, such as table.include.list=public.orders
        #[arg(short, long, value_name = "NAME=VALUE")]
        config: Vec<String>,
        /// Give an existing capture this address, login and --config. It keeps its other settings and its position.
        #[arg(long)]
        replace: bool,
    },
    /// Have a capture send tables again, and delete the rows that they no longer have
    Snapshot {
        name: String,
        /// Such as public.orders
        #[arg(required = true)]
        tables: Vec<String>,
    },
    /// Have the worker check a file
    Validate { file: PathBuf },
    /// Show the first records that the connector of a file would move
    Preview { file: PathBuf },
    /// Pause a connector
    Pause { name: String },
    /// Stop a connector and its tasks, so that its offsets can be reset
    Stop { name: String },
    /// Show a connector's offsets
    Offsets { name: String },
    /// Remove the offsets of a stopped connector, so that it starts over
    Reset {
        name: String,
        #[command(flatten)]
        dry_run: DryRun,
    },
    /// Resume a connector
    Resume { name: String },
    /// Restart a connector and its tasks
    Restart { name: String },
    /// Give a connector to the user whose ACLs and quotas then apply to it
    SetOwner {
        name: String,
        /// A user name, or a principal such as User:alice
        user: String,
    },
    /// Delete a connector
    #[command(alias = "rm")]
    Delete {
        name: String,
        #[command(flatten)]
        dry_run: DryRun,
    },
}

/// Reads a connector's file. Returns its name, its configuration and its initial state.
fn read(file: &Path) -> Result<(String, Json, Option<String>)> {
    let connector =
        connect::files::read_connector(file).map_err(|error| Error::invalid(error.to_string()))?;
    let mut config = json!(connector.config);
    config["name"] = connector.name.clone().into();
    Ok((connector.name, config, connector.initial_state))
}

/// One line for each warning of each task.
fn warnings(tasks: &[Json]) -> String {
    let mut lines = String::new();
    for task in tasks {
        for warning in task["warnings"].as_array().into_iter().flatten() {
            let message = printable(warning["message"].as_str().unwrap_or_default(), false);
            lines += &format!("Warning of task {} (count {}): {message}\n", task["id"], warning["count"]);
        }
    }
    lines
}

/// Prints what is wrong with these connectors, which their states do not show.
async fn warn_of_findings(session: &Session, connectors: &[connectors::Summary]) {
    // The warnings are only an addition to the states that were just read, so a failure to get them is ignored.
    let findings = status::report_of(session, Service::Connect).await.unwrap_or_default().findings;
    for connector in connectors {
        let problem =
            findings.iter().find(|finding| finding.is_problem() && finding.subject.name == connector.name);
        match (problem, &connector.error) {
            (Some(problem), _) => {
                warn(format!("{} ({})", problem.sentence(), crate::status::details(problem)))
            }
            (None, Some(error)) => {
                warn(format!("connector {}: {}", connector.name, error.lines().next().unwrap_or_default()))
            }
            (None, None) => {}
        }
    }
}

async fn describe(session: &Session, name: &str) -> Result<connectors::Description> {
    let description = connectors::describe(session, name).await?;
    warn_of_findings(session, std::slice::from_ref(&description.summary)).await;
    Ok(description)
}

/// Creates a connector that captures the database at `url`. `settings` are `NAME=VALUE` pairs that win over the
/// planned ones. With `replace`, an existing connector is changed, and keeps its settings apart from the address and
/// the login.
async fn capture(
    url: &str,
    name: Option<&str>,
    settings: &[String],
    replace: bool,
    session: &Session,
    output: &Output,
) -> Result<()> {
    let mut capture = connectors::Capture::plan(url, name, |variable| std::env::var(variable).ok())?;

    // `has_password` is decided before `keep_settings` and the user's settings are merged in. A password is asked for
    // only if the user has given none, the worker complains about one, and a terminal can answer.
    let has_password = capture.config.contains_key("database.password")
        || settings.iter().any(|setting| setting.starts_with("database.password="));
    if replace {
        capture.keep_settings(session).await?;
    }
    let pair = |setting: &String| match setting.split_once('=') {
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
        None => Err(Error::invalid(format!("'{setting}' is not NAME=VALUE."))),
    };
    capture.extend(settings.iter().map(pair).collect::<Result<_>>()?);

    let mut errors = capture.check(session).await?;
    let needs_password = errors.iter().any(|error| error.contains("password"));
    if needs_password && !has_password && std::io::stdin().is_terminal() {
        let password = crate::user::password()
            .map_err(|error| Error::invalid(format!("cannot read the password: {error}")))?;
        capture.config.insert("database.password".to_owned(), password);
        errors = capture.check(session).await?;
    }
    if !errors.is_empty() {
        return Err(Error::invalid(errors.join("\n")));
    }

    let name = &capture.name;
    if replace {
        capture.replace(session).await?;
        return output.done(json!({"name": name}), &format!("Saved connector {name}."));
    }
    let created = capture.create(session).await?;
    if let Some(error) = &created.summary.error {
        return Err(Error::invalid(format!(
            "The connector {name} was created, but has an error: {error}. `ottla status` has the remedy."
        )));
    }

    for task in &created.task_details {
        for warning in task["warnings"].as_array().into_iter().flatten() {
            warn(warning["message"].as_str().unwrap_or_default());
        }
    }
    let prefix = &capture.config["topic.prefix"];
    output.done(
        json!({"name": name}),
        &format!("Created connector {name}. Its topics are {prefix}.SCHEMA.TABLE, and its tables in SQL {prefix}_SCHEMA.TABLE."),
    )
}

async fn reset_offsets(name: &str, dry_run: &DryRun, session: &Session, output: &Output) -> Result<()> {
    let offsets = connectors::offsets(session, name).await?;
    let details = table(&offsets, "partition offset");
    if dry_run.stops(output, &offsets, &details, &format!("Remove these offsets of {name}"))? {
        return Ok(());
    }

    if let Err(error) = connectors::set_offsets(session, name, None).await {
        // If the worker refused because the connector is not stopped, the message names the command that stops it.
        if error.kind != ErrorKind::Invalid
            || connectors::describe(session, name).await?.summary.state == "STOPPED"
        {
            return Err(error);
        }
        let message = format!("{name} must be stopped first. Run `ottla connector stop {name}`.");
        return Err(Error::new(error.kind, message));
    }
    output.done(json!({"name": name}), &format!("Reset the offsets of {name}."))
}

fn description_text(connector: &connectors::Description) -> String {
    let error = connector.summary.error.as_deref();
    let error = error.map(|error| format!("\n{}\n", printable(error, true))).unwrap_or_default();
    format!(
        "{}\n{}{}{error}",
        fields(connector, "name type class state owner topics"),
        table(&connector.task_details, "id state worker_id"),
        warnings(&connector.task_details)
    )
}

/// Runs a subcommand. `dry_run.stops` prints the effect of a dry run and returns true, and otherwise asks for
/// confirmation.
pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    let control = async |name: &str, action, done: &str| {
        connectors::control(session, name, action).await?;
        output.done(json!({"name": name}), &format!("{done} {name}."))
    };

    match command {
        Command::List => {
            let rows = connectors::list(session).await?;
            warn_of_findings(session, &rows).await;
            let warnings = if rows.iter().any(|row| row.warnings > 0) { " warnings" } else { "" };
            output.rows(rows, &format!("name type state running_tasks tasks class owner{warnings}"))
        }
        Command::Describe { name } => output.print(describe(session, &name).await?, description_text),
        Command::Plugins => output.rows(connectors::plugins(session).await?, "class type version"),
        Command::Create { file, replace } => {
            let (name, config, initial_state) = read(&file)?;
            if initial_state.is_some_and(|state| !state.eq_ignore_ascii_case("running")) {
                return Err(Error::invalid(format!(
                    "{} has an initial_state; submit it with `ottla connect FILE`.",
                    file.display()
                )));
            }
            connectors::save(session, &name, &config, replace).await?;
            output.done(json!({"name": name}), &format!("Saved connector {name}."))
        }
        Command::Capture { url, name, config, replace } => {
            capture(&url, name.as_deref(), &config, replace, session, output).await
        }
        Command::Snapshot { name, tables } => {
            connectors::request_snapshot(session, &name, &tables).await?;
            let text = format!(
                "Requested a snapshot of {}. `ottla status` reports if it cannot be taken.",
                tables.join(", ")
            );
            output.done(json!({"name": name, "tables": tables}), &text)
        }
        Command::Validate { file } => {
            // The second field of what `read` returns is the configuration. Only the settings that have an error are
            // shown.
            let mut settings = connectors::validate(session, &read(&file)?.1).await?;
            settings.retain(|setting| !setting["errors"][0].is_null());
            if settings.is_empty() {
                return output.done(settings, "The configuration is valid.");
            }
            output.rows(settings, "name errors")?;
            Err(Error::invalid("The configuration is invalid."))
        }
        Command::Preview { file } => {
            let records = connectors::preview(session, &read(&file)?.1).await?;

            // The `false` makes `printable` escape line breaks too, so that each record is one line.
            crate::output::write(
                records
                    .iter()
                    .map(|record| format!("{}\n", printable(record, false)))
                    .collect::<String>()
                    .as_bytes(),
            )
        }
        Command::Pause { name } => control(&name, "pause", "Paused").await,
        Command::Stop { name } => control(&name, "stop", "Stopped").await,
        Command::Offsets { name } => {
            output.rows(connectors::offsets(session, &name).await?, "partition offset")
        }
        Command::Reset { name, dry_run } => reset_offsets(&name, &dry_run, session, output).await,
        Command::Resume { name } => control(&name, "resume", "Resumed").await,
        Command::Restart { name } => control(&name, "restart", "Restarted").await,
        Command::SetOwner { name, user } => {
            let owner = format!("User:{}", user.strip_prefix("User:").unwrap_or(&user));
            connectors::set_owner(session, &name, &owner).await?;
            output.done(json!({"name": name, "owner": owner}), &format!("{owner} owns {name}."))
        }
        Command::Delete { name, dry_run } => {
            let connector = connectors::describe(session, &name).await?;
            let details = fields(&connector, "name class state topics");
            if dry_run.stops(
                output,
                &json!({"name": name}),
                &details,
                &format!("Delete the connector {name}"),
            )? {
                return Ok(());
            }

            control(&name, "delete", "Deleted").await?;

            // `leftovers` has a sentence for each thing that remains of a deleted capture connector.
            for note in connectors::Capture::leftovers(&connector.config) {
                warn(note);
            }
            Ok(())
        }
    }
}

//! `ottla queue`.

use clap::Subcommand;
use operations::{Error, Result, Session, dead_letter_redrive};

use crate::output::{Output, table};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Send a share group's new dead letters back to the topics they came from
    Redrive {
        /// The share group
        group: String,
        /// The dead-letter topic [default: the group's errors.deadletterqueue.topic.name]
        #[arg(long, value_name = "TOPIC")]
        from: Option<String>,
        /// Only show what would be sent
        #[arg(long)]
        dry_run: bool,
    },
}

/// Redrives the dead letters of a share group, and fails if some cannot be redriven.
pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    let Command::Redrive { group, from, dry_run } = command;
    let topic = match from {
        Some(topic) => topic,
        None => dead_letter_redrive::dead_letter_topic(session, &group).await?,
    };
    if !dry_run {
        output.confirm(&format!("Redrive the dead letters of {group} from {topic}? Every group that reads their topics receives them again."))?;
    }

    let result = dead_letter_redrive::redrive(session, &group, &topic, dry_run).await?;
    let failed = result.failed.len();
    output.print(result, |result| {
        let mut text = format!(
            "Dead letters {}: {}.\n",
            if dry_run { "to redrive" } else { "redriven" },
            result.records
        );
        if !result.topics.is_empty() {
            text += &format!("\n{}", table(&result.topics, "topic records"));
        }
        if !result.failed.is_empty() {
            text += &format!("\n{}", table(&result.failed, "partition offset reason"));
        }
        text
    })?;

    match failed {
        0 => Ok(()),
        count => Err(Error::invalid(format!("Dead letters in {topic} that cannot be redriven: {count}."))),
    }
}

//! `ottla connect preview FILE`: the first records that a connector would move, a line of JSON each; nothing is moved.

use std::path::Path;
use std::time::Duration;

use connect::files::read_connector;
use connect::preview::{PreviewOptions, preview};
use connect::{Plugin, Providers};
use terminal::configuration::block_on;
use terminal::console::Console;
use terminal::failure::{Failure, Result, usage};

/// Parses the arguments, and prints the first records of the connector in the file.
pub(super) fn run(arguments: &[String], plugins: &'static [Plugin], console: &mut Console) -> Result<()> {
    let mut options = PreviewOptions {
        records: 10,
        patience: Duration::from_secs(10),
        bootstrap_servers: "127.0.0.1:9092".to_owned(),
    };
    let mut file = None;
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        let mut value = || rest.next().ok_or_else(|| Failure::Usage(format!("{argument} needs a value.")));
        match argument.as_str() {
            "--records" => {
                let text = value()?;
                options.records = text
                    .parse()
                    .map_err(|_| Failure::Usage(format!("{text} is not a number of records.")))?;
            }
            "--bootstrap-server" => options.bootstrap_servers = value()?.clone(),
            _ if file.is_none() && !argument.starts_with('-') => file = Some(argument),
            _ => return usage(format!("Unexpected argument {argument}.")),
        }
    }

    let Some(file) = file else { return usage("Which file?") };
    let connector = read_connector(Path::new(file))?;
    let shown =
        block_on(async { Ok(preview(plugins, &Providers::all(), &connector.config, &options).await?) })?;
    if shown.is_empty() {
        console.error(format_args!("No records arrived within {} s.", options.patience.as_secs()));
    }
    for record in shown {
        console.line(format_args!("{record}"));
    }
    Ok(())
}

//! `ottla connect validate FILE …`: validates configurations as a worker would, without starting one. It also
//! reports unknown keys, with the most similar known name.

use std::path::Path;

use connect::files::read_connector;
use connect::herder::judge;
use connect::{Plugin, Providers, Validation};
use terminal::configuration::block_on;
use terminal::console::Console;
use terminal::failure::{Failure, Result, usage};

pub(super) fn run(files: &[String], plugins: &'static [Plugin], console: &mut Console) -> Result<()> {
    if files.is_empty() {
        return usage("Which file?");
    }

    let mut has_findings = false;
    for file in files {
        let findings = match read_connector(Path::new(file)) {
            Err(error) => vec![error.to_string()],
            Ok(connector) => {
                let providers = Providers::all();
                let judged = judge(plugins, &providers, &connector.config);
                match block_on(async { Ok(judged.await) })? {
                    Ok(validation) => findings(&validation),
                    Err(refusal) => vec![refusal.to_string()],
                }
            }
        };

        if findings.is_empty() {
            console.line(format_args!("{file}: valid"));
        }
        for finding in findings {
            has_findings = true;
            console.line(format_args!("{file}: {finding}"));
        }
    }
    if has_findings { Err(Failure::Said) } else { Ok(()) }
}

fn findings(validation: &Validation) -> Vec<String> {
    let errors = validation.configs.iter().flat_map(|info| info.errors.iter().cloned());
    let unknown = validation.unknown().into_iter().map(|(name, nearest)| match nearest {
        Some(nearest) => format!("unknown setting {name}; did you mean {nearest}?"),
        None => format!("unknown setting {name}"),
    });
    errors.chain(unknown).collect()
}

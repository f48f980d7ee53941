//! `kafka-console-share-consumer`: prints the records of a topic as a member of a share group.
//!
//! A record is acknowledged only after it has been written to standard output.

use std::time::Duration;

use client::share::{AcknowledgeType, AcknowledgementMode};
use client::{Secured, ShareConsumer, ShareConsumerOptions};

use super::Tool;
use super::console_consumer_common::{self as common, Printer};
use super::exceptions::java_exception;
use crate::bootstrap_check::reach;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, apply, block_on, shutdown_signal};
use crate::console::Console;
use crate::failure::{Result, usage};
use crate::flags::{Arguments, Flags, deprecated, switch, value};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-console-share-consumer",
    about: "Consumes records from a topic in a share group and prints them to standard output.",
    flags: Flags::of(&[
        BOOTSTRAP,
        common::TOPIC,
        value("group", "String: group", "The share group id. (default: console-share-consumer)"),
        common::MAX_MESSAGES,
        common::TIMEOUT,
        switch("reject", "Reject the records instead of accepting them."),
        switch("release", "Release the records instead of accepting them."),
        switch("reject-message-on-error", "Reject a record that cannot be printed and continue."),
        COMMAND_CONFIG,
        common::COMMAND_PROPERTY,
        deprecated(value("consumer-config", "String: file", "A properties file."), "command-config"),
        common::CONSUMER_PROPERTY,
        common::FORMATTER,
        common::FORMATTER_PROPERTY,
        common::FORMATTER_CONFIG,
        common::PROPERTY,
        common::KEY_DESERIALIZER,
        common::VALUE_DESERIALIZER,
        common::SYSTEST_EVENTS,
    ]),
    run,
};

/// The logger of Kafka's tool.
const LOGGER: &str = "org.apache.kafka.tools.consumer.ConsoleShareConsumer";

/// The default group id and client id.
const NAME: &str = "console-share-consumer";

/// Joins the share group, and prints records until the limit, the timeout or a signal ends it.
fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let Some(topic) = arguments.get("topic") else { return usage("--topic is a required argument") };
    if arguments.has("reject") && arguments.has("release") {
        return usage("At most one of --reject and --release may be specified.");
    }
    common::check_deprecated(arguments, "consumer-config")?;

    let (configs, group) = common::configs(arguments, "consumer-config")?;
    let mut options =
        Secured::from(ShareConsumerOptions::new("", group.as_deref().unwrap_or(NAME)).client_id(NAME));
    apply(&configs, console, |name, value| options.set(name, value))?;

    // The mode is set after the user's configs and so overrides them, because a record may be acknowledged only after
    // it was printed.
    options.acknowledgement_mode = AcknowledgementMode::Explicit;
    let mut printer = Printer::new(LOGGER, arguments, console)?;

    let done = block_on(async {
        // `reach` fails within seconds if all bootstrap servers refuse connections, where the client would keep
        // retrying.
        let connected = printer.connect(options.client.api_timeout, console, async |console| {
            reach(&mut options.client, console).await?;
            Ok(options.build().await?)
        });

        // `None` means that connecting has timed out, which has been reported and is no failure.
        let Some(mut consumer) = connected.await? else { return Ok(()) };
        consumer.subscribe([topic])?;

        let done = tokio::select! {
            done = print(&mut consumer, &mut printer, arguments, console) => done,
            () = shutdown_signal() => Ok(()),
        };

        if let Err(error) = consumer.close().await {
            console.log(
                "WARN",
                LOGGER,
                format_args!("The last records may be delivered again: {}", java_exception(&error)),
            );
        }
        printer.finish(done, console)
    });
    if arguments.has("enable-systest-events") {
        console.line(format_args!("shutdown_complete"));
    }
    done
}

/// Prints the polled records, and acknowledges each as the flags say. A failed or empty poll ends the loop without an
/// error.
async fn print(
    consumer: &mut ShareConsumer,
    printer: &mut Printer,
    arguments: &Arguments,
    console: &mut Console,
) -> Result<()> {
    let outcome = match (arguments.has("reject"), arguments.has("release")) {
        (true, _) => AcknowledgeType::Reject,
        (_, true) => AcknowledgeType::Release,
        _ => AcknowledgeType::Accept,
    };
    let on_error = arguments.has("reject-message-on-error").then_some("rejecting");

    while printer.wants_more() {
        let polled = consumer.poll(printer.timeout.unwrap_or(Duration::MAX)).await;
        let Some(records) = printer.polled(polled, console) else { break };

        let mut outcomes = Vec::new();
        let mut done = Ok(());
        for record in &records {
            if !printer.wants_more() || done.is_err() {
                break;
            }

            // `print` returns false for a record that cannot be formatted, if `on_error` is set. Without it, that is
            // an error.
            match printer.print((record, Some(record.delivery_count)), on_error, console) {
                Ok(true) => outcomes.push(outcome),
                Ok(false) => outcomes.push(AcknowledgeType::Reject),
                Err(error) => done = Err(error),
            }
        }

        // Records are acknowledged only after the flush, so that a closed output loses none.
        if !printer.flush(console) {
            return done;
        }
        records
            .iter()
            .zip(outcomes)
            .try_for_each(|(record, outcome)| consumer.acknowledge(record, outcome))?;
        done?;
    }
    Ok(())
}

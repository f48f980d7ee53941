//! A worker process. It prints `done JOB` before it acknowledges a job, and `accepted JOB` after the leader has confirmed that.

use std::time::Duration;

use client::ShareConsumer;
use client::share::{AcknowledgeType, AcknowledgementMode, AcquireMode};
use terminal::failure::{Result, failed};
use terminal::runtime::block_on;

use super::ledger::{Job, Kind};
use super::{GROUP, TOPIC};
use crate::member::write_to_driver;

/// How long a job takes.
const WORK: Duration = Duration::from_millis(10);

/// `demo member jobs SERVER`: works until it is killed or its standard input ends.
pub(crate) fn run(arguments: &[String]) -> Result<()> {
    let [server] = arguments else { return failed("members can be started only by their demo") };
    std::thread::spawn(|| {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(0);
    });
    block_on(work(server))
}

/// Takes jobs until the process is killed. An invalid job is rejected, a failing one is released each time, and a
/// flaky one only at its first delivery.
async fn work(server: &str) -> Result<()> {
    let mut consumer = ShareConsumer::builder(server, GROUP)
        .acknowledgement_mode(AcknowledgementMode::Explicit)
        .acquire_mode(AcquireMode::RecordLimit)
        .max_poll_records(5)
        .client_id("worker")
        .build()
        .await?;
    consumer.subscribe([TOPIC])?;

    loop {
        let mut accepted = String::new();
        for record in consumer.poll(Duration::MAX).await? {
            tokio::time::sleep(WORK).await;
            let outcome = match record.value.as_deref().and_then(Job::parse) {
                None | Some(Job { kind: Kind::Invalid, .. }) => AcknowledgeType::Reject,
                Some(Job { kind: Kind::Failing, .. }) => AcknowledgeType::Release,
                Some(Job { kind: Kind::Flaky, .. }) if record.delivery_count == 1 => AcknowledgeType::Release,
                Some(job) => {
                    write_to_driver(&format!("done {job}\n"));
                    accepted += &format!("accepted {job}\n");
                    AcknowledgeType::Accept
                }
            };
            consumer.acknowledge(&record, outcome)?;
        }

        // If a commit fails, the jobs are not reported as accepted, because the leader may deliver them again.
        if consumer.commit().await.values().all(client::error::Result::is_ok) {
            write_to_driver(&accepted);
        }
    }
}

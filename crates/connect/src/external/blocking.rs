//! A plugin's process with blocking calls, for transforms and converters. These calls block their task's runtime, so a
//! separate thread drives the process.

use std::sync::{Arc, mpsc};

use serde::Deserialize;
use serde_json::json;

use super::process::{CALL_TIMEOUT, Command, Process};
use crate::config::Properties;
use crate::error::{Error, Result};

type Request = (&'static str, Vec<u8>);

/// A handle on the thread that drives a plugin's process. Dropping the handle stops the process.
pub(super) struct Blocking {
    class: String,
    requests: mpsc::Sender<Request>,
    results: mpsc::Receiver<Result<String>>,
}

#[derive(Deserialize)]
struct Rejection {
    rejected: Option<String>,
}

impl Blocking {
    /// Starts the process, and waits for the result of its first call.
    pub(super) fn start(
        command: Arc<Command>,
        call: &'static str,
        class: &str,
        config: &Properties,
    ) -> Result<Self> {
        let (requests, incoming) = mpsc::channel();
        let (outgoing, results) = mpsc::channel();
        let name = class.to_owned();
        let run = move || {
            service_runtime::panics::unwind_on_this_thread();
            if let Err(error) = serve(&command, &name, incoming, &outgoing) {
                let _ = outgoing.send(Err(error));
            }
        };
        std::thread::Builder::new()
            .name("plugin-calls".to_owned())
            .spawn(run)
            .map_err(|error| Error::fatal(error.to_string()))?;

        let process = Self { class: class.to_owned(), requests, results };
        process.exchange(
            call,
            json!({"call": call, "class": class, "config": config}).to_string().into_bytes(),
        )?;
        Ok(process)
    }

    fn exchange(&self, call: &'static str, request: Vec<u8>) -> Result<String> {
        let _ = self.requests.send((call, request));
        self.results.recv().unwrap_or_else(|_| Err(Error::fatal("the plugin's process has ended")))
    }

    /// Makes a call about one record, and passes the text of its result to `read`. Only a rejection is a data error.
    pub(super) fn call<T>(
        &self,
        call: &'static str,
        request: Vec<u8>,
        read: impl FnOnce(&str) -> serde_json::Result<Result<T>>,
    ) -> Result<T> {
        let failed = |error: &dyn std::fmt::Display| Error::fatal(format!("{}: {error}", self.class));
        let result = self.exchange(call, request).map_err(|error| failed(&error))?;
        match serde_json::from_str::<Rejection>(&result).map_err(|error| failed(&error))?.rejected {
            Some(message) => Err(Error::data(format!("{}: {message}", self.class))),
            None => read(&result).map_err(|error| failed(&error))?,
        }
    }
}

/// Starts the process, and passes requests to it until the handle is dropped.
fn serve(
    command: &Command,
    name: &str,
    requests: mpsc::Receiver<Request>,
    results: &mpsc::Sender<Result<String>>,
) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Error::fatal(error.to_string()))?;
    let mut process = runtime.block_on(Process::start(command, name, CALL_TIMEOUT))?;
    for (call, request) in requests {
        let _ =
            results.send(runtime.block_on(process.call_with(call, &request, |result| Ok(result.to_owned()))));
    }
    runtime.block_on(process.stop());
    Ok(())
}

//! What the program around a demo provides: a cluster, and a console to watch it in.

use std::any::Any;
use std::cell::Cell;
use std::rc::Rc;

use terminal::console::Console;
use terminal::failure::{Result, failed};
use terminal::runtime::shutdown_signal;

use crate::StartCluster;

/// Starts a web console for these bootstrap servers and this URL of Kafka Connect. The console runs until the result
/// is dropped.
pub type StartConsole = fn(&str, Option<&str>) -> std::result::Result<Box<dyn Any>, String>;

#[derive(Clone, Debug)]
pub(crate) struct Host {
    pub(crate) start_cluster: StartCluster,
    /// Present with `--keep`.
    pub(crate) start_console: Option<StartConsole>,
    /// Whether the demo has finished and waits for Ctrl-C, because of `--keep`.
    pub(crate) is_holding: Rc<Cell<bool>>,
}

/// The console of a demo that runs with `--keep`.
#[derive(Default)]
pub(crate) struct Watch {
    console: Option<Box<dyn Any>>,
    is_holding: Rc<Cell<bool>>,
}

impl Host {
    pub(crate) fn watch(&self, servers: &str, connect_url: Option<&str>) -> Result<Watch> {
        let console =
            self.start_console.map(|start| start(servers, connect_url).or_else(failed)).transpose()?;
        Ok(Watch { console, is_holding: self.is_holding.clone() })
    }
}

impl Watch {
    /// With `--keep`, waits for Ctrl-C.
    pub(crate) async fn hold(self, console: &mut Console) {
        if self.console.is_some() {
            console.line(format_args!("The demo keeps running for the console. Ctrl-C ends it."));
            console.flush();
            self.is_holding.set(true);
            shutdown_signal().await;
        }
    }
}

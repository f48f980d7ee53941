//! Runs the continuous balancer of a broker on a thread of its own.

use std::thread::JoinHandle;

use base::ids::NodeId;
use client::Secured;
use operations::balance::Balancer;
use tokio::sync::oneshot;

/// A running balancer. Dropping it stops it; reassignments in flight continue.
pub struct Running {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// Starts the balancer of the broker `own`.
pub fn start(balancer: Balancer, client: Secured, own: NodeId) -> std::io::Result<Running> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (stop, stopped) = oneshot::channel();
    let thread = std::thread::Builder::new().name("balancer".to_owned()).spawn(move || {
        service::panics::unwind_on_this_thread();
        runtime.block_on(async {
            tokio::select! {
                _ = stopped => {}
                () = run(balancer, client, own) => {}
            }
        });
    })?;
    Ok(Running { stop: Some(stop), thread: Some(thread) })
}

async fn run(mut balancer: Balancer, client: Secured, own: NodeId) {
    loop {
        tokio::time::sleep(balancer.interval()).await;
        let round = async {
            balancer
                .round(&client.clone().admin().await?, own, |text| tracing::info!("balancer: {text}"))
                .await
        };
        if let Err(error) = round.await {
            tracing::warn!("balancer: {error}");
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop.take();
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

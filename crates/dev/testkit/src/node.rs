//! A one-node cluster in a child process.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::ports::claim_port;

/// The node is killed and its ports are released when this is dropped.
#[derive(Debug)]
pub struct SingleNode {
    address: String,
    child: Child,
    _claims: [std::net::UdpSocket; 2],
}

impl SingleNode {
    /// Starts `program` with its data and the file `log` in `folder`. `properties` are further lines of its configuration.
    ///
    /// # Panics
    /// If it does not listen within 30 s.
    pub fn start(program: &Path, folder: &Path, properties: &str) -> Self {
        let ((port, first), (controller, second)) = (claim_port(), claim_port());
        let file = folder.join("server.properties");
        let text = format!(
            "node.id=1\nprocess.roles=broker,controller\n\
             listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@127.0.0.1:{controller}\n\
             log.dirs={}\noffsets.topic.replication.factor=1\noffsets.topic.num.partitions=3\n\
             transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
             transaction.state.log.num.partitions=3\ngroup.initial.rebalance.delay.ms=0\n\
             group.min.session.timeout.ms=2000\nottla.http.address=127.0.0.1:0\n{properties}\n",
            folder.join("data").display()
        );
        std::fs::write(&file, text).expect("a writable folder");
        let log = std::fs::File::create(folder.join("log")).expect("a writable folder");
        let child = Command::new(program)
            .arg("server")
            .arg(&file)
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("the binary starts");
        let node = Self { address: format!("127.0.0.1:{port}"), child, _claims: [first, second] };
        let log = || std::fs::read_to_string(folder.join("log"));
        let connect = || std::net::TcpStream::connect(&node.address).map_err(|_| log());
        crate::eventually("the node listens", Duration::from_secs(30), connect, Result::is_ok).unwrap();
        node
    }

    /// Returns the node's `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }
}

impl Drop for SingleNode {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

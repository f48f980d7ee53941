//! Requests to Kerberos KDCs, over TCP.

use std::io;
use std::time::Duration;

use security::kerberos::Kdc;
use security::{Environment, Error, Result};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::system::System;

const RESPONSE_MAX: usize = 1 << 20;
const KDC_TIMEOUT: Duration = Duration::from_secs(3);

impl Kdc for System {
    async fn exchange(&self, addresses: &[String], request: Vec<u8>) -> Result<Vec<u8>> {
        let mut failures = Vec::new();
        for address in addresses {
            let attempt = tokio::time::timeout(KDC_TIMEOUT, call_kdc(address, &request)).await;
            match attempt.map_err(io::Error::from).flatten() {
                Ok(response) => return Ok(response),
                Err(error) => failures.push(format!("{address}: {error}")),
            }
        }
        Err(Error::Unavailable(format!("no KDC responds over TCP ({})", failures.join("; "))))
    }

    fn default_cache(&self) -> String {
        self.variable("KRB5CCNAME")
            .unwrap_or_else(|| format!("/tmp/krb5cc_{}", rustix::process::getuid().as_raw()))
    }
}

/// Sends one length-prefixed request to a KDC and reads its response. The default port is 88.
async fn call_kdc(address: &str, request: &[u8]) -> io::Result<Vec<u8>> {
    let port = if address.contains(':') && !address.ends_with(']') { "" } else { ":88" };
    let mut stream = TcpStream::connect(format!("{address}{port}")).await?;
    stream.write_all(&[&(request.len() as u32).to_be_bytes(), request].concat()).await?;

    let mut response = vec![0; RESPONSE_MAX.min(stream.read_u32().await? as usize)];
    stream.read_exact(&mut response).await?;
    Ok(response)
}

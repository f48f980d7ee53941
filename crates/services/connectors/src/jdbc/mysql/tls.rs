//! TLS by the URL parameters of MySQL's and MariaDB's drivers.
//!
//! `mysql_async` takes no rustls configuration, reads no Java key stores, and in 0.37 cannot verify a CA without also
//! checking the host name, which MySQL's generated certificates lack. So where certificates matter, the driver
//! connects to a private Unix socket, and a relay adds TLS.

use std::io;
use std::sync::Arc;

use connect::{Error, Properties, Result};
use mysql_async::{Conn, DriverError, IoError, OptsBuilder, SslOpts};
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixListener, UnixStream};

use crate::common::jdbc_url::Address;
use crate::common::tls;

/// Kafka's name of each setting, and the drivers' names.
const STORES: [(&str, &[&str]); 5] = [
    ("ssl.truststore.location", &["trustcertificatekeystoreurl", "truststore", "serversslcert"]),
    ("ssl.truststore.password", &["trustcertificatekeystorepassword", "truststorepassword"]),
    ("ssl.keystore.location", &["clientcertificatekeystoreurl", "keystore"]),
    ("ssl.keystore.password", &["clientcertificatekeystorepassword", "keystorepassword"]),
    ("ssl.key.password", &["keypassword"]),
];

pub(crate) fn is_store_parameter(name: &str) -> bool {
    STORES.iter().any(|(_, names)| names.contains(&name))
}

/// The bytes of a packet's header: three for the length, and one for the sequence number.
const HEADER: usize = 4;
/// The length of the request for TLS, which is the start of the handshake response with the capability CLIENT_SSL.
const TLS_REQUEST: usize = 32;
const CLIENT_SSL: u16 = 0x800;

pub(super) enum Encryption {
    Disabled,
    /// Any server certificate is accepted, and the client has none.
    Anonymous {
        is_optional: bool,
    },
    Relayed(Arc<ClientConfig>),
}

impl Encryption {
    /// Chooses the encryption from `sslMode`, or else from the older parameters, and from the key stores in the URL.
    pub(super) fn of(address: &Address) -> Result<Self> {
        let parameter = |name: &str| address.parameters.get(name).map(String::as_str);
        let given = |(kafka, names): (&str, &[&str])| {
            let value = names.iter().find_map(|name| parameter(name))?;
            let path = value
                .strip_prefix("file://")
                .or(value.strip_prefix("file:"))
                .filter(|_| kafka.ends_with("location"));
            Some((kafka.to_owned(), path.unwrap_or(value).to_owned()))
        };
        let mut stores: Properties = STORES.into_iter().filter_map(given).collect();

        let mode = parameter("sslmode").unwrap_or(
            match (parameter("usessl"), parameter("verifyservercertificate")) {
                (Some("false"), _) => "disabled",
                // Connector/J checks no host name here. That is safe only with a private CA, so this arm needs the
                // first name in `STORES`, which is `trustCertificateKeyStoreUrl`.
                (_, Some("true")) if parameter(STORES[0].1[0]).is_some() => "verify_ca",
                (Some("true"), Some("true")) => "verify_identity",
                (Some("true"), _) => "required",
                _ if parameter("requiressl") == Some("true") => "required",
                _ => "preferred",
            },
        );

        let tls = match &*mode.to_ascii_lowercase().replace('-', "_") {
            "disabled" | "disable" => return Ok(Self::Disabled),
            "preferred" | "required" | "trust" if stores.contains_key("ssl.keystore.location") => {
                tls::unverified(tls::with_stores(stores)?)
            }
            mode @ ("preferred" | "required" | "trust") => {
                return Ok(Self::Anonymous { is_optional: mode == "preferred" });
            }
            "verify_ca" => {
                stores.insert("ssl.endpoint.identification.algorithm".to_owned(), String::new());
                tls::with_stores(stores)?
            }
            "verify_identity" | "verify_full" => tls::with_stores(stores)?,
            other => {
                return Err(Error::config(format!(
                    "sslMode={other}: it must be one of DISABLED, PREFERRED, REQUIRED, VERIFY_CA, VERIFY_IDENTITY"
                )));
            }
        };
        Ok(Self::Relayed(Arc::new(tls)))
    }

    /// Connects and logs in. Where TLS is optional, it connects again without TLS if the server has none or the
    /// handshake fails.
    pub(super) async fn connect(
        self,
        options: OptsBuilder,
        (host, port): (&str, u16),
    ) -> mysql_async::Result<Conn> {
        use mysql_async::Error::{Driver, Io};
        match self {
            Self::Disabled => Conn::new(options).await,
            Self::Anonymous { is_optional } => {
                let tls = SslOpts::default()
                    .with_danger_accept_invalid_certs(true)
                    .with_danger_skip_domain_validation(true);
                match Conn::new(options.clone().ssl_opts(tls)).await {
                    Err(Driver(DriverError::NoClientSslFlagFromServer) | Io(IoError::Tls(_)))
                        if is_optional =>
                    {
                        Conn::new(options).await
                    }
                    conn => conn,
                }
            }
            Self::Relayed(tls) => {
                let directory = tempfile::Builder::new()
                    .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700))
                    .tempdir()?;
                let path = directory.path().join("mysql");
                let listener = UnixListener::bind(&path)?;

                let relay = async { Ok(log_in(listener.accept().await?.0, host, port, tls).await?) };
                // The relay comes first, so that its error is reported, and not the closed socket that follows from it.
                let ((), conn) = tokio::try_join!(biased; relay, Conn::new(options.socket(path.to_str())))?;
                Ok(conn)
            }
        }
    }
}

async fn read_packet(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let header = socket.read_u32_le().await?;
    let mut packet = header.to_le_bytes().to_vec();
    packet.resize(HEADER + (header & 0xff_ffff) as usize, 0);
    socket.read_exact(&mut packet[HEADER..]).await?;
    Ok(packet)
}

/// Sends a packet with `shift` added to its sequence number, because the server has counted the request for TLS and
/// the driver has not.
async fn forward(socket: &mut (impl AsyncWrite + Unpin), mut packet: Vec<u8>, shift: i8) -> io::Result<()> {
    packet[HEADER - 1] = packet[HEADER - 1].wrapping_add_signed(shift);
    socket.write_all(&packet).await?;
    socket.flush().await
}

/// Relays the login over TLS, and leaves a task that copies bytes until either side closes.
///
/// The last argument of `forward` is added to a packet's sequence number, because the server counts the request for
/// TLS and the driver does not.
async fn log_in(mut driver: UnixStream, host: &str, port: u16, tls: Arc<ClientConfig>) -> io::Result<()> {
    let mut server = TcpStream::connect((host, port)).await?;
    server.set_nodelay(true)?;
    forward(&mut driver, read_packet(&mut server).await?, 0).await?;
    // If the greeting is an error, the driver reports it.
    let Ok(mut response) = read_packet(&mut driver).await else { return Ok(()) };

    // The relay asks for TLS in the driver's name, and then sends the driver's whole response encrypted.
    let start = response.get_mut(HEADER..HEADER + TLS_REQUEST).ok_or(io::ErrorKind::InvalidData)?;
    start[1] |= CLIENT_SSL.to_le_bytes()[1];

    // The request's header has its length in three bytes, and the sequence number 1.
    server.write_all(&[&[TLS_REQUEST as u8, 0, 0, 1], &*start].concat()).await?;
    let name = host.to_owned().try_into().map_err(io::Error::other)?;
    let server = tokio_rustls::TlsConnector::from(tls).connect(name, server).await;
    let mut server =
        server.map_err(|error| io::Error::other(format!("the TLS handshake failed: {error}")))?;
    forward(&mut server, response, 1).await?;

    loop {
        let packet = read_packet(&mut server).await?;
        // OK and ERR end the login. `caching_sha2_password` announces a cached password with 1, 3, which has no reply.
        let is_last = matches!(packet.get(HEADER), Some(0 | 0xff));
        let has_reply = packet[HEADER..] != [1, 3];
        forward(&mut driver, packet, -1).await?;
        if is_last {
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut driver, &mut server).await });
            return Ok(());
        }
        if has_reply {
            let Ok(reply) = read_packet(&mut driver).await else { return Ok(()) };
            forward(&mut server, reply, 1).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::common::jdbc_url::Login;
    use crate::jdbc::database::Database;
    use testkit::servers;

    #[tokio::test]
    async fn mysqls_generated_certificates_are_verified_and_presented() {
        testkit::long_test!(Connect);
        let Some(server) = tokio::task::spawn_blocking(servers::mysql).await.unwrap() else { return };
        let connect = async |user: &str, password: &str, parameters: &str| {
            let address = format!("jdbc:mysql://127.0.0.1:{}/?{parameters}", server.port).parse().unwrap();
            crate::jdbc::mysql::connect(&address, &Login::new(Some(user), Some(password)), Default::default())
                .await
                .map_err(|error| error.to_string())
        };
        let mut admin = connect("tester", servers::PASSWORD, "").await.unwrap();
        admin.execute("CREATE USER certified IDENTIFIED BY 'secret' REQUIRE X509").await.unwrap();
        let (file, keys) = (|name: &str| server.data().join(name), tempfile::NamedTempFile::new().unwrap());
        std::fs::write(
            &keys,
            ["client-cert.pem", "client-key.pem"].map(|name| std::fs::read(file(name)).unwrap()).concat(),
        )
        .unwrap();
        let trusting = |name: &str| {
            format!(
                "trustCertificateKeyStoreUrl=file:{}&clientCertificateKeyStoreUrl=file://{}",
                file(name).display(),
                keys.path().display()
            )
        };
        // The second login finds the password in the server's cache.
        for mode in ["verifyServerCertificate=true", "sslMode=REQUIRED"] {
            connect("certified", "secret", &format!("{mode}&{}", trusting("ca.pem")))
                .await
                .unwrap()
                .execute("DO 1")
                .await
                .unwrap();
        }
        for (password, parameters, expected) in [
            ("secret", "sslMode=REQUIRED".to_owned(), "Access denied"),
            ("wrong", trusting("ca.pem"), "Access denied"),
            ("secret", format!("sslMode=VERIFY_CA&{}", trusting("client-cert.pem")), "TLS handshake failed"),
            ("secret", format!("sslMode=VERIFY_IDENTITY&{}", trusting("ca.pem")), "TLS handshake failed"),
        ] {
            let error = connect("certified", password, &parameters).await.err().unwrap();
            assert!(error.contains(expected), "{parameters}: {error}");
        }
    }
}

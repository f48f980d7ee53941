//! SASL/GSSAPI against MIT's KDC and Java's GSS-API.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::task::{Context, Poll, Waker};
use std::time::SystemTime;

use base::time::{MonoTime, Now, WallTime};
use base64::prelude::{BASE64_STANDARD, Engine};
use security::kerberos::Kdc;
use security::sasl::{ClientCredentials, ClientExchange, Mechanism, Server};
use security::{Environment, Result};
use tempfile::TempDir;
use testkit::Random;

use crate::sasl::Users;
use crate::{assert_fails, settings};

/// A process that is killed when the test ends.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// The realm of `realm.sh` with its running KDC.
struct Realm {
    _kdc: Process,
    directory: TempDir,
    /// Whether it responds as Apache Directory does to a request that offers the SHA-2 types.
    refuses_sha2: bool,
}

fn command(directory: &Path, program: &str) -> Command {
    let (mut command, config) = (Command::new(program), directory.join("krb5.conf"));
    command.current_dir(directory).env("KRB5_CONFIG", &config).env("KRB5_KDC_PROFILE", &config);
    command.env("PATH", format!("{}:/usr/sbin", std::env::var("PATH").unwrap()));
    command
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn now() -> Now {
    let time = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    Now { wall: WallTime(time.as_millis() as i64), mono: MonoTime(time.as_nanos() as u64) }
}

fn keytab(user: &str) -> String {
    format!("keyTab=\"{user}.keytab\" principal=\"{user}\"")
}

impl Realm {
    fn start() -> Option<Self> {
        Self::with_keys("aes256-cts-hmac-sha1-96 aes128-cts-hmac-sha1-96")
    }

    fn with_keys(encryptions: &str) -> Option<Self> {
        let (directory, port) = (tempfile::tempdir().unwrap(), testkit::free_port());
        let command = |program| command(directory.path(), program);
        let tools =
            command("bash").args(["-c", "hash krb5kdc kdb5_util kadmin.local kinit"]).status().unwrap();
        testkit::require(tools.success().then_some(()).ok_or("krb5-kdc, krb5-admin-server and krb5-user"))?;
        run(command("bash").args([
            "-c",
            include_str!("realm.sh"),
            "realm.sh",
            &port.to_string(),
            encryptions,
        ]));
        let kdc = Process(command("krb5kdc").arg("-n").stderr(Stdio::null()).spawn().unwrap());
        let connect = || TcpStream::connect(("127.0.0.1", port));
        testkit::eventually("the KDC listens", connect, std::io::Result::is_ok).unwrap();
        Some(Self { _kdc: kdc, directory, refuses_sha2: false })
    }

    fn server(&self) -> Server {
        let module = Mechanism::Gssapi.login_module();
        let entry = format!("{module} required keyTab=\"kafka.keytab\" principal=\"kafka/localhost\";");
        Server::load(&settings(&format!("listener.name.l.gssapi.sasl.jaas.config={entry}")), "L", self)
            .unwrap()
    }

    /// Gets a ticket with the JAAS `options`, and returns the client with its first token.
    fn initiate(&self, options: &str, host: &str) -> Result<(ClientExchange, Vec<u8>)> {
        let module = Mechanism::Gssapi.login_module();
        let own = settings(&format!("sasl.jaas.config={module} required serviceName=kafka {options};"));
        let ClientCredentials::Gssapi(initiator) = ClientCredentials::load(&own, self)? else {
            panic!("another mechanism")
        };
        let ticket = std::pin::pin!(initiator.ticket(host, self, now()));
        let Poll::Ready(ticket) = ticket.poll(&mut Context::from_waker(Waker::noop())) else {
            panic!("the exchange with the KDC is blocking")
        };
        ClientExchange::kerberos(&ticket?, now())
    }

    /// Runs our acceptor against a client whose next token `respond` returns. Returns the user's name.
    fn accept(&self, mut token: Vec<u8>, mut respond: impl FnMut(&[u8]) -> Vec<u8>) -> Result<String> {
        let server = self.server();
        let mut exchange = server.start("GSSAPI").unwrap();
        loop {
            match exchange.step(&server, &token, &Users, now().wall)? {
                (_, Some(login)) => return Ok(login.principal.name),
                (challenge, None) => token = respond(&challenge),
            }
        }
    }

    fn log_in(&self, options: &str) -> Result<String> {
        let (mut client, token) = self.initiate(options, "localhost")?;
        self.accept(token, |challenge| client.step(challenge).unwrap().unwrap())
    }
}

impl Environment for Realm {
    fn read(&self, path: &str) -> std::io::Result<Vec<u8>> {
        std::fs::read(self.directory.path().join(path))
    }

    fn list(&self, directory: &str) -> std::io::Result<Vec<String>> {
        let entries = std::fs::read_dir(self.directory.path().join(directory))?;
        Ok(entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect())
    }

    fn variable(&self, name: &str) -> Option<String> {
        let file = if self.directory.path().join("own.conf").exists() { "own.conf" } else { "krb5.conf" };
        (name == "KRB5_CONFIG").then(|| file.to_owned())
    }
}

impl Kdc for Realm {
    async fn exchange(&self, addresses: &[String], request: Vec<u8>) -> Result<Vec<u8>> {
        const SHA2_TYPES: [u8; 6] = [2, 1, 20, 2, 1, 19];
        const ERROR_MODIFIED: [u8; 9] = [0x7e, 7, 0x30, 5, 0xa6, 3, 2, 1, 41];
        if self.refuses_sha2 && request.windows(SHA2_TYPES.len()).any(|part| part == SHA2_TYPES) {
            return Ok(ERROR_MODIFIED.to_vec());
        }
        let (mut stream, mut length) = (TcpStream::connect(&addresses[0]).unwrap(), [0; 4]);
        stream.set_read_timeout(Some(testkit::timeout())).unwrap();
        stream.write_all(&[&(request.len() as u32).to_be_bytes()[..], &request].concat()).unwrap();
        stream.read_exact(&mut length).unwrap();
        let mut response = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut response).unwrap();
        Ok(response)
    }

    fn default_cache(&self) -> String {
        "cache".to_owned()
    }
}

/// Alice needs pre-authentication, Bob has only an AES-128 key, and Jürgen's name is not ASCII.
#[test]
fn a_client_logs_in_with_a_keytab_or_a_ticket_cache() {
    testkit::long_test!(Security);
    let Some(realm) = Realm::start() else { return };
    for user in ["alice", "bob", "jürgen"] {
        assert_eq!(realm.log_in(&keytab(user)).unwrap(), user);
        // A renewable ticket has more optional fields.
        let arguments = ["-r", "1d", "-c", "FILE:cache", "-kt", &format!("{user}.keytab"), user];
        run(command(realm.directory.path(), "kinit").args(arguments));
        assert_eq!(realm.log_in("useTicketCache=true").unwrap(), user);
    }
}

#[test]
fn a_kdc_that_does_not_know_the_sha2_types_grants_a_ticket() {
    testkit::long_test!(Security);
    let Some(realm) = Realm::start() else { return };
    let realm = Realm { refuses_sha2: true, ..realm };
    assert_eq!(realm.log_in(&keytab("alice")).unwrap(), "alice");
}

#[test]
fn errors_of_the_kdc_and_replays_are_reported() {
    testkit::long_test!(Security);
    let Some(realm) = Realm::start() else { return };
    assert_fails(realm.log_in("keyTab=\"stale.keytab\" principal=alice"), "the keytab is out of date");
    assert_fails(realm.initiate(&keytab("alice"), "unknown"), "the service principal is unknown");
    let (mut client, token) = realm.initiate(&keytab("alice"), "localhost").unwrap();
    realm.accept(token.clone(), |challenge| client.step(challenge).unwrap().unwrap()).unwrap();
    assert_fails(realm.accept(token, |_| panic!("accepted twice")), "is a replay");
}

#[test]
fn included_directories_are_read_without_their_backups() {
    testkit::long_test!(Security);
    let Some(realm) = Realm::start() else { return };
    let path = |name| realm.directory.path().join(name);
    std::fs::create_dir(path("conf.d")).unwrap();
    std::fs::copy(path("krb5.conf"), path("conf.d/realm.conf")).unwrap();
    for ignored in ["conf.d/.hidden.conf", "conf.d/a.conf.rpmsave", "conf.d/z_comes_later"] {
        std::fs::write(path(ignored), "[libdefaults]\ndefault_realm = OTHER\n").unwrap();
    }
    std::fs::write(path("own.conf"), "includedir absent/\nincludedir conf.d/\n").unwrap();
    assert_eq!(realm.log_in(&keytab("alice")).unwrap(), "alice");
}

/// The first list is that of FreeIPA.
#[test]
fn the_sha2_encryption_types_work_with_the_kdc_and_with_java() {
    testkit::long_test!(Security);
    for encryptions in ["aes256-sha2 aes128-sha2 aes256-sha1 aes128-sha1", "aes128-sha2 aes128-sha1"] {
        let Some(realm) = Realm::with_keys(encryptions) else { return };
        // The names bring the authenticators to every length within a block.
        let users: Vec<_> = (1..=16).map(|length| "u".repeat(length)).collect();
        let add =
            |user| format!("addprinc -randkey +requires_preauth {user}\nktadd -k {user}.keytab {user}\n");
        let lines: String = users.iter().map(add).collect();
        run(command(realm.directory.path(), "bash").args(["-c", "kadmin.local <<<\"$0\"", &lines]));
        for user in users {
            assert_eq!(realm.log_in(&keytab(&user)).unwrap(), user);
        }
        let (_, mut token) = realm.initiate(&keytab("alice"), "localhost").unwrap();
        *token.last_mut().unwrap() ^= 1;
        assert_fails(realm.accept(token, |_| panic!("accepted")), "integrity check");
        exchange_with_java(&realm);
    }
}

#[test]
fn java_logs_in_to_our_acceptor_and_accepts_our_initiator() {
    testkit::long_test!(Security);
    Realm::start().iter().for_each(exchange_with_java);
}

/// Java is the client with and without mutual authentication, and then the server.
fn exchange_with_java(realm: &Realm) {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/GssPeer.java");
    let mut java = command(realm.directory.path(), "java");
    java.args(["-XX:TieredStopAtLevel=1", "-Djava.security.krb5.conf=krb5.conf", source]);
    let java = java.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let Some(mut java) = testkit::require(java.map(Process).map_err(|error| format!("java: {error}"))) else {
        return;
    };
    let mut input = java.0.stdin.take().unwrap();
    let mut lines = BufReader::new(java.0.stdout.take().unwrap()).lines().map(std::io::Result::unwrap);
    let mut send = |token: &[u8]| writeln!(input, "{}", BASE64_STANDARD.encode(token)).unwrap();
    let mut receive = || BASE64_STANDARD.decode(lines.next().expect("Java has failed")).unwrap();
    for expected_challenges in [2, 1] {
        let mut challenges = 0;
        let user = realm.accept(receive(), |challenge| {
            challenges += 1;
            send(challenge);
            receive()
        });
        assert_eq!((user.unwrap().as_str(), challenges), ("alice", expected_challenges));
    }
    let (mut client, first) = realm.initiate(&keytab("bob"), "localhost").unwrap();
    let mut next = Some(first);
    while let Some(token) = next {
        send(&token);
        next = client.step(&receive()).unwrap();
    }
    assert_eq!(lines.next().unwrap(), "bob@TEST");
}

#[test]
fn malformed_tokens_are_rejected() {
    testkit::long_test!(Security);
    let Some(realm) = Realm::start() else { return };
    let server = realm.server();
    let step = |token: &[u8]| server.start("GSSAPI").unwrap().step(&server, token, &Users, now().wall);
    let wrap =
        |tag: u8, content: &[u8]| [&[tag, 0x82][..], &(content.len() as u16).to_be_bytes(), content].concat();
    let token = |request: &[u8]| {
        wrap(0x60, &[b"\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01\x00", request].concat())
    };
    // The ticket's length is `u64::MAX`, which overflows in `picky-asn1-der`.
    let fields =
        b"\xa0\x03\x02\x01\x05\xa1\x03\x02\x01\x0e\xa2\x02\x03\x00\xa3\x88\xff\xff\xff\xff\xff\xff\xff\xff";
    assert_fails(step(&token(&wrap(0x6e, &wrap(0x30, fields)))), "malformed Kerberos message");
    let nested = (0..15_000).fold(Vec::new(), |inner, _| wrap(0x6e, &inner));
    assert_fails(step(&token(&nested)), "malformed Kerberos message");

    // After the original, a mutation that leaves the ciphertexts intact is a replay.
    let ((_, valid), mut random) = (realm.initiate(&keytab("alice"), "localhost").unwrap(), Random::seeded());
    assert!(step(&valid).is_ok());
    for _ in 0..500 {
        assert!(step(&random.mutated(&[&valid])).is_err());
    }
}

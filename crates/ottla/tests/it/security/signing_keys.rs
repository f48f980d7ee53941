//! A node fetches the signing keys of its identity provider when it starts.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::thread::JoinHandle;

use super::{Site, address};

/// Returns a site whose provider sends these statuses and headers in turn, and then returns the requested paths.
fn prepare(responses: Vec<String>) -> (Site, JoinHandle<Vec<String>>) {
    let provider = TcpListener::bind("127.0.0.1:0").unwrap();
    let site = Site::prepare(&format!(
        "listener.name.client.sasl.enabled.mechanisms=PLAIN,OAUTHBEARER\n\
         listener.name.client.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;\n\
         sasl.oauthbearer.expected.issuer=i\nsasl.oauthbearer.expected.audience=a\n\
         sasl.oauthbearer.jwks.endpoint.url=http://{}/keys",
        provider.local_addr().unwrap()
    ));
    let respond = move |head: String| {
        let (mut stream, _) = provider.accept().unwrap();
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let request: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let response = format!("HTTP/1.1 {head}\r\nContent-Length: 11\r\n\r\n{{\"keys\":[]}}");
        stream.write_all(response.as_bytes()).unwrap();
        request[0].split(' ').nth(1).unwrap().to_owned()
    };
    (site, std::thread::spawn(move || responses.into_iter().map(respond).collect()))
}

#[test]
fn an_unavailable_provider_is_retried_and_its_redirect_is_followed() {
    let (mut site, provider) =
        prepare(["503 Busy", "302 Found\r\nLocation: /moved", "200 OK"].map(str::to_owned).into());
    site.cluster.start(&[1]);
    assert_eq!(provider.join().unwrap(), ["/keys", "/keys", "/moved"]);
}

#[test]
fn a_redirect_to_another_server_stops_the_start() {
    let other = TcpListener::bind(address()).unwrap();
    let (site, _) = prepare(vec![format!("302 Found\r\nLocation: http://{}/", other.local_addr().unwrap())]);
    site.fails("timeout 60 ottla server server.properties", "redirects to another server");
}

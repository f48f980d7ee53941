//! A raw connection, for requests that no client library would send.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

use bytes::Bytes;
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::api_versions_request::ApiVersionsRequest;
use protocol::messages::api_versions_response::ApiVersionsResponse;
use protocol::request::{RequestHeader, decode_response_header};
use wire::output::Output;
use wire::reader::Reader;

pub struct Connection(pub TcpStream);

impl Connection {
    pub fn dial(address: &str) -> Self {
        Self(TcpStream::connect(address).unwrap())
    }

    /// Sends a request and returns its response, or `None` if the node closed the connection.
    pub fn ask<Q: Message, A: Message>(
        &mut self,
        api_key: ApiKey,
        api_version: i16,
        request: &Q,
    ) -> Option<A> {
        self.ask_as(None, api_key, api_version, request)
    }

    /// Like [`Self::ask`], with a client id.
    pub fn ask_as<Q: Message, A: Message>(
        &mut self,
        client_id: Option<&str>,
        api_key: ApiKey,
        api_version: i16,
        request: &Q,
    ) -> Option<A> {
        let mut out = Output::new();
        let header = RequestHeader {
            api_key,
            api_version,
            correlation_id: 7,
            client_id: client_id.map(str::to_owned),
        };
        header.encode(&mut out).unwrap();
        request.encode(api_version, &mut out).unwrap();
        let mut answer = Reader::new(self.exchange(&out.to_bytes().unwrap())?);
        decode_response_header(api_key, api_version, &mut answer).unwrap();
        Some(A::decode(&mut answer, api_version).unwrap())
    }

    /// Returns whether the node responds to an ApiVersions request.
    pub fn is_served(&mut self) -> bool {
        let answer: Option<ApiVersionsResponse> =
            self.ask(ApiKey::API_VERSIONS, 0, &ApiVersionsRequest::default());
        answer.is_some()
    }

    /// Sends raw request bytes with a length prefix. Returns the response, or `None` if the node closed the
    /// connection.
    pub fn exchange(&mut self, request: &[u8]) -> Option<Bytes> {
        self.0.write_all(&[&(request.len() as u32).to_be_bytes(), request].concat()).ok()?;
        self.0.set_read_timeout(Some(testkit::timeout())).unwrap();
        let mut size = [0; 4];
        match self.0.read_exact(&mut size) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => panic!("no response in time"),
            Err(_) => return None,
        }
        let mut answer = vec![0; i32::from_be_bytes(size) as usize];
        self.0.read_exact(&mut answer).ok()?;
        Some(answer.into())
    }
}

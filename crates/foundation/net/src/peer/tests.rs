//! Tests of `Peer`, in which the test acts as the remote node, frame by frame.

use std::sync::mpsc::{Receiver, channel};

use base::time::WallTime;
use protocol::messages::api_versions_response::ApiVersion;
use protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use protocol::messages::broker_heartbeat_response::BrokerHeartbeatResponse;
use protocol::request::encode_response_header;

use super::*;

type Responses = Receiver<Result<Response, PeerError>>;

fn at(ms: i64) -> Now {
    Now { mono: MonoTime(0).plus_ms(ms), wall: WallTime(0) }
}

fn send_heartbeat(peer: &Peer, broker_id: i32, deadline_ms: i64) -> Responses {
    let (sender, responses) = channel();
    let request = Request::BrokerHeartbeat(BrokerHeartbeatRequest { broker_id, ..Default::default() });
    let on_response = Box::new(move |respond| sender.send(respond).expect("the test waits"));
    peer.call(Call { request, deadline: at(deadline_ms).mono, on_response });
    responses
}

/// Decodes the session's next request: correlation ID, version and body.
fn received(session: &mut PeerSession) -> Option<(i32, i16, Request)> {
    let bytes = session.next_output()?.expect("the session stays open").to_bytes().expect("in memory");
    assert_eq!(bytes.len() - 4, i32::from_be_bytes(*bytes.first_chunk().expect("a size")) as usize);
    let mut body = Reader::new(bytes.slice(4..));
    let header = RequestHeader::decode(&mut body).expect("a header");
    let request = Request::decode(header.api_key, header.api_version, &mut body).expect("a request");
    Some((header.correlation_id, header.api_version, request))
}

fn respond(
    session: &mut PeerSession,
    id: i32,
    version: i16,
    response: &Response,
    ms: i64,
) -> Result<(), Close> {
    let mut output = Output::new();
    encode_response_header(response.api_key(), version, id, &mut output);
    response.encode(version, &mut output).expect("the response encodes");
    session.on_frame(Frame { bytes: output.to_bytes().expect("in memory"), permit: None }, at(ms))
}

fn versions(error_code: ErrorCode, rows: &[(ApiKey, i16, i16)]) -> Response {
    let row = |&(key, min_version, max_version): &(ApiKey, i16, i16)| ApiVersion {
        api_key: key.0,
        min_version,
        max_version,
    };
    let api_keys = rows.iter().map(row).collect();
    Response::ApiVersions(ApiVersionsResponse { error_code, api_keys, ..Default::default() })
}

fn connect(peer: &Arc<Peer>, ms: i64) -> PeerSession {
    peer.connected(at(ms), Waker::noop().clone())
}

fn negotiated(peer: &Arc<Peer>) -> PeerSession {
    let mut session = connect(peer, 0);
    let (id, version, _) = received(&mut session).expect("an ApiVersions request");
    let known = versions(ErrorCode::NONE, &[(ApiKey::BROKER_HEARTBEAT, 0, 1)]);
    respond(&mut session, id, version, &known, 1).expect("the session stays open");
    session
}

#[test]
fn a_request_uses_the_highest_common_version_and_gets_its_response() {
    let peer = Peer::new("there:1", "here");
    assert_eq!(peer.next_dial(Waker::noop()), None, "no call is queued");
    let responses = send_heartbeat(&peer, 7, 100);
    assert_eq!(peer.next_dial(Waker::noop()), Some(MonoTime(0)));
    let mut session = negotiated(&peer);
    assert_eq!(peer.next_dial(Waker::noop()), None, "one connection is enough");
    let (id, version, request) = received(&mut session).expect("the call");
    assert_eq!(version, 1);
    assert!(matches!(request, Request::BrokerHeartbeat(BrokerHeartbeatRequest { broker_id: 7, .. })));
    let response =
        Response::BrokerHeartbeat(BrokerHeartbeatResponse { is_fenced: true, ..Default::default() });
    respond(&mut session, id, version, &response, 2).expect("the session stays open");
    assert_eq!(responses.try_recv(), Ok(Ok(response)));
}

#[test]
fn api_versions_is_repeated_in_an_older_nodes_version() {
    let peer = Peer::new("there:1", "here");
    let mut session = connect(&peer, 0);
    let (id, _, _) = received(&mut session).expect("an ApiVersions request");
    let refusal = versions(ErrorCode::UNSUPPORTED_VERSION, &[(ApiKey::API_VERSIONS, 0, 2)]);
    respond(&mut session, id, 0, &refusal, 1).expect("the session stays open");
    let (id, version, _) = received(&mut session).expect("a second ApiVersions request");
    assert_eq!(version, 2);
    respond(&mut session, id, 2, &versions(ErrorCode::NONE, &[]), 2).expect("the session stays open");
    let responses = send_heartbeat(&peer, 7, 100);
    session.advance(at(3)).expect("the session stays open");
    assert_eq!(responses.try_recv(), Ok(Err(PeerError::Unsupported(ApiKey::BROKER_HEARTBEAT))));
}

#[test]
fn the_reconnect_backoff_doubles_up_to_its_limit() {
    let peer = Peer::new("there:1", "here");
    let mut expect_ms = 0;
    for pause_ms in [20, 40, 80, 160, 320, 640, 1000, 1000] {
        let responses = send_heartbeat(&peer, 7, 10_000);
        assert_eq!(peer.next_dial(Waker::noop()), Some(at(expect_ms).mono));
        peer.refused(true, &"refused", at(expect_ms));
        assert!(matches!(responses.try_recv(), Ok(Err(PeerError::Refused(_)))));
        expect_ms += pause_ms;
    }
}

#[test]
fn an_in_flight_request_fails_as_lost() {
    for late in [false, true] {
        let peer = Peer::new("there:1", "here");
        let responses = send_heartbeat(&peer, 7, 100);
        let mut session = negotiated(&peer);
        received(&mut session).expect("the call");
        assert_eq!(session.next_timeout(), Some(at(100).mono));
        session.advance(at(99)).expect("there is time");
        if late {
            session.advance(at(100)).expect_err("too late");
        }
        drop(session);
        assert!(matches!(responses.try_recv(), Ok(Err(PeerError::Lost(_)))), "late: {late}");
        send_heartbeat(&peer, 8, 200);
        assert!(peer.next_dial(Waker::noop()) > Some(at(1).mono), "after a pause it is dialled again");
    }
}

#[test]
fn a_failed_handshake_makes_queued_calls_unreachable() {
    for silent in [false, true] {
        let peer = Peer::new("there:1", "here");
        let responses = send_heartbeat(&peer, 7, 100_000);
        let mut session = connect(&peer, 0);
        let closed = match silent {
            true => session.advance(at(HANDSHAKE_TIMEOUT_MS)),
            false => {
                let bytes = bytes::Bytes::from_static(b"HTTP/1.1 400 Bad Request");
                session.on_frame(Frame { bytes, permit: None }, at(1))
            }
        };
        closed.expect_err("the handshake fails");
        drop(session);
        assert!(matches!(responses.try_recv(), Ok(Err(PeerError::Unreachable(_)))));
    }
}

#[test]
fn a_connection_to_the_wrong_node_is_closed_after_its_response() {
    for (found, stays_open) in [(1, true), (2, false)] {
        let peer = Peer::new("there:1", "here");
        peer.expect_node(Some(NodeId(1)));
        let responses = send_heartbeat(&peer, 7, 100);
        let mut session = connect(&peer, 0);
        let (id, version, _) = received(&mut session).unwrap();
        let Response::ApiVersions(mut known) = versions(ErrorCode::NONE, &[(ApiKey::BROKER_HEARTBEAT, 0, 1)])
        else {
            unreachable!()
        };
        Identity::new("a/b", NodeId(found), Default::default()).write(&mut known);
        respond(&mut session, id, version, &Response::ApiVersions(known), 1).unwrap();
        let (id, version, _) = received(&mut session).unwrap();
        let response = Response::BrokerHeartbeat(BrokerHeartbeatResponse::default());
        assert_eq!(respond(&mut session, id, version, &response, 2).is_ok(), stays_open);
        assert_eq!(responses.try_recv(), Ok(Ok(response)));
    }
}

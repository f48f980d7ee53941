//! Every version of every API in the dispatch tables, unauthenticated and without ACLs.
//!
//! Requests name the topic, group and transactional id `target`. Everything else that is protected contains `classified`.

use base::error_code::ErrorCode;
use broker::dispatch::{Permission, built, permission};
use bytes::Bytes;
use metadata::controller::ControllerRequestBody;
use protocol::api::ApiKey;
use protocol::json::{bytes_to_json, json_to_bytes, name};
use protocol::messages::envelope_request::EnvelopeRequest;
use protocol::messages::envelope_response::EnvelopeResponse;
use protocol::request::{Request, RequestHeader, decode_response_header};
use protocol::schema::{Field, Kind, MessageKind, Schema};
use serde_json::{Value, json};
use wire::output::Output;
use wire::reader::Reader;

use super::{Site, log_in};
use crate::wire::Connection;

const STATE: &str = "ottla kafka-topics @admin --describe; ottla kafka-get-offsets @admin; ottla kafka-acls @admin --list
    ottla kafka-configs @admin --describe --entity-type users; ottla kafka-configs @admin --describe --entity-type brokers
    ottla kafka-delegation-tokens @admin --describe; ottla kafka-features @admin describe | cut -f1-4";

/// Builds requests from the message definitions.
struct Requests {
    /// Values by field name.
    values: Value,
    /// Arrays are null or empty, which often means "all".
    names_nothing: bool,
}

impl Requests {
    fn new(site: &Site) -> Self {
        site.sh("for name in classified target; do
              ottla kafka-topics @admin --create --topic $name --partitions 3 --if-not-exists
              ottla kafka-console-producer @admin --topic $name <<<classified
              ottla kafka-console-consumer @admin --topic $name --group $name --from-beginning --max-messages 1
              ottla kafka-producer-perf-test @admin --topic classified --num-records 1 --record-size 1 --throughput -1 --transactional-id $name
            done
            ottla kafka-configs @admin --alter --user classified --add-config 'SCRAM-SHA-256=[password=x],producer_byte_rate=1'
            ottla kafka-delegation-tokens @admin --create --owner-principal User:classified
            ottla kafka-acls @admin --add --allow-principal User:classified --topic target");
        let id = site
            .sh("ottla kafka-topics @admin --describe --topic target")
            .split_whitespace()
            .nth(3)
            .unwrap()
            .to_owned();
        Self {
            values: json!({"topicId": id, "acks": 1, "timeoutMs": 5000, "resourceType": 2, "replicaId": -1, "responsePartitionLimit": 100, "partitionMaxBytes": 9999}),
            names_nothing: false,
        }
    }

    fn fields(&self, fields: &[Field], version: i16) -> Value {
        let fields = fields
            .iter()
            .filter(|field| field.is_in(version) && (field.tag.is_none() || field.name == "ReplicaState"));
        fields.map(|field| (name(field), self.value(field, version))).collect()
    }

    fn value(&self, field: &Field, version: i16) -> Value {
        let one = match field.kind {
            _ if self.names_nothing && field.is_nullable_in(version) => return Value::Null,
            _ if self.names_nothing && field.array => return json!([]),
            _ if self.values.get(name(field)).is_some() => self.values[name(field)].clone(),
            Kind::Struct(fields) => self.fields(fields, version),
            Kind::String => json!("target"),
            Kind::Uuid => json!("AAAAAAAAAAAAAAAAAAAAAA"),
            Kind::Records if self.values.get("records").is_none() => Value::Null,
            Kind::Bytes | Kind::Records => json!(""),
            Kind::Bool => json!(field.default == "true"),
            _ => json!(field.default.parse::<i64>().unwrap_or(0)),
        };
        if field.array { json!([one]) } else { one }
    }

    fn encode(&self, key: ApiKey, version: i16) -> Bytes {
        let (schema, mut out) = (Schema::of_api(key, MessageKind::Request).unwrap(), Output::new());
        let mut request = self.fields(schema.fields, version);
        // These take a name or an id, not both.
        if matches!((key, version), (ApiKey::METADATA, 10 | 11) | (ApiKey::DELETE_TOPICS, 6))
            && !self.names_nothing
        {
            request["topics"][0]["topicId"] = json!("AAAAAAAAAAAAAAAAAAAAAA");
        }
        RequestHeader { api_key: key, api_version: version, correlation_id: 1, client_id: None }
            .encode(&mut out)
            .unwrap();
        json_to_bytes(schema, version, &request, &mut out)
            .unwrap_or_else(|error| panic!("{key} {version}: {error}"));
        out.to_bytes().unwrap()
    }

    fn errors(&self, connection: &mut Connection, key: ApiKey, version: i16) -> Vec<ErrorCode> {
        errors(
            key,
            version,
            connection
                .exchange(&self.encode(key, version))
                .unwrap_or_else(|| panic!("{key} {version}: closed")),
        )
    }
}

fn discloses(response: &[u8]) -> bool {
    String::from_utf8_lossy(response).contains("classified")
}

/// Returns the error codes of a response, which must disclose nothing.
fn errors(key: ApiKey, version: i16, response: Bytes) -> Vec<ErrorCode> {
    assert!(!discloses(&response), "{key} {version}: {response:?}");
    let mut body = Reader::new(response);
    decode_response_header(key, version, &mut body).unwrap();
    let text = bytes_to_json(Schema::of_api(key, MessageKind::Response).unwrap(), version, &mut body)
        .unwrap()
        .to_string();
    let codes = text
        .split("rrorCode\":")
        .skip(1)
        .map(|rest| ErrorCode(rest.split([',', '}']).next().unwrap().parse().unwrap()));
    codes.filter(|code| !code.is_none()).collect()
}

fn versions(is_controller: bool) -> impl Iterator<Item = (ApiKey, i16, Permission)> {
    let all = built(is_controller).flat_map(move |api| {
        (api.min..=api.max)
            .map(move |version| (api.key, version, permission(is_controller, api.key).unwrap()))
    });
    all.filter(|(key, ..)| {
        ![ApiKey::API_VERSIONS, ApiKey::SASL_HANDSHAKE, ApiKey::SASL_AUTHENTICATE].contains(key)
    })
}

fn assert_denied(errors: &[ErrorCode], (key, version, permission): (ApiKey, i16, Permission)) {
    let denials = match permission {
        Permission::OnCluster(_) => vec![ErrorCode::CLUSTER_AUTHORIZATION_FAILED],
        Permission::Each(needs) => needs.iter().map(|(_, kind)| kind.denial()).collect(),
        Permission::TokenOwner => vec![
            ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED,
            ErrorCode::DELEGATION_TOKEN_NOT_FOUND,
            ErrorCode::INVALID_PRINCIPAL_TYPE,
        ],
        Permission::Filtered(_) => return,
        _ => {
            return assert!(
                [ApiKey::DESCRIBE_CLUSTER, ApiKey::GET_TELEMETRY_SUBSCRIPTIONS, ApiKey::PUSH_TELEMETRY]
                    .contains(&key),
                "only these APIs need no permission"
            );
        }
    };
    // These versions have no error field outside their results.
    let is_mute = (key == ApiKey::DESCRIBE_LOG_DIRS && version < 3)
        || (key == ApiKey::FETCH && version < 7 && matches!(permission, Permission::OnCluster(_)));
    assert!(
        (is_mute || !errors.is_empty()) && errors.iter().all(|code| denials.contains(code)),
        "{key} {version}: {errors:?}"
    );
}

#[test]
fn no_api_discloses_or_changes_anything_without_a_login_or_rights() {
    let site = Site::start("");
    let mut requests = Requests::new(&site);
    let before = site.sh(STATE);
    for (address, is_controller, names_nothing) in [
        (&site.raw, false, false),
        (&site.controller, true, false),
        (&site.raw, false, true),
        (&site.controller, true, true),
    ] {
        requests.names_nothing = names_nothing;
        let mut guest = log_in(address, "guest");
        for row @ (key, version, _) in versions(is_controller) {
            assert_eq!(
                Connection::dial(address).exchange(&requests.encode(key, version)),
                None,
                "{key} {version}"
            );
            // Every user may create a token for itself.
            if names_nothing && key == ApiKey::CREATE_DELEGATION_TOKEN {
                continue;
            }
            let errors = requests.errors(&mut guest, key, version);
            if !names_nothing {
                assert_denied(&errors, row);
            }
        }
    }
    assert_eq!(site.sh(STATE), before);
    let mut admin = log_in(&site.raw, "admin");
    for key in [
        ApiKey::METADATA,
        ApiKey::LIST_GROUPS,
        ApiKey::LIST_TRANSACTIONS,
        ApiKey::DESCRIBE_DELEGATION_TOKEN,
        ApiKey::DESCRIBE_TOPIC_PARTITIONS,
        ApiKey::DESCRIBE_LOG_DIRS,
    ] {
        assert!(
            discloses(&admin.exchange(&requests.encode(key, key.api().unwrap().max)).unwrap()),
            "the same {key} request shows it to a super user"
        );
    }
}

#[test]
fn a_forwarded_request_has_the_rights_of_its_own_principal() {
    let site = Site::start("");
    let (requests, mut broker, mut forwarded) = (Requests::new(&site), log_in(&site.controller, "admin"), 0);
    let before = site.sh(STATE);
    for row @ (key, version, _) in versions(true) {
        let request = EnvelopeRequest {
            request_data: requests.encode(key, version),
            request_principal: Some(Bytes::from_static(b"\0\0\x05User\x06guest\0\0")),
            client_host_address: vec![127, 0, 0, 1].into(),
        };
        let (response, mut inner): (EnvelopeResponse, _) =
            (broker.ask(ApiKey::ENVELOPE, 0, &request).unwrap(), Reader::new(request.request_data));
        RequestHeader::decode(&mut inner).unwrap();
        if ControllerRequestBody::from_request(Request::decode(key, version, &mut inner).unwrap()).is_ok() {
            assert_denied(
                &errors(key, version, response.response_data.unwrap_or_else(|| panic!("{key} {version}"))),
                row,
            );
            forwarded += 1;
        } else {
            assert_eq!(response.error_code, ErrorCode::INVALID_REQUEST);
        }
    }
    assert!(forwarded > 50);
    assert_eq!(site.sh(STATE), before);
}

/// CVE-2018-1288, CVE-2018-17196.
#[test]
fn a_replica_id_and_a_transactional_batch_need_their_own_permissions() {
    let site = Site::start("");
    let (mut requests, mut alice) = (Requests::new(&site), log_in(&site.raw, "alice"));
    site.sh("ottla kafka-acls @admin --add --allow-principal User:alice --topic target");
    requests.values["replicaId"] = json!(1);
    for version in [4, 12, 17] {
        assert_eq!(
            requests.errors(&mut alice, ApiKey::FETCH, version),
            [ErrorCode::TOPIC_AUTHORIZATION_FAILED]
        );
    }
    site.sh("ottla kafka-producer-perf-test @admin --topic sample --num-records 1 --record-size 1 --throughput -1 --transactional-id target");
    let log = std::fs::read(site.path("ottla-data-1/sample-0/00000000000000000000.log")).unwrap();
    requests.values["records"] = protocol::json::base64::encode(&log[..12 + usize::from(log[11])]).into();
    for id in [json!("target"), Value::Null] {
        requests.values["transactionalId"] = id;
        assert_eq!(
            requests.errors(&mut alice, ApiKey::PRODUCE, 12),
            [ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED]
        );
    }
}

/// CVE-2026-83525.
#[test]
fn malformed_requests_of_a_peer_do_not_stop_the_controller() {
    let site = Site::start("");
    let (mut requests, mut random) = (Requests::new(&site), testkit::Random::seeded());
    (requests.values["topicName"], requests.values["timeoutMs"], requests.values["clusterId"]) = (
        json!("__cluster_metadata"),
        json!(1),
        json!(site.sh("ottla kafka-cluster cluster-id @admin")[12..].trim()),
    );
    for (key, version, _) in versions(true).flat_map(|row| [row; 8]) {
        let request = requests.encode(key, version);
        let frame = [&request[..10], &random.mutated(&[&request[10..]])].concat();
        // A well-formed request may wait, so the response is not read.
        std::io::Write::write_all(
            &mut log_in(&site.controller, "admin").0,
            &[&(frame.len() as u32).to_be_bytes()[..], &frame].concat(),
        )
        .unwrap();
    }
    assert!(log_in(&site.controller, "admin").is_served() && site.process(1).status().is_none());
}

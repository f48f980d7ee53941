//! The connection settings of the MQTT source and sink.

use connect::config::{ConfigKey, Type, Validator};

use crate::common::config_keys::key;

pub(super) const CONNECTION: &[ConfigKey] = &[
    key("mqtt.server.uri", Type::List, "The brokers, tried in turn: tcp://host:1883 or ssl://host:8883."),
    key("mqtt.username", Type::String, "The user name.").null(),
    key("mqtt.password", Type::Password, "The password.").null(),
    key("mqtt.connect.timeout.seconds", Type::Int, "How long connecting may take.")
        .default("30")
        .validator(Validator::AtLeast(1)),
    key("mqtt.keepalive.interval.seconds", Type::Int, "Interval between pings.")
        .default("60")
        .validator(Validator::Between(1, 30_000)),
    key("mqtt.ssl.trust.store.path", Type::String, "File of trusted CA certificates: PEM, PKCS #12 or JKS.")
        .null(),
    key("mqtt.ssl.trust.store.password", Type::Password, "Password of the trust store.").null(),
    key("mqtt.ssl.key.store.path", Type::String, "File with the client's certificate and key.").null(),
    key("mqtt.ssl.key.store.password", Type::Password, "Password of the key store.").null(),
    key("mqtt.ssl.key.password", Type::Password, "Password of the key.").null(),
];

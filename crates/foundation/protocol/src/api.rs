//! The API keys, their version ranges and their header versions.
//!
//! The table lists what Apache Kafka 4.4.0 accepts. The caller decides which subset a listener advertises.

use std::fmt;

/// The API key in a request header.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ApiKey(pub i16);

impl ApiKey {
    /// Returns the API's definition, or `None` for an unknown key.
    pub fn api(self) -> Option<&'static Api> {
        APIS.binary_search_by_key(&self, |api| api.key).ok().map(|index| &APIS[index])
    }

    /// Kafka's name, such as `Produce`.
    pub fn name(self) -> Option<&'static str> {
        self.api().map(|api| api.name)
    }

    /// Returns all APIs in key order.
    pub fn all() -> &'static [Api] {
        &APIS
    }
}

impl fmt::Display for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => f.write_str(name),
            None => write!(f, "api {}", self.0),
        }
    }
}

impl fmt::Debug for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}({})", self.0)
    }
}

/// The definition of an API.
#[derive(Debug)]
pub struct Api {
    /// The API key.
    pub key: ApiKey,
    /// Kafka's name.
    pub name: &'static str,
    /// The first version.
    pub min: i16,
    /// The last version that is stable, inclusive.
    pub max: i16,
    /// The last version that the codec knows. This is higher than `max` if that last version is not stable.
    pub latest: i16,
    /// The first flexible version; `i16::MAX` if no version is flexible.
    pub flexible: i16,
    /// Whether a broker's listeners serve the API.
    pub broker: bool,
    /// Whether a controller's listeners serve the API.
    pub controller: bool,
}

impl Api {
    /// Whether `version` is served: known and stable.
    pub fn serves(&self, version: i16) -> bool {
        (self.min..=self.max).contains(&version)
    }

    /// Returns the request header version for an API version: 2 if it is flexible, otherwise 1.
    pub fn request_header_version(&self, version: i16) -> i16 {
        if version >= self.flexible { 2 } else { 1 }
    }

    /// Returns the response header version for an API version: 1 if it is flexible, otherwise 0. ApiVersions
    /// always uses 0, because a client reads that response before it knows the broker's versions.
    pub fn response_header_version(&self, version: i16) -> i16 {
        if version >= self.flexible && self.key != ApiKey::API_VERSIONS { 1 } else { 0 }
    }

    /// Returns the minimum version advertised in ApiVersions. Produce advertises 0 although it starts at 3,
    /// because librdkafka before 2.6 would otherwise not compress (KAFKA-18659).
    pub fn advertised_min(&self) -> i16 {
        if self.key == ApiKey::PRODUCE { 0 } else { self.min }
    }
}

include!(concat!(env!("OUT_DIR"), "/apis.rs"));

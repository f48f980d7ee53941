//! The busiest clients and topics of a cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use base::error_code::ErrorCode;
use client::Admin;
use client::cluster::Broker;
use futures_util::future::join_all;
use protocol::messages::describe_cluster_request::DescribeClusterRequest;
use protocol::messages::describe_cluster_response::{ActiveClient, ActiveTopic, DescribeClusterResponse};
use serde::Serialize;

use crate::{Error, ErrorKind, Result, Session};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// What the brokers have measured in the last five to ten seconds.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Activity {
    /// The clients, in descending order of the bytes that they send.
    pub clients: Vec<ClientActivity>,
    /// Like `clients`, with all client ids of one user and address in one row.
    pub addresses: Vec<ClientActivity>,
    /// The topics that the caller may describe, in descending order of the bytes written to them.
    pub topics: Vec<TopicActivity>,
    /// The brokers whose share is missing.
    pub not_measured: Vec<UnmeasuredBroker>,
}

/// One client, summed over the brokers. All numbers but `connections` are per second.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct ClientActivity {
    /// The name of the client's principal.
    pub user: String,
    /// The client id. A `*` stands for several ids.
    pub client_id: String,
    /// The client's IP address.
    pub address: String,
    /// The name and version of the client's library, if the client has sent them.
    pub library: String,
    /// The bytes of the client's requests.
    pub bytes_in: f64,
    /// The bytes of the responses to the client.
    pub bytes_out: f64,
    /// The number of requests.
    pub requests: f64,
    /// The number of responses with an error.
    pub errors: f64,
    /// The milliseconds for which quotas mute the client's connections.
    pub throttle_ms: f64,
    /// The number of open connections.
    pub connections: i64,
    /// The number of producer ids that the client is given.
    pub producer_ids: f64,
}

/// One topic, summed over the brokers. All numbers are per second.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct TopicActivity {
    /// The topic's name.
    pub topic: String,
    /// The bytes that producers append.
    pub bytes_in: f64,
    /// The bytes that consumers get.
    pub bytes_out: f64,
    /// The records that producers append.
    pub records_in: f64,
    /// The number of produced batches, plus that of the fetches that return records.
    pub requests: f64,
    /// The number of refused batches.
    pub errors: f64,
}

/// A broker without figures.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct UnmeasuredBroker {
    /// The broker's id.
    pub broker: i32,
    /// Why the broker has no figures.
    pub reason: String,
}

/// Asks every broker for its recent activity, and sums the responses.
///
/// # Errors
/// The cluster does not respond, or the caller lacks Describe on the cluster.
pub async fn measure(session: &Session) -> Result<Activity> {
    let admin = session.admin().await?;
    admin.cluster().refresh().await?;
    let metadata = admin.cluster().metadata();
    let brokers = Vec::from_iter(metadata.brokers.values());
    let responses = join_all(Vec::from_iter(brokers.iter().map(|broker| ask(admin, broker))));

    // Fenced brokers are not asked, and are listed as not measured.
    let (responses, mut not_measured) = tokio::join!(responses, fenced_brokers(admin));

    let mut sums = Sums::default();
    for (broker, response) in brokers.iter().zip(responses) {
        let reason = match response {
            Ok(response) if response.error_code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
                return Err(Error::new(
                    ErrorKind::Denied,
                    "Not authorized: this needs Describe on the cluster.",
                ));
            }

            // Ottla's brokers report their activity in extra fields of the DescribeCluster response.
            Ok(DescribeClusterResponse { active_clients: Some(clients), active_topics, .. }) => {
                for client in clients {
                    sums.add_client(client);
                }
                for topic in active_topics {
                    sums.add_topic(topic);
                }
                continue;
            }
            Ok(_) | Err(client::Error::Unsupported(_)) => {
                "it is Apache Kafka, or an earlier release of Ottla".to_owned()
            }
            Err(error) => error.to_string(),
        };
        not_measured.push(UnmeasuredBroker { broker: broker.id.0, reason });
    }

    let mut clients = Vec::from_iter(sums.clients.into_values());
    let mut addresses = Vec::from_iter(sums.addresses.into_values());
    let mut topics = Vec::from_iter(sums.topics.into_values());
    clients.sort_by(|left, right| right.bytes_in.total_cmp(&left.bytes_in));
    addresses.sort_by(|left, right| right.bytes_in.total_cmp(&left.bytes_in));
    topics.sort_by(|left, right| right.bytes_in.total_cmp(&left.bytes_in));
    Ok(Activity { clients, addresses, topics, not_measured })
}

/// Lists the fenced brokers. The list is empty if the cluster is too old to report them.
async fn fenced_brokers(admin: &Admin) -> Vec<UnmeasuredBroker> {
    let endpoints = tokio::time::timeout(RESPONSE_TIMEOUT, admin.list_endpoints(true)).await;
    let fenced = endpoints.into_iter().flatten().flatten().filter(|endpoint| endpoint.is_fenced);
    fenced
        .map(|endpoint| UnmeasuredBroker {
            broker: endpoint.node.id.0,
            reason: "it is down or fenced".to_owned(),
        })
        .collect()
}

async fn ask(admin: &Admin, broker: &Broker) -> client::error::Result<DescribeClusterResponse> {
    let request = DescribeClusterRequest { include_activity: true, ..Default::default() };
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, admin.cluster().call(broker.id, &request)).await;
    response.unwrap_or_else(|_| Err(client::Error::TimedOut("it does not respond".to_owned())))
}

#[derive(Default)]
struct Sums {
    clients: BTreeMap<(String, String, String), ClientActivity>,
    addresses: BTreeMap<(String, String), ClientActivity>,
    topics: BTreeMap<String, TopicActivity>,
}

/// Adds a rate to a sum, rounded to two decimals.
fn add(sum: &mut f64, rate: f64) {
    *sum = ((*sum + rate) * 100.0).round() / 100.0;
}

impl ClientActivity {
    fn named(part: &ActiveClient, client_id: &str) -> Self {
        Self {
            user: part.user.clone(),
            client_id: client_id.to_owned(),
            address: part.address.clone(),
            ..Self::default()
        }
    }

    fn add(&mut self, part: &ActiveClient) {
        add(&mut self.bytes_in, part.bytes_in);
        add(&mut self.bytes_out, part.bytes_out);
        add(&mut self.requests, part.requests);
        add(&mut self.errors, part.errors);
        add(&mut self.throttle_ms, part.throttle_ms);
        add(&mut self.producer_ids, part.producer_ids);
        self.connections += i64::from(part.connections);
    }
}

impl Sums {
    fn add_client(&mut self, part: ActiveClient) {
        let key = (part.user.clone(), part.address.clone());
        self.addresses.entry(key).or_insert_with(|| ClientActivity::named(&part, "*")).add(&part);
        let key = (part.user.clone(), part.client_id.clone(), part.address.clone());
        let sum = self.clients.entry(key).or_insert_with(|| ClientActivity::named(&part, &part.client_id));
        sum.add(&part);
        if !part.library.is_empty() {
            sum.library = part.library;
        }
    }

    fn add_topic(&mut self, part: ActiveTopic) {
        let sum = self
            .topics
            .entry(part.name.clone())
            .or_insert(TopicActivity { topic: part.name, ..Default::default() });
        add(&mut sum.bytes_in, part.bytes_in);
        add(&mut sum.bytes_out, part.bytes_out);
        add(&mut sum.records_in, part.records_in);
        add(&mut sum.requests, part.requests);
        add(&mut sum.errors, part.errors);
    }
}

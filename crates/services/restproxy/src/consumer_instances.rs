//! Consumer instances of version 2.
//!
//! Invariant: an offset is committed only after its record was put into a response. So the client's own automatic commit is off.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{FromRequestParts, Path, RawQuery};
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use base::sync::{Mutex, MutexGuard};
use bytes::Bytes;
use client::{Consumer, ConsumerRecord, IsolationLevel, Offset, OffsetAndMetadata, TopicPartition};
use formats::schema_id::Part;
use http_server::encode_segment;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::sync::OwnedMutexGuard;

use crate::authentication::{User, Users};
use crate::embedded_formats::Format;
use crate::error::{
    Error, ILLEGAL_STATE, INSTANCE_EXISTS, INSTANCE_NOT_FOUND, INVALID_CONSUMER_CONFIG, KAFKA_ERROR, Result,
    WRONG_FORMAT,
};
use crate::{BaseUrl, Caller, Parameters, no_content, parse, reply};

/// An instance that no request has used for this long is closed.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(300);
const INSTANCES_MAX: usize = 1000;
const RESPONSE_MAX: usize = 64 << 20;
/// How long a consumer's first read also waits for the consumer to join its group. Joining takes 3 s by default.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The group and the name of an instance.
type InstanceKey = (String, String);
/// Holds an instance, and lets one request at a time use it. The content is `None` once the instance is closed.
type Slot = Arc<tokio::sync::Mutex<Option<Instance>>>;

struct Instance {
    consumer: Consumer,
    format: Format,
    auto_commit: bool,
    timeout: Duration,
    topics: Vec<String>,
    /// Whether the consumer has subscribed, and a read may still have to wait for its first assignment.
    is_joining: bool,
    used: Instant,
}

impl Instance {
    async fn commit_automatically(&self) -> Result<()> {
        if self.auto_commit && !self.consumer.consumed().is_empty() {
            self.consumer.commit().await?;
        }
        Ok(())
    }

    async fn close(self) -> Result<()> {
        let committed = self.commit_automatically().await;
        self.consumer.close().await?;
        committed
    }
}

/// The instances of one user, by group and name.
#[derive(Default)]
pub(crate) struct Instances(Mutex<HashMap<InstanceKey, Slot>>);

impl Instances {
    fn all(&self) -> MutexGuard<'_, HashMap<InstanceKey, Slot>> {
        self.0.lock()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all().is_empty()
    }

    /// Closes the instances that no request has used for `idle_max`. An instance that a request has locked is in use,
    /// and stays.
    pub(crate) async fn close_idle(&self, idle_max: Duration) {
        let mut idle = Vec::new();
        self.all().retain(|_, slot| {
            slot.try_lock().map_or(true, |mut slot| {
                idle.extend(slot.take_if(|instance| instance.used.elapsed() >= idle_max));
                slot.is_some()
            })
        });

        for instance in idle {
            // Nothing is committed, because the client may never have received the last response.
            let _ = instance.consumer.close().await;
        }
    }
}

/// The instance that a path names, locked for one request.
pub(crate) struct LockedInstance {
    user: Arc<User>,
    name: InstanceKey,
    slot: OwnedMutexGuard<Option<Instance>>,
}

impl FromRequestParts<Arc<Users>> for LockedInstance {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, users: &Arc<Users>) -> Result<Self> {
        let Caller(user) = Caller::from_request_parts(parts, users).await?;
        let Path(name) = Path::<InstanceKey>::from_request_parts(parts, users)
            .await
            .map_err(|error| Error::new(400, error))?;

        let missing = || Error::new(INSTANCE_NOT_FOUND, "Consumer instance not found.");
        let slot = user.instances.all().get(&name).cloned().ok_or_else(missing)?;
        let mut slot = slot.lock_owned().await;
        slot.as_mut().ok_or_else(missing)?.used = Instant::now();
        Ok(Self { user, name, slot })
    }
}

impl LockedInstance {
    fn instance(&mut self) -> &mut Instance {
        self.slot.as_mut().expect("it was open when it was locked")
    }
}

#[derive(Deserialize)]
struct Position {
    topic: String,
    partition: i32,
    offset: Option<i64>,
    metadata: Option<String>,
}

impl Position {
    fn partition(&self) -> TopicPartition {
        TopicPartition::new(self.topic.as_str(), self.partition)
    }

    fn offset(&self) -> Result<i64> {
        self.offset.ok_or_else(|| Error::new(422, "An offset is missing."))
    }
}

#[derive(Deserialize)]
struct Partitions {
    partitions: Vec<Position>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Offsets {
    offsets: Option<Vec<Position>>,
}

#[derive(Deserialize)]
struct Subscription {
    topics: Option<Vec<String>>,
    topic_pattern: Option<String>,
}

fn partitions(body: &[u8]) -> Result<Vec<TopicPartition>> {
    Ok(parse::<Partitions>(body)?.partitions.iter().map(Position::partition).collect())
}

fn illegal_state(error: client::Error) -> Error {
    Error::new(ILLEGAL_STATE, format!("Illegal state: {error}"))
}

/// Creates a consumer instance in a group from the settings in the body, and responds with its name and URL.
pub(crate) async fn create(
    Caller(user): Caller,
    BaseUrl(base): BaseUrl,
    Path(group): Path<String>,
    Parameters(body): Parameters,
) -> Result<Response> {
    let invalid = |message: String| {
        Error::new(INVALID_CONSUMER_CONFIG, format!("Invalid consumer configuration: {message}"))
    };

    let mut options = user.session.target().kafka().consumer().map(|options| {
        options.group_id(&group).auto_commit(false).isolation_level(IsolationLevel::ReadCommitted)
    });
    options.max_poll_records = 5000;

    let mut name = None;
    let mut format = Format::Binary;
    let mut auto_commit = true;
    let mut timeout = Duration::from_secs(1);
    for (setting, value) in
        parse::<serde_json::Map<String, Json>>(&body)?.into_iter().filter(|(_, value)| !value.is_null())
    {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let wrong = || invalid(format!("{setting} cannot be {value}"));
        match setting.as_str() {
            "name" | "id" => name = Some(value.clone()).filter(|name| !name.is_empty()),
            "format" => format = Format::named(&value).ok_or_else(wrong)?,
            "auto.commit.enable" => auto_commit = value.to_lowercase().parse().map_err(|_| wrong())?,
            "consumer.request.timeout.ms" => {
                timeout = Duration::from_millis(value.parse::<u32>().map_err(|_| wrong())?.into())
            }
            "auto.offset.reset" | "fetch.min.bytes" | "isolation.level" => {
                options.set(&setting, &value).map_err(|_| wrong())?;
            }
            _ => return Err(invalid(format!("{setting} is not a setting"))),
        }
    }

    let name = name.unwrap_or_else(|| format!("rest-consumer-{}", security::random_text()));
    let instance = Instance {
        consumer: options.build().await?,
        format,
        auto_commit,
        timeout,
        topics: Vec::new(),
        is_joining: false,
        used: Instant::now(),
    };

    let mut all = user.instances.all();
    let key = (group.clone(), name.clone());
    if all.contains_key(&key) {
        return Err(Error::new(
            INSTANCE_EXISTS,
            "Consumer with specified consumer ID already exists in the specified consumer group.",
        ));
    }
    if all.len() >= INSTANCES_MAX {
        return Err(Error::new(
            429,
            format!(
                "There are {INSTANCES_MAX} consumer instances already. Delete those that are no longer used."
            ),
        ));
    }

    all.insert(key, Arc::new(Some(instance).into()));
    let base_uri = format!("{base}/consumers/{}/instances/{}", encode_segment(&group), encode_segment(&name));
    Ok(reply(json!({"instance_id": name, "base_uri": base_uri})))
}

pub(crate) async fn delete(mut locked: LockedInstance) -> Result<Response> {
    locked.user.instances.all().remove(&locked.name);
    locked.slot.take().expect("it was open when it was locked").close().await?;
    no_content()
}

pub(crate) async fn subscribe(mut locked: LockedInstance, Parameters(body): Parameters) -> Result<Response> {
    let Subscription { topics, topic_pattern } = parse(&body)?;
    let instance = locked.instance();
    instance.commit_automatically().await?;
    match (&topics, topic_pattern) {
        (Some(topics), None) => {
            instance.consumer.subscribe(topics.iter().map(String::as_str)).map_err(illegal_state)?
        }
        (None, Some(pattern)) => instance.consumer.subscribe_pattern(&pattern).map_err(illegal_state)?,
        _ => return Err(Error::new(422, "Give either topics or topic_pattern.")),
    }
    instance.topics = topics.unwrap_or_default();
    instance.is_joining = true;
    no_content()
}

pub(crate) async fn subscription(mut locked: LockedInstance) -> Response {
    let instance = locked.instance();
    let assigned = instance.consumer.assignment().into_iter().map(|partition| partition.topic.to_string());
    reply(
        json!({"topics": assigned.chain(instance.topics.clone()).collect::<std::collections::BTreeSet<_>>()}),
    )
}

pub(crate) async fn unsubscribe(mut locked: LockedInstance) -> Result<Response> {
    let instance = locked.instance();
    instance.commit_automatically().await?;
    instance.consumer.unsubscribe().await?;
    instance.topics = Vec::new();
    instance.is_joining = false;
    no_content()
}

pub(crate) async fn assign(mut locked: LockedInstance, Parameters(body): Parameters) -> Result<Response> {
    let (partitions, instance) = (partitions(&body)?, locked.instance());
    instance.commit_automatically().await?;
    instance.consumer.assign(partitions).map_err(illegal_state)?;
    no_content()
}

pub(crate) async fn assignments(mut locked: LockedInstance) -> Response {
    let partitions = locked
        .instance()
        .consumer
        .assignment()
        .into_iter()
        .map(|partition| json!({"topic": &*partition.topic, "partition": partition.partition.0}));
    reply(json!({"partitions": partitions.collect::<Json>()}))
}

/// Commits offsets. A request names the last processed offset of each partition, while Kafka stores the next offset to
/// read, so 1 is added.
pub(crate) async fn commit(mut locked: LockedInstance, Parameters(body): Parameters) -> Result<Response> {
    let consumer = &locked.instance().consumer;
    let next = |position: &Position| {
        let mut next = OffsetAndMetadata::new(Offset(position.offset()?.saturating_add(1)));
        next.metadata = position.metadata.clone().unwrap_or_default();
        Ok((position.partition(), next))
    };
    match parse::<Offsets>(&body)?.offsets {
        Some(positions) => {
            consumer.commit_offsets(positions.iter().map(next).collect::<Result<_>>()?).await?
        }
        None => consumer.commit().await?,
    }
    Ok(reply("[]"))
}

pub(crate) async fn committed(mut locked: LockedInstance, Parameters(body): Parameters) -> Result<Response> {
    let partitions = partitions(&body)?;
    let committed = locked.instance().consumer.committed(&partitions).await?;
    let offsets = partitions.iter().filter_map(|partition| {
        let next = committed.get(partition)?.as_ref()?;
        Some(json!({"topic": &*partition.topic, "partition": partition.partition.0, "offset": next.offset.0, "metadata": next.metadata}))
    });
    Ok(reply(json!({"offsets": offsets.collect::<Json>()})))
}

pub(crate) async fn seek(mut locked: LockedInstance, Parameters(body): Parameters) -> Result<Response> {
    for position in parse::<Offsets>(&body)?.offsets.unwrap_or_default() {
        locked
            .instance()
            .consumer
            .seek(&position.partition(), Offset(position.offset()?))
            .map_err(illegal_state)?;
    }
    no_content()
}

pub(crate) async fn seek_to_beginning(
    mut locked: LockedInstance,
    Parameters(body): Parameters,
) -> Result<Response> {
    locked.instance().consumer.seek_to_beginning(&partitions(&body)?).map_err(illegal_state)?;
    no_content()
}

pub(crate) async fn seek_to_end(
    mut locked: LockedInstance,
    Parameters(body): Parameters,
) -> Result<Response> {
    locked.instance().consumer.seek_to_end(&partitions(&body)?).map_err(illegal_state)?;
    no_content()
}

/// Polls the consumer, and responds with as many records as fit. The other polled records are read again by the next
/// request.
pub(crate) async fn records(
    mut locked: LockedInstance,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response> {
    let user = locked.user.clone();
    let instance = locked.instance();
    let accepted: Vec<_> = headers
        .get_all(header::ACCEPT)
        .iter()
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(','))
        .filter_map(Format::of_media_type)
        .collect();
    if !accepted.is_empty() && !accepted.contains(&instance.format) {
        return Err(Error::new(
            WRONG_FORMAT,
            "The requested embedded data format does not match the consumer's.",
        ));
    }

    let timeout = query_number(query.as_deref(), "timeout")?.map(Duration::from_millis);
    let max_bytes = query_number(query.as_deref(), "max_bytes")?
        .map_or(RESPONSE_MAX, |bytes| RESPONSE_MAX.min(bytes as usize));
    if !instance.is_joining
        && instance.topics.is_empty()
        && instance.consumer.assignment().is_empty()
        && instance.consumer.group_metadata().is_none_or(|member| member.member_id.is_empty())
    {
        return Err(Error::new(
            ILLEGAL_STATE,
            "Illegal state: the consumer has neither a subscription nor an assignment.",
        ));
    }
    // A new read shows that the client has the previous response. If a rebalance refuses the commit, records are read
    // again.
    let _ = instance.commit_automatically().await;

    // A first read without an explicit timeout waits for the assignment, so that it does not come back empty only
    // because of the join.
    let (mut polled, started) = (Vec::new(), Instant::now());
    while instance.is_joining
        && timeout.is_none()
        && polled.is_empty()
        && instance.consumer.assignment().is_empty()
        && started.elapsed() < JOIN_TIMEOUT
    {
        polled = instance.consumer.poll(Duration::from_millis(50)).await?;
    }

    // After a read without an explicit timeout, or once there is an assignment, no later read waits for the join.
    instance.is_joining &= timeout.is_some() && instance.consumer.assignment().is_empty();
    if polled.is_empty() {
        // The wait is limited to `IDLE_MAX`, the time after which an unused instance is closed.
        polled = instance.consumer.poll(timeout.unwrap_or(instance.timeout).min(IDLE_MAX)).await?;
    }
    instance.used = Instant::now();

    // The first record is included even if it exceeds `max_bytes`, so that the consumer always advances.
    let (mut texts, mut size, mut failure) = (Vec::new(), 0, None);
    for record in &polled {
        size += [&record.key, &record.value].into_iter().flatten().map(Bytes::len).sum::<usize>();
        if size > max_bytes && !texts.is_empty() {
            break;
        }
        match record_json(&user, instance.format, record) {
            Ok(text) => texts.push(text),
            Err(reason) => {
                failure = Some(format!(
                    "Cannot deserialize the record at {}-{}, offset {}: {reason}. Seek past it to continue.",
                    record.topic, record.partition, record.offset
                ));
                break;
            }
        }
    }

    // Rewind to the records that were left out. Going in reverse leaves each partition at the first of them.
    for record in polled[texts.len()..].iter().rev() {
        instance.consumer.seek(
            &TopicPartition { topic: record.topic.clone(), partition: record.partition },
            record.offset,
        )?;
    }

    // A record that cannot be decoded is reported only once the records before it have been delivered.
    match failure.filter(|_| texts.is_empty()) {
        Some(message) => Err(Error::new(KAFKA_ERROR, message)),
        None => {
            Ok(([(header::CONTENT_TYPE, instance.format.media_type())], format!("[{}]", texts.join(",")))
                .into_response())
        }
    }
}

/// Reads a numeric query parameter. A negative number counts as absent.
fn query_number(query: Option<&str>, name: &str) -> Result<Option<u64>> {
    let mut pairs = query.into_iter().flat_map(|query| query.split('&'));
    let Some(value) = pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')) else {
        return Ok(None);
    };
    let number = value.parse::<i64>().map_err(|_| Error::new(400, format!("{name} must be a number.")))?;
    Ok(u64::try_from(number).ok())
}

fn record_json(user: &User, format: Format, record: &ConsumerRecord) -> Result<String, String> {
    let key = format.decode(&user.session, record, Part::Key)?;
    let value = format.decode(&user.session, record, Part::Value)?;
    Ok(format!(
        r#"{{"topic":{},"key":{key},"value":{value},"partition":{},"offset":{}}}"#,
        Json::from(&*record.topic),
        record.partition,
        record.offset
    ))
}

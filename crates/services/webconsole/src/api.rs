//! Maps requests to operations.
//!
//! Invariant: only [`change`] changes the cluster, and a read-only console never calls it. SQL statements are checked one by one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use client::admin::ResourceType;
use client::{Offset, TopicPartition};
use http_server::{BodyError, RequestBody, Reservation, abort_when};
use operations::balance::{Goal, Plan};
use operations::records::{Destination, parse_partitions};
use operations::{
    Error, ErrorKind, Position, Result, Service, Session, access, activity, cluster, configs, connectors,
    groups, lineage, queries, schema_validation, schemas, status, topics,
};
use serde::Serialize;
use serde_json::{Value as Json, json};

use crate::logins::{self, User};
use crate::params::Params;
use crate::upload::UPLOAD_MAX;
use crate::{Console, internal_topics, paging, streamed_responses, writes};

const PARAMS_MAX: usize = 32 << 20;
/// Too small to need any of the memory that requests share.
const LOGIN_PARAMS_MAX: usize = 16 << 10;

pub(crate) async fn handle(console: &Console, operation: &str, request: Request) -> Response {
    let headers = request.headers().clone();
    let response = respond(console, operation, request).await.unwrap_or_else(|error| {
        // Kafka no longer accepts the password, so the page must show the login form.
        if error.kind == ErrorKind::Unauthenticated && operation != "login" {
            console.logins.log_out(&headers);
        }
        (
            StatusCode::from_u16(error.kind.status()).expect("it is a status"),
            reply(json!({"message": error.message})),
        )
            .into_response()
    });
    ([(header::CACHE_CONTROL, "no-store")], response).into_response()
}

fn reply(body: Json) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

pub(crate) fn read_only() -> Error {
    Error::new(ErrorKind::Denied, "This console is read-only.")
}

async fn respond(console: &Console, operation: &str, request: Request) -> Result<Response> {
    let ((request, mut body), options) = (request.into_parts(), &console.options);
    let is_download = ["records.export", "records.raw"].contains(&operation);
    // A page of another origin cannot send this header without a preflight request.
    if !is_download && (request.method != Method::POST || !request.headers.contains_key("x-ottla-console")) {
        return Err(Error::new(ErrorKind::Denied, "The API is for the console's own pages."));
    }
    let bearer = logins::bearer(options, &request.headers);
    let user = match bearer {
        Some(bearer) => Some(console.logins.user_of_bearer(&options.target, bearer).await?),
        None => console.logins.user(&request.headers),
    };
    if user.is_none() && !["session", "login", "logout"].contains(&operation) {
        return Err(Error::new(ErrorKind::Unauthenticated, "Log in first."));
    }
    let url =
        http_server::Url::parse(&format!("http://console/?{}", request.uri.query().unwrap_or_default()))
            .map_err(|error| Error::invalid(error.to_string()))?;
    let (in_query, in_body);
    let text: &[u8] = match url.query_pairs().find(|(name, _)| name == "params") {
        Some((_, text)) => {
            in_query = text.into_owned();
            in_query.as_bytes()
        }
        None => {
            let limit = if user.is_some() { PARAMS_MAX } else { LOGIN_PARAMS_MAX };
            let read = RequestBody::read(std::mem::take(&mut body), limit);
            in_body = while_logged_in(console, user.as_ref(), read).await?.map_err(body_error)?;
            &in_body
        }
    };
    let reservation = Reservation::for_json(text).await.map_err(body_error)?;
    // An upload reserves the memory for its file later, and must not hold a reservation while it waits for that.
    let _decoded = (operation != "records.import" && user.is_some()).then_some(reservation);
    let params = serde_json::from_slice(text);
    let params =
        Params(params.map_err(|error| Error::invalid(format!("The parameters are not JSON: {error}")))?);
    let user = match (operation, user) {
        ("login", _) => {
            let cookie = console
                .logins
                .log_in(&options.target, params.text("user")?, params.text("password")?, &request.headers)
                .await?;
            return Ok(([(header::SET_COOKIE, cookie)], reply(Json::Null)).into_response());
        }
        ("logout", _) => {
            console.logins.log_out(&request.headers);
            return Ok(reply(Json::Null));
        }
        ("session", Some(user)) => return Ok(reply(session(console, &user, bearer.is_none()))),
        (_, None) => return Ok(reply(json!({"needs_login": true}))),
        (_, Some(user)) => user,
    };
    let response = match operation {
        _ if is_download && !options.export => Err(Error::new(ErrorKind::Denied, "Exports are turned off.")),
        "records.export" => streamed_responses::export(&user.session, &params).await,
        "records.raw" => streamed_responses::raw(&user.session, &params).await,
        "records.scan" => streamed_responses::scan(&user.session, &params).await,
        "sql.run" => streamed_responses::sql(&user.session, &params, options.read_only).await,
        _ => match read(&user, operation, &params).await? {
            Some(found) => Ok(reply(found)),
            None if options.read_only => Err(read_only()),
            None => {
                let uploader = (operation == "records.import").then_some(&user);
                let result = while_logged_in(
                    console,
                    uploader,
                    checked_change(&user.session, operation, &params, body),
                );
                let result = result.await.flatten();
                let name = ["name", "names", "topic"].into_iter().find_map(|key| params.optional(key));
                tracing::info!(operation, name = ?name, user = ?user.name, succeeded = result.is_ok(), "a change in the console");
                result.map(reply)
            }
        },
    };
    Ok(abort_when(response?, console.logins.clone().ended(user)))
}

/// Ends an upload with the login of its user.
async fn while_logged_in<T>(
    console: &Console,
    user: Option<&Arc<User>>,
    work: impl Future<Output = T>,
) -> Result<T> {
    let Some(user) = user else { return Ok(work.await) };
    tokio::select! {
        biased;
        output = work => Ok(output),
        () = console.logins.clone().ended(user.clone()) => Err(Error::new(ErrorKind::Unauthenticated, "Log in first.")),
    }
}

pub(crate) fn body_error(error: BodyError) -> Error {
    Error::new(
        if error == BodyError::Busy { ErrorKind::Unavailable } else { ErrorKind::Invalid },
        error.to_string(),
    )
}

/// Applies a change, unless it could destroy the data of an internal topic. Other changes of such a topic get a `warning`.
async fn checked_change(session: &Session, operation: &str, params: &Params, body: Body) -> Result<Json> {
    let warning = internal_topics::check(session, operation, params).await?;
    let mut result = change(session, operation, params, body).await?;
    if let Some(warning) = warning {
        result["warning"] = warning.into();
    }
    Ok(result)
}

fn session(console: &Console, user: &User, can_log_out: bool) -> Json {
    let (options, target) = (&console.options, &console.options.target);
    let [registry, connect, sql] = Service::ALL.map(|service| target.url(service).is_some());
    json!({
        "user": user.name, "can_log_out": can_log_out, "read_only": options.read_only, "export": options.export, "upload_max": UPLOAD_MAX, "version": env!("CARGO_PKG_VERSION"),
        "cluster": target.kafka().bootstrap_servers.join(", "), "services": {"registry": registry, "connect": connect, "sql": sql},
        "registry_url": target.url(Service::Registry).filter(|url| !url.contains('@')),
    })
}

/// Returns `None` for an operation that is not a read.
async fn read(user: &User, operation: &str, params: &Params) -> Result<Option<Json>> {
    let (session, name) = (&*user.session, || params.text("name"));
    let add_rate = |row: &mut Json| {
        row["rate"] = user.history.samples().rate(row["name"].as_str().unwrap_or_default()).into()
    };
    Ok(Some(match operation {
        "cluster.overview" => json!(cluster::overview(session).await?),
        "cluster.activity" => json!(activity::measure(session).await?),
        "cluster.disks" => json!(cluster::disks(session).await?),
        "history" => user.history.samples().chart(params.optional("topic"), params.optional("group")),
        "lineage" => {
            let mut graph = json!(lineage::graph(session).await?);
            graph["nodes"]
                .as_array_mut()
                .into_iter()
                .flatten()
                .filter(|node| node["kind"] == "topic")
                .for_each(add_rate);
            graph
        }
        "status" => without_secrets(status::check(session, status::Services::Named).await?),
        "moves.list" => json!(cluster::moves(session).await?),
        "moves.plan" => {
            json!(Plan::new(session.admin().await?, &Goal::Balance, Duration::ZERO).await?.report())
        }
        "tiers.list" => json!(recovery::status(session.admin().await?, &[]).await?),
        "tiers.backup" => recovery::last_backup(session.admin().await?).await?.into(),
        "brokers.configs" => json!(configs::list(session, ResourceType::Broker, name()?).await?),
        "brokers.config_effect" => {
            json!(configs::effect(session, ResourceType::Broker, name()?, &params.map("configs")).await?)
        }
        "topics.config_effect" => {
            json!(configs::effect(session, ResourceType::Topic, name()?, &params.map("configs")).await?)
        }
        "topics.list" => paging::topics(session, params, add_rate).await?,
        "topics.encoding" => Destination::open(session, name()?, Default::default()).await?.describe(),
        "topics.plan_truncation" => {
            let partitions = parse_partitions(params.optional("partitions").unwrap_or_default())?;
            let before = params.parsed("position")?.unwrap_or(Position::End);
            json!(topics::plan_truncation_before(session, name()?, &partitions, before).await?)
        }
        "topics.matching" => matching_topics(session, params.text("pattern")?).await?,
        "topics.describe" => json!(topics::describe(session, name()?).await?),
        "topics.configs" => json!(topics::configs(session, name()?).await?),
        "topics.validation" => json!(schema_validation::report(session, name()?).await?),
        "records.get" => streamed_responses::one(session, params).await?,
        "groups.list" => {
            let mut groups = groups::list(session).await?;
            groups.retain(|group| !group.is_internal || params.flag("internal"));
            paging::page(paging::to_rows(&groups), params)?
        }
        "groups.describe" => json!(groups::describe(session, name()?).await?),
        "groups.plan_reset" => {
            json!(
                groups::plan_reset(
                    session,
                    name()?,
                    &params.words("scope"),
                    params.text("position")?.parse()?
                )
                .await?
            )
        }
        "groups.plan_offset_deletion" => {
            json!(groups::plan_offset_deletion(session, name()?, &params.words("scope")).await?)
        }
        "transactions.list" => json!(cluster::open_transactions(session).await?),
        "schemas.list" => paging::page(schemas::list(session).await?, params)?,
        "schemas.get" => schemas::get(session, name()?, params.number("version")?).await?,
        "schemas.check" => schemas::check(
            session,
            name()?,
            params.text("type")?,
            params.text("schema")?,
            &params.0["references"],
        )
        .await?
        .into(),
        "connectors.list" => without_secrets(connectors::list(session).await?),
        "connectors.describe" => without_secrets(connectors::describe_masked(session, name()?).await?),
        // As text, because JavaScript would round their numbers.
        "connectors.offsets" => {
            let as_text = |row: &Json| json!({"partition": row["partition"].to_string(), "offset": row["offset"].to_string()});
            connectors::offsets(session, name()?).await?.iter().map(as_text).collect()
        }
        "queries.list" => queries::list(session).await?.into(),
        "connectors.plugins" => connectors::plugins(session).await?.into(),
        "sql.catalog" => queries::catalog(session).await?,
        "sql.split" => {
            let statements =
                queries::split_in(params.optional("dialect"), params.text("script")?)?.into_iter();
            let statement = |(text, effect)| match effect {
                queries::Effect::Set(name, value) => json!({"text": text, "property": name, "value": value}),
                effect => {
                    let is_query = matches!(effect, queries::Effect::Query | queries::Effect::StandardQuery);
                    let destroys =
                        matches!(effect, queries::Effect::Destroy | queries::Effect::StandardDestroy);
                    let has_status_row =
                        matches!(effect, queries::Effect::StandardChange | queries::Effect::StandardDestroy);
                    json!({"text": text, "destroys": destroys, "is_query": is_query, "has_rows": is_query || has_status_row})
                }
            };
            statements.map(statement).collect()
        }
        "users.list" => json!(access::users(session).await?),
        "acls.list" => json!(access::acls(session).await?),
        "quotas.list" => json!(access::quotas(session).await?),
        _ => return Ok(None),
    }))
}

async fn change(session: &Session, operation: &str, params: &Params, body: Body) -> Result<Json> {
    let (name, config) = (|| params.text("name"), &params.0["config"]);
    Ok(match operation {
        "topics.create" => {
            let configs =
                params.map("configs").into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
            let created = topics::create(
                session,
                name()?,
                params.number("partitions")?,
                params.number("replication_factor")?,
                configs,
            )
            .await?;
            json!(created)
        }
        "topics.configure" => topics::configure(session, name()?, params.map("configs")).await?.into(),
        "topics.set_partitions" => {
            topics::set_partitions(session, name()?, params.number("count")?.unwrap_or(0)).await?.into()
        }
        "topics.delete" => topics::delete(session, name()?).await?.into(),
        "topics.delete_all" => topics::delete_all(session, &params.words("names")).await?.into(),
        "topics.truncate" => {
            let ends: Vec<(i32, i64)> =
                serde_json::from_value(params.0["ends"].clone()).map_err(|_| invalid_plan())?;
            topics::truncate(session, name()?, &ends).await?.into()
        }
        "brokers.configure" => {
            configs::set(session, ResourceType::Broker, name()?, &params.map("configs")).await?.into()
        }
        "moves.set" => {
            let brokers = params
                .optional("brokers")
                .map(parse_partitions)
                .transpose()
                .map_err(|_| Error::invalid("Separate the ids of brokers by commas."))?;
            let partition =
                TopicPartition::new(params.text("topic")?, params.number("partition")?.unwrap_or(-1));
            cluster::move_partition(session, partition, brokers).await?.into()
        }
        "records.produce" => writes::produce(session, params).await?,
        "records.import" => writes::import(session, params, body).await?,
        "records.replay" => writes::replay(session, params).await?,
        "queries.control" => queries::control(session, name()?, params.text("action")?).await?.into(),
        "groups.reset" => {
            groups::reset(session, name()?, &planned_offsets(params.list("plan"))?).await?.into()
        }
        "groups.delete_offsets" => {
            json!(groups::delete_offsets(session, name()?, &params.words("scope")).await?)
        }
        "groups.delete" => groups::delete(session, name()?).await?.into(),
        "transactions.abort" => cluster::abort_transaction(session, name()?).await?.into(),
        "schemas.register" => {
            schemas::register(
                session,
                name()?,
                params.text("type")?,
                params.text("schema")?,
                &params.0["references"],
            )
            .await?
        }
        "schemas.set_compatibility" => {
            schemas::set_compatibility(session, name()?, params.text("level")?).await?.into()
        }
        "schemas.delete" => schemas::delete(session, name()?, params.number("version")?).await?.into(),
        // Validation makes the worker connect to the addresses in the configuration.
        "connectors.validate" => connectors::validate(session, config).await?.into(),
        "connectors.preview" => connectors::preview(session, config).await?.into(),
        "connectors.save" => connectors::save(session, name()?, config, params.flag("replace")).await?.into(),
        "connectors.control" => connectors::control(session, name()?, params.text("action")?).await?.into(),
        // Only the form that changes a connector gets its secrets.
        "connectors.config" => connectors::describe(session, name()?).await?.config,
        "connectors.reset_offsets" => connectors::set_offsets(session, name()?, None).await?.into(),
        "connectors.set_offset" => {
            let parse = |name| {
                serde_json::from_str::<Json>(params.text(name)?)
                    .map_err(|error| Error::invalid(format!("The {name} is not JSON: {error}")))
            };
            let offsets = [json!({"partition": parse("partition")?, "offset": parse("offset")?})];
            connectors::set_offsets(session, name()?, Some(&offsets)).await?.into()
        }
        "users.set_password" => {
            access::set_password(session, name()?, params.text("password")?).await?.into()
        }
        "users.delete" => access::delete_user(session, name()?).await?.into(),
        "acls.create" => access::create_acls(session, params.list("acls")).await?.into(),
        "acls.delete" => access::delete_acls(session, params.list("acls")).await?.into(),
        "quotas.set" => access::set_quota(session, &params.0, params.number("value")?).await?.into(),
        _ => return Err(Error::new(ErrorKind::NotFound, format!("There is no operation {operation}."))),
    })
}

/// Lists the topics that a pattern matches, with their figures.
async fn matching_topics(session: &Session, pattern: &str) -> Result<Json> {
    let names = BTreeSet::from_iter(topics::matching(session, pattern).await?);
    if names.is_empty() {
        let message = format!("No topic's whole name matches {pattern}. Write .* for any characters.");
        return Err(Error::new(ErrorKind::NotFound, message));
    }
    Ok(json!(topics::list_some(session, |all| all.retain(|name, _| names.contains(&**name))).await?))
}

/// Reads the plan of a reset that a page sends back. Its numbers may be strings.
fn planned_offsets(plan: &[Json]) -> Result<BTreeMap<TopicPartition, Offset>> {
    let number =
        |value: &Json| value.as_i64().or_else(|| value.as_str()?.parse().ok()).filter(|number| *number >= 0);
    let entry = |row: &Json| {
        Some((
            TopicPartition::new(row["topic"].as_str()?, number(&row["partition"])?.try_into().ok()?),
            Offset(number(&row["new_offset"])?),
        ))
    };
    plan.iter().map(entry).collect::<Option<_>>().ok_or_else(invalid_plan)
}

fn invalid_plan() -> Error {
    Error::invalid("The plan is invalid.")
}

fn without_secrets(found: impl Serialize) -> Json {
    let mut found = json!(found);
    connectors::hide_secrets(&mut found);
    found
}

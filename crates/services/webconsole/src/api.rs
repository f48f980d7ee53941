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
/// The largest body before a login, in bytes. Such a body is too small to draw on the memory budget that requests
/// share.
const LOGIN_PARAMS_MAX: usize = 16 << 10;
/// The operations whose response the browser saves as a file. A link starts them, so they have no custom header.
const DOWNLOADS: [&str; 2] = ["records.export", "records.raw"];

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

/// Authenticates a request, reads its parameters, and runs its operation.
async fn respond(console: &Console, operation: &str, request: Request) -> Result<Response> {
    let (request, mut body) = request.into_parts();
    let options = &console.options;

    let is_download = DOWNLOADS.contains(&operation);
    // The custom header prevents cross-site request forgery: a page of another origin cannot send it without a
    // preflight request. A download is started by a link, which cannot have the header.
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

    // The parameters are the body, unless the query string has them, as for a download or an upload.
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
    // An upload reserves the memory for its file later, and must not hold a reservation while it waits for that. A
    // request without a user does not keep its reservation either.
    let _decoded = (operation != "records.import" && user.is_some()).then_some(reservation);
    let params = serde_json::from_slice(text);
    let params =
        Params(params.map_err(|error| Error::invalid(format!("The parameters are not JSON: {error}")))?);

    // The operations on logins are answered here. All others need a user.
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

        // The last argument says whether the user can log out, which a user with a bearer token cannot.
        ("session", Some(user)) => return Ok(reply(session(console, &user, bearer.is_none()))),
        (_, None) => return Ok(reply(json!({"needs_login": true}))),
        (_, Some(user)) => user,
    };

    let response = run_operation(console, &user, operation, &params, body).await;

    // A streamed response is aborted once the user's login ends.
    Ok(abort_when(response?, console.logins.clone().ended(user)))
}

/// Runs an operation for a user who is logged in. `body` is the uploaded file, if the operation has one.
async fn run_operation(
    console: &Console,
    user: &Arc<User>,
    operation: &str,
    params: &Params,
    body: Body,
) -> Result<Response> {
    let options = &console.options;
    match operation {
        _ if DOWNLOADS.contains(&operation) && !options.export => {
            Err(Error::new(ErrorKind::Denied, "Exports are turned off."))
        }
        "records.export" => streamed_responses::export(&user.session, params).await,
        "records.raw" => streamed_responses::raw(&user.session, params).await,
        "records.scan" => streamed_responses::scan(&user.session, params).await,
        "sql.run" => streamed_responses::sql(&user.session, params, options.read_only).await,
        _ => match read(user, operation, params).await? {
            Some(found) => Ok(reply(found)),

            // `read` returns `None` for every operation that it does not know, so the rest are treated as changes.
            None if options.read_only => Err(read_only()),
            None => {
                // Only an upload is aborted if the login ends meanwhile.
                let uploader = (operation == "records.import").then_some(user);
                let change = checked_change(&user.session, operation, params, body);
                let result = while_logged_in(console, uploader, change).await.flatten();

                let name = ["name", "names", "topic"].into_iter().find_map(|key| params.optional(key));
                tracing::info!(operation, name = ?name, user = ?user.name, succeeded = result.is_ok(), "a change in the console");
                result.map(reply)
            }
        },
    }
}

/// Runs `work`, such as an upload, and aborts it if the login of `user` ends. Without a user, `work` runs to its end.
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

/// Describes the user and the console's settings for the pages.
fn session(console: &Console, user: &User, can_log_out: bool) -> Json {
    let (options, target) = (&console.options, &console.options.target);
    let [registry, connect, sql] = Service::ALL.map(|service| target.url(service).is_some());
    json!({
        "user": user.name, "can_log_out": can_log_out, "read_only": options.read_only, "export": options.export, "upload_max": UPLOAD_MAX, "version": env!("CARGO_PKG_VERSION"),
        "cluster": target.kafka().bootstrap_servers.join(", "), "services": {"registry": registry, "connect": connect, "sql": sql},
        "registry_url": target.url(Service::Registry).filter(|url| !url.contains('@')),
    })
}

/// Runs an operation that changes nothing. Returns `None` if `operation` is not such an operation.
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
        "records.get" => streamed_responses::record_details(session, params).await?,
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
        // Offsets are sent as JSON text within strings, because JavaScript would round their large numbers.
        "connectors.offsets" => {
            let as_text = |row: &Json| json!({"partition": row["partition"].to_string(), "offset": row["offset"].to_string()});
            connectors::offsets(session, name()?).await?.iter().map(as_text).collect()
        }
        "queries.list" => queries::list(session).await?.into(),
        "connectors.plugins" => connectors::plugins(session).await?.into(),
        "sql.catalog" => queries::catalog(session).await?,
        "sql.split" => {
            let statements = queries::split_in(params.optional("dialect"), params.text("script")?)?;
            statements.into_iter().map(|(text, effect)| describe_statement(&text, effect)).collect()
        }
        "users.list" => json!(access::users(session).await?),
        "acls.list" => json!(access::acls(session).await?),
        "quotas.list" => json!(access::quotas(session).await?),
        _ => return Ok(None),
    }))
}

/// Tells the SQL page what a statement would do, before the page runs it.
fn describe_statement(text: &str, effect: queries::Effect) -> Json {
    use queries::Effect;

    if let Effect::Set(name, value) = effect {
        return json!({"text": text, "property": name, "value": value});
    }
    let is_query = matches!(effect, Effect::Query | Effect::StandardQuery);
    let destroys = matches!(effect, Effect::Destroy | Effect::StandardDestroy);
    let has_status_row = matches!(effect, Effect::StandardChange | Effect::StandardDestroy);
    json!({"text": text, "destroys": destroys, "is_query": is_query, "has_rows": is_query || has_status_row})
}

/// Runs an operation that a read-only console refuses.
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
        // Validation counts as a change, because it makes the worker connect to the addresses in the configuration.
        "connectors.validate" => connectors::validate(session, config).await?.into(),
        "connectors.preview" => connectors::preview(session, config).await?.into(),
        "connectors.save" => connectors::save(session, name()?, config, params.flag("replace")).await?.into(),
        "connectors.control" => connectors::control(session, name()?, params.text("action")?).await?.into(),
        // This read counts as a change, because it returns the connector's secrets, which only the edit form may get.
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

/// Parses the plan of an offset reset that a page sends back. Partitions and offsets may be numbers or strings.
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

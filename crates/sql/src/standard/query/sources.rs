//! Finds the streams, tables, topics and views that a statement names, and those that the catalog lists.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::sync::Mutex;
use http_server::{Operation, ResourceType};
use standard_sql::{CatalogUse, Listing, ListingKind, Name};

use super::relations::Needs;
use crate::data::types::Field;
use crate::error::{ErrorKind, Result};
use crate::ksql::catalog::Source;
use crate::ksql::engine::Engine;
use crate::server::Server;
use crate::server::permissions::Rejection;
use crate::server::session::Session;
use crate::server::tenants::Tenant;
use crate::server::topic_scan::{Ranges, TopicScan};
use crate::standard::names;
use crate::syntax::statement::Kind;
use crate::views::{Body, Captured, Input, StoredSource, View, Views};

/// How long sampled columns are kept. A database tool asks for the columns of all tables many times in a row.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(60);

/// The sampled columns and their time, by user and topic. The user is in the key because a user may lack access to a
/// schema.
type Samples = BTreeMap<(Option<String>, String), (Instant, Vec<Field>)>;

/// The columns that the catalog lists for undeclared topics. A query infers its own.
pub(crate) type SampledColumns = Mutex<Samples>;

/// The sources that the caller may describe, by their names in standard SQL.
fn visible_sources(engine: &Engine, session: &Session) -> BTreeMap<String, Arc<Source>> {
    let all = &engine.catalog.sources;
    let sees = |source: &&Arc<Source>| session.caller.sees_topic(&source.topic);
    let is_taken = |name: &str| all.get(name).filter(sees).is_some();
    all.values().filter(sees).map(|source| (names::folded(&source.name, is_taken), source.clone())).collect()
}

/// A schema that a user has created hides the captured tables of that name.
fn is_visible(table: &Captured, views: &Views, session: &Session) -> bool {
    session.caller.sees_topic(&table.topic)
        && !views.has_schema(&table.name.schema)
        && !table.name.is_system()
}

impl Server {
    /// Returns a notice if the rows of a source are not what its reader may expect. `ranges` are those of its topic.
    pub(crate) async fn notice_about_rows(&self, source: &Source, ranges: &Ranges) -> Option<String> {
        let topic = &source.topic;
        if source.kind == Kind::Stream {
            let has_column =
                |name: &str| source.schema.0.iter().any(|column| column.name.eq_ignore_ascii_case(name));
            if !source.is_undeclared || !has_column("op") || !has_column("source") {
                return None;
            }
            let table = self.0.captured_tables.of_topic(topic).await.ok()??;
            return Some(format!(
                "Each change event of {topic} counts as a row. The current rows are in the table {}.",
                table.name
            ));
        }
        self.notice_of_lost_rows(source, ranges).await
    }

    /// Lists the captured tables that the caller may see. Of two tables with the same name, the one whose topic sorts
    /// first is listed.
    async fn captured_listings(&self, views: &Views, session: &Session) -> Vec<Listing> {
        let found = self.0.captured_tables.find(|table| is_visible(table, views, session)).await;
        let tables = found
            .inspect_err(|error| tracing::warn!(error = error.message, "cannot list the captured tables"));
        let mut listings = BTreeMap::new();
        for table in tables.unwrap_or_default() {
            let is_readable = session.caller.allows(Operation::Read, ResourceType::Topic, &table.topic);
            let description = format!("captured table over the topic {}", table.topic);
            let leading_key = table.key().filter(|key| key.iter().copied().eq(0..key.len()));
            listings.entry(table.name.clone()).or_insert(Listing {
                name: table.name.clone(),
                columns: if is_readable { table.columns.clone() } else { Vec::new() },
                key_columns: leading_key.filter(|_| is_readable).map_or(0, |key| key.len()),
                ..Listing::table("", description, &[], is_readable)
            });
        }
        listings.into_values().collect()
    }

    /// Finds what the caller sees under these names: a view, or else a captured table, a source or a topic. Sources
    /// and topics are in the schema `public`, and captured tables in other schemas.
    pub(super) async fn resolve_tables(
        &self,
        names: Vec<&Name>,
        views: &Views,
        engine: &mut Engine,
        session: &Session,
    ) -> Result<Vec<(Name, Input)>, Rejection> {
        let visible = visible_sources(engine, session);
        let mut resolved = Vec::new();
        let mut others = Vec::new();
        for name in names {
            match views.named(name).filter(|view| session.sees_view(view, views)) {
                Some(view) => {
                    // This refuses another user's view with the name of a topic that this user may not read, because
                    // that user could supply the rows of a statement that means the topic.
                    self.check_view_not_shadowing(view, session).await?;
                    resolved.push((name.clone(), Input::View { id: view.id, columns: view.columns.len() }));
                }
                None if name.is_public() => {
                    others.push((name, visible.get(&name.name).map_or(&*name.name, |source| &source.name)))
                }
                None => {
                    let is_named =
                        |table: &Captured| table.name == *name && is_visible(table, views, session);
                    let found = self.0.captured_tables.find(is_named).await?;
                    let missing =
                        || standard_sql::Error::undefined_table(&format!("{}.{}", name.schema, name.name));
                    let stored = StoredSource::of_captured(found.first().ok_or_else(missing)?);
                    resolved.push((name.clone(), Input::Source(Box::new(stored))));
                }
            }
        }

        // The remaining names are sources or topics. A topic is declared first, so that both are in the catalog.
        self.declare_topics(others.iter().map(|(_, source_name)| *source_name).collect(), engine, session)
            .await?;
        for (name, source_name) in others {
            let source = engine
                .catalog
                .sources
                .get(source_name)
                .filter(|source| session.caller.sees_topic(&source.topic));
            let source = source.ok_or_else(|| standard_sql::Error::undefined_table(&name.name))?;

            // The owner is the user whose access to the schema registry applies when the source is read. An undeclared
            // topic has no creator, so that is the session's user.
            let owner = if source.is_undeclared {
                session.user.as_ref()
            } else {
                engine.source_owners.get(source_name)
            };
            resolved.push((name.clone(), Input::Source(Box::new(StoredSource::of(source, owner.cloned())))));
        }
        Ok(resolved)
    }

    /// Like [`Self::check_not_shadowing`], for a view.
    pub(crate) async fn check_view_not_shadowing(&self, view: &View, session: &Session) -> Result<()> {
        let Some(owner) = view.owner.clone().filter(|_| self.0.owners.has_acls()) else { return Ok(()) };
        if !view.name.is_public() || session.owns_view(view) {
            return Ok(());
        }
        let source = Source { name: view.name.name.clone(), ..Source::raw(&view.topic()) };
        self.check_sources(vec![(Arc::new(source), owner)], session).await
    }

    /// Whether a view of this name would hide a source or a topic.
    pub(crate) async fn has_table(&self, name: &str, session: &Session) -> Result<bool> {
        if self.read(|state| visible_sources(&state.engine, session).contains_key(name)) {
            return Ok(true);
        }
        let is_candidate =
            session.caller.sees_topic(name) && !self.read(|state| state.engine.views.writes(name));
        Ok(is_candidate && crate::server::topics::describe(&self.0.admin, name).await?.is_some())
    }

    /// Lists the views and the tables of standard SQL that the session sees, for the catalog.
    async fn view_listings(
        &self,
        needs: &Needs,
        views: &Views,
        engine: &Engine,
        session: &Session,
    ) -> Result<Vec<Listing>> {
        let mut statuses =
            if needs.view_status { self.view_statuses(session).await? } else { BTreeMap::new() };
        let name_of = |input: &Input| match input {
            Input::View { id, .. } => views.get(*id).ok().map(|view| view.name.clone()),
            Input::Source(source) if let Some(table) = &source.captured => Some(table.name.clone()),
            Input::Source(source) => Some(Name::public(&names::folded(&source.name, |name| {
                engine.catalog.sources.contains_key(name)
            }))),
        };

        let listing = |view: &Arc<View>| {
            let is_materialized = view.materialized().is_some();
            let key = view.table().and_then(|table| table.key.as_ref());

            // A listing can express only a key that consists of the first columns, in order.
            let leading_key = key.filter(|key| key.iter().copied().eq(0..key.len()));
            let sees_input = !is_materialized
                || session.owns_view(view)
                || views.input_topics(view).iter().all(|topic| session.caller.sees_topic(topic));
            Listing {
                name: view.name.clone(),
                kind: match view.body {
                    Body::Plain(_) => ListingKind::View,
                    Body::Materialized(_) => ListingKind::MaterializedView,
                    Body::Table(_) => ListingKind::Table,
                },
                description: view.comment.clone(),
                column_descriptions: view.column_comments.clone(),
                definition: (sees_input && view.table().is_none()).then(|| view.sql.clone()),
                depends_on: view.inputs.iter().filter_map(name_of).collect(),
                owner: view.owner.as_ref().map(|owner| owner.name().to_owned()),
                status: statuses.remove(&view.id),
                columns: view.columns.clone(),
                key_columns: leading_key.map_or(0, Vec::len),
                is_readable: views
                    .read_topics(view)
                    .iter()
                    .all(|topic| session.caller.allows(Operation::Read, ResourceType::Topic, topic)),
            }
        };
        Ok(views.iter().filter(|view| session.sees_view(view, views)).map(listing).collect())
    }

    /// The committed offsets of a source's topic.
    pub(super) async fn current_ranges(&self, source: &Source, tenant: &Tenant) -> Result<Ranges> {
        TopicScan::connect(self, &tenant.quotas).await?.ranges(&source.topic, &(0..=i64::MAX), 0).await
    }

    /// Lists what the catalog shows the caller: sources, views, captured tables, and the other topics whose names do
    /// not start with `_`.
    pub(super) async fn listings(
        &self,
        needs: &Needs,
        views: &Views,
        engine: &Engine,
        session: &Session,
    ) -> Result<Vec<Listing>, Rejection> {
        if needs.catalog == CatalogUse::None {
            return Ok(Vec::new());
        }

        let (sources, caller) = (visible_sources(engine, session), &session.caller);
        let may_read = |topic: &str| caller.allows(Operation::Read, ResourceType::Topic, topic);
        let listing = |(name, source): (&String, &Arc<Source>)| {
            let description =
                format!("{} over the topic {}", source.kind.word().to_lowercase(), source.topic);
            let mut listing =
                Listing::table(name, description, &names::columns(source, &[]).0, may_read(&source.topic));
            if source.kind == Kind::Table {
                // The start and the end of a window follow the key.
                listing.key_columns =
                    source.schema.keys().len() + if source.windowing.is_some() { 2 } else { 0 };
            }
            listing
        };

        let mut listings: Vec<Listing> = sources.iter().map(listing).collect();
        listings.extend(self.view_listings(needs, views, engine, session).await?);
        listings.extend(self.captured_listings(views, session).await);

        // A topic is listed only if no source or view stands for it already.
        let mut taken: BTreeSet<String> =
            sources.values().flat_map(|source| [source.name.clone(), source.topic.clone()]).collect();
        taken.extend(
            listings
                .iter()
                .filter(|listing| listing.name.is_public())
                .map(|listing| listing.name.name.clone()),
        );
        taken.extend(engine.views.iter().filter_map(|view| view.own_topic().map(str::to_owned)));

        self.0.sampled_columns.lock().retain(|_, (at, _)| at.elapsed() < SAMPLE_AGE_MAX);
        for topic in self.0.admin.list_topics(false).await.map_err(crate::server::unreachable)? {
            if topic.starts_with('_') || taken.contains(&*topic) || !caller.sees_topic(&topic) {
                continue;
            }
            let is_readable = may_read(&topic);

            // Finding a topic's columns means sampling its records, so that is done only for a query that reads
            // columns, and only for the table that it describes, if it names one.
            let columns = match needs.catalog {
                _ if needs.described_table.as_ref().is_some_and(|name| **name != *topic) => Vec::new(),
                CatalogUse::Columns if is_readable => self.sampled_columns(&topic, engine, session).await?,
                _ => Vec::new(),
            };
            listings.push(Listing::table(&topic, "topic".to_owned(), &columns, is_readable));
        }
        Ok(listings)
    }

    /// Returns the columns that a sample of a topic suggests, or none if they cannot be inferred. A query of the topic
    /// reports why.
    async fn sampled_columns(&self, topic: &str, engine: &Engine, session: &Session) -> Result<Vec<Field>> {
        let key = (session.user.as_ref().map(|user| user.principal.clone()), topic.to_owned());
        if let Some((_, columns)) = self.0.sampled_columns.lock().get(&key) {
            return Ok(columns.clone());
        }
        let (sample, mut engine) = (self.sample(topic, session).await?, engine.clone());
        self.restrict_schemas(&mut engine, session);
        let columns = match crate::server::undeclared_topics::declare(topic, topic, &sample, &engine) {
            Ok(source) => names::columns(&self.with_connect_types(source, &sample).await, &[]).0,
            Err(error) if error.kind == ErrorKind::Server => return Err(error),
            Err(_) => return Ok(Vec::new()),
        };
        self.0.sampled_columns.lock().insert(key, (Instant::now(), columns.clone()));
        Ok(columns)
    }
}

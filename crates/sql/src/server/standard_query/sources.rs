//! Finds the streams, tables and topics that a statement names, and those that the catalog lists.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use analytics::{CatalogUse, Listing};
use base::sync::Mutex;
use service::http::{Operation, ResourceType};

use super::names;
use crate::catalog::Source;
use crate::data::types::Field;
use crate::engine::Engine;
use crate::error::{ErrorKind, Result};
use crate::server::Server;
use crate::server::permissions::Rejection;
use crate::server::session::Session;
use crate::server::tenants::Tenant;
use crate::server::topic_scan::{Ranges, TopicScan};

/// A tool asks for the columns of all tables many times in a row.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(60);

/// By user and topic, because a user may lack access to a schema.
type Samples = BTreeMap<(Option<String>, String), (Instant, Vec<Field>)>;

/// The columns that the catalog lists for undeclared topics. A query infers its own.
pub(in crate::server) type SampledColumns = Mutex<Samples>;

/// The sources that the caller may describe, by their names in standard SQL.
fn visible_sources(engine: &Engine, session: &Session) -> BTreeMap<String, Arc<Source>> {
    let (all, sees) =
        (&engine.catalog.sources, |source: &&Arc<Source>| session.caller.sees_topic(&source.topic));
    let is_taken = |name: &str| all.get(name).filter(sees).is_some();
    all.values().filter(sees).map(|source| (names::folded(&source.name, is_taken), source.clone())).collect()
}

impl Server {
    /// Authorizes reading these tables. A name that no source has is that of a topic.
    pub(super) async fn resolve_tables(
        &self,
        names: Vec<&str>,
        engine: &mut Engine,
        session: &Session,
    ) -> Result<Vec<(String, Arc<Source>)>, Rejection> {
        let visible = visible_sources(engine, session);
        let own_names: Vec<&str> =
            names.iter().map(|name| visible.get(*name).map_or(*name, |source| &source.name)).collect();
        self.declare_topics(own_names.clone(), engine, session).await?;
        let resolve = |(name, own): (&str, &str)| {
            let source =
                engine.catalog.sources.get(own).filter(|source| session.caller.sees_topic(&source.topic));
            let source = source.ok_or_else(|| analytics::Error::undefined_table(name))?;
            session.caller.topic(Operation::Read, &source.topic)?;
            self.check_current(source)?;
            Ok((name.to_owned(), source.clone()))
        };
        names.into_iter().zip(own_names).map(resolve).collect()
    }

    /// The committed offsets of a source's topic.
    pub(super) async fn current_ranges(&self, source: &Source, tenant: &Tenant) -> Result<Ranges> {
        TopicScan::connect(self, &tenant.quotas).await?.ranges(&source.topic, &(0..=i64::MAX), 0).await
    }

    /// The caller's sources, and the other topics whose names do not start with `_`.
    pub(super) async fn listings(
        &self,
        needed: CatalogUse,
        engine: &Engine,
        session: &Session,
    ) -> Result<Vec<Listing>, Rejection> {
        if needed == CatalogUse::None {
            return Ok(Vec::new());
        }
        let (sources, caller) = (visible_sources(engine, session), &session.caller);
        let may_read = |topic: &str| caller.allows(Operation::Read, ResourceType::Topic, topic);
        let listing = |(name, source): (&String, &Arc<Source>)| Listing {
            name: name.clone(),
            description: format!("{} over the topic {}", source.kind.word().to_lowercase(), source.topic),
            columns: names::columns(source, &[]).0,
            is_readable: may_read(&source.topic),
        };
        let mut listings: Vec<Listing> = sources.iter().map(listing).collect();
        let taken: BTreeSet<&str> =
            sources.iter().flat_map(|(name, source)| [&**name, &source.name, &source.topic]).collect();
        self.0.sampled_columns.lock().retain(|_, (at, _)| at.elapsed() < SAMPLE_AGE_MAX);
        for topic in self.0.admin.list_topics(false).await.map_err(crate::server::unreachable)? {
            if topic.starts_with('_') || taken.contains(&*topic) || !caller.sees_topic(&topic) {
                continue;
            }
            let is_readable = may_read(&topic);
            let columns = match needed {
                CatalogUse::Columns if is_readable => self.sampled_columns(&topic, engine, session).await?,
                _ => Vec::new(),
            };
            listings.push(Listing {
                name: topic.to_string(),
                description: "topic".to_owned(),
                columns,
                is_readable,
            });
        }
        Ok(listings)
    }

    /// There are none if they cannot be inferred. A query of the topic says why.
    async fn sampled_columns(&self, topic: &str, engine: &Engine, session: &Session) -> Result<Vec<Field>> {
        let key = (session.user.as_ref().map(|user| user.principal.clone()), topic.to_owned());
        if let Some((_, columns)) = self.0.sampled_columns.lock().get(&key) {
            return Ok(columns.clone());
        }
        let (sample, mut engine) = (self.sample(topic, session).await?, engine.clone());
        self.restrict_schemas(&mut engine, session);
        let columns = match crate::server::undeclared_topics::declare(topic, topic, &sample, &engine) {
            Ok(source) => names::columns(&source, &[]).0,
            Err(error) if error.kind == ErrorKind::Server => return Err(error),
            Err(_) => return Ok(Vec::new()),
        };
        self.0.sampled_columns.lock().insert(key, (Instant::now(), columns.clone()));
        Ok(columns)
    }
}

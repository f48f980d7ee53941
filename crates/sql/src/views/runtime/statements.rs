//! Authorizes the statements that define views and schemas, and turns each into changes of the catalog.

mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use http_server::{Operation, ResourceType};
use standard_sql::views::{Plan, Step};
use standard_sql::{Error, Name};

use crate::data::schema::Role;
use crate::data::types::SqlType;
use crate::ksql::catalog::Source;
use crate::ksql::engine::Owner;
use crate::server::permissions::Rejection;
use crate::server::session::Session;
use crate::server::{Server, internal_topics, topics};
use crate::views::statement::{Alteration, Create, Index, Noun, Statement};
use crate::views::{Body, Change, Input, Materialized, Table, View, ViewId, Views, costs};

type Result<T> = std::result::Result<T, Rejection>;

fn refuse<T>(code: &'static str, message: String) -> Result<T> {
    Err(Error::new(code, message).into())
}

fn noun_of(view: &View) -> Noun {
    match view.body {
        Body::Plain(_) => Noun::View,
        Body::Materialized(_) => Noun::MaterializedView,
        Body::Table(_) => Noun::Table,
    }
}

fn check_noun(noun: Noun, view: &Arc<View>) -> Result<Arc<View>> {
    let actual = noun_of(view);
    if noun != Noun::Table && noun != actual {
        return refuse("42809", format!("{} is a {}, not a {}", view.name, actual.words(), noun.words()));
    }
    Ok(view.clone())
}

/// Returns a notice about the scanned columns of input `index` that were inferred as integers. A sample of whole
/// amounts does not show that later ones have no fractions, and a view keeps the types of its CREATE.
fn inferred_integers_notice(plan: &Plan, index: usize, source: &Source) -> Option<String> {
    if !source.is_sampled() {
        return None;
    }
    let is_integer = |name: &&str| {
        let mut values = source.schema.0.iter().filter(|column| column.role == Role::Value);
        values
            .any(|column| column.kind == SqlType::Bigint && column.name.to_lowercase() == name.to_lowercase())
    };

    let mut integers = BTreeSet::new();
    for operator in &plan.operators {
        if let Step::Scan { input, columns } = &operator.step
            && *input == index
        {
            integers.extend(columns.iter().map(String::as_str).filter(is_integer));
        }
    }

    if integers.is_empty() {
        return None;
    }
    Some(format!(
        "These columns of {} were inferred as integers: {}. If one gets a fraction, the record counts as an error and is left \
         out. If that can happen, declare the columns with CREATE STREAM and create the view again.",
        source.topic,
        Vec::from_iter(integers).join(", ")
    ))
}

/// The execution of one statement, on the session's copy of the catalog.
pub(super) struct Execution<'a> {
    pub(super) server: &'a Server,
    pub(super) session: &'a Session,
    pub(super) views: Views,
    pub(super) changes: Vec<Change>,
    pub(super) notices: Vec<String>,
}

impl Execution<'_> {
    fn change(&mut self, change: Change) -> Result<()> {
        self.check_spares_tables(&change)?;
        self.views.apply(&change)?;
        self.changes.push(change);
        Ok(())
    }

    /// Fails with `message`, or only gives a notice if `is_expected`, as with IF EXISTS or IF NOT EXISTS.
    fn skip(&mut self, is_expected: bool, code: &'static str, message: String) -> Result<()> {
        if !is_expected {
            return refuse(code, message);
        }
        self.notices.push(format!("{message}, skipping"));
        Ok(())
    }

    fn find(&mut self, noun: Noun, name: &Name, if_exists: bool) -> Result<Option<Arc<View>>> {
        let Some(view) = self.views.named(name).filter(|view| self.session.sees_view(view, &self.views))
        else {
            let kind = if noun == Noun::Table { "relation" } else { "view" };
            return self.skip(if_exists, "42P01", format!("{kind} {name} does not exist")).map(|()| None);
        };
        check_noun(noun, view).map(Some)
    }

    /// Returns whether another user's view reads a topic that the caller may delete, and that the view's owner may no
    /// longer read. The caller may drop such a view, because a former reader could otherwise keep that input from
    /// being dropped.
    async fn is_revoked_reader(&self, view: &Arc<View>) -> Result<bool> {
        let caller = &self.session.caller;
        let Some(owner) =
            view.owner.as_ref().filter(|_| caller.is_restricted() && !self.session.owns_view(view))
        else {
            return Ok(false);
        };

        let mut topics = BTreeSet::from_iter(view.input_sources().map(|source| source.topic.clone()));
        for input in view.input_views() {
            topics.extend(self.views.read_topics(self.views.get(input)?));
        }
        topics.retain(|topic| caller.allows(Operation::Delete, ResourceType::Topic, topic));
        if topics.is_empty() {
            return Ok(false);
        }

        let reader = self.server.0.owners.permissions(owner).await?;
        Ok(topics.iter().any(|topic| !reader.allows(Operation::Read, ResourceType::Topic, topic)))
    }

    /// A view is changed by its owner, and by users that may do this to its topic or delete it.
    fn check_control(&self, view: &View, operation: Operation) -> Result<()> {
        let caller = &self.session.caller;
        if self.session.owns_view(view)
            || caller.allows(Operation::Delete, ResourceType::Topic, &view.topic())
        {
            return Ok(());
        }
        Ok(caller.topic(operation, &view.topic())?)
    }

    fn check_may_create(&self, topic: &str) -> Result<()> {
        let caller = &self.session.caller;
        if !caller.allows_on_cluster(Operation::Create) {
            caller.topic(Operation::Create, topic)?;
        }
        self.server.authorize_write(caller, topic)
    }

    async fn check_new_name(&self, name: &Name) -> Result<()> {
        self.views.check_name(name)?;
        if name.is_public() && self.server.has_table(&name.name, self.session).await? {
            return refuse("42P07", format!("a stream, table or topic has the name {name}"));
        }
        Ok(())
    }

    /// Authorizes a statement, and collects its changes of the catalog and its notices. Nothing is stored until
    /// COMMIT.
    pub(super) async fn run(&mut self, statement: &Statement) -> Result<()> {
        match statement {
            Statement::CreateSchema { name, if_not_exists } => self.create_schema(name, *if_not_exists),
            Statement::DropSchemas { names, if_exists, cascades } => {
                for name in names {
                    self.drop_schema(name, *if_exists, *cascades).await?;
                }
                Ok(())
            }
            Statement::Create(create) => self.create(create).await,
            Statement::Drop { noun, names, if_exists, cascades } => {
                let mut ids = BTreeSet::new();
                for name in names {
                    // This refuses DROP TABLE of a view, and of a topic or a source of ksqlDB's dialect, which would
                    // otherwise be reported as missing.
                    if *noun == Noun::Table {
                        self.check_is_own_table(name).await?;
                    }

                    // A revoked reader is another user's view whose owner may no longer read an input that the caller
                    // may delete. The caller may drop it without the usual checks.
                    match self.views.named(name).cloned() {
                        Some(view) if self.is_revoked_reader(&view).await? => {
                            ids.insert(check_noun(*noun, &view)?.id);
                        }
                        _ => ids.extend(self.find(*noun, name, *if_exists)?.map(|view| view.id)),
                    }
                }
                self.drop_views(ids, *cascades).await
            }
            Statement::Alter { noun, name, if_exists, alteration } => {
                match self.find(*noun, name, *if_exists)? {
                    Some(view) => self.alter(&view, alteration).await,
                    None => Ok(()),
                }
            }
            Statement::Refresh(name) => self.refresh(name).await,
            Statement::CreateTable(create) => self.create_table(create).await,
            Statement::Flush => self.flush().await,
            Statement::Write(_) => unreachable!("it changes no catalog"),
            Statement::CreateIndex(index) => self.create_index(index),
        }
    }

    fn create_index(&mut self, index: &Index) -> Result<()> {
        let view = self.views.named(&index.view).filter(|view| self.session.sees_view(view, &self.views));
        let Some(view) = view else {
            let message = "there are no indexes, but a table or a materialized view is looked up by its key";
            return refuse("0A000", message.to_owned());
        };
        self.notices.push(costs::index_notice(view, index)?);
        Ok(())
    }

    fn create_schema(&mut self, name: &str, if_not_exists: bool) -> Result<()> {
        if self.views.has_schema(name) {
            return self.skip(if_not_exists, "42P06", format!("schema \"{name}\" already exists"));
        }
        let prefix = Name { schema: name.to_owned(), name: String::new() };
        if prefix.is_system() || name.starts_with("pg_") {
            return refuse("42939", format!("the schema name \"{name}\" is reserved"));
        }
        self.check_may_create(&View::default_topic(&prefix))?;
        self.change(Change::CreateSchema { name: name.to_owned(), owner: self.session.user.clone() })
    }

    async fn drop_schema(&mut self, name: &str, if_exists: bool, cascades: bool) -> Result<()> {
        let Some(owner) = self.views.schemas.get(name) else {
            if self.views.has_schema(name) {
                return refuse("2BP01", format!("schema \"{name}\" has the topics, and cannot be dropped"));
            }
            return self.skip(if_exists, "3F000", format!("schema \"{name}\" does not exist"));
        };

        let is_owner = match (owner, &self.session.user) {
            (Some(owner), Some(user)) => owner.principal == user.principal,
            _ => false,
        };
        if !is_owner {
            let prefix = View::default_topic(&Name { schema: name.to_owned(), name: String::new() });
            self.session.caller.topic(Operation::Delete, &prefix)?;
        }

        if cascades {
            self.drop_views(
                self.views.iter().filter(|view| view.name.schema == name).map(|view| view.id).collect(),
                true,
            )
            .await?;
        }
        self.change(Change::DropSchema(name.to_owned()))
    }

    async fn drop_views(&mut self, named: BTreeSet<ViewId>, cascades: bool) -> Result<()> {
        let ids = if cascades { self.views.with_dependents(named.clone()) } else { named.clone() };
        let mut revoked = BTreeSet::new();
        for id in &ids {
            if self.is_revoked_reader(self.views.get(*id)?).await? {
                revoked.insert(*id);
            }
        }

        // The views that read a revoked view get no more rows either, so they may be dropped too.
        let revoked = self.views.with_dependents(revoked);

        for id in &ids {
            let view = self.views.get(*id)?;
            if !revoked.contains(id) {
                self.check_control(view, Operation::Delete)?;
            }
            if let Some(topic) = view.own_topic() {
                self.notices.push(format!(
                    "The topic {topic} is deleted. Copies that consumers have made keep their rows."
                ));
            }
            if !named.contains(id) {
                self.notices.push(format!("drop cascades to view {}", view.name));
            }
        }
        if ids.is_empty() { Ok(()) } else { self.change(Change::Drop(ids)) }
    }

    async fn alter(&mut self, view: &View, alteration: &Alteration) -> Result<()> {
        self.check_control(view, Operation::Alter)?;
        let change = match alteration {
            Alteration::Rename(name) => {
                let default_topic =
                    if view.table().is_some() { Table::default_topic } else { View::default_topic };
                self.check_may_create(&default_topic(name))?;
                self.check_new_name(name).await?;
                self.notices.extend(view.own_topic().map(|topic| format!("Its topic stays {topic}.")));
                Change::Rename(view.id, name.clone())
            }
            Alteration::SkipErrors(skips) => Change::SkipErrors(view.id, *skips),
            Alteration::Resume => Change::Resume(view.id),
            Alteration::Comment { column: Some(name), .. }
                if view.columns.iter().all(|column| column.name != *name) =>
            {
                return refuse("42703", format!("column \"{name}\" of {} does not exist", view.name));
            }
            Alteration::Comment { column, text } => {
                Change::Comment { id: view.id, column: column.clone(), text: text.clone() }
            }
        };
        self.change(change)
    }

    /// REFRESH MATERIALIZED VIEW: waits until the view is current. Fails if a plain view that was copied into its plan
    /// has changed.
    async fn refresh(&mut self, name: &Name) -> Result<()> {
        let view = self.find(Noun::MaterializedView, name, false)?.expect("a missing view is an error");
        if !self.session.owns_view(&view) {
            self.session.caller.topic(Operation::Read, &view.topic())?;
        }

        for (copied, sql) in view.materialized().into_iter().flat_map(|body| &body.copied) {
            if self
                .views
                .named(copied)
                .is_some_and(|current| !crate::views::statement::is_same_query(&current.sql, sql))
            {
                return refuse(
                    "55000",
                    format!(
                        "{name} has an earlier definition of the view {copied}: drop {name} and create it again (in dbt: --full-refresh)"
                    ),
                );
            }
        }

        // A view that this transaction creates does not run yet. COMMIT waits for it.
        if !self.session.creates_view(view.id) {
            self.server.wait_for_view(view.id, self.session).await?;
            self.notices.extend(self.server.check_readable(view.id, self.session).await?.warnings);
        }
        Ok(())
    }

    /// Runs CREATE [OR REPLACE] VIEW or MATERIALIZED VIEW. The five-character codes of errors are PostgreSQL's
    /// SQLSTATEs.
    async fn create(&mut self, create: &Create) -> Result<()> {
        let name = &create.name;
        let exists = self.views.named(name).is_some();

        // `skip` gives only a notice under IF NOT EXISTS, and fails otherwise.
        if exists && !create.or_replace {
            return self.skip(
                create.if_not_exists,
                "42P07",
                format!("relation \"{}\" already exists", name.name),
            );
        }

        let replaced = if exists { self.find(create.noun, name, false)? } else { None };
        match &replaced {
            Some(view) => self.check_control(view, Operation::Alter)?,
            None => {
                // The default topic is checked even if another is chosen, because its ACLs decide who may take a name.
                self.check_may_create(&View::default_topic(name))?;
                self.check_new_name(name).await?;
            }
        }

        let id = replaced.as_ref().map_or_else(|| ViewId(crate::clock_and_random::bits()), |view| view.id);
        let planned = self.server.plan_view(create, self.session).await?;
        self.notices.extend(planned.notes);
        let zone = &self.session.time_zone;

        // Only a materialized view has a plan. Its inputs are what the plan scans, with plain views copied in. A plain
        // view's inputs are what its query names.
        let (inputs, body) = match planned.plan {
            None => {
                let (names, inputs) = planned.references.named.into_iter().unzip();
                (inputs, Body::Plain(names))
            }
            Some(plan) => {
                self.check_materializable(id, &plan, &planned.references.scanned).await?;

                // The number of offsets that each input has lost so far is stored, so that a later replacement can
                // tell whether more have been deleted since.
                let deleted_offsets = self.deleted_offsets(&planned.references.scanned).await?;
                let topic = match &replaced {
                    Some(view) => {
                        self.check_lost_history(view, &deleted_offsets, create.options.accepts_loss).await?;
                        self.keep_topic(view, create, &plan)?
                    }
                    None => {
                        self.choose_topic(View::default_topic(name), create.options.topic.as_deref()).await?
                    }
                };
                let body = Materialized {
                    plan,
                    topic,
                    topic_ids: None,
                    copied: planned.references.expanded,
                    skips_errors: create.options.skips_errors.unwrap_or(false),
                    resumes: 0,
                    replacements: 0,
                    writes_types: true,
                    deleted_offsets,
                };
                (planned.references.scanned, Body::Materialized(body))
            }
        };

        let view = Box::new(View {
            id,
            name: name.clone(),
            sql: create.query.clone(),
            time_zone: (!zone.is_utc()).then(|| zone.name().to_owned()),
            columns: planned.columns,
            owner: self.owner().await?,
            comment: None,
            column_comments: BTreeMap::new(),
            inputs,
            body,
        });
        if view.materialized().is_some() && view.input_sources().any(|source| source.topic == view.topic()) {
            return refuse("42P17", format!("the view {name} would read its own topic"));
        }
        self.change(if replaced.is_some() { Change::Replace(view) } else { Change::Create(view) })
    }

    /// Returns the owner to store with a new view. A server that cannot check owners stores none, because it would
    /// never run the view.
    async fn owner(&self) -> Result<Option<Owner>> {
        let owners = &self.server.0.owners;
        match self.session.user.clone().filter(|_| owners.has_listener()) {
            Some(user) => Ok(Some(owners.with_password(user).await?)),
            None => Ok(None),
        }
    }

    /// Fails if the plan cannot be maintained over these inputs, and adds the notices about its inputs and costs.
    async fn check_materializable(&mut self, id: ViewId, plan: &Plan, inputs: &[Input]) -> Result<()> {
        for (index, input) in inputs.iter().enumerate() {
            let Input::Source(source) = input else { continue };
            let loaded = self.server.load_source(source);
            self.notices.extend(inferred_integers_notice(plan, index, &loaded));
            let ranges = topics::ranges(&self.server.0.admin, &source.topic).await?;
            let notice = self.server.notice_about_rows(&loaded, &ranges).await;

            // A stream that has a notice about its rows gets no second one about compaction.
            let names_table = !source.is_table && notice.is_some();
            self.notices.extend(notice);

            if source.is_table && loaded.windowing.is_some() {
                return refuse(
                    "0A000",
                    format!(
                        "a materialized view cannot maintain the windowed table {}: use a plain view",
                        source.name
                    ),
                );
            }

            if !source.is_table
                && !names_table
                && topics::config(&self.server.0.admin, &source.topic, "cleanup.policy")
                    .await?
                    .contains("compact")
            {
                self.notices.push(format!(
                    "The topic {} is compacted, but every record of it counts as a row. For the current value of each key, declare a table.", source.topic));
            }
        }

        if let Some(refusal) = self.server.refusal_of_transactions(&self.server.view_application(id)).await? {
            return refuse(
                "0A000",
                format!("a materialized view needs transactions, which the cluster refuses: {refusal}"),
            );
        }

        if plan.key.is_none() && !plan.only_appends() {
            self.notices.push(
                "No columns identify its rows, so in its topic an update is a new key and a tombstone. For stable keys, select those \
                 of its tables or groups."
                    .to_owned(),
            );
        }
        self.notices.extend(costs::notices(plan));
        Ok(())
    }

    /// Returns how many offsets have been deleted from the start of each topic that has lost any.
    async fn deleted_offsets(&self, inputs: &[Input]) -> Result<BTreeMap<String, i64>> {
        let mut by_topic = BTreeMap::new();
        for input in inputs {
            let topic = match input {
                Input::Source(source) => source.topic.clone(),
                Input::View { id, .. } => self.views.get(*id)?.topic(),
            };
            let ranges = topics::ranges(&self.server.0.admin, &topic).await?;
            let deleted: i64 = ranges.values().map(|range| range.start).sum();
            if deleted > 0 {
                by_topic.insert(topic, deleted);
            }
        }
        Ok(by_topic)
    }

    /// Refuses a replacement, or warns, if input records have been deleted since the view began. A view keeps what it
    /// has computed from deleted records, and its replacement cannot.
    ///
    /// `deleted_offsets` is the number of offsets that each input topic has lost until now. `accepts_loss` turns the
    /// refusal into a notice.
    async fn check_lost_history(
        &mut self,
        replaced: &View,
        deleted_offsets: &BTreeMap<String, i64>,
        accepts_loss: bool,
    ) -> Result<()> {
        let Some(body) = replaced.materialized() else { return Ok(()) };
        // The result of a view that follows the clock may not depend on old records, so a loss gives only a notice.
        let follows_clock = body
            .plan
            .operators
            .iter()
            .any(|operator| matches!(operator.step, Step::Recent { .. } | Step::Clock(_)));

        for (topic, deleted) in deleted_offsets {
            let was_read = replaced.inputs.iter().any(|input| match input {
                Input::Source(source) => source.topic == *topic,
                Input::View { id, .. } => self.views.get(*id).is_ok_and(|view| view.topic() == *topic),
            });
            let lost = deleted - body.deleted_offsets.get(topic).unwrap_or(&0);
            if !was_read || lost <= 0 {
                continue;
            }

            let loss = format!(
                "{lost} offsets of {topic} have been deleted since {} began, so it and its copies lose what it has computed from them",
                replaced.name
            );
            // Compaction alone deletes no current row.
            let policy = topics::config(&self.server.0.admin, topic, "cleanup.policy").await?;
            if policy.contains("delete") && !follows_clock && !accepts_loss {
                return refuse(
                    "55000",
                    format!("{loss}. To accept that, add WITH (accept_loss = true) before AS"),
                );
            }
            self.notices.push(format!("{loss}."));
        }
        Ok(())
    }

    /// Returns the topic of a materialized view that is being replaced.
    fn keep_topic(&mut self, view: &View, create: &Create, plan: &Plan) -> Result<String> {
        let topic = view.topic();
        self.server.authorize_write(&self.session.caller, &topic)?;
        if create.options.topic.as_ref().is_some_and(|chosen| *chosen != topic) {
            return refuse("22023", format!("a replacement keeps the topic {topic}"));
        }
        self.notices.push(format!(
            "It is computed again from the records that its inputs have now, and the topic {topic} gets the difference."
        ));
        if view.key() != plan.key.as_deref() {
            self.notices.push(
                "Its key changes, so a copy with the old key as its primary key must be changed too."
                    .to_owned(),
            );
        }
        Ok(topic)
    }

    /// Returns the topic of a new table or materialized view, after checking that the caller may take it. `chosen` is
    /// the topic that the statement names, if any.
    async fn choose_topic(&mut self, default: String, chosen: Option<&str>) -> Result<String> {
        // The default can be taken, because a renamed view keeps its topic.
        let mut candidates =
            [default.clone()].into_iter().chain((2..).map(|number| format!("{default}-{number}")));
        let topic = chosen.map(str::to_owned).or_else(|| candidates.find(|topic| !self.views.writes(topic)));
        let topic = topic.expect("the candidates never end");
        if chosen.is_none() && topic != default {
            self.notices.push(format!("Its topic is {topic}, because another view writes {default}."));
        }

        if !internal_topics::is_topic_name(&topic) {
            return refuse("22023", format!("{topic:?} is not a valid topic name"));
        }
        self.check_may_create(&topic)?;

        // An existing topic is no obstacle if it belongs to a dropped view, because it is about to be deleted.
        if let Some(found) = topics::describe(&self.server.0.admin, &topic).await?
            && !self.views.dropped.values().flatten().any(|id| *id == found.id.to_string())
        {
            if !self.server.is_unused_topic(&topic).await? {
                return refuse(
                    "42710",
                    format!(
                        "the topic {topic} exists: choose another name, or for a view another kafka_topic"
                    ),
                );
            }
            // The caller must be allowed to delete the existing topic, because DROP will delete it.
            self.session.caller.topic(Operation::Delete, &topic)?;
        }
        Ok(topic)
    }
}

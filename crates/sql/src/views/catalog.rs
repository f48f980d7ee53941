//! The views and schemas of a service, and the changes that the command topic makes to them.
//!
//! Invariants: names and topics are unique, and the schema and the input views of each view exist. No view reads itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use standard_sql::{Error, Name, Result};

use super::{Body, Input, Materialized, TopicIds, View, ViewId};
use crate::ksql::catalog::{Catalog, Source};
use crate::ksql::engine::Owner;
use crate::standard::names;

/// A change of the catalog. All changes of a transaction are one entry of the command topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Change {
    CreateSchema {
        name: String,
        owner: Option<Owner>,
    },
    DropSchema(String),
    Create(Box<View>),
    Replace(Box<View>),
    Drop(BTreeSet<ViewId>),
    Rename(ViewId, Name),
    Comment {
        id: ViewId,
        column: Option<String>,
        text: Option<String>,
    },
    SkipErrors(ViewId, bool),
    Resume(ViewId),
    /// A server has created the topics of a view. A table has an empty id for its changelog.
    TopicsCreated {
        id: ViewId,
        topic: String,
        ids: TopicIds,
    },
    /// A server has deleted the topics of a dropped view.
    TopicsDeleted(ViewId),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Views {
    /// The schemas that users have created, with their owners.
    pub(crate) schemas: BTreeMap<String, Option<Owner>>,
    all: BTreeMap<ViewId, Arc<View>>,
    /// The dropped tables and materialized views whose topics may still exist, each with the id of its output topic.
    pub(crate) dropped: BTreeMap<ViewId, Option<String>>,
}

fn dropped_meanwhile() -> Error {
    Error::new("40001", "another session has dropped a view that this transaction uses")
}

impl Views {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<View>> {
        self.all.values()
    }

    pub(crate) fn materialized(&self) -> impl Iterator<Item = (&Arc<View>, &Materialized)> {
        self.iter().filter_map(|view| Some((view, view.materialized()?)))
    }

    pub(crate) fn get(&self, id: ViewId) -> Result<&Arc<View>> {
        self.all.get(&id).ok_or_else(dropped_meanwhile)
    }

    pub(crate) fn named(&self, name: &Name) -> Option<&Arc<View>> {
        self.iter().find(|view| view.name == *name)
    }

    pub(crate) fn has_schema(&self, schema: &str) -> bool {
        schema == "public" || self.schemas.contains_key(schema)
    }

    pub(crate) fn writes(&self, topic: &str) -> bool {
        self.iter().any(|view| view.own_topic() == Some(topic))
    }

    /// Returns the tables and materialized views whose topics exist, as sources for the table shards.
    pub(crate) fn sources(&self) -> Vec<Arc<Source>> {
        let ready = self.iter().filter(|view| view.topic_id().is_some());
        ready.filter_map(|view| view.as_source().map(Arc::new)).collect()
    }

    /// Returns the tables and materialized views whose topics have yet to be created.
    pub(crate) fn without_topics(&self) -> impl Iterator<Item = &Arc<View>> {
        self.iter().filter(|view| view.own_topic().is_some() && view.topic_id().is_none())
    }

    /// The topic of each input of a materialized view.
    pub(crate) fn input_topics(&self, view: &View) -> Vec<String> {
        let topic = |input: &Input| match input {
            Input::Source(source) => source.topic.clone(),
            Input::View { id, .. } => self.all[id].topic(),
        };
        view.inputs.iter().map(topic).collect()
    }

    /// The topics that a query of a view reads.
    pub(crate) fn read_topics(&self, view: &Arc<View>) -> BTreeSet<String> {
        let mut topics = BTreeSet::new();
        for input in self.upstream(view, |view| view.own_topic().is_none()) {
            match input.own_topic() {
                Some(topic) => topics.extend([topic.to_owned()]),
                None => topics.extend(input.input_sources().map(|source| source.topic.clone())),
            }
        }
        topics
    }

    /// Returns a view and the views that it reads, directly or not. Each comes once, after its inputs. Only the inputs
    /// of views that `is_entered` accepts are followed.
    pub(crate) fn upstream(&self, view: &Arc<View>, is_entered: fn(&View) -> bool) -> Vec<Arc<View>> {
        let mut ordered = Vec::new();
        let mut seen = BTreeSet::new();
        let mut path = vec![view];
        while let Some(&last) = path.last() {
            match last.input_views().find(|id| is_entered(last) && seen.insert(*id)) {
                Some(input) => path.push(&self.all[&input]),
                None => ordered.extend(path.pop().cloned()),
            }
        }
        ordered
    }

    /// Returns a view outside `ids` that reads a view in `ids`.
    fn dependent(&self, ids: &BTreeSet<ViewId>) -> Option<&Arc<View>> {
        self.iter()
            .find(|view| !ids.contains(&view.id) && view.input_views().any(|input| ids.contains(&input)))
    }

    pub(crate) fn with_dependents(&self, mut ids: BTreeSet<ViewId>) -> BTreeSet<ViewId> {
        while let Some(view) = self.dependent(&ids) {
            ids.insert(view.id);
        }
        ids
    }

    /// Returns the catalog after these changes.
    pub(crate) fn changed(self: &Arc<Self>, changes: &[Change]) -> crate::Result<Arc<Self>> {
        let mut views = self.clone();
        for change in changes {
            Arc::make_mut(&mut views).apply(change).map_err(crate::standard::errors::from_analytics)?;
        }
        Ok(views)
    }

    /// Applies a change. A change that fails has no effect.
    pub(crate) fn apply(&mut self, change: &Change) -> Result<()> {
        match change {
            Change::CreateSchema { name, owner } => {
                self.schemas.entry(name.clone()).or_insert_with(|| owner.clone());
            }
            Change::DropSchema(name) => {
                if self.iter().any(|view| view.name.schema == *name) {
                    return Err(Error::new(
                        "2BP01",
                        format!("schema \"{name}\" has views: use CASCADE to drop them too"),
                    ));
                }
                self.schemas.remove(name);
            }
            Change::Create(view) => {
                self.check_name(&view.name)?;
                if let Some(topic) = view.own_topic().filter(|topic| self.writes(topic)) {
                    return Err(Error::new("42710", format!("another view writes the topic {topic}")));
                }
                self.insert((**view).clone())?;
            }
            Change::Replace(view) => self.replace(view)?,
            Change::Drop(ids) => self.drop(ids)?,
            Change::Rename(id, name) => {
                self.check_name(name)?;
                self.edit(*id)?.name = name.clone();
            }
            Change::Comment { id, column: None, text } => self.edit(*id)?.comment = text.clone(),
            Change::Comment { id, column: Some(column), text } => {
                let comments = &mut self.edit(*id)?.column_comments;
                match text {
                    Some(text) => comments.insert(column.clone(), text.clone()),
                    None => comments.remove(column),
                };
            }
            Change::SkipErrors(id, skips) => self.edit_materialized(*id)?.skips_errors = *skips,
            Change::Resume(id) => self.edit_materialized(*id)?.resumes += 1,

            // The first ids that are recorded for a view's topics stay.
            Change::TopicsCreated { id, topic, ids } => {
                if let Ok(body) = self.edit_materialized(*id) {
                    body.topic_ids.get_or_insert_with(|| ids.clone());
                } else if let Ok(View { body: Body::Table(table), .. }) = self.edit(*id) {
                    table.topic_id.get_or_insert_with(|| ids.output.clone());
                } else {
                    // The view was dropped meanwhile. `dropped` holds the id of the output topic that is to be
                    // deleted. The topic is not marked for deletion if a new view has taken it over.
                    let output = (!self.writes(topic)).then(|| ids.output.clone());
                    let known = self.dropped.entry(*id).or_default();
                    *known = known.take().or(output);
                }
            }
            Change::TopicsDeleted(id) => {
                self.dropped.remove(id);
            }
        }
        Ok(())
    }

    pub(crate) fn check_name(&self, name: &Name) -> Result<()> {
        if !self.has_schema(&name.schema) {
            return Err(Error::new("3F000", format!("schema \"{}\" does not exist", name.schema)));
        }
        if self.named(name).is_some() {
            return Err(Error::new("42P07", format!("relation \"{}\" already exists", name.name)));
        }
        Ok(())
    }

    fn edit(&mut self, id: ViewId) -> Result<&mut View> {
        self.all.get_mut(&id).map(Arc::make_mut).ok_or_else(dropped_meanwhile)
    }

    fn edit_materialized(&mut self, id: ViewId) -> Result<&mut Materialized> {
        let view = self.edit(id)?;
        match &mut view.body {
            Body::Materialized(body) => Ok(body),
            _ => Err(Error::new("42809", format!("{} is not a materialized view", view.name))),
        }
    }

    fn insert(&mut self, view: View) -> Result<()> {
        let dependents = self.with_dependents([view.id].into());
        for input in view.input_views() {
            self.get(input)?;
            if dependents.contains(&input) {
                return Err(Error::new("42P17", format!("the view {} would read itself", view.name)));
            }
        }
        self.all.insert(view.id, Arc::new(view));
        Ok(())
    }

    fn replace(&mut self, new: &View) -> Result<()> {
        let old = self.get(new.id)?;
        for (index, column) in old.columns.iter().enumerate() {
            let is_kept = new
                .columns
                .get(index)
                .is_some_and(|kept| kept.name == column.name && kept.kind.looks_like(&column.kind));
            if !is_kept {
                return Err(Error::new(
                    "42P16",
                    format!(
                        "cannot drop, rename or change the type of the view's column \"{}\"",
                        column.name
                    ),
                ));
            }
        }

        let View { sql, time_zone, columns, inputs, mut body, .. } = new.clone();
        if let (Body::Materialized(body), Some(earlier)) = (&mut body, old.materialized()) {
            self.check_topic_suits(old, new)?;
            body.topic.clone_from(&earlier.topic);
            body.topic_ids.clone_from(&earlier.topic_ids);
            body.writes_types = earlier.writes_types;
            body.resumes = earlier.resumes + 1;
            body.replacements = earlier.replacements + 1;
        }
        self.insert(View { sql, time_zone, columns, inputs, body, ..(**old).clone() })
    }

    /// Fails unless the topic of a materialized view can take the rows of a new query, and the views that read the
    /// topic can still read them.
    fn check_topic_suits(&self, old: &View, new: &View) -> Result<()> {
        if old.only_appends() || new.only_appends() {
            let message = "a materialized view cannot be replaced if its old or its new query only appends, because such a topic \
                           cannot take rows back: drop it and create it again";
            return Err(Error::new("0A000", message));
        }

        let has_same_types = old.columns.iter().zip(&new.columns).all(|(old, new)| old.kind == new.kind);
        let reader = self.materialized().find(|(view, _)| view.input_views().any(|input| input == old.id));
        match reader {
            Some((reader, _)) if !has_same_types || old.key() != new.key() => Err(Error::new(
                "2BP01",
                format!(
                    "the view {} reads {}, so that must keep its key and the exact types of its columns",
                    reader.name, old.name
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Views that are gone already are ignored, so that the cascades of two sessions can overlap.
    fn drop(&mut self, ids: &BTreeSet<ViewId>) -> Result<()> {
        if let Some(view) = self.dependent(ids) {
            return Err(Error::new(
                "2BP01",
                format!("the view {} depends on it: use CASCADE to drop that too", view.name),
            ));
        }
        for view in ids.iter().filter_map(|id| self.all.remove(id)) {
            if view.own_topic().is_some() {
                self.dropped.insert(view.id, view.topic_id().map(str::to_owned));
            }
        }
        Ok(())
    }

    /// Returns the conflicts between the views and ksqlDB's sources. A new statement of either dialect must not cause
    /// one. A stored statement may have, because servers before 1.1 know of no views.
    pub(crate) fn conflicts(&self, catalog: &Catalog) -> BTreeSet<String> {
        let is_taken = |name: &str| catalog.sources.contains_key(name);
        let names: BTreeSet<String> =
            catalog.sources.keys().map(|name| names::folded(name, is_taken)).collect();
        let mut conflicts = BTreeSet::new();
        for view in self.iter() {
            if view.name.is_public() && names.contains(&view.name.name) {
                conflicts.insert(format!("A view and a stream or table cannot both be named {}.", view.name));
            }
            for source in view.input_sources().filter(|source| source.id.is_some()) {
                if catalog.sources.get(&source.name).map(|current| current.id) != source.id {
                    conflicts.insert(format!(
                        "The view {} reads {}, which must exist as long as the view does.",
                        view.name, source.name
                    ));
                }
            }
        }
        conflicts
    }
}

//! One mirror on one broker: the state that its tasks share. A [`Mirror`] is replaced when its settings change.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use base::uuid::Uuid;
use futures_channel::oneshot;
use metadata::image::{Image, Topic};
use reports::mirrors::{Definition, Report, SOURCE_CLUSTER_ID, Settings, TopicMirror};

use crate::connections::Connections;
use crate::coordinator::Coordinator;
use crate::leader::Partitions;
use crate::local::{Local, PartitionKey};
use crate::source::Source;

pub(crate) struct Mirror {
    pub(crate) name: String,
    pub(crate) settings: Settings,
    pub(crate) local: Rc<Local>,
    pub(crate) source: Source,
    pub(crate) partitions: Partitions,
    /// The mirror's coordinator, if it runs on this broker.
    pub(crate) coordinator: RefCell<Weak<Coordinator>>,
    view: RefCell<Rc<View>>,
    /// The tasks that wait in [`Mirror::wait_for_change`].
    listeners: RefCell<Vec<oneshot::Sender<()>>>,
}

/// The mirror in one metadata image.
pub(crate) struct View {
    pub(crate) image: Arc<Image>,
    pub(crate) definition: Definition,
    pub(crate) topics: BTreeMap<String, MirrorTopic>,
}

/// A local topic that a mirror copies into, with its stored mirror state.
pub(crate) struct MirrorTopic {
    pub(crate) topic: Topic,
    pub(crate) stored: TopicMirror,
}

impl MirrorTopic {
    /// Returns the id that the source's topic must have, or `None` if the source had no topic ids.
    pub(crate) fn source_id(&self) -> Option<Uuid> {
        self.stored.has_source_id.then_some(self.topic.id.0)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = PartitionKey> {
        self.topic.partitions.keys().map(|index| (self.topic.name.to_string(), index.0))
    }
}

impl Mirror {
    /// Returns `None`, and logs the reason, if this version cannot parse the mirror's settings.
    pub(crate) fn new(local: &Rc<Local>, name: &str, definition: &Definition) -> Option<Rc<Self>> {
        let settings = Settings::parse(&definition.settings)
            .inspect_err(|error| tracing::error!(mirror = name, %error, "this version cannot run the mirror"))
            .ok()?;
        let connections = Connections::new(local.host.clone(), Some(settings.login.clone()));
        let cluster_id = definition.settings.get(SOURCE_CLUSTER_ID).cloned();
        let view =
            View { image: local.broker.image(), definition: definition.clone(), topics: BTreeMap::new() };
        Some(Rc::new(Self {
            name: name.to_owned(),
            source: Source::new(connections, settings.bootstrap_servers.clone(), cluster_id),
            settings,
            local: local.clone(),
            partitions: Partitions::default(),
            coordinator: RefCell::default(),
            view: RefCell::new(Rc::new(view)),
            listeners: RefCell::default(),
        }))
    }

    pub(crate) fn has_settings_of(&self, other: &Definition) -> bool {
        let own = &self.view().definition;
        own.id == other.id && own.settings == other.settings
    }

    pub(crate) fn view(&self) -> Rc<View> {
        self.view.borrow().clone()
    }

    pub(crate) fn on_metadata_update(&self, image: &Arc<Image>, definition: Definition) {
        let topics = image.mirror_topics(&self.name).filter_map(|(name, stored)| {
            Some((name.to_owned(), MirrorTopic { topic: image.topic_by_name(name)?.clone(), stored }))
        });
        let view = Rc::new(View { image: image.clone(), definition, topics: topics.collect() });
        self.partitions.on_metadata_update(&self.local, &view);

        let stopped = |view: &View| {
            view.topics
                .values()
                .filter(|topic| topic.stored.state == reports::mirrors::State::Stopped)
                .count()
        };
        if stopped(&view) > stopped(&self.view.replace(view)) {
            self.local.host.on_stopped();
        }

        for listener in self.listeners.take() {
            _ = listener.send(());
        }
    }

    /// Waits for at most `ms`, until `seen` is no longer the current view.
    pub(crate) async fn wait_for_change(&self, seen: &Rc<View>, ms: i64) {
        if Rc::ptr_eq(seen, &self.view()) {
            let (sender, receiver) = oneshot::channel();
            self.listeners.borrow_mut().retain(|listener| !listener.is_canceled());
            self.listeners.borrow_mut().push(sender);
            self.local.within(ms, receiver).await;
        }
    }

    pub(crate) fn refresh_interval_ms(&self) -> i64 {
        self.local.broker.config().mirror_metadata_refresh_interval_ms
    }

    pub(crate) fn report(&self) -> Report {
        let mut report = Report::default();
        report.name.clone_from(&self.name);
        report.partitions =
            self.partitions.all().iter().map(|partition| partition.report(&self.local)).collect();
        report.coordinator = self.coordinator.borrow().upgrade().map(|coordinator| coordinator.report());
        report
    }
}

//! The TLS and SASL state of a running node, reloaded when its files or dynamic configs change.
//!
//! Invariant: a reload applies completely, with the previous key stores, or not at all. Open connections are not affected.

mod audit_log;
mod credentials;
mod files;
mod http_users;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::config::{Layers, NodeConfig};
use base::sync::{Mutex, RwLock};
use broker::access::SecurityHost;
use broker::broker::Broker;
use net::clock::SystemClock;
use net::identity_provider::{load_keys, refresh_keys};
use net::key_stores::{self, Stores};
use security::acl::Policy;
use security::{Error, Result, Settings};
use tokio::sync::Notify;

use audit_log::AuditLog;
pub use credentials::{Loaded, is_between_nodes};
use files::{ALLOWED_PATHS, Contents, Files};
pub use http_users::client_settings;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two requests for signing keys.
const KEY_REFRESH_MIN: Duration = Duration::from_secs(5);

/// The node's reloadable TLS and SASL state.
pub struct NodeSecurity {
    config: NodeConfig,
    current: RwLock<Arc<Loaded>>,
    /// The directories in which dynamic configs may name files.
    allowed_paths: Vec<PathBuf>,
    /// The inputs of the last attempt to load.
    attempted: Mutex<(Settings, Files)>,
    /// The inputs of `current`.
    accepted: Mutex<(Settings, Contents)>,
    audit_log: AuditLog,
    clock: SystemClock,
}

impl NodeSecurity {
    /// Loads the static settings.
    pub async fn load(config: &NodeConfig, clock: SystemClock) -> Result<Arc<Self>> {
        let all = Settings::new(config.layers.static_broker.clone());
        if !Policy::new(&all)?.super_users.is_empty() && config.broker.authorizer_class_name.is_empty() {
            tracing::warn!(
                "super.users is set without authorizer.class.name, so every client may do everything"
            );
        }

        // `relevant` keeps the effective TLS and SASL settings. `files` remembers each file that the load reads, so
        // that a later change can be detected.
        let (settings, files) = (relevant(&config.layers), Files::default());
        let loaded = Loaded::new(config, &settings, &files, clock.now().wall)?;
        loaded.problems.iter().for_each(|problem| tracing::error!("{problem}"));
        loaded.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        for validator in loaded.validators() {
            load_keys(validator).await?;
        }

        // Dynamic configs may name files only in these directories.
        let allowed_paths = files
            .directories()
            .into_iter()
            .chain(all.list(ALLOWED_PATHS).into_iter().map(PathBuf::from))
            .collect();

        // `accepted` has the inputs of the state in use, and `attempted` those of the last load, even a failed one.
        let accepted = Mutex::new((settings.clone(), files.contents()));
        let (current, attempted) = (RwLock::new(Arc::new(loaded)), Mutex::new((settings, files)));
        let security = Arc::new(Self {
            config: config.clone(),
            current,
            allowed_paths,
            attempted,
            accepted,
            audit_log: AuditLog::open(&all)?,
            clock,
        });

        // The key stores are passed on to the node's own clients, its HTTPS ports and its services.
        security.publish_stores(&security.attempted.lock());
        Ok(security)
    }

    /// Passes the accepted stores on to the node's clients, its HTTPS ports and its services.
    fn publish_stores(&self, (settings, files): &(Settings, Files)) {
        let (configured, loaded) = (relevant(&self.config.layers), self.current());
        let listeners = std::iter::once(&self.config.inter_broker_listener)
            .chain(self.https_listener().map(|listener| &listener.name))
            .filter(|name| loaded.tls.contains_key(*name));
        let stores =
            |name: &String| (configured.for_listener(name), Stores::read(settings.for_listener(name), files));
        key_stores::publish(listeners.map(stores).collect());
    }

    /// The state for new connections.
    pub fn current(&self) -> Arc<Loaded> {
        self.current.read().clone()
    }

    /// Keeps files, dynamic configs and signing keys up to date.
    pub async fn watch(self: Arc<Self>, broker: Arc<Broker>) {
        if !self.current().is_secured {
            return;
        }
        let configured = Arc::new(Notify::new());
        let notify = configured.clone();
        broker.on_configured(Box::new(move |_, _| notify.notify_one()));

        let mut keys_loaded_at = Instant::now();
        let mut has_failed = false;
        loop {
            // The check runs after a config change, or else once the interval has passed.
            let _timed_out = tokio::time::timeout(CHECK_INTERVAL, configured.notified()).await;
            self.reload(&broker.layers()).await;

            // The validators check OAUTHBEARER tokens. Their signing keys are fetched again if one of them needs that,
            // or if the last fetch failed, but at most once in `KEY_REFRESH_MIN`.
            let current = self.current();
            let age = keys_loaded_at.elapsed();
            if age < KEY_REFRESH_MIN
                || !(has_failed || current.validators().any(|validator| validator.needs_keys(age)))
            {
                continue;
            }
            keys_loaded_at = Instant::now();
            has_failed = false;
            for validator in current.validators() {
                if let Err(error) = refresh_keys(validator).await {
                    tracing::warn!("keeping the previous signing keys: {error}");
                    has_failed = true;
                }
            }
        }
    }

    /// Loads everything again if a setting or a file has changed.
    pub async fn reload(self: &Arc<Self>, layers: &Layers) {
        let (this, layers) = (self.clone(), layers.clone());
        // The task fails only when the runtime shuts down.
        let _ = tokio::task::spawn_blocking(move || this.reload_blocking(&layers)).await;
    }

    fn reload_blocking(&self, layers: &Layers) {
        let (mut attempted, settings) = (self.attempted.lock(), relevant(layers));
        if attempted.0 == settings && !attempted.1.have_changed() {
            return;
        }

        *attempted = (settings, Files::within(self.allowed_paths.clone()));
        match self.load_successor(layers, &attempted.1) {
            Ok(next) => {
                self.accept(next, &attempted);
                tracing::info!("reloaded the TLS and SASL settings");
            }
            Err(error) => {
                tracing::error!("keeping the previous TLS and SASL settings: {error}");
                self.reload_with_previous_keys(layers, &attempted);
            }
        }
    }

    fn accept(&self, next: Loaded, inputs: &(Settings, Files)) {
        *self.current.write() = Arc::new(next);
        *self.accepted.lock() = (inputs.0.clone(), inputs.1.contents());
        self.publish_stores(inputs);
    }

    /// Tries the new settings with the previous key stores. A key store that is refused must not keep a new CA out of
    /// the trust store, or a removed one in it.
    fn reload_with_previous_keys(&self, layers: &Layers, (settings, attempted): &(Settings, Files)) {
        let (accepted, paths) = (self.accepted.lock().clone(), key_stores::key_store_paths(settings));
        let mut keys = accepted.1.clone();
        keys.retain(|path, _| paths.contains(&path.as_str()));
        let files = Files::within(self.allowed_paths.clone()).with(keys);

        let next = self.load_successor(layers, &files);
        // The refused attempt may have ended before it read the trust store.
        attempted.watch_also(&files);
        if let Ok(next) = next
            && accepted != (settings.clone(), files.contents())
        {
            self.accept(next, &(settings.clone(), files));
            tracing::info!("reloaded the TLS and SASL settings with the previous key stores");
        }
    }

    /// Loads the state for these layers, and checks that it may replace the current one.
    fn load_successor(&self, layers: &Layers, files: &Files) -> Result<Loaded> {
        let settings = relevant(layers);
        let mut dynamic = settings
            .properties()
            .iter()
            .filter(|(name, value)| layers.static_broker.get(*name) != Some(value));
        if let Some((name, _)) = dynamic.find(|(name, value)| name.ends_with(".url") || value.contains("${"))
        {
            return Err(Error::Config(format!(
                "{name}: URLs and config providers can be used only in the node's file"
            )));
        }

        let next = Loaded::new(&self.config, &settings, files, self.clock.now().wall)?;
        next.succeed(&self.current(), &settings).map(|()| next)
    }
}

impl SecurityHost for NodeSecurity {
    fn is_auditing(&self) -> bool {
        self.audit_log.has_file()
    }

    fn audit(&self, event: serde_json::Value) {
        self.audit_log.record(event);
    }

    fn validate(&self, proposed: &Layers) -> Result<()> {
        if relevant(proposed) == self.attempted.lock().0 {
            return Ok(());
        }
        self.load_successor(proposed, &Files::within(self.allowed_paths.clone())).map(drop)
    }
}

/// Reads the key stores and JAAS entries as [`NodeSecurity::load`] does, but asks no server and writes no file. Returns
/// what a start would log.
pub fn check_files(config: &NodeConfig) -> Result<Vec<String>> {
    Policy::new(&Settings::new(config.layers.static_broker.clone()))?;
    let now = SystemClock::start().now().wall;
    let loaded = Loaded::new(config, &relevant(&config.layers), &Files::default(), now)?;
    Ok([loaded.problems, loaded.warnings].concat())
}

/// Returns the effective TLS and SASL settings.
fn relevant(layers: &Layers) -> Settings {
    let mut settings = Settings::new(layers.effective());
    settings.retain(|name| {
        ["ssl.", "sasl.", "reauth", "security.providers"].iter().any(|part| name.contains(part))
    });
    settings
}

//! Connections to Kafka's brokers, for whoever speaks over them: `wire` (groups, offsets, topics) and the data plane.
//!
//! They are opened by tasks on one tokio worker thread of the cluster, which [`Shared`] keeps; callers need no runtime of
//! their own. An open connection may be taken apart ([`Connection::into_parts`]) and polled by any thread.
mod abilities;
pub(super) mod codes;
mod counted;
mod diagnosis;
mod directory;
pub(super) mod errors;
mod frame;
mod known;
mod open;
mod properties;
mod sasl;
mod security;
mod settings;
mod tls;
mod transport;

use std::{sync::Arc, time::Duration};

pub(super) use abilities::Abilities;
pub(crate) use counted::open_connections;
pub(super) use directory::{Address, Directory};
pub(super) use frame::Frame;
#[cfg(test)]
pub(super) use frame::framed;
pub(crate) use known::{closest_of, same};
pub(super) use open::{Connection, Parts};
pub(super) use properties::{Properties, names_of};
pub(crate) use properties::{Verdict, judge, names};
pub(super) use security::is_prefixed_credential;
pub(crate) use security::is_security;
pub use settings::Settings;
pub use tls::crypto_provider;
pub(super) use tls::policy as tls_policy;
pub(super) use transport::Transport;

use super::Result;

/// The thread behind the connections of one cluster, and how they are made; it ends with its last owner.
pub(super) struct Shared {
    runtime: Arc<Runtime>,
    pub(super) settings: Settings,
}

impl Shared {
    /// Starts the thread.
    ///
    /// # Errors
    /// `Fatal` when the operating system gives none.
    pub(super) fn start(settings: Settings) -> Result<Arc<Self>> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("millstream-wire")
            .enable_all()
            .build()
            .map_err(|error| errors::fatal(0, format!("no thread for connections to Kafka: {error}")))?;
        Ok(Arc::new(Self {
            runtime: Arc::new(Runtime(Some(runtime))),
            settings,
        }))
    }

    /// The same thread and brokers, with another request timeout.
    pub(super) fn with_request_timeout(&self, request_timeout: Duration) -> Arc<Self> {
        Arc::new(Self {
            runtime: self.runtime.clone(),
            settings: Settings {
                request_timeout,
                ..self.settings.clone()
            },
        })
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(runtime) = &self.runtime.0 {
            runtime.spawn(task);
        }
    }
}

struct Runtime(Option<tokio::runtime::Runtime>);

impl Drop for Runtime {
    fn drop(&mut self) {
        // In the background: the last owner may be dropped on a thread that runs async tasks, where waiting panics.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

//! Connections to Kafka's brokers, for whoever speaks over them: `wire` (groups, offsets, topics) and the data plane.
//!
//! They are opened by tasks on one tokio worker thread of the cluster, which [`Shared`] keeps; callers need no runtime of
//! their own. An open connection may be taken apart ([`Connection::into_parts`]) and polled by any thread.
mod api_versions;
pub(crate) mod backoff;
pub(crate) mod codes;
mod counted;
mod diagnosis;
mod directory;
pub(crate) mod errors;
mod frame;
pub(crate) mod metadata;
mod open;
mod properties;
mod rejections;
mod request;
pub(crate) mod reserved;
mod sasl;
mod security;
mod settings;
mod spelling;
pub(crate) mod table;
mod tls;
pub(crate) mod token;
mod transport;

use std::{sync::Arc, time::Duration};

pub(crate) use api_versions::ApiVersions;
pub use counted::open_connections;
pub(crate) use directory::{Address, Directory};
pub(crate) use frame::Frame;
#[cfg(test)]
pub(crate) use frame::framed;
use millstream_cluster::Result;
pub(crate) use open::{Connection, Parts};
pub(crate) use properties::{Properties, names_of};
pub use properties::{Verdict, judge};
pub(crate) use request::Request;
pub(crate) use security::is_prefixed_credential;
pub use security::is_security;
pub use settings::Settings;
pub use spelling::{closest_of, same};
pub use tls::crypto_provider;
pub(crate) use tls::{files::binary_store, policy as tls_policy};
pub(crate) use transport::Transport;

/// The thread behind the connections of one cluster, and how they are made; it ends with its last owner.
pub(crate) struct Shared {
    runtime: Arc<Runtime>,
    pub(crate) settings: Settings,
}

impl Shared {
    /// Starts the thread.
    ///
    /// # Errors
    /// `Fatal` when the operating system gives none.
    pub(crate) fn start(settings: Settings) -> Result<Arc<Self>> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("millstream-wire")
            .enable_all()
            .build()
            .map_err(|error| errors::fatal(0, format!("could not start the Kafka client thread: {error}")))?;
        Ok(Arc::new(Self {
            runtime: Arc::new(Runtime(Some(runtime))),
            settings,
        }))
    }

    /// The same thread and brokers, with another request timeout.
    pub(crate) fn with_request_timeout(&self, request_timeout: Duration) -> Arc<Self> {
        Arc::new(Self {
            runtime: self.runtime.clone(),
            settings: Settings {
                request_timeout,
                ..self.settings.clone()
            },
        })
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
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

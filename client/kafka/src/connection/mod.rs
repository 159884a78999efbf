//! Broker connections, used by the `wire` client (groups, offsets, topics) and by the consumer and the producer.
//!
//! Each cluster opens its connections on one tokio worker thread, owned by [`Shared`], so callers need no runtime.
//! [`Connection::into_parts`] lets any other thread poll an open connection.
mod api_versions;
pub(crate) mod backoff;
pub(crate) mod codes;
mod counted;
mod diagnosis;
pub(crate) mod directory;
pub(crate) mod errors;
pub(crate) mod frame;
pub(crate) mod metadata;
mod open;
mod outage;
mod probe;
mod properties;
pub(crate) mod quota;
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
use millstream_cluster::Result;
pub(crate) use open::{Connection, ConnectionParts};
pub(crate) use properties::{Properties, name_with_aliases};
pub use properties::{Verdict, judge};
pub(crate) use request::Request;
#[cfg(feature = "msk-iam")]
pub use sasl::oauth::aws_context::aws_context;
pub(crate) use security::is_prefixed_credential;
pub use security::is_security;
pub use settings::Settings;
pub use spelling::{closest_of, same};
pub use tls::crypto_provider;
#[cfg(feature = "rdkafka")]
pub(crate) use tls::{files::binary_store, policy as tls_policy};
pub(crate) use transport::Transport;

/// The I/O thread and connection settings of a cluster. The thread stops when its last owner is dropped.
pub(crate) struct Shared {
    runtime: Arc<Runtime>,
    pub(crate) settings: Settings,
}

impl Shared {
    /// Starts the I/O thread.
    ///
    /// # Errors
    /// `Fatal` if the thread cannot be spawned.
    pub(crate) fn start(settings: Settings) -> Result<Arc<Self>> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("millstream-wire")
            .enable_all()
            .build()
            .map_err(|error| errors::fatal(0, format!("could not start the Kafka client thread: {error}")))?;
        runtime.spawn(probe::run(settings.clone()));
        Ok(Arc::new(Self {
            runtime: Arc::new(Runtime(Some(runtime))),
            settings,
        }))
    }

    /// Returns a handle to the same thread and brokers with a different request timeout.
    pub(crate) fn with_request_timeout(&self, request_timeout: Duration) -> Arc<Self> {
        Arc::new(Self {
            runtime: self.runtime.clone(),
            settings: Settings {
                request_timeout,
                ..self.settings.clone()
            },
        })
    }

    /// Returns a handle for requests that a healthy broker may hold for this much longer, as it does with a fetch.
    pub(crate) fn waiting(&self, wait: Duration) -> Arc<Self> {
        Arc::new(Self {
            runtime: self.runtime.clone(),
            settings: Settings {
                request_timeout: self.settings.request_timeout + wait,
                max_wait: self.settings.max_wait + wait,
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
        // Do not wait: the last owner may be dropped inside an async task, where blocking panics.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

//! Runs an instance as a service, with signals handled from the beginning of start-up.
use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use futures::FutureExt;

use super::{CloseOptions, KafkaStreamsBuilder, SyncFuture, stop_signal};
use crate::{
    cluster::Cluster,
    dsl::topology::Topology,
    error::{Error, ErrorKind, Result},
};

impl KafkaStreamsBuilder {
    /// Starts an instance and runs it until Ctrl-C or SIGTERM, then closes it with `options`. Unlike
    /// [`start`](Self::start) followed by [`until_stopped`](super::KafkaStreams::until_stopped), it also stops cleanly
    /// while it waits for brokers or loads global tables. For queries and probes, take a [`handle`](Self::handle)
    /// first. Requires a tokio runtime with time and I/O enabled.
    ///
    /// # Errors
    /// The errors of `start`, the error that stopped the instance, or `Timeout` if closing took too long.
    pub async fn run(self, topology: Topology, options: CloseOptions) -> Result<()> {
        self.config.validate()?;
        let cluster = self.config.cluster()?;
        self.serve(Arc::new(cluster), topology, options).await
    }

    /// Like `run`, on the given cluster.
    pub async fn run_on(
        self,
        cluster: impl Cluster + 'static,
        topology: Topology,
        options: CloseOptions,
    ) -> Result<()> {
        self.config.validate_for_given_cluster()?;
        self.serve(Arc::new(cluster), topology, options).await
    }

    fn serve(self, cluster: Arc<dyn Cluster>, topology: Topology, options: CloseOptions) -> SyncFuture<Result<()>> {
        Box::pin(self.serve_until_stopped(cluster, topology, options))
    }

    async fn serve_until_stopped(
        self,
        cluster: Arc<dyn Cluster>,
        topology: Topology,
        options: CloseOptions,
    ) -> Result<()> {
        // One listener covers all phases, so that no signal is lost between them.
        let mut signal = pin!(stop_signal().map(|name| tracing::info!("{name} received, closing")));
        let cancelled = Arc::new(AtomicBool::new(false));
        let mut creating = pin!(self.create(cluster, topology, cancelled.clone()));
        let app = tokio::select! {
            // The first poll installs the signal handlers.
            biased;
            () = &mut signal => {
                cancelled.store(true, Relaxed);
                return match tokio::time::timeout(options.timeout, creating).await {
                    Ok(Ok(app)) => app.close(options).await,
                    Ok(Err(error)) if error.kind() == ErrorKind::ShutdownRequested => Ok(()),
                    Ok(Err(error)) => Err(error),
                    Err(_) => {
                        let what = format!("start-up was still waiting for a broker after {:?}", options.timeout);
                        Err(Error::new(ErrorKind::Timeout, what))
                    }
                };
            }
            app = &mut creating => match app {
                // With `move_dry_run`, a successful start-up ends with this error.
                Err(error) if error.kind() == ErrorKind::ShutdownRequested => return Ok(()),
                app => app?,
            },
        };
        let app = tokio::select! {
            () = &mut signal => return app.close(options).await,
            in_time = app.wait_until_joined() => app.check_started(in_time).await?,
        };
        tokio::select! {
            () = signal => app.close(options).await,
            () = app.state.wait_until(|s| s.state().is_final()) => app.outcome().await,
        }
    }
}

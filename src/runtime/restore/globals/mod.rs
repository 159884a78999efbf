//! The global thread, which loads and updates the global stores.
//!
//! The thread reads every partition of the global topics without joining a group. Stream threads wait until it has
//! reached the end offsets that it found at start-up. It then keeps applying new records.
//!
//! Rows and offsets are committed together, so a restart resumes where the last run stopped. An error stops the
//! instance, because its joins would otherwise use increasingly stale rows.

mod completeness;
mod dead_letters;
mod loader;
mod once;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use loader::GlobalStoreLoader;

use crate::{
    clock::Now,
    cluster::{
        Admin,
        internal::{Consumer, ConsumerConfig, Stopwatch, Waker},
    },
    dsl::internal::CompleteUntil,
    error::{Error, ErrorKind, Result},
    metrics::counters::add,
    runtime::{
        Next,
        shared::{blueprint::Blueprint, stop_flags::UncaughtAction},
    },
    state::{StateError, internal::GlobalReader},
};

const BACKOFF: Duration = Duration::from_millis(100);

/// The status of the global stores, shared with the stream threads.
pub(crate) struct Globals {
    has_global_stores: bool,
    reader: OnceLock<GlobalReader>,
    pub(in crate::runtime) complete_until: CompleteUntil,
    stop: AtomicBool,
    waker: OnceLock<Arc<dyn Waker>>,
}

impl Globals {
    pub(in crate::runtime) fn from_blueprint(b: &Blueprint) -> Arc<Self> {
        let has_global_stores = !b.topology.global_stores().is_empty();
        if !has_global_stores {
            b.state.set_globals_ready();
        }
        Arc::new(Self {
            has_global_stores,
            reader: OnceLock::new(),
            complete_until: CompleteUntil::default(),
            stop: AtomicBool::new(false),
            waker: OnceLock::new(),
        })
    }

    /// Registers the waker that signals shutdown, and returns whether a global thread is needed.
    pub(in crate::runtime) fn register_waker(&self, waker: Arc<dyn Waker>) -> bool {
        self.waker.get_or_init(|| waker);
        self.has_global_stores
    }

    pub(in crate::runtime) fn are_ready(&self) -> bool {
        !self.has_global_stores || self.reader.get().is_some()
    }

    pub(in crate::runtime) fn reader(&self) -> Option<&GlobalReader> {
        self.reader.get()
    }

    /// Stops the global thread. Call this only after all threads that read the global stores have stopped.
    pub(in crate::runtime) fn stop(&self) {
        self.stop.store(true, SeqCst);
        if let Some(waker) = self.waker.get() {
            waker.wake();
        }
    }
}

/// Creates the [`GlobalRunner`] on the thread that drives it.
#[derive(Clone)]
pub(crate) struct GlobalThreadFactory {
    pub(in crate::runtime) blueprint: Arc<Blueprint>,
    pub(in crate::runtime) globals: Arc<Globals>,
    pub(in crate::runtime) client_id: String,
    pub(in crate::runtime) waker: Arc<dyn Waker>,
}

struct Clients {
    consumer: Box<dyn Consumer>,
    admin: Box<dyn Admin>,
}

enum Stage {
    Starting,
    /// Looking up the partitions and their offsets. Holds the time of the first attempt.
    Opening(Clients, Duration),
    /// Loading up to the initial end offsets. Holds the time of the last progress.
    Loading(Box<GlobalStoreLoader>, Clients, Duration),
    /// Following the topics. Holds the time of the next check for new partitions.
    Following(Box<GlobalStoreLoader>, Clients, Duration),
    /// Waiting for shutdown, because other threads may still read the stores. The flag is true for corrupt stores.
    Failed(Option<Box<GlobalStoreLoader>>, bool),
    Finished,
}

/// Loads the global stores and keeps them up to date.
pub(crate) struct GlobalRunner {
    factory: GlobalThreadFactory,
    stage: Stage,
    stopwatch: Stopwatch,
}

impl GlobalRunner {
    pub(crate) fn new(factory: GlobalThreadFactory) -> Self {
        Self {
            stopwatch: factory.blueprint.cluster.throttling().stopwatch(),
            factory,
            stage: Stage::Starting,
        }
    }

    pub(crate) fn step(&mut self, now: Now) -> Next {
        if self.factory.globals.stop.load(SeqCst) {
            self.close();
            return Next::Stopped;
        }
        let stepped = catch_unwind(AssertUnwindSafe(|| self.try_step(now)))
            .unwrap_or_else(|_| Err(Error::new(ErrorKind::Fatal, "the global thread has panicked")));
        stepped.unwrap_or_else(|error| {
            self.fail(error);
            Next::WaitUntil(now.elapsed + Duration::from_secs(1))
        })
    }

    fn try_step(&mut self, now: Now) -> Result<Next> {
        let b = &self.factory.blueprint;
        let later = Next::WaitUntil(now.elapsed + b.config.poll_interval);
        // The time for timeouts.
        let unthrottled = now.elapsed.saturating_sub(self.stopwatch.throttled());
        match &mut self.stage {
            Stage::Starting => {
                let config = ConsumerConfig::new(format!("{}-consumer", self.factory.client_id), b.config.isolation());
                let clients = Clients {
                    consumer: b.consumer(&config, self.factory.waker.clone())?,
                    admin: b.cluster.admin(&format!("{}-admin", self.factory.client_id))?,
                };
                self.stage = Stage::Opening(clients, unthrottled);
                Ok(Next::Again)
            }
            Stage::Opening(clients, since) => match GlobalStoreLoader::open(&self.factory, clients, now) {
                Ok(loader) => {
                    let Stage::Opening(clients, _) = std::mem::replace(&mut self.stage, Stage::Finished) else {
                        return Ok(Next::Again);
                    };
                    self.stage = Stage::Loading(Box::new(loader), clients, unthrottled);
                    Ok(Next::Again)
                }
                Err(e) if e.kind() == ErrorKind::Retry && unthrottled < *since + b.config.startup_timeout => {
                    tracing::debug!(error = %e, "could not open the global stores; retrying");
                    Ok(Next::WaitUntil(now.elapsed + BACKOFF))
                }
                Err(e) => Err(e),
            },
            Stage::Loading(loader, clients, since) => {
                let before = loader.records();
                let made_progress = loader.process_round(clients, now, b)?;
                add(&b.metrics.records_restored, loader.records() - before);
                if loader.is_loaded() {
                    return self.finish_loading(now);
                }
                if made_progress {
                    *since = unthrottled;
                    return Ok(Next::Again);
                }
                if unthrottled >= *since + b.config.startup_timeout {
                    return Err(loader.stall_error(b.config.startup_timeout));
                }
                Ok(later)
            }
            Stage::Following(loader, clients, check_at) => {
                if now.elapsed >= *check_at {
                    loader.take_new_partitions(clients)?;
                    *check_at = now.elapsed + b.config.metadata_max_age;
                }
                let made_progress = loader.process_round(clients, now, b)?;
                let at = loader
                    .track_versions(clients, now)?
                    .min(now.elapsed + b.config.poll_interval);
                Ok(if made_progress {
                    Next::Again
                } else {
                    Next::WaitUntil(at)
                })
            }
            Stage::Failed(..) => Ok(later),
            Stage::Finished => Ok(Next::Stopped),
        }
    }

    fn finish_loading(&mut self, now: Now) -> Result<Next> {
        let Stage::Loading(loader, clients, _) = std::mem::replace(&mut self.stage, Stage::Finished) else {
            return Ok(Next::Again);
        };
        tracing::info!(records = loader.records(), "the global stores are loaded");
        let reader = loader.reader()?;
        if let Some(view) = loader.view()? {
            self.factory.blueprint.views.publish_globals(view);
        }
        let check_at = now.elapsed + self.factory.blueprint.config.metadata_max_age;
        self.stage = Stage::Following(loader, clients, check_at);
        self.factory.globals.reader.get_or_init(|| reader);
        self.factory.blueprint.state.set_globals_ready();
        Ok(Next::Again)
    }

    /// Stops the instance. The uncaught exception handler cannot have the global thread replaced. It can only choose to
    /// stop the whole application.
    fn fail(&mut self, error: Error) {
        let b = &self.factory.blueprint;
        tracing::error!(error = %error, "the global thread has failed");
        add(&b.metrics.failed_threads, 1);
        let is_corrupt = error.state_error().is_some_and(StateError::is_corruption);
        if (b.on_error)(&error) == UncaughtAction::ShutdownApplication {
            b.stop.request_application_shutdown();
        }
        let loader = match std::mem::replace(&mut self.stage, Stage::Finished) {
            Stage::Loading(loader, ..) | Stage::Following(loader, ..) => Some(loader),
            _ => None,
        };
        self.stage = Stage::Failed(loader, is_corrupt);
        b.state.fail(error);
        b.stop.request();
    }

    fn close(&mut self) {
        let (loader, is_corrupt) = match std::mem::replace(&mut self.stage, Stage::Finished) {
            Stage::Loading(loader, ..) | Stage::Following(loader, ..) => (Some(loader), false),
            Stage::Failed(loader, is_corrupt) => (loader, is_corrupt),
            Stage::Starting | Stage::Opening(..) | Stage::Finished => (None, false),
        };
        if let Some(Err(e)) = loader.map(|loader| loader.close(is_corrupt)) {
            tracing::warn!(error = %e, "the global stores were not closed cleanly; the next start reads what is missing");
        }
    }
}

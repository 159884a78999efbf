//! Opens and cleans the state directory of an instance.

use crate::{
    cluster::Admin,
    config::StreamsConfig,
    dsl::topology::Topology,
    error::{Error, ErrorKind, Result},
    runtime::REQUEST_TIMEOUT,
    state::{StateEngine, StateError},
};

fn has_persistent_store(topology: &Topology) -> bool {
    topology.all_stores().any(|s| s.spec.is_on_disk())
}

/// Opens the state directory.
///
/// The directory also stores the process ID, which lets a restarted instance reclaim its tasks immediately. Without
/// persistent stores, the directory is optional: it may be read-only, or locked by another instance.
#[cfg(feature = "rocksdb")]
pub(crate) fn open(config: &StreamsConfig, topology: &Topology) -> Result<StateEngine> {
    match StateEngine::rocksdb(&config.state_dir, &config.application_id, config.state_memory_limit()) {
        Err(reason) if !has_persistent_store(topology) => {
            tracing::info!(%reason, "the application has no state; continuing without a state directory");
            Ok(StateEngine::in_memory())
        }
        opened => opened.map_err(directory_error),
    }
}

/// Creates an in-memory engine. If `state_dir` is set and usable, it stores the process ID.
#[cfg(not(feature = "rocksdb"))]
pub(crate) fn open(config: &StreamsConfig, topology: &Topology) -> Result<StateEngine> {
    if has_persistent_store(topology) {
        tracing::info!(
            "state is kept in memory, and restored from its changelogs at every start: this program is built without the \
             feature `rocksdb`"
        );
    }
    if config.state_dir == crate::config::default_state_dir() {
        return Ok(StateEngine::in_memory());
    }
    let engine = StateEngine::in_memory_with_identity(&config.state_dir, &config.application_id);
    Ok(engine.unwrap_or_else(|reason| {
        tracing::info!(%reason, "continuing without a state directory, under a new process ID");
        StateEngine::in_memory()
    }))
}

/// Records which cluster the local state belongs to, because a recreated cluster has none of the state's changelogs.
pub(crate) fn bind_to_cluster(engine: &StateEngine, admin: &mut dyn Admin) -> Result<()> {
    match admin.cluster_id(REQUEST_TIMEOUT) {
        Ok(Some(id)) => engine.belong_to(&id).map_err(directory_error),
        Ok(None) => Ok(()),
        Err(e) => {
            tracing::debug!(error = %e, "could not determine the cluster ID");
            Ok(())
        }
    }
}

/// Deletes the local state of an application that is not running.
pub(crate) fn clean_up(config: &StreamsConfig) -> Result<()> {
    crate::state::clean_up(&config.state_dir, &config.application_id).map_err(directory_error)
}

fn directory_error(e: StateError) -> Error {
    let kind = match e {
        StateError::Locked { .. } => ErrorKind::StateLocked,
        _ => ErrorKind::State,
    };
    Error::new(kind, format!("the state directory cannot be used: {e}")).caused_by(e)
}

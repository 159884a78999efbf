//! The resources that the parts of a stream thread share.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use crate::{
    cluster::{
        TopicPartition,
        internal::{Throttling, Waker},
    },
    config::StreamsConfig,
    dsl::{
        internal::{CompleteUntil, calls::CallRuntime},
        topology::Topology,
    },
    error::Error,
    hosting::views::Views,
    metrics::counters::Metrics,
    runtime::{
        restore::updater::UpdaterHandle,
        shared::{
            blueprint::ErrorHandler, coarse_clock::CoarseClock, connectors::Connectors, link::MemberLink,
            role::SharedRole, source_counts::SourceCounts, state_machine::StateMachine, stop_flags::StopFlags,
        },
        topics::Completeness,
    },
    state::{StateEngine, internal::GlobalReader},
    task::{ManifestMark, Output},
};

/// The maximum number of records that a task processes in one batch.
pub(super) const BATCH_RECORDS: usize = 1000;
pub(super) const BACKOFF: Duration = Duration::from_millis(100);

/// The resources that a thread shares with the rest of the instance.
pub(crate) struct ThreadContext {
    pub(crate) index: usize,
    pub(crate) config: Arc<StreamsConfig>,
    pub(crate) topology: Topology,
    pub(crate) whole_since: BTreeMap<String, i64>,
    pub(crate) completeness: Arc<Completeness>,
    pub(crate) manifest_mark: Option<ManifestMark>,
    pub(crate) throttling: Throttling,
    pub(crate) engine: StateEngine,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) state: Arc<StateMachine>,
    pub(crate) stop: Arc<StopFlags>,
    pub(crate) clock: Arc<dyn CoarseClock>,
    pub(crate) calls: Arc<CallRuntime>,
    pub(crate) connectors: Arc<Connectors>,
    pub(crate) updater: UpdaterHandle,
    pub(crate) views: Arc<Views>,
    pub(crate) globals: Option<GlobalReader>,
    pub(crate) complete_until: CompleteUntil,
    pub(crate) waker: Arc<dyn Waker>,
    pub(crate) on_error: ErrorHandler,
    pub(crate) sources: Arc<SourceCounts>,
    pub(crate) role: Option<Arc<SharedRole>>,
    pub(crate) key_routes: super::KeyRoutes,
    /// The positions that retention has passed, each with its error. After a long pause of this process, another owner has
    /// processed those records. So the error applies only if the task still has that position when it is opened again.
    pub(crate) suspected_losses: RefCell<BTreeMap<TopicPartition, (i64, Error)>>,
}

impl ThreadContext {
    /// Returns whether a record may be processed at any time before its scheduled commit, without a visible effect.
    pub(super) fn only_commits_show(&self) -> bool {
        self.config.exactly_once() && !self.config.commit_when_idle && !self.topology.plan().is_awaited()
    }
}

/// The shared handles of a stream thread. Each component of the thread, such as its `Committer`, keeps a copy.
#[derive(Clone)]
pub(super) struct ThreadHandles {
    pub(super) output: Rc<Output>,
    pub(super) cx: Rc<ThreadContext>,
    pub(super) link: Rc<MemberLink>,
}

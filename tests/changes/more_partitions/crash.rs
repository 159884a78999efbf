//! Kills an instance at a chosen request while it moves state to a new application ID (`move_state_from`).
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, Ordering::SeqCst},
};

use millstream::{
    cluster::memory::RequestKind,
    internal::memory::transport::{Connection, Delivery, Message, Network},
    prelude::*,
};

use super::TestEnv;

struct Crash {
    /// The kind of request that is counted, or `None` to count all.
    kind: Option<RequestKind>,
    remaining_steps: AtomicI64,
    has_moved: Box<dyn Fn() -> bool + Send + Sync>,
    is_dead: AtomicBool,
}

impl Crash {
    /// Counts down to the kill. Each request is one step. The response to a non-blocking request is a second step.
    fn step(&self, kind: RequestKind) {
        let is_due = self.kind.is_none_or(|counted| counted == kind) && self.remaining_steps.fetch_sub(1, SeqCst) == 0;
        if (is_due || (self.has_moved)()) && !self.is_dead.swap(true, SeqCst) {
            std::panic::resume_unwind(Box::new("killed"));
        }
    }
}

impl Network for Crash {
    fn send(&self, _: Connection, mut message: Box<dyn Message>) {
        if !self.is_dead.load(SeqCst) {
            self.step(message.kind());
            message.arrive().ok();
            self.step(message.kind());
            message.answer();
        }
    }
    fn fate(&self, kind: RequestKind) -> Delivery {
        self.step(kind);
        Delivery::Answered
    }
    fn clients_ask_again(&self, _: RequestKind) -> bool {
        false
    }
    fn fetch_limit(&self, max_records: usize) -> usize {
        max_records
    }
    fn fetches_former_end(&self) -> bool {
        false
    }
}

impl TestEnv {
    /// Starts moving the state of `shop` to the application `id`. Kills the instance after `steps` steps, or as soon as
    /// `id` has committed offsets, which completes the move. Returns whether the move is complete.
    pub(crate) async fn crash_move(&self, id: &str, topology: Topology, kind: Option<RequestKind>, steps: i64) -> bool {
        let (cluster, group) = (self.cluster.clone(), id.to_owned());
        let crash = Arc::new(Crash {
            kind,
            remaining_steps: steps.into(),
            has_moved: Box::new(move || !cluster.committed_offsets(&group).is_empty()),
            is_dead: false.into(),
        });
        let start = self
            .successor(id, "shop")
            .start_on(self.cluster.through(crash.clone()), topology);
        let error = tokio::spawn(start).await.ok().and_then(Result::err);
        assert!(crash.is_dead.load(SeqCst), "{error:?}");
        (crash.has_moved)()
    }
}

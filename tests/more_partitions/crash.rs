//! Kills an instance at a chosen request during its state move.
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, Ordering::SeqCst},
};

use millstream::{
    cluster::memory::{
        RequestKind,
        transport::{Connection, Delivery, Message, Network},
    },
    prelude::*,
};

use crate::Site;

struct Crash {
    /// The kind of request that is counted, or `None` to count all.
    kind: Option<RequestKind>,
    left: AtomicI64,
    has_moved: Box<dyn Fn() -> bool + Send + Sync>,
    is_dead: AtomicBool,
}

impl Crash {
    /// Counts one step towards the kill. Sending a request is a step. For a non-blocking request, so is its response.
    fn step(&self, kind: RequestKind) {
        let is_due = self.kind.is_none_or(|counted| counted == kind) && self.left.fetch_sub(1, SeqCst) == 0;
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

impl Site {
    /// Kills a move after `steps` steps, or once it has committed offsets. Returns whether it has committed them.
    pub(crate) async fn crash(&self, id: &str, topology: Topology, kind: Option<RequestKind>, steps: i64) -> bool {
        let (cluster, group) = (self.cluster.clone(), id.to_owned());
        let crash = Arc::new(Crash {
            kind,
            left: steps.into(),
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

//! Switches a service from one version to another.
//!
//! A *version* is an application with a [`journal`](crate::StreamsConfig::journal). One is live, and others
//! [`follow`](crate::StreamsConfig::follow) it. `millstream promote` runs a [`Promotion`].
use std::{ops::RangeInclusive, sync::atomic::AtomicBool, time::Duration};

use crate::{
    clock::{Clock, unthrottled},
    cluster::Cluster,
    error::Result,
    runtime::{
        io::steps::{Steps, Timer, complete},
        versions::command::Request,
    },
};
#[doc(inline)]
pub use crate::{dsl::stream::Correction, runtime::versions::service::InDoubt};

/// Makes a follower the live version. The version that was live then follows it, so a rollback is another promotion.
///
/// The follower may lag by at most 5 s plus `max_delay`. Both versions pause, agree on a time, and process all input
/// and due work up to it. The pause lasts a few commits, up to `max_delay` or twice the bound of a quiet sorted source,
/// and the time to write these differences:
///
/// - Stored replies are copied to the new version where its own differ. The retry of a request that a correction has
///   dropped counts as a new request.
/// - Output tables get the rows of the new version, and tombstones for the keys that it lacks. Rows for which it lacks
///   input stay unchanged. So do tables that `to_dynamic` or a skipped async call writes.
/// - With another grace period, join window, TTL or emit strategy, each result that both programs have is written once.
///
/// A promotion that is not known to be exact is rejected, unless you call [`accept_doubt`](Self::accept_doubt) or
/// [`accept_incomplete`](Self::accept_incomplete).
///
/// One instance compares the replies and rows, in memory up to `uncommitted_bytes` and otherwise in temporary files. Wall-clock
/// timers and all punctuations can fire in both versions or in neither. The old version is retired if it cannot follow,
/// because it has a store after an async call without `with_history`.
///
/// ```no_run
/// use millstream::{prelude::*, versions::Promotion};
///
/// let cluster = StreamsConfig::new("tool").bootstrap_servers("localhost:9092").cluster()?;
/// let promoted = Promotion::of("fraud-2").run(&cluster)?;
/// assert_eq!(promoted.in_doubt, None);
/// # Ok::<(), millstream::Error>(())
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Promotion(pub(crate) Request);

/// The result of a [`Promotion`]. Times are event times, in milliseconds since the epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Promoted {
    /// The clock up to which results belong to the old version, or `None` if the new one was live already.
    pub clock: Option<i64>,
    /// The clock times whose results may be repeated or missing, if there are any. That takes [`Promotion::force`] or
    /// [`Promotion::accept_doubt`].
    pub in_doubt: Option<RangeInclusive<i64>>,
    /// A sentence for each reason why an output is in doubt or incomplete. The wording can change.
    pub caveats: Vec<String>,
}

impl Promotion {
    /// Prepares the promotion of a running follower of the live version.
    pub fn of(application_id: impl Into<String>) -> Self {
        Self(Request {
            to: application_id.into(),
            force: None,
            accepts_incomplete: false,
            accepts_doubt: false,
            timeout: Duration::from_secs(300),
        })
    }

    /// Replaces a live version that cannot run, however far the follower lags. That version is retired for good.
    pub fn force(mut self, in_doubt: InDoubt) -> Self {
        self.0.force = Some(in_doubt);
        self
    }

    /// Promotes the follower even if results near the switch may be repeated or missing: the versions hold them in different
    /// ways, have different pending timers, take the event time from different places, or cannot be compared.
    pub fn accept_doubt(mut self) -> Self {
        self.0.accepts_doubt = true;
        self
    }

    /// Promotes the follower even if its state depends on older input than the journal had, if it lacks the rows of an
    /// output table, or if [`InDoubt::Repeat`] cannot repeat some calls, such as a `for_each` of a type without a serde.
    pub fn accept_incomplete(mut self) -> Self {
        self.0.accepts_incomplete = true;
        self
    }

    /// Sets how long [`run`](Self::run) waits. Default: 5 minutes.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.0.timeout = timeout;
        self
    }

    /// Requests the promotion, and blocks until it has ended. The instances carry it out, even if this process dies.
    ///
    /// # Errors
    /// `TopologyChanged` gives the cause of a rejection; the roles are then unchanged. After `Timeout`, the promotion continues.
    pub fn run(&self, cluster: &dyn Cluster) -> Result<Promoted> {
        Ok(
            commands::run(self, cluster)?.map_or_else(Promoted::default, |outcome| Promoted {
                clock: Some(outcome.clock),
                in_doubt: outcome.in_doubt(),
                caveats: outcome.findings.iter().map(ToString::to_string).collect(),
            }),
        )
    }
}

fn block_on<T>(cluster: &dyn Cluster, code: impl AsyncFnOnce(&Timer) -> Result<T>) -> Result<T> {
    let clock = Clock::new();
    let now = unthrottled(cluster, move || clock.now());
    complete(Steps::new(now, code), &AtomicBool::new(false))
}

/// For the command-line tool and the tests. Not a stable interface.
pub(crate) mod commands {
    use super::{Clock, Cluster, Promotion, Result, block_on};
    pub use crate::assignor::Instructions;
    use crate::runtime::versions::command;
    pub use crate::task::{
        next_due_time,
        order::{processed_below, read_below, stamp_time},
    };
    pub use crate::{
        runtime::versions::{
            plan::{Cut, Finding, Plan, TableCut, Verdict},
            service::{
                Caveat, Effect, Follows, Origin, Outcome, Phase, Program, RowCounts, Rows, Service, Side, Switch,
                Version, versions_topic,
            },
        },
        task::order::version::{Entry, EntryKind, VersionMarks, Withheld, journal_topic, results_topic, rows_topic},
    };

    /// Reads the service of an application. It has no versions if the application has no journal.
    pub fn service(cluster: &dyn Cluster, application_id: &str) -> Result<Service> {
        block_on(cluster, async |timer| {
            command::read(timer, cluster, application_id).await
        })
    }

    /// Returns the switch that a promotion would request or await, with its plan as of now, or `None` if the version is live.
    pub fn plan(promotion: &Promotion, mut service: Service) -> Result<Option<Switch>> {
        let now_ms = Clock::new().now().wall_ms;
        promotion.0.add_to(&mut service, now_ms)?;
        Ok(service.switch.clone().map(|mut switch| {
            if switch.plan.is_none() {
                switch.clock = now_ms;
                switch.plan = Some(Plan::of(&service, &switch, now_ms));
            }
            switch
        }))
    }

    /// Runs a promotion. Returns `None` if the version is live already.
    pub fn run(promotion: &Promotion, cluster: &dyn Cluster) -> Result<Option<Outcome>> {
        block_on(cluster, async |timer| promotion.0.run(timer, cluster).await)
    }

    /// Stops the instances of a version for good.
    pub fn retire(cluster: &dyn Cluster, application_id: &str) -> Result<()> {
        block_on(cluster, async |timer| {
            command::retire(timer, cluster, application_id).await
        })
    }
}

//! Changes between two versions of an application for which a task migrates its state.

mod backfill;
mod call_ids;
mod earlier_versions;
mod grace;
mod ranking;
mod rolling;

use std::time::Duration;

use millstream::prelude::*;

use crate::support::site::{self, TestEnv};

/// A test configuration: a processing guarantee, and whether the topology uses `EventTime::ordered()`.
#[derive(Clone, Copy, Debug)]
struct Mode {
    guarantee: ProcessingGuarantee,
    is_ordered: bool,
}

impl Mode {
    fn all() -> impl Iterator<Item = Self> {
        let guarantees = [ProcessingGuarantee::ExactlyOnce, ProcessingGuarantee::AtLeastOnce];
        guarantees
            .into_iter()
            .flat_map(|guarantee| [false, true].map(|is_ordered| Self { guarantee, is_ordered }))
    }

    fn topology(self, define: impl FnOnce(&StreamsBuilder)) -> Topology {
        site::topology(|builder| {
            if self.is_ordered {
                builder.event_time(EventTime::ordered().max_delay(millis(100)));
            }
            define(builder);
        })
    }

    async fn try_run(self, env: &TestEnv, define: impl FnOnce(&StreamsBuilder)) -> millstream::Result<()> {
        let app = env.app().processing_guarantee(self.guarantee);
        env.run_as(app, self.topology(define)).await
    }

    async fn run(self, env: &TestEnv, define: impl FnOnce(&StreamsBuilder)) {
        let result = self.try_run(env, define).await;
        result.unwrap_or_else(|error| panic!("{self:?}: {error}"));
    }
}

/// Publishes the final count of each key and minute.
fn clicks_per_minute(grace: Duration, origin: i64) -> Topology {
    site::topology(|builder| {
        let clicks = builder.stream::<String, i64>("in").group_by_key();
        let windows = clicks.windowed_by(TimeWindows::of(minutes(1)).grace(grace));
        site::write_window_counts(&windows.emit(EmitStrategy::OnWindowClose).count_with("clicks"), origin);
    })
}

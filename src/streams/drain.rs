//! Empties the repartition topics before an instance closes, while the producers of the source topics continue.
//!
//! The instances need no agreement. Each one stops its sources, and watches the repartition topics of the whole application. An
//! ordered topic releases a record only after all sources have passed its time, so they continue up to the latest such record.
//! What they write on the way is no later, so that time stops rising once every instance drains.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{CloseOptions, KafkaStreams};
use crate::{
    error::{Error, ErrorKind, Result},
    runtime::instance::spawn::blocking,
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time for all instances to flush their record caches. Those that leave sooner would pass their tasks to the others.
const EMPTY_FOR: Duration = Duration::from_secs(1);

impl KafkaStreams {
    pub(super) async fn drain_and_close(self, limit: Duration, options: CloseOptions) -> Result<()> {
        let progress = self.handle.running()?.progress.clone();
        let start = Instant::now();
        // Only the state after the last commit counts.
        timeout(limit, self.drain()).await.unwrap_or(Ok(()))?;
        let rest = options.timeout.saturating_add(limit.saturating_sub(start.elapsed()));
        self.stop(options.timeout(rest), false).await?;
        let cause = match blocking(move || progress.in_flight()).await {
            Ok(None) => {
                tracing::info!("drained: the repartition topics have no unprocessed records");
                return Ok(());
            }
            Ok(Some(_)) => "records remain in repartition topics or async operators".to_owned(),
            Err(error) => format!("its repartition topics could not be checked: {error}"),
        };
        let message = format!("the instance has closed, but could not drain within {limit:?}: {cause}");
        Err(Error::new(ErrorKind::Timeout, message).advised(
            "nothing is lost; start the same program again, and close all its instances at the same time, each with a drain \
             whose timeout covers the backlog and the longest max_delay or sort_within",
        ))
    }

    async fn drain(&self) -> Result<()> {
        let running = self.handle.running()?;
        let (mut until_ms, mut empty_since) = (-1, Instant::now());
        while empty_since.elapsed() < EMPTY_FOR && !self.state().is_final() {
            running.controls.drain_until(until_ms);
            sleep(POLL_INTERVAL).await;
            let progress = running.progress.clone();
            let found = blocking(move || progress.in_flight()).await;
            if let Some(latest_ms) = found.unwrap_or(Some(-1)) {
                (until_ms, empty_since) = (latest_ms, Instant::now());
            }
        }
        Ok(())
    }
}

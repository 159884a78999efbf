//! Ends a bounded run. Windows close stage by stage, because the results of one stage are input to the next. An
//! operator's *stage* is the number of topics between it and the application's input.

use std::time::Duration;

use futures::future::BoxFuture;

use super::KafkaStreams;
use crate::{
    client::Progress,
    error::{Error, ErrorKind, Result},
    runtime::instance::spawn::ThreadControls,
};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A guard that tells the stream threads to stop closing windows when `finish` returns or is cancelled.
struct Finishing<'a>(&'a ThreadControls);

impl Drop for Finishing<'_> {
    fn drop(&mut self) {
        self.0.set_finishing(false);
        self.0.finish_stages(0);
    }
}

impl KafkaStreams {
    /// Processes all input, then closes every open window and waits until the results are committed. This also releases
    /// suppressed updates, unmatched records of outer joins and records in the grace period of a join.
    ///
    /// Call it after the input has ended, concurrently on every instance. The instance keeps running. Records that
    /// arrive later for the closed windows are late, also after a restart. This call triggers no punctuation.
    ///
    /// # Errors
    /// The error that stopped the application, or `Timeout`.
    pub async fn finish(&self, timeout: Duration) -> Result<()> {
        self.finishing(timeout).await
    }

    fn finishing(&self, timeout: Duration) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let (start, running) = (&self.handle.throttling()?.stopwatch(), self.handle.running()?);
            let finishing = Finishing(&running.controls);
            finishing.0.set_finishing(true);
            let mut before = None;
            loop {
                self.handle.caught_up(timeout.saturating_sub(start.elapsed())).await?;
                let remaining_work = self.handle.read_progress((start, timeout), Progress::remaining).await?;
                let stage = (remaining_work.records == 0).then_some(remaining_work.open_stage);
                // `stage` is the first stage with open windows, or `u32::MAX` if all are closed. Act only if two polls in a
                // row agree, because committed offsets can become visible before the output of their transaction.
                match std::mem::replace(&mut before, stage).filter(|before| Some(*before) == stage) {
                    Some(u32::MAX) => return Ok(()),
                    Some(stage) => finishing.0.finish_stages(stage + 1),
                    None => {}
                }
                if start.elapsed() > timeout {
                    let error = Error::new(ErrorKind::Timeout, format!("windows are still open after {timeout:?}"));
                    return Err(
                        error.advised("call finish() on every instance, after the input has ended, and pause none")
                    );
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
    }
}

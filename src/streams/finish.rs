//! Ends a bounded run. Windows close stage by stage, because the results of one stage are input to the next. An
//! operator's *stage* is the number of topics between it and the application's input.

use std::{collections::BTreeSet, time::Duration};

use futures::future::BoxFuture;

use super::KafkaStreams;
use crate::{
    client::Progress,
    cluster::Stopwatch,
    error::{Error, ErrorKind, Result},
    runtime::instance::spawn::ThreadControls,
    versions::internal::service,
};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Each look at another application opens connections.
const WRITER_POLL_INTERVAL: Duration = Duration::from_millis(250);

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
    /// It first waits until each application that `Consumed::written_by` names has processed its input. If that one holds
    /// results or has a `written_by` itself, it must have been finished too.
    ///
    /// # Errors
    /// The error that stopped the application, or `Timeout`.
    pub async fn finish(&self, timeout: Duration) -> Result<()> {
        self.finishing(timeout).await
    }

    /// Waits until another application can write no further result for the input that it has now.
    async fn until_finished(&self, writer: &str, (start, timeout): (&Stopwatch, Duration)) -> Result<()> {
        loop {
            let name = writer.to_owned();
            let find_cause = move |own: &Progress| {
                let (cluster, _) = own.application();
                let live = Some(service(&*cluster, &name)?.live).filter(|live| !live.is_empty());
                let Some(other) = Progress::of_other(cluster, &live.unwrap_or(name))? else {
                    return Ok(Some("has no committed offsets"));
                };
                let remaining = other.remaining()?;
                Ok(match remaining.records {
                    0 => (remaining.open_stage < u32::MAX).then_some("has not been finished"),
                    _ => Some("has unprocessed input"),
                })
            };
            let Some(cause) = self.handle.read_progress((start, timeout), find_cause).await? else {
                return Ok(());
            };
            if start.elapsed() > timeout {
                let message = format!("the application {writer}, which written_by names, {cause} after {timeout:?}");
                return Err(Error::new(ErrorKind::Timeout, message)
                    .advised("call finish() there first, and grant DESCRIBE on its group and input topics"));
            }
            tokio::time::sleep(WRITER_POLL_INTERVAL).await;
        }
    }

    fn finishing(&self, timeout: Duration) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let (start, running) = (&self.handle.throttling()?.stopwatch(), self.handle.running()?);
            for writer in BTreeSet::from_iter(self.handle.topology()?.order_plan().written_by.values()) {
                self.until_finished(writer, (start, timeout)).await?;
            }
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

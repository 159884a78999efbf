//! Ends a bounded run. Windows close stage by stage, because the results of one stage are input to the next. An
//! operator's *stage* is the number of topics between it and the application's input.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;

use super::KafkaStreams;
use crate::{
    client::Progress,
    cluster::{self, Admin, internal::Stopwatch},
    error::{Error, ErrorKind, Result},
    runtime::{
        instance::spawn::{ThreadControls, blocking},
        progress::{Chain, Finished, InputTimes},
    },
};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Each check of the other applications of a chain opens connections.
const CHAIN_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The start and the timeout of a call.
type Wait<'a> = (&'a Stopwatch, Duration);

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
    /// With `Consumed::written_by`, it first waits until `finish` has succeeded in that application, and neither a start nor
    /// input has followed there. Call it on the applications of a chain in their order. An exact application writes a report to
    /// `APP-millstream-progress` when this call succeeds.
    ///
    /// # Errors
    /// The error that stopped the application, or `Timeout`.
    pub async fn finish(&self, timeout: Duration) -> Result<()> {
        self.finishing(timeout).await
    }

    fn finishing(&self, timeout: Duration) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let (start, running) = (&self.handle.throttling()?.stopwatch(), self.handle.running()?);
            let chain = Arc::new(Chain {
                cluster: running.progress.application().0,
                config: running.config.clone(),
                topology: self.handle.topology()?.clone(),
                horizon: running.controls.horizon.clone(),
            });
            let writers = self.until_writers_finished(&chain, (start, timeout)).await?;
            let finishing = Finishing(&running.controls);
            finishing.0.set_finishing(true);
            // The clock of a single topology would also include the records that the writers have dropped.
            let writers_ms = writers.time_ms();
            // Tasks close no window before their clock has passed the results that an earlier version has written.
            let written_ms = running.role.as_ref().and_then(|role| role.instruction().last_written());
            if let Some(time) = writers_ms.max(written_ms.map(|time| time.saturating_add(1))) {
                chain.horizon.observe_time(time, running.clock.now().wall_ms);
            }
            let is_followed = chain.can_be_followed() && !running.role.iter().any(|role| role.is_follower());
            let (mut before, mut finished) = (None, None);
            loop {
                if is_followed && before == Some(u32::MAX) {
                    let writers = writers.clone();
                    let add = move |chain: &Chain, admin: &mut dyn Admin| chain.add_sources(admin, writers);
                    finished = Some(self.on_chain(&chain, (start, timeout), add).await);
                }
                self.handle.caught_up(timeout.saturating_sub(start.elapsed())).await?;
                let left = self.handle.read_progress((start, timeout), Progress::remaining).await?;
                let is_due = left.next_due.zip(writers_ms).is_some_and(|(due, time)| due <= time);
                let stage = (left.records == 0 && !is_due).then_some(left.open_stage);
                // `stage` is the first stage with open windows, or `u32::MAX` if all are closed. Act only if two polls in a
                // row agree, because committed offsets can become visible before the output of their transaction.
                match std::mem::replace(&mut before, stage).filter(|before| Some(*before) == stage) {
                    Some(u32::MAX) => {
                        let times = InputTimes {
                            clock_ms: left.max_fetched_ms.max(writers_ms).unwrap_or(-1),
                            partitions: left.partition_times,
                            wall_ms: running.clock.now().wall_ms,
                        };
                        if let Some(finished) = finished {
                            report_finish(chain, finished, times).await;
                        }
                        return Ok(());
                    }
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

    async fn until_writers_finished(&self, chain: &Arc<Chain>, (start, timeout): Wait<'_>) -> Result<Finished> {
        if chain.topology.plan().order_plan().written_by.is_empty() {
            return Ok(Finished::default());
        }
        loop {
            match self.on_chain(chain, (start, timeout), Chain::writers).await? {
                Ok(finished) => return Ok(finished),
                Err(cause) if start.elapsed() > timeout => {
                    let message = format!("results may still follow after {timeout:?}, because {cause}");
                    return Err(Error::new(ErrorKind::Timeout, message).advised(
                        "check the ID in written_by, and call finish() on every earlier application of the chain",
                    ));
                }
                Err(_) => tokio::time::sleep(CHAIN_POLL_INTERVAL).await,
            }
        }
    }

    /// Runs a blocking call, and retries it while a leader moves.
    async fn on_chain<T: Send + 'static>(
        &self,
        chain: &Arc<Chain>,
        wait: Wait<'_>,
        call: impl FnOnce(&Chain, &mut dyn Admin) -> cluster::Result<T> + Clone + Send + 'static,
    ) -> Result<T> {
        let chain = chain.clone();
        let call = move |_: &Progress| Ok(call(&chain, chain.admin()?.as_mut())?);
        self.handle.read_progress(wait, call).await
    }
}

/// A failure is only logged, because the application's own results are complete. A reader's `finish` then times out.
async fn report_finish(chain: Arc<Chain>, sources: Result<Finished>, times: InputTimes) {
    let reported = blocking(move || Ok(chain.report(chain.admin()?.as_mut(), sources?, &times)?));
    if let Err(error) = reported.await {
        tracing::warn!(%error, "could not write to the progress topic, so an application with written_by cannot finish");
    }
}

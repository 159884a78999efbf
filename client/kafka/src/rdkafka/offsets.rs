//! Sends the offsets of a transaction on a separate thread.
//!
//! `rd_kafka_send_offsets_to_transaction` can block forever. Its timeout applies only to individual requests, and a
//! request can be lost, for example when coordinators move during a broker restart. The stream thread must not block,
//! so it polls for the result. If the call never returns, it is abandoned together with its librdkafka producer. The
//! next producer with the same transactional ID fences the abandoned producer.

use std::{
    sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    time::Duration,
};

use super::ffi::RawError;

/// Runs blocking calls one at a time on a worker thread.
pub(super) struct CallWorker<J> {
    jobs: Sender<J>,
    results: Receiver<Result<(), RawError>>,
    in_progress: bool,
}

impl<J: Send + 'static> CallWorker<J> {
    pub(super) fn new(call: impl Fn(J) -> Result<(), RawError> + Send + 'static) -> Result<Self, RawError> {
        let (jobs, job_receiver) = channel::<J>();
        let (result, results) = channel();
        let work = move || {
            while let Ok(job) = job_receiver.recv() {
                if result.send(call(job)).is_err() {
                    break;
                }
            }
        };
        let spawned = std::thread::Builder::new().name("millstream-txn".into()).spawn(work);
        spawned.map_err(|e| RawError::local(FAILED, format!("could not start a thread for a transaction: {e}")))?;
        Ok(Self {
            jobs,
            results,
            in_progress: false,
        })
    }

    /// Returns whether a call was started and `poll` has not returned its result yet.
    pub(super) fn is_in_progress(&self) -> bool {
        self.in_progress
    }

    /// Starts a call unless one is in progress, and waits up to `wait` for it. Returns `None` if it has not returned
    /// yet.
    pub(super) fn poll(
        &mut self,
        wait: Duration,
        job: impl FnOnce() -> Result<J, RawError>,
    ) -> Option<Result<(), RawError>> {
        if !self.in_progress {
            let job = match job() {
                Ok(job) => job,
                Err(e) => return Some(Err(e)),
            };
            if self.jobs.send(job).is_err() {
                return Some(Err(worker_stopped_error()));
            }
            self.in_progress = true;
        }
        let result = match self.results.recv_timeout(wait) {
            Ok(result) => result,
            Err(RecvTimeoutError::Timeout) => return None,
            Err(RecvTimeoutError::Disconnected) => Err(worker_stopped_error()),
        };
        self.in_progress = false;
        Some(result)
    }
}

impl<J> Drop for CallWorker<J> {
    fn drop(&mut self) {
        if self.in_progress {
            tracing::warn!("a call to librdkafka has not returned; abandoning it and its client");
        }
    }
}

/// librdkafka's `_FAIL`.
const FAILED: i32 = -196;

fn worker_stopped_error() -> RawError {
    RawError::local(FAILED, "the thread of the transaction has ended")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Duration = Duration::from_millis(20);

    #[test]
    fn call_that_never_returns_does_not_block_the_caller() {
        let (_never, waits) = channel::<()>();
        let waits = std::sync::Mutex::new(waits);
        let mut calls = CallWorker::new(move |()| {
            let _ = waits.lock().map(|w| w.recv());
            Ok(())
        })
        .unwrap();
        let mut start_count = 0;
        for _ in 0..3 {
            let result = calls.poll(SHORT, || {
                start_count += 1;
                Ok(())
            });
            assert!(result.is_none());
        }
        assert_eq!(start_count, 1, "the call is polled, not repeated");
    }

    #[test]
    fn results_match_their_calls() {
        let mut calls = CallWorker::new(|code| {
            if code == 0 {
                Ok(())
            } else {
                Err(RawError::local(code, ""))
            }
        })
        .unwrap();
        let long = Duration::from_secs(10);
        for code in [0, 7, 0] {
            let result = calls.poll(long, || Ok(code)).unwrap();
            assert_eq!(result.err().map_or(0, |e| e.code), code);
        }
        let refused = calls.poll(long, || Err(RawError::local(9, ""))).unwrap();
        assert_eq!(refused.unwrap_err().code, 9, "nothing was begun");
        assert!(calls.poll(long, || Ok(0)).unwrap().is_ok());
    }
}

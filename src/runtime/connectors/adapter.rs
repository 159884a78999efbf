//! Runs an *adapter*, the `Source` or `Sink` implementation for an external system, as a task on the async executor.
//! The synchronous state machine of the source or sink sends commands to the task and polls its replies.

use std::{
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{
        Arc,
        mpsc::{Receiver, Sender, TryRecvError, channel},
    },
    time::Duration,
};

use futures::{
    FutureExt, StreamExt,
    channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded},
    future::{AbortHandle, Either, abortable, select},
};

use crate::{
    cluster::internal::Waker,
    connect::{Batch, ConnectError, Limit, Source},
    dsl::internal::calls::Spawn,
};

/// The timeout of each adapter call. A call that takes longer has probably lost its connection.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) type Outcome<T = ()> = Result<T, ConnectError>;

/// The asynchronous task that runs an adapter. It handles commands in order until the first error. Dropping this handle
/// cancels the current call, and drops the connection on the executor.
pub(super) struct AdapterTask<C, R> {
    commands: UnboundedSender<C>,
    replies: Receiver<Outcome<R>>,
    abort: AbortHandle,
}

/// The executor's end of an [`AdapterTask`].
pub(super) struct AdapterChannel<C, R> {
    commands: UnboundedReceiver<C>,
    replies: Sender<Outcome<R>>,
    waker: Arc<dyn Waker>,
    executor: Arc<dyn Spawn>,
}

impl<C, R> AdapterChannel<C, R> {
    /// Returns `None` after `limit`, and `Some(None)` if no command will follow.
    pub(super) async fn receive(&mut self, limit: Duration) -> Option<Option<C>> {
        with_timeout(&*self.executor, limit, self.commands.next()).await
    }

    pub(super) fn reply(&self, reply: R) {
        self.replies.send(Ok(reply)).ok();
        self.waker.wake();
    }
}

impl<C: Send + 'static, R: Send + 'static> AdapterTask<C, R> {
    pub(super) fn spawn<F: Future<Output = Outcome> + Send + 'static>(
        executor: &Arc<dyn Spawn>,
        waker: &Arc<dyn Waker>,
        body: impl FnOnce(AdapterChannel<C, R>) -> F,
    ) -> Self {
        let ((commands, received), (sender, replies)) = (unbounded(), channel());
        let port = AdapterChannel {
            commands: received,
            replies: sender.clone(),
            waker: waker.clone(),
            executor: executor.clone(),
        };
        let (body, abort) = abortable(AssertUnwindSafe(body(port)).catch_unwind());
        let waker = waker.clone();
        executor.spawn(Box::pin(async move {
            let error = match body.await {
                Ok(Ok(Err(error))) => error,
                Ok(Err(_)) => ConnectError::fatal("the adapter has panicked"),
                Ok(Ok(Ok(()))) | Err(_) => return,
            };
            sender.send(Err(error)).ok();
            waker.wake();
        }));
        Self {
            commands,
            replies,
            abort,
        }
    }

    pub(super) fn send(&self, command: C) {
        // If the task has ended, the next poll returns the cause.
        self.commands.unbounded_send(command).ok();
    }

    pub(super) fn poll(&self) -> Outcome<Option<R>> {
        match self.replies.try_recv() {
            Ok(reply) => reply.map(Some),
            Err(TryRecvError::Empty) => Ok(None),
            Err(TryRecvError::Disconnected) => Err(ConnectError::unavailable("the tokio runtime has shut down")),
        }
    }
}

impl<C, R> Drop for AdapterTask<C, R> {
    fn drop(&mut self) {
        self.abort.abort();
    }
}

async fn with_timeout<T>(executor: &dyn Spawn, limit: Duration, future: impl Future<Output = T>) -> Option<T> {
    match select(pin!(future), executor.sleep_until(executor.now() + limit)).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}

pub(super) async fn call<T>(executor: &dyn Spawn, future: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    let timed_out = || {
        Err(ConnectError::unavailable(format!(
            "no response within {CALL_TIMEOUT:?}"
        )))
    };
    with_timeout(executor, CALL_TIMEOUT, future)
        .await
        .unwrap_or_else(timed_out)
}

pub(super) enum ToReader {
    Read(Limit),
    Acknowledge,
}

pub(super) enum FromReader {
    Read(Batch),
    Acknowledged,
}

pub(super) async fn read(
    mut port: AdapterChannel<ToReader, FromReader>,
    source: Arc<dyn Source>,
    split: String,
    position: Option<Vec<u8>>,
) -> Outcome {
    let executor = port.executor.clone();
    let mut reader = call(&*executor, source.open(&split, position.as_deref())).await?;
    let mut unacknowledged = 0_usize;
    loop {
        match port.receive(KEEP_ALIVE_INTERVAL).await {
            Some(Some(ToReader::Read(limit))) => {
                let batch = call(&*executor, reader.read(limit)).await?;
                unacknowledged += usize::from(!batch.messages.is_empty());
                port.reply(FromReader::Read(batch));
            }
            Some(Some(ToReader::Acknowledge)) => {
                call(&*executor, reader.acknowledge()).await?;
                unacknowledged = unacknowledged.saturating_sub(1);
                port.reply(FromReader::Acknowledged);
            }
            Some(None) => return Ok(()),
            None if unacknowledged > 0 => call(&*executor, reader.keep_alive()).await?,
            None => {}
        }
    }
}

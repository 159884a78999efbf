//! The threads of a replay, and the bounded channels through which the calling thread talks to them.
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::Ordering::Relaxed,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread::{Builder, Scope, ScopedJoinHandle},
};

use super::{
    packed::{CHUNK_BYTES, RawRow},
    progress::Progress,
    resources::Resources,
    sink::Sink,
    source::{Source, SourceProgress, SourceSettings},
    worker::{Job, JobResult, Worker},
};
use crate::{
    application_scope,
    dsl::internal::repeats::Repeats,
    error::{Error, ErrorKind, Result},
    state::internal::GlobalReader,
    task::order::replay::Round,
};

/// The capacity of a channel, in chunks. It exceeds one short round of input (see `paging`), so reader and writer
/// threads keep working while the tasks process a round.
const CHANNEL_CHUNKS: usize = 128;

/// A thread whose panic becomes an error.
pub(super) struct Thread<'scope, T>(Option<ScopedJoinHandle<'scope, Result<T>>>);

impl<'scope, T: Send + 'scope> Thread<'scope, T> {
    pub(super) fn spawn(
        scope: &'scope Scope<'scope, '_>,
        resources: &Resources,
        name: String,
        work: impl FnOnce() -> Result<T> + Send + 'scope,
    ) -> Result<Self> {
        let (id, builder) = (
            resources.plan.application_id.to_string(),
            Builder::new().name(name.clone()),
        );
        let panicked = move |_| {
            let error = Error::new(ErrorKind::Processing, format!("the thread {name} has panicked"));
            Err(error.advised("see the panic message, and correct the input, output or serde"))
        };
        let guarded = || application_scope::within(Some(id), || catch_unwind(AssertUnwindSafe(work)));
        let warnings = Repeats::current();
        let handle = builder.spawn_scoped(scope, move || {
            warnings.iter().for_each(Repeats::install);
            guarded().unwrap_or_else(panicked)
        });
        let handle = handle.map_err(|e| Error::new(ErrorKind::Fatal, format!("a thread cannot be started: {e}")))?;
        Ok(Self(Some(handle)))
    }

    fn join(&mut self) -> Result<T> {
        self.0
            .take()
            .and_then(|handle| handle.join().ok())
            .unwrap_or_else(|| Err(stopped_error()))
    }

    /// Returns the error of a thread that has closed its channel.
    fn failure(&mut self) -> Error {
        self.join().err().unwrap_or_else(stopped_error)
    }
}

fn stopped_error() -> Error {
    Error::new(ErrorKind::IllegalState, "a thread of the replay has stopped")
}

fn new_chunk() -> Vec<u8> {
    Vec::with_capacity(CHUNK_BYTES + CHUNK_BYTES / 8)
}

/// The rows of an input, which another thread reads, serializes and sorts.
pub(super) struct ReaderThread<'scope> {
    pub(super) topic: usize,
    chunks: Receiver<Vec<u8>>,
    /// The current chunk, which is empty at the end of the input.
    chunk: Vec<u8>,
    at: usize,
    progress: &'scope SourceProgress,
    thread: Thread<'scope, ()>,
}

impl<'scope> ReaderThread<'scope> {
    pub(super) fn spawn(
        scope: &'scope Scope<'scope, '_>,
        resources: &Resources,
        (source, settings): (&'scope mut Source, SourceSettings),
        progress: &'scope SourceProgress,
    ) -> Result<Self> {
        let (sender, chunks) = sync_channel(CHANNEL_CHUNKS);
        let (topic, name) = (settings.rank, format!("replay-read-{}", source.topic));
        let read = move || {
            let (mut chunk, send) = (new_chunk(), |chunk| sender.send(chunk).map_err(|_| stopped_error()));
            source.read(&settings, progress, |row| {
                if chunk.len() >= CHUNK_BYTES {
                    send(std::mem::replace(&mut chunk, new_chunk()))?;
                }
                chunk.extend_from_slice(row.bytes());
                Ok(())
            })?;
            if chunk.is_empty() { Ok(()) } else { send(chunk) }
        };
        Ok(Self {
            topic,
            chunks,
            chunk: Vec::new(),
            at: 0,
            progress,
            thread: Thread::spawn(scope, resources, name, read)?,
        })
    }

    #[inline]
    pub(super) fn head(&self) -> Option<RawRow<'_>> {
        RawRow::first(&self.chunk[self.at..])
    }

    /// Moves to the next row. The first call moves to the first row.
    #[inline]
    pub(super) fn advance(&mut self) -> Result<()> {
        self.at += self.head().map_or(0, |row| row.bytes().len());
        if self.at >= self.chunk.len() {
            (self.chunk, self.at) = (self.chunks.recv().unwrap_or_default(), 0);
            if self.chunk.is_empty() {
                return self.thread.join();
            }
        }
        Ok(())
    }
}

impl Drop for ReaderThread<'_> {
    fn drop(&mut self) {
        self.progress.is_cancelled.store(true, Relaxed);
    }
}

/// An output, whose rows another thread deserializes and writes.
pub(super) struct WriterThread<'scope> {
    /// Sending `None` ends the rows. If the channel closes earlier, the thread drops the output without a flush.
    chunks: SyncSender<Option<Vec<u8>>>,
    chunk: Vec<u8>,
    thread: Thread<'scope, Box<dyn Sink>>,
}

impl<'scope> WriterThread<'scope> {
    pub(super) fn spawn(
        scope: &'scope Scope<'scope, '_>,
        resources: &Resources,
        (topic, mut sink): (Arc<str>, Box<dyn Sink>),
        progress: &'scope Progress,
    ) -> Result<Self> {
        let (chunks, receiver) = sync_channel::<Option<Vec<u8>>>(CHANNEL_CHUNKS);
        let write = move || {
            while let Some(chunk) = receiver.recv().map_err(|_| stopped_error())? {
                let (written, left_out) = sink.write(&chunk)?;
                progress.written.fetch_add(written, Relaxed);
                progress.left_out.fetch_add(left_out, Relaxed);
            }
            sink.flush().map(|()| sink)
        };
        Ok(Self {
            chunks,
            chunk: new_chunk(),
            thread: Thread::spawn(scope, resources, format!("replay-write-{topic}"), write)?,
        })
    }

    #[inline]
    pub(super) fn write(&mut self, row: RawRow<'_>) -> Result<()> {
        self.chunk.extend_from_slice(row.bytes());
        if self.chunk.len() >= CHUNK_BYTES {
            self.send()
        } else {
            Ok(())
        }
    }

    fn send(&mut self) -> Result<()> {
        let chunk = std::mem::replace(&mut self.chunk, new_chunk());
        self.chunks.send(Some(chunk)).map_err(|_| self.thread.failure())
    }

    /// Sends the remaining rows, waits until the thread has flushed the output, and returns the output.
    pub(super) fn finish(mut self) -> Result<Box<dyn Sink>> {
        self.send()?;
        self.chunks.send(None).map_err(|_| self.thread.failure())?;
        self.thread.join()
    }
}

pub(super) struct WorkerThread<'scope> {
    jobs: SyncSender<(Arc<Round>, Vec<Job>)>,
    done: Receiver<Vec<JobResult>>,
    thread: Thread<'scope, ()>,
}

impl<'scope> WorkerThread<'scope> {
    pub(super) fn spawn(
        scope: &'scope Scope<'scope, '_>,
        resources: &'scope Resources,
        globals: Option<GlobalReader>,
        (index, threads): (usize, usize),
    ) -> Result<Self> {
        let ((jobs, requests), (replies, done)) = (sync_channel::<(Arc<Round>, _)>(1), sync_channel(1));
        let work = move || {
            let mut worker = Worker::new(resources, globals, threads);
            for (round, jobs) in requests {
                replies.send(worker.run(&round, jobs)).map_err(|_| stopped_error())?;
            }
            worker.close()
        };
        let thread = Thread::spawn(scope, resources, format!("replay-{index}"), work)?;
        Ok(Self { jobs, done, thread })
    }

    pub(super) fn start(&mut self, round: &Arc<Round>, jobs: Vec<Job>) -> Result<()> {
        self.jobs.send((round.clone(), jobs)).map_err(|_| self.thread.failure())
    }

    pub(super) fn wait(&mut self) -> Result<Vec<JobResult>> {
        self.done.recv().map_err(|_| self.thread.failure())
    }

    pub(super) fn close(self) -> Result<()> {
        let Self { jobs, mut thread, .. } = self;
        drop(jobs);
        thread.join()
    }
}

//! The state engine of an instance, which owns its directory, memory budget and process ID.
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use crate::database::Database;
use crate::database::disk::MemoryDisk;
use crate::instance::directory::{Directory, GLOBAL, new_process_id};
use crate::{Result, StateError, StoreSpec};

#[cfg(feature = "rocksdb")]
use crate::database::rocksdb::{Budget, RocksDatabase};

/// Opens the databases of tasks. Shared by all threads of an instance; clones share it.
#[derive(Clone)]
pub struct StateEngine {
    inner: Arc<Inner>,
}
millstream_record::opaque_debug!(StateEngine);

#[derive(Default)]
struct Inner {
    process_id: String,
    directory: Option<Directory>,
    /// A directory that only holds the process ID. Its lock keeps a second instance from using that ID.
    _identity_directory: Option<Directory>,
    disk: Option<MemoryDisk>,
    #[cfg(feature = "rocksdb")]
    budget: Option<Budget>,
    open: OpenTasks,
}

/// The names of the open tasks, each with whether its rows are on disk.
type OpenTasks = Arc<Mutex<HashMap<String, bool>>>;

pub(crate) struct TaskLock {
    open: OpenTasks,
    task: String,
}

impl Drop for TaskLock {
    fn drop(&mut self) {
        self.open
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .remove(&self.task);
    }
}

impl StateEngine {
    /// Opens RocksDB under `state_dir/application_id` and locks that directory. `memory_bytes` limits the block cache
    /// and write buffers of all tasks together.
    ///
    /// # Errors
    /// [`StateError::Locked`], [`StateError::ReadOnly`], [`StateError::NotPrivate`], [`StateError::InvalidName`] or
    /// [`StateError::Io`].
    #[cfg(feature = "rocksdb")]
    pub fn rocksdb(state_dir: &Path, application_id: &str, memory_bytes: usize) -> Result<Self> {
        let directory = Directory::open(state_dir, application_id)?;
        let inner = Inner {
            process_id: directory.process_id()?,
            directory: Some(directory),
            budget: Some(Budget::new(memory_bytes)),
            ..Inner::default()
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Creates a non-persistent engine, for the test driver and for builds without the `rocksdb` feature.
    pub fn in_memory() -> Self {
        let inner = Inner {
            process_id: new_process_id(),
            ..Inner::default()
        };
        Self { inner: Arc::new(inner) }
    }

    /// Like [`in_memory`](Self::in_memory), but locks `state_dir/application_id` and keeps the process ID there. Any
    /// task state in that directory is neither read nor changed.
    #[doc(hidden)]
    pub fn in_memory_with_identity(state_dir: &Path, application_id: &str) -> Result<Self> {
        let directory = Directory::open(state_dir, application_id)?;
        let inner = Inner {
            process_id: directory.process_id()?,
            _identity_directory: Some(directory),
            ..Inner::default()
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Creates an engine on a simulated disk, which outlives it.
    pub fn on_memory_disk(disk: &MemoryDisk) -> Self {
        let inner = Inner {
            process_id: disk.process_id().to_owned(),
            disk: Some(disk.clone()),
            ..Inner::default()
        };
        Self { inner: Arc::new(inner) }
    }

    /// Sets the expected number of open databases. Databases that are opened later divide the process's limits by it.
    #[doc(hidden)]
    #[cfg_attr(
        not(feature = "rocksdb"),
        expect(unused_variables, reason = "only RocksDB has such limits")
    )]
    pub fn expect_databases(&self, count: usize) {
        #[cfg(feature = "rocksdb")]
        if let Some(budget) = &self.inner.budget {
            budget.expect_databases(count);
        }
    }

    /// UUID of the instance, kept in the state directory. Kafka Streams: `kafka-streams-process-metadata`.
    pub fn process_id(&self) -> &str {
        &self.inner.process_id
    }

    /// Binds the state to a cluster. State from another cluster is deleted, because its checkpoints refer to other
    /// changelogs. Call this before opening any task.
    ///
    /// # Errors
    /// Fails if the directory cannot be read or written.
    pub fn belong_to(&self, cluster_id: &str) -> Result<()> {
        let directory = self.inner.directory.as_ref();
        directory.map_or(Ok(()), |directory| directory.belong_to(cluster_id))
    }

    /// Returns the tasks whose state is on disk but not in use.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    pub fn idle_tasks(&self) -> Result<Vec<String>> {
        let mut tasks = match &self.inner.disk {
            Some(disk) => disk.tasks(),
            None => self.tasks_on_disk()?,
        };
        let open = self.inner.open.lock().unwrap_or_else(PoisonError::into_inner);
        tasks.retain(|task| task != GLOBAL && open.get(task) != Some(&true));
        Ok(tasks)
    }

    /// Returns the tasks (`0_1`) that have a directory.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    pub fn tasks_on_disk(&self) -> Result<Vec<String>> {
        self.inner
            .directory
            .as_ref()
            .map_or_else(|| Ok(Vec::new()), Directory::tasks)
    }

    /// Returns when the task's files were last written. Call this before opening the task, which writes to them.
    pub(crate) fn last_written_ms(&self, task: &str) -> Option<i64> {
        let directory = self.inner.directory.as_ref();
        directory.and_then(|directory| directory.last_written_ms(task))
    }

    /// Opens the on-disk database of a task. Returns `None` if its stores are not kept on disk.
    pub(crate) fn open_on_disk(&self, name: &str, specs: &[StoreSpec]) -> Result<Option<Box<dyn Database>>> {
        if !self.uses_disk(specs) {
            return Ok(None);
        }
        #[cfg(feature = "rocksdb")]
        if let (Some(directory), Some(budget)) = (&self.inner.directory, &self.inner.budget) {
            let database = RocksDatabase::open(&directory.task(name)?, specs, budget)?;
            return Ok(Some(Box::new(database)));
        }
        match &self.inner.disk {
            Some(disk) => Ok(Some(Box::new(disk.open_stores(name, specs)?))),
            None => Ok(None),
        }
    }

    /// Returns whether any store is persistent. If not, the task needs no files.
    pub(crate) fn uses_disk(&self, specs: &[StoreSpec]) -> bool {
        self.inner.disk.is_some() || specs.iter().any(StoreSpec::is_on_disk)
    }

    pub(crate) fn lock(&self, task: &str, on_disk: bool) -> Result<TaskLock> {
        let mut open = self.inner.open.lock().unwrap_or_else(PoisonError::into_inner);
        if open.contains_key(task) {
            let path = self.task_dir(task).unwrap_or_else(|| PathBuf::from(task));
            return Err(StateError::Locked { path });
        }
        open.insert(task.to_owned(), on_disk);
        Ok(TaskLock {
            open: Arc::clone(&self.inner.open),
            task: task.to_owned(),
        })
    }

    /// Deletes a task's files. The task must not be open.
    ///
    /// # Errors
    /// [`StateError::Locked`] when it is open; [`StateError::Io`].
    pub fn wipe_task(&self, task: &str) -> Result<()> {
        let _lock = self.lock(task, true)?;
        self.wipe(task)
    }

    /// Deletes the files of an [idle task](Self::idle_tasks).
    ///
    /// # Errors
    /// [`StateError::Locked`] if the task is now in use; [`StateError::Io`].
    pub fn wipe_idle_task(&self, task: &str) -> Result<()> {
        let in_memory = |open: &HashMap<_, _>| open.get(task) == Some(&false);
        // A task that is open only in memory does not use its files, so they can be deleted without its lock.
        let _lock = match self.lock(task, true) {
            Err(_) if in_memory(&self.inner.open.lock().unwrap_or_else(PoisonError::into_inner)) => None,
            lock => Some(lock?),
        };
        self.wipe(task)
    }

    fn wipe(&self, task: &str) -> Result<()> {
        if let Some(disk) = &self.inner.disk {
            disk.wipe(task);
        }
        self.inner
            .directory
            .as_ref()
            .map_or(Ok(()), |directory| directory.wipe(task))
    }

    /// Directory of a task, if state is kept on disk.
    pub fn task_dir(&self, task: &str) -> Option<PathBuf> {
        self.inner
            .directory
            .as_ref()
            .map(|directory| directory.path().join(task))
    }

    /// Directory of the application, if state is kept on disk.
    pub fn path(&self) -> Option<&Path> {
        self.inner.directory.as_ref().map(Directory::path)
    }
}

/// Deletes an application's state under `state_dir`, if any, and keeps its process ID.
///
/// # Errors
/// [`StateError::Locked`] while an instance uses the directory; otherwise the I/O error.
pub fn clean_up(state_dir: &Path, application_id: &str) -> Result<()> {
    Directory::clean_up(state_dir, application_id)
}

//! Publishes which function of the topology a task is calling, so that another thread can say where it is blocked.
//!
//! Every call updates this, so it holds only numbers. The address of an operator's name identifies the operator.
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicI64, AtomicU32, AtomicUsize, Ordering::Relaxed},
};

use super::{SourceIndex, TaskGraph};

const NO_SOURCE: u32 = u32::MAX;

/// The current call of one task.
#[derive(Debug)]
pub struct CallPlace {
    /// Zero outside of a call.
    operator: AtomicUsize,
    source: AtomicU32,
    offset: AtomicI64,
    /// The ID of the task, its partition and the topic of each source.
    task: OnceLock<(String, i32, Vec<String>)>,
}

impl Default for CallPlace {
    fn default() -> Self {
        Self {
            operator: AtomicUsize::new(0),
            source: AtomicU32::new(NO_SOURCE),
            offset: AtomicI64::new(0),
            task: OnceLock::new(),
        }
    }
}

pub(crate) fn address_of(name: &Arc<str>) -> usize {
    name.as_ptr().addr()
}

impl CallPlace {
    /// Returns the operator whose call was the current one. Only the task's own thread writes, so this needs no swap.
    #[inline]
    pub(super) fn replace_operator(&self, address: usize) -> usize {
        let outer = self.operator.load(Relaxed);
        self.operator.store(address, Relaxed);
        outer
    }

    #[inline]
    pub(super) fn at_record<T>(&self, source: SourceIndex, offset: i64, work: impl FnOnce() -> T) -> T {
        self.source.store(source.0, Relaxed);
        self.offset.store(offset, Relaxed);
        let result = work();
        self.source.store(NO_SOURCE, Relaxed);
        result
    }

    /// Describes the current call, if there is one. `operator` describes the operator whose name has an address.
    pub(crate) fn describe(&self, operator: impl FnOnce(usize) -> Option<String>) -> Option<String> {
        let address = Some(self.operator.load(Relaxed)).filter(|address| *address != 0)?;
        let (task, partition, topics) = self.task.get()?;
        let operator = operator(address).map(|name| format!(", operator {name}"));
        let input = match topics.get(self.source.load(Relaxed) as usize) {
            Some(topic) => format!(
                "topic {topic}, partition {partition}, offset {}",
                self.offset.load(Relaxed)
            ),
            None => "for a timer or a result that was held".to_owned(),
        };
        Some(format!("task {task}{}, {input}", operator.unwrap_or_default()))
    }
}

impl TaskGraph {
    pub fn call_place(&self) -> &Arc<CallPlace> {
        let cx = &self.context;
        cx.timer.place.task.get_or_init(|| {
            let topics = self.entries.iter().map(|entry| entry.topic.to_string());
            (cx.task_id().to_owned(), cx.task_partition(), topics.collect())
        });
        &cx.timer.place
    }
}

//! A query handle that may be created before the application starts, and is opened on first use.
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use super::Local;
use crate::error::Result;

/// An option of [`Local`] that is remembered until the handle is opened.
#[derive(Clone, Copy)]
pub(super) enum Setting {
    Standbys,
    MaxStaleness(Duration),
    DefaultPartitioner,
    Partition(i32),
}

type Open<K, V> = Arc<dyn Fn() -> Result<Local<K, V>> + Send + Sync>;

pub(super) struct Deferred<K, V> {
    pub(super) store: Arc<str>,
    open: Open<K, V>,
    settings: Vec<Setting>,
    /// The opened handle. Clones share it, because a web server clones its state for each request.
    opened: Arc<OnceLock<Local<K, V>>>,
}

impl<K, V> Clone for Deferred<K, V> {
    fn clone(&self) -> Self {
        Self {
            store: self.store.clone(),
            open: self.open.clone(),
            settings: self.settings.clone(),
            opened: self.opened.clone(),
        }
    }
}

impl<K, V> Deferred<K, V> {
    pub(super) fn new(store: &str, open: Open<K, V>) -> Self {
        Self {
            store: store.into(),
            open,
            settings: Vec::new(),
            opened: Arc::default(),
        }
    }

    pub(super) fn set(&mut self, setting: Setting) {
        self.settings.push(setting);
        self.opened = Arc::default();
    }

    pub(super) fn get(&self) -> Result<&Local<K, V>> {
        if let Some(local) = self.opened.get() {
            return Ok(local);
        }
        let local = self
            .settings
            .iter()
            .fold((self.open)()?, |local, setting| match *setting {
                Setting::Standbys => local.with_standbys(),
                Setting::MaxStaleness(bound) => local.max_staleness(bound),
                Setting::DefaultPartitioner => local.assume_default_partitioner(),
                Setting::Partition(partition) => local.in_partition(partition),
            });
        Ok(self.opened.get_or_init(|| local))
    }
}

//! Type-erased serdes, for code that looks them up by topic.
use std::{any::Any, sync::Arc};

use super::SharedSerde;

/// A serde whose type is known only at run time. Not a stable interface.
#[doc(hidden)]
#[derive(Clone)]
pub struct AnyTypeSerde {
    serde: Arc<dyn Any + Send + Sync>,
    pub type_name: &'static str,
}

#[doc(hidden)]
impl AnyTypeSerde {
    pub fn new<T: 'static>(serde: SharedSerde<T>) -> Self {
        Self {
            serde: Arc::new(serde),
            type_name: std::any::type_name::<T>(),
        }
    }

    /// Returns the typed serde, or `None` if it is not a serde of `T`.
    pub fn of<T: 'static>(&self) -> Option<SharedSerde<T>> {
        self.serde.downcast_ref().cloned()
    }
}

/// The serdes of a source or a sink. Not a stable interface.
#[doc(hidden)]
#[derive(Clone)]
pub struct TopicSerdes {
    pub key: AnyTypeSerde,
    pub value: AnyTypeSerde,
}

#[doc(hidden)]
impl TopicSerdes {
    pub fn new<K: 'static, V: 'static>(key: &SharedSerde<K>, value: &SharedSerde<V>) -> Self {
        Self {
            key: AnyTypeSerde::new(key.clone()),
            value: AnyTypeSerde::new(value.clone()),
        }
    }
}

//! Which serde does a type have where none is given?
use std::{
    any::{Any, TypeId, type_name},
    collections::HashMap,
    sync::{Arc, OnceLock},
};

use crate::serde::{DefaultSerde, Serde, SerdeContext, SerdeError, SharedSerde, default_serde_of};

/// Serdes by type, and those that are still looked for.
#[derive(Default)]
pub(super) struct Serdes {
    /// Chosen for this topology.
    chosen: HashMap<TypeId, Box<dyn Any>>,
    /// Of types that were seen together with their `DefaultSerde`: a function that is generic in the type alone cannot ask
    /// whether it has one.
    own: HashMap<TypeId, Box<dyn Any>>,
    late: Vec<Missing>,
}

/// A serde that was not known where it was needed.
struct Missing {
    /// The operator that needs it.
    name: Arc<str>,
    type_name: &'static str,
    /// Looks once more; false: still unknown.
    find: Box<dyn Fn(&Serdes) -> bool>,
}

impl Serdes {
    pub(super) fn choose<T: 'static>(&mut self, serde: SharedSerde<T>) {
        self.chosen.insert(TypeId::of::<T>(), Box::new(serde));
    }

    pub(super) fn learn<T: DefaultSerde>(&mut self) {
        T::tell(&mut |of, serde| {
            self.own.entry(of).or_insert(serde);
        });
    }

    pub(super) fn get<T: 'static>(&self) -> Option<SharedSerde<T>> {
        let of = |serdes: &HashMap<TypeId, Box<dyn Any>>| {
            let found = serdes.get(&TypeId::of::<T>())?;
            found.downcast_ref::<SharedSerde<T>>().cloned()
        };
        of(&self.chosen)
            .or_else(|| of(&self.own))
            .or_else(default_serde_of::<T>)
    }

    /// The serde, or one that will be it: a later call may name the type, at the latest before the topology is built.
    pub(super) fn get_or_late<T: 'static>(&mut self, name: &Arc<str>) -> SharedSerde<T> {
        if let Some(known) = self.get::<T>() {
            return known;
        }
        let late = Arc::new(Late(OnceLock::new()));
        let found = late.clone();
        self.late.push(Missing {
            name: name.clone(),
            type_name: type_name::<T>(),
            find: Box::new(move |serdes: &Serdes| match serdes.get::<T>() {
                Some(serde) => {
                    found.0.get_or_init(|| serde);
                    true
                }
                None => false,
            }),
        });
        late
    }

    /// Operators with a serde that nobody has named, and what is wrong.
    pub(super) fn missing(&self) -> impl Iterator<Item = (&Arc<str>, String)> {
        let missing = self.late.iter().filter(|late| !(late.find)(self));
        missing.map(|late| {
            let of = late.type_name;
            let message =
                format!("no serde for `{of}`: give one, or name the type's own with `use_serde_of::<{of}>()`");
            (&late.name, message)
        })
    }
}

/// A serde that is known when the topology is built.
struct Late<T>(OnceLock<SharedSerde<T>>);
impl<T: 'static> Late<T> {
    fn found(&self) -> Result<&SharedSerde<T>, SerdeError> {
        let none = || SerdeError::new(format!("no serde for `{}`", type_name::<T>()));
        self.0.get().ok_or_else(none)
    }
}
impl<T: 'static> Serde<T> for Late<T> {
    fn has_unique_encoding(&self) -> bool {
        self.found().is_ok_and(|serde| serde.has_unique_encoding())
    }
    fn serialize_key(&self, key: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.found()?.serialize_key(key, out)
    }
    fn reads_keys_of(&self, topic: &str) {
        if let Ok(serde) = self.found() {
            serde.reads_keys_of(topic);
        }
    }
    fn serialize(&self, value: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.found()?.serialize(value, out)
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<T, SerdeError> {
        self.found()?.deserialize(bytes)
    }
    fn deserialize_into(&self, bytes: &[u8], value: &mut T) -> Result<(), SerdeError> {
        self.found()?.deserialize_into(bytes, value)
    }
    fn serialize_at(&self, value: &T, at: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.found()?.serialize_at(value, at, out)
    }
    fn deserialize_at(&self, bytes: &[u8], at: &SerdeContext<'_>, value: &mut Option<T>) -> Result<(), SerdeError> {
        self.found()?.deserialize_at(bytes, at, value)
    }
    fn is_null(&self, value: &T) -> bool {
        self.found().is_ok_and(|serde| serde.is_null(value))
    }
    fn null(&self) -> Option<T> {
        self.found().ok()?.null()
    }
    fn partition_bytes<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        self.found().ok()?.partition_bytes(bytes)
    }
}

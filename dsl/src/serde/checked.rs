//! Reads a key or value back before an exact topology stores it or sends it to an internal topic.
//!
//! An unreadable row would stop the application at every start. The error makes its record fail instead, like any other
//! that cannot be serialized. The test driver reads everything back. An application reads back the risky shapes of
//! `trace.rs`, and the first value with each other shape. Output is never checked, so its serde may be write-only.
use std::{
    any::type_name,
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use super::{
    Assurance, Serde, SerdeContext, SerdeError, SharedSerde,
    trace::{self, NormalizedKeys, RISKY},
};

/// The values that a thread reads back.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadBack {
    Nothing,
    Risky,
    All,
}

thread_local!(static READ_BACK: Cell<ReadBack> = const { Cell::new(ReadBack::Risky) });

/// Restores the previous [`ReadBack`] of the thread.
pub(crate) struct ReadBackGuard(ReadBack);

impl ReadBack {
    #[inline]
    pub(crate) fn enter(self) -> ReadBackGuard {
        ReadBackGuard(READ_BACK.replace(self))
    }
}

impl Drop for ReadBackGuard {
    #[inline]
    fn drop(&mut self) {
        READ_BACK.set(self.0);
    }
}

/// The part of a [`CheckedSerde`] that does not depend on its type.
#[derive(Default)]
pub(crate) struct Checks {
    is_exact: AtomicBool,
    /// The shapes that have been read back.
    readable_shapes: AtomicU64,
    has_warned: AtomicBool,
}

/// Deserializes what was written. If it gets a buffer, it serializes the result into it.
type Read<'a> = &'a mut dyn FnMut(Option<&mut Vec<u8>>) -> Result<(), SerdeError>;

impl Checks {
    pub(crate) fn new(is_exact: bool) -> Arc<Self> {
        let checks = Arc::<Self>::default();
        checks.set_exact(is_exact);
        checks
    }

    pub(crate) fn set_exact(&self, is_exact: bool) {
        self.is_exact.store(is_exact, Relaxed);
    }

    #[inline]
    pub(crate) fn is_exact(&self) -> bool {
        self.is_exact.load(Relaxed)
    }

    #[inline]
    fn is_due(&self) -> bool {
        self.is_exact()
            && match READ_BACK.get() {
                ReadBack::Nothing => false,
                ReadBack::Risky => trace::shapes() & !self.readable_shapes.load(Relaxed) != 0,
                ReadBack::All => true,
            }
    }

    fn read_back(&self, type_name: &str, length: usize, read: Read<'_>) -> Result<(), SerdeError> {
        let (shapes, (some_nulls, some_nones)) = (trace::shapes(), trace::some_nulls());
        let _not_nested = ReadBack::Nothing.enter();
        trace::reset();
        let mut buffer = (some_nulls > 0).then(Vec::new);
        let mut error = match catch_unwind(AssertUnwindSafe(|| read(buffer.as_mut()))) {
            // A nested `Option` exists to tell the two apart, and other bytes mean that the output would change.
            Ok(Ok(()))
                if trace::some_nulls().1 < some_nones
                    || (trace::some_nulls().0 < some_nulls
                        && buffer.as_ref().is_some_and(|again| again.len() != length)) =>
            {
                SerdeError::new("`Some(None)` or another `Some` with a null becomes `None`")
            }
            Ok(Ok(())) => {
                if trace::some_nulls().0 < some_nulls && !self.has_warned.swap(true, Relaxed) {
                    tracing::warn!(
                        "a `{type_name}` has a `Some` with a null, such as `Some(Value::Null)`, which is stored like `None`; \
                         change the type if a function tells them apart"
                    );
                }
                // All threads share this, so it is written only if it changes.
                if shapes & !RISKY & !self.readable_shapes.load(Relaxed) != 0 {
                    self.readable_shapes.fetch_or(shapes & !RISKY, Relaxed);
                }
                return Ok(());
            }
            Ok(Err(error)) if error.is_unavailable() => return Err(error),
            Ok(Err(error)) => error,
            Err(_) => SerdeError::new("it panics"),
        };
        error.message = format!(
            "the serde of `{type_name}` cannot read back what it writes: {}; correct the type or the serde, for \
             example with #[serde(default)] on a field that may be skipped",
            error.message
        );
        Err(error)
    }
}

/// The serde that operators use in place of the user's. It may be a placeholder until the topology is built.
pub(crate) struct CheckedSerde<T> {
    serde: OnceLock<SharedSerde<T>>,
    checks: Arc<Checks>,
    normalizes_keys: bool,
    /// Both are false for a placeholder. The stored digest of a request depends on that.
    is_json: bool,
    is_internal: bool,
}

/// Where bytes are written.
#[derive(Clone, Copy)]
enum Place<'a> {
    StoredValue,
    StoredKey,
    Topic(&'a SerdeContext<'a>),
}

impl Place<'_> {
    #[inline]
    fn serialize<T>(self, serde: &dyn Serde<T>, value: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        match self {
            Self::StoredValue => serde.serialize(value, out),
            Self::StoredKey => serde.serialize_key(value, out),
            Self::Topic(context) => serde.serialize_at(value, context, out),
        }
    }
}

#[cold]
fn missing_serde(type_name: &str) -> SerdeError {
    SerdeError::new(format!("no serde for `{type_name}`"))
}

impl<T: 'static> CheckedSerde<T> {
    pub(crate) fn placeholder(checks: Arc<Checks>) -> Self {
        Self {
            serde: OnceLock::new(),
            checks,
            normalizes_keys: false,
            is_json: false,
            is_internal: false,
        }
    }

    pub(crate) fn fill(&self, serde: SharedSerde<T>) {
        self.serde.get_or_init(|| serde);
    }

    fn shared(serde: SharedSerde<T>, checks: Arc<Checks>, normalizes_keys: bool) -> SharedSerde<T> {
        Arc::new(Self {
            checks,
            normalizes_keys,
            is_json: serde.is_json(),
            is_internal: serde.is_internal(),
            serde: serde.into(),
        })
    }

    /// Adds the checks to a serde that needs them.
    pub(crate) fn around(serde: SharedSerde<T>, checks: Arc<Checks>) -> SharedSerde<T> {
        match serde.assurance() {
            Assurance::None => Self::shared(serde, checks, false),
            _ => serde,
        }
    }

    /// Returns the serde with which a sink writes the keys that an exact topology has computed. It already has its checks.
    ///
    /// Only that sink may use it. Whatever follows identifies a key by its bytes, and so still finds older rows.
    pub(crate) fn for_computed_keys(serde: SharedSerde<T>) -> SharedSerde<T> {
        match serde.assurance() {
            Assurance::Plain => serde,
            _ => Self::shared(serde, Checks::new(false), true),
        }
    }

    #[inline]
    fn resolved(&self) -> Result<&dyn Serde<T>, SerdeError> {
        match self.serde.get() {
            Some(serde) => Ok(&**serde),
            None => Err(missing_serde(type_name::<T>())),
        }
    }

    #[inline]
    fn write(&self, place: Place<'_>, value: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        let (serde, start) = (self.resolved()?, out.len());
        trace::reset();
        place.serialize(serde, value, out)?;
        match self.checks.is_due() {
            true => self.read_back(serde, place, out.get(start..).unwrap_or_default()),
            false => Ok(()),
        }
    }

    #[cold]
    fn read_back(&self, serde: &dyn Serde<T>, place: Place<'_>, bytes: &[u8]) -> Result<(), SerdeError> {
        self.checks.read_back(type_name::<T>(), bytes.len(), &mut |buffer| {
            let (mut value, mut place) = (None, place);
            let (headers, copy);
            match place {
                Place::StoredValue | Place::StoredKey => value = Some(serde.deserialize(bytes)?),
                Place::Topic(context) => {
                    // The serde may change the headers, which belong to the record.
                    headers = context.headers.clone();
                    copy = SerdeContext {
                        headers: &headers,
                        ..*context
                    };
                    serde.deserialize_at(bytes, &copy, &mut value)?;
                    place = Place::Topic(&copy);
                }
            }
            match (&value, buffer) {
                (Some(value), Some(buffer)) => place.serialize(serde, value, buffer),
                _ => Ok(()),
            }
        })
    }
}

impl<T: 'static> Serde<T> for CheckedSerde<T> {
    fn encoding(&self) -> Option<String> {
        self.serde.get()?.encoding()
    }
    fn serialize(&self, value: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.write(Place::StoredValue, value, out)
    }
    fn serialize_key(&self, key: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.write(Place::StoredKey, key, out)
    }
    fn serialize_at(&self, value: &T, context: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        let _keys = self.normalizes_keys.then(|| NormalizedKeys::when(true));
        match context.is_read_again {
            true => self.write(Place::Topic(context), value, out),
            false => self.resolved()?.serialize_at(value, context, out),
        }
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<T, SerdeError> {
        self.resolved()?.deserialize(bytes)
    }
    fn deserialize_into(&self, bytes: &[u8], value: &mut T) -> Result<(), SerdeError> {
        self.resolved()?.deserialize_into(bytes, value)
    }
    fn deserialize_at(
        &self,
        bytes: &[u8],
        context: &SerdeContext<'_>,
        value: &mut Option<T>,
    ) -> Result<(), SerdeError> {
        self.resolved()?.deserialize_at(bytes, context, value)
    }
    fn parse_text(&self, text: &str) -> Result<T, SerdeError> {
        self.resolved()?.parse_text(text)
    }
    fn to_json(&self, value: &T) -> Option<String> {
        self.serde.get()?.to_json(value)
    }
    fn is_null(&self, value: &T) -> bool {
        self.serde.get().is_some_and(|serde| (**serde).is_null(value))
    }
    fn null(&self) -> Option<T> {
        self.serde.get()?.null()
    }
    fn partition_bytes<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        self.serde.get()?.partition_bytes(bytes)
    }
    fn has_unique_encoding(&self) -> bool {
        self.serde.get().is_some_and(Serde::has_unique_encoding)
    }
    fn reads_keys_of(&self, topic: &str) {
        if let Some(serde) = self.serde.get() {
            serde.reads_keys_of(topic);
        }
    }
    fn is_json(&self) -> bool {
        self.is_json
    }
    fn is_internal(&self) -> bool {
        self.is_internal
    }
    fn assurance(&self) -> Assurance {
        Assurance::Checked.max(self.serde.get().map_or(Assurance::None, Serde::assurance))
    }
}

//! Raw records and their headers, shared by Millstream's clients, stores and operators.
#![forbid(unsafe_code)]
#![warn(missing_debug_implementations)]
use std::{cell::RefCell, rc::Rc};

/// Implements `Debug` without bounds on the type's parameters, and prints only the listed fields. It is for types
/// that hold functions, which have no `Debug`, or payloads and secrets, which must not be logged.
#[doc(hidden)]
#[macro_export]
macro_rules! opaque_debug {
    ($name:ident $(<$($parameter:tt $(: $bound:ident)?),+>)? $({ $($field:ident),+ })?) => {
        impl $(<$($parameter $(: $bound)?),+>)? ::core::fmt::Debug for $name $(<$($parameter),+>)? {
            fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                f.debug_struct(stringify!($name))
                    $($(.field(stringify!($field), &self.$field))+)?
                    .finish_non_exhaustive()
            }
        }
    };
}

/// One record header; a value may be null.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The header's name, which need not be unique.
    pub key: Rc<str>,
    /// The header's value; `None` is null.
    pub value: Option<Rc<[u8]>>,
}

/// Record headers. As in Kafka Streams they are shared by reference, so downstream operators that hold the same record
/// see the effect of `add`. `clone` copies them. Empty headers never allocate.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Headers {
    inner: RefCell<Vec<Header>>,
}
impl Clone for Headers {
    // Fast path: most records have no headers, and each record is cloned several times.
    #[inline]
    fn clone(&self) -> Self {
        if self.is_empty() {
            return Self::new();
        }
        Self {
            inner: self.inner.clone(),
        }
    }
}
impl Headers {
    /// Creates empty headers.
    #[inline]
    pub fn new() -> Self {
        Self::default()
    }
    /// Returns whether there are no headers.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.inner.borrow().is_empty()
    }
    /// Returns the number of headers.
    #[inline]
    pub fn len(&self) -> usize {
        self.inner.borrow().len()
    }
    /// Appends a header.
    pub fn add(&self, key: &str, value: Option<&[u8]>) {
        self.inner.borrow_mut().push(Header {
            key: shared_key(key),
            value: value.map(Into::into),
        })
    }
    /// Removes all headers with this key.
    pub fn remove(&self, key: &str) {
        self.inner.borrow_mut().retain(|h| &*h.key != key)
    }
    /// Returns the last header with this key.
    pub fn last(&self, key: &str) -> Option<Header> {
        self.inner.borrow().iter().rev().find(|h| &*h.key == key).cloned()
    }
    /// Returns a copy of all headers, in order.
    pub fn to_vec(&self) -> Vec<Header> {
        self.inner.borrow().clone()
    }
    /// Calls `f` with each header, in order.
    pub fn for_each(&self, mut f: impl FnMut(&str, Option<&[u8]>)) {
        for h in self.inner.borrow().iter() {
            f(&h.key, h.value.as_deref())
        }
    }
    /// Removes all headers.
    #[inline]
    pub fn clear(&self) {
        self.inner.borrow_mut().clear()
    }
}

/// Returns the key as an `Rc`, usually without allocating. Most records have the same header keys as the previous one,
/// so each thread caches the last short key of each length.
fn shared_key(key: &str) -> Rc<str> {
    thread_local!(static RECENT: RefCell<[Option<Rc<str>>; 64]> = const { RefCell::new([const { None }; 64]) });
    let shared = RECENT.try_with(|recent| match recent.borrow_mut().get_mut(key.len())? {
        Some(known) if **known == *key => Some(known.clone()),
        slot => Some(slot.insert(key.into()).clone()),
    });
    shared.ok().flatten().unwrap_or_else(|| key.into())
}

/// A raw source record, borrowed from the consumer.
#[derive(Clone, Copy)]
pub struct RawRecord<'a> {
    /// The topic, for pattern subscriptions. Otherwise the source's topic applies.
    pub topic: Option<&'a str>,
    /// The key; `None` is null.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    /// The timestamp, in milliseconds since the epoch.
    pub timestamp: i64,
    /// The record's offset in its partition.
    pub offset: i64,
    /// The headers, not yet decoded.
    pub headers: RawHeaders<'a>,
}
opaque_debug!(RawRecord<'a> { topic, offset, timestamp });

/// Borrowed headers, decoded on demand.
#[derive(Clone, Copy)]
pub enum RawHeaders<'a> {
    /// The record has no headers.
    None,
    /// Headers that are not yet decoded.
    Lazy(&'a dyn HeaderSource),
}
opaque_debug!(RawHeaders<'a>);

/// A source of encoded headers.
pub trait HeaderSource {
    /// Returns the number of headers.
    fn len(&self) -> usize;
    /// Returns whether there are no headers.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// Calls `f` with each header, in order.
    fn visit(&self, f: &mut dyn FnMut(&str, Option<&[u8]>));
}

impl HeaderSource for Headers {
    fn len(&self) -> usize {
        self.len()
    }

    fn visit(&self, f: &mut dyn FnMut(&str, Option<&[u8]>)) {
        self.for_each(f);
    }
}

impl RawHeaders<'_> {
    /// Puts the headers into `headers`, which is emptied first.
    #[inline]
    pub fn read_into(&self, headers: &Headers) {
        if !headers.is_empty() {
            headers.clear();
        }
        self.for_each(|name, value| headers.add(name, value));
    }

    /// Calls `f` with each header, in order, without copying any.
    #[inline]
    pub fn for_each(&self, mut f: impl FnMut(&str, Option<&[u8]>)) {
        if let Self::Lazy(source) = self {
            source.visit(&mut f);
        }
    }
}

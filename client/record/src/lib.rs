//! Raw records and their headers, shared by Millstream's clients, stores and operators.
#![forbid(unsafe_code)]
use std::{cell::RefCell, rc::Rc};

/// One record header; a value may be null.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// Name; need not be unique.
    pub key: Rc<str>,
    /// Bytes, or null.
    pub value: Option<Rc<[u8]>>,
}

/// Headers of a record. Shared by reference along a record's way, as in Kafka Streams: `add` is seen by
/// everybody downstream who holds the same record; `clone` copies. Empty headers never allocate.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Headers {
    inner: RefCell<Vec<Header>>,
}
impl Clone for Headers {
    // Most records have none, and each is copied a few times.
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
    /// No headers.
    #[inline]
    pub fn new() -> Self {
        Self::default()
    }
    /// Whether there are none.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.inner.borrow().is_empty()
    }
    /// How many there are.
    #[inline]
    pub fn len(&self) -> usize {
        self.inner.borrow().len()
    }
    /// Appends one.
    pub fn add(&self, key: &str, value: Option<&[u8]>) {
        self.inner.borrow_mut().push(Header {
            key: key.into(),
            value: value.map(Into::into),
        })
    }
    /// Removes all of that name.
    pub fn remove(&self, key: &str) {
        self.inner.borrow_mut().retain(|h| &*h.key != key)
    }
    /// The last of that name.
    pub fn last(&self, key: &str) -> Option<Header> {
        self.inner.borrow().iter().rev().find(|h| &*h.key == key).cloned()
    }
    /// A copy of all, in order.
    pub fn to_vec(&self) -> Vec<Header> {
        self.inner.borrow().clone()
    }
    /// Lends each to `f`, in order.
    pub fn for_each(&self, mut f: impl FnMut(&str, Option<&[u8]>)) {
        for h in self.inner.borrow().iter() {
            f(&h.key, h.value.as_deref())
        }
    }
    /// Removes all.
    #[inline]
    pub fn clear(&self) {
        self.inner.borrow_mut().clear()
    }
}

/// A raw record of a source topic, lent by the cluster.
#[derive(Clone, Copy)]
pub struct RawRecord<'a> {
    /// Its topic, where the source reads topics by a pattern; else it is that of the source.
    pub topic: Option<&'a str>,
    /// Key bytes.
    pub key: Option<&'a [u8]>,
    /// Value bytes; None is a tombstone.
    pub value: Option<&'a [u8]>,
    /// Milliseconds since the epoch.
    pub timestamp: i64,
    /// Offset in its partition.
    pub offset: i64,
    /// Headers, not yet decoded.
    pub headers: RawHeaders<'a>,
}

/// Headers as the cluster lends them: decoded only when somebody looks.
#[derive(Clone, Copy)]
pub enum RawHeaders<'a> {
    /// The record has none.
    None,
    /// They can be read from here.
    Lazy(&'a dyn HeaderSource),
}

/// Something headers can be read from.
pub trait HeaderSource {
    /// How many there are.
    fn len(&self) -> usize;
    /// Whether there are none.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// Appends all of them.
    fn read_into(&self, headers: &Headers);
}

impl RawHeaders<'_> {
    /// Puts the headers into `headers`, which is emptied first.
    #[inline]
    pub fn read_into(&self, headers: &Headers) {
        if !headers.is_empty() {
            headers.clear();
        }
        if let Self::Lazy(source) = self
            && !source.is_empty()
        {
            source.read_into(headers);
        }
    }
}

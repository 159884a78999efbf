//! The list of column names that the rows of `FeatureColumns` share.
//!
//! Shared lists last as long as the process, because a reference count would cost as much as copying the names.
use std::{borrow::Cow, cell::RefCell, sync::OnceLock};

/// A topic may have any names, so only the first lists are shared, and only up to this size. Rows own the others.
const MAX_SHARED_BYTES: usize = 16 << 10;
static SHARED: [OnceLock<Names>; 32] = [const { OnceLock::new() }; 32];

thread_local! {
    static BUFFER: RefCell<Names> = RefCell::default();
}

#[derive(Clone, Default, PartialEq)]
pub(super) struct Names {
    text: String,
    lengths: Vec<usize>,
}

/// Empty parts are not compared. Their pointers dangle, which can make `memcmp` take a hundred times as long.
fn is_concatenation<T: PartialEq>(whole: &[T], first: &[T], second: &[T]) -> bool {
    whole.len() == first.len() + second.len()
        && (first.is_empty() || whole.starts_with(first))
        && (second.is_empty() || whole.ends_with(second))
}

impl Names {
    #[inline]
    pub(super) fn push(&mut self, name: &str) {
        self.text.push_str(name);
        self.lengths.push(name.len());
    }

    #[inline]
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &str> {
        let mut rest = self.text.as_str();
        self.lengths.iter().map(move |length| {
            let name;
            (name, rest) = rest.split_at(*length);
            name
        })
    }

    fn bytes(&self) -> usize {
        self.text.len() + size_of_val(&self.lengths[..])
    }

    /// Returns a list with these names, followed by those of `other`.
    pub(super) fn and(&self, other: &Self) -> Cow<'static, Self> {
        let new = || Self {
            text: [&*self.text, &*other.text].concat(),
            lengths: [&*self.lengths, &*other.lengths].concat(),
        };
        let is_equal = |known: &&Self| {
            is_concatenation(known.text.as_bytes(), self.text.as_bytes(), other.text.as_bytes())
                && is_concatenation(&known.lengths, &self.lengths, &other.lengths)
        };
        let shared = match self.bytes() + other.bytes() {
            ..=MAX_SHARED_BYTES => SHARED.iter().map(|list| list.get_or_init(new)).find(is_equal),
            _ => None,
        };
        shared.map_or_else(|| Cow::Owned(new()), Cow::Borrowed)
    }

    /// Returns an empty list with a reused buffer, for [`share`](Self::share).
    pub(super) fn buffer() -> Self {
        BUFFER.try_with(RefCell::take).unwrap_or_default()
    }

    pub(super) fn share(mut self) -> Cow<'static, Self> {
        if self.bytes() > MAX_SHARED_BYTES {
            return Cow::Owned(self);
        }
        let shared = self.and(&Self::default());
        self.text.clear();
        self.lengths.clear();
        // The buffer is gone while the thread exits.
        let _ = BUFFER.try_with(|buffer| buffer.replace(self));
        shared
    }
}

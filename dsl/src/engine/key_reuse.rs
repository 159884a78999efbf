//! Decides whether an operator may use the key bytes of a record instead of serializing its key.
use super::TaskContext;
use crate::serde::SharedSerde;

/// When an operator may reuse a record's key bytes, because they equal the bytes that it would store or send.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyReuse {
    Never,
    /// The serde accepts several encodings of the same key. The bytes are reused only if the task's stores keep keys
    /// exactly as the input records encode them (`TaskContext::keeps_input_keys`).
    WithInputKeys,
    Always,
}

impl KeyReuse {
    /// Returns the rule for the serde `key`. `is_same_serde` says whether the record's bytes come from that serde.
    pub(crate) fn of<K>(key: &SharedSerde<K>, is_same_serde: bool) -> Self {
        match (is_same_serde, key.has_unique_encoding()) {
            (false, _) => Self::Never,
            (true, false) => Self::WithInputKeys,
            (true, true) => Self::Always,
        }
    }

    #[inline]
    pub(crate) fn applies(self, cx: &TaskContext) -> bool {
        self == Self::Always || (self == Self::WithInputKeys && cx.keeps_input_keys)
    }
}

impl TaskContext {
    /// Returns whether the bytes that the serde `key` has read or written may be forwarded as a record's `key_bytes`.
    pub(crate) fn passes_key_bytes<K>(&self, key: &SharedSerde<K>) -> bool {
        KeyReuse::of(key, true).applies(self)
    }
}

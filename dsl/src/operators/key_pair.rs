//! Compares the keys derived from a row's old and new value, and keeps their bytes so that a sink need not serialize
//! them again.
use crate::serde::{Serde, SerdeError, write_key};

/// The serialized old and new key of a row.
#[derive(Default)]
pub(super) struct KeyPair {
    old: Vec<u8>,
    new: Vec<u8>,
    written: bool,
}

impl KeyPair {
    pub(super) fn clear(&mut self) {
        self.written = false;
    }

    /// Returns whether the keys serialize to the same bytes, which determine their partition.
    pub(super) fn are_equal<K>(&mut self, serde: &dyn Serde<K>, old: &K, new: &K) -> Result<bool, SerdeError> {
        self.clear();
        write_key(serde, new, &mut self.new)?;
        write_key(serde, old, &mut self.old)?;
        self.written = true;
        Ok(self.old == self.new)
    }

    /// Bytes of the old and of the new key, if they were compared.
    pub(super) fn bytes(&self) -> [Option<&[u8]>; 2] {
        [&self.old, &self.new].map(|bytes| self.written.then_some(bytes.as_slice()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serde::I64Serde;

    #[test]
    fn bytes_match_the_compared_keys() {
        let mut keys = KeyPair::default();
        assert_eq!(keys.bytes(), [None, None]);
        assert_eq!(keys.are_equal(&I64Serde, &1, &1).ok(), Some(true));
        assert_eq!(keys.are_equal(&I64Serde, &1, &2).ok(), Some(false));
        let (old, new) = (1i64.to_be_bytes(), 2i64.to_be_bytes());
        assert_eq!(keys.bytes(), [Some(&old[..]), Some(&new[..])]);
        keys.clear();
        assert_eq!(keys.bytes(), [None, None]);
    }
}

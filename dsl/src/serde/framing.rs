//! Variable-length integers and length-prefixed fields, and serdes for sequences and pairs that are made of them.
use super::{Serde, SerdeError, SharedSerde, json_of, read, write};

#[inline]
pub(crate) fn put_varint(mut n: u64, out: &mut Vec<u8>) {
    while n >= 0x80 {
        out.push(n as u8 | 0x80);
        n >>= 7;
    }
    out.push(n as u8);
}

/// Appends a *field*: a varint of `length + 1`, followed by the bytes. A null field is just the varint 0.
#[inline]
pub(crate) fn put_field(field: Option<&[u8]>, out: &mut Vec<u8>) {
    put_varint(field.map_or(0, |bytes| bytes.len() as u64 + 1), out);
    out.extend_from_slice(field.unwrap_or_default());
}

/// Bytes that do not have the expected format.
#[derive(Debug)]
pub(crate) struct Malformed;

impl From<Malformed> for SerdeError {
    fn from(_: Malformed) -> Self {
        Self::new("the bytes are truncated or have another format")
    }
}

/// The bytes that remain to be read.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (array, rest) = self.0.split_first_chunk().ok_or(Malformed)?;
        self.0 = rest;
        Ok(*array)
    }

    #[inline]
    pub(crate) fn long(&mut self) -> Result<i64, Malformed> {
        self.array().map(i64::from_be_bytes)
    }

    #[inline]
    pub(crate) fn varint(&mut self) -> Result<u64, Malformed> {
        if let [byte @ ..0x80, rest @ ..] = self.0 {
            self.0 = rest;
            return Ok(u64::from(*byte));
        }
        self.long_varint()
    }

    fn long_varint(&mut self) -> Result<u64, Malformed> {
        // Fast path for varints of up to eight bytes, such as timestamps, which have six. Read eight bytes as one word.
        // The first byte whose top bit is clear ends the varint. Mask out the later bytes, then pack the 7-bit groups
        // together in three steps: into 14, 28 and 56 bits.
        if let Some(word) = self.0.first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
            && let ends @ 1.. = !word & 0x8080_8080_8080_8080
        {
            self.0 = &self.0[ends.trailing_zeros() as usize / 8 + 1..];
            let mut n = word & (ends ^ (ends - 1));
            n = (n & 0x007f_007f_007f_007f) | (n & 0x7f00_7f00_7f00_7f00) >> 1;
            n = (n & 0x0000_3fff_0000_3fff) | (n & 0x3fff_0000_3fff_0000) >> 2;
            return Ok((n & 0x0fff_ffff) | (n & 0x0fff_ffff_0000_0000) >> 4);
        }
        let (mut n, mut shift) = (0, 0);
        while let ([byte, rest @ ..], ..64) = (self.0, shift) {
            self.0 = rest;
            n |= u64::from(byte & 0x7f) << shift;
            if *byte < 0x80 {
                return Ok(n);
            }
            shift += 7;
        }
        Err(Malformed)
    }

    #[inline]
    pub(crate) fn field(&mut self) -> Result<Option<&'a [u8]>, Malformed> {
        let Some(length) = self.varint()?.checked_sub(1) else {
            return Ok(None);
        };
        let length = usize::try_from(length).map_err(|_| Malformed)?;
        let (field, rest) = self.0.split_at_checked(length).ok_or(Malformed)?;
        self.0 = rest;
        Ok(Some(field))
    }

    /// Reads a field that is not null.
    #[inline]
    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        self.field()?.ok_or(Malformed)
    }
}

pub(crate) fn put_value<T>(serde: &dyn Serde<T>, value: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
    let mut bytes = Vec::new();
    let is_present = write(serde, value, &mut bytes)?;
    put_field(is_present.then_some(&bytes), out);
    Ok(())
}

pub(crate) fn value_json<T>(serde: &dyn Serde<T>, value: &T) -> Option<String> {
    let (_only_shown, mut bytes) = (super::ReadBack::Nothing.enter(), Vec::new());
    Some(match write(serde, value, &mut bytes).ok()? {
        true => json_of(serde, &bytes),
        false => "null".to_owned(),
    })
}

/// A serde for sequences, with one length-prefixed field per element.
pub(crate) struct SequenceSerde<T>(pub(crate) SharedSerde<T>);

impl<T> Serde<Vec<T>> for SequenceSerde<T> {
    fn encoding(&self) -> Option<String> {
        Some(format!("a list of {}", self.0.encoding()?))
    }
    fn serialize(&self, values: &Vec<T>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        values.iter().try_for_each(|value| put_value(&*self.0, value, out))
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<Vec<T>, SerdeError> {
        let (mut reader, mut values) = (Reader(bytes), Vec::new());
        while !reader.is_empty() {
            values.push(read(&*self.0, reader.field()?)?);
        }
        Ok(values)
    }
    fn to_json(&self, values: &Vec<T>) -> Option<String> {
        let values: Option<Vec<_>> = values.iter().map(|value| value_json(&*self.0, value)).collect();
        Some(format!("[{}]", values?.join(",")))
    }
}

/// A serde for sequences of pairs, with two length-prefixed fields per element.
pub(crate) struct PairsSerde<A, B>(pub(crate) SharedSerde<A>, pub(crate) SharedSerde<B>);

impl<A, B> Serde<Vec<(A, B)>> for PairsSerde<A, B> {
    fn encoding(&self) -> Option<String> {
        Some(format!("a map from {} to {}", self.0.encoding()?, self.1.encoding()?))
    }
    fn is_internal(&self) -> bool {
        true
    }
    fn serialize(&self, pairs: &Vec<(A, B)>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        let mut bytes = Vec::new();
        for (a, b) in pairs {
            let is_present = super::write_key(&*self.0, a, &mut bytes)?;
            put_field(is_present.then_some(&bytes), out);
            let is_present = write(&*self.1, b, &mut bytes)?;
            put_field(is_present.then_some(&bytes), out);
        }
        Ok(())
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<Vec<(A, B)>, SerdeError> {
        let (mut reader, mut pairs) = (Reader(bytes), Vec::new());
        while !reader.is_empty() {
            pairs.push((read(&*self.0, reader.field()?)?, read(&*self.1, reader.field()?)?));
        }
        Ok(pairs)
    }
    fn to_json(&self, pairs: &Vec<(A, B)>) -> Option<String> {
        let mut key = Vec::new();
        let pair = |(a, b): &(A, B)| {
            super::write_key(&*self.0, a, &mut key).ok()?;
            Some(format!("[{},{}]", json_of(&*self.0, &key), value_json(&*self.1, b)?))
        };
        let pairs: Option<Vec<_>> = pairs.iter().map(pair).collect();
        Some(format!("[{}]", pairs?.join(",")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_of_every_length_are_unsigned_leb128() {
        let patterns = [1, u64::MAX, 0x9e37_79b9_7f4a_7c15, 1 << 63];
        for n in (0..64).flat_map(|shift| patterns.map(|pattern| pattern >> shift)) {
            let mut expected = Vec::from_iter((0..10).map(|group| (n >> (7 * group)) as u8 | 0x80));
            while expected.len() > 1 && expected.pop_if(|last| *last == 0x80).is_some() {}
            *expected.last_mut().unwrap() &= 0x7f;
            let mut written = vec![9];
            put_varint(n, &mut written);
            assert_eq!(written[1..], expected, "{n}");
            for rest in [&[][..], &[0xff; 9], &[0; 9]] {
                let bytes = [&expected, rest].concat();
                let mut reader = Reader(&bytes);
                assert_eq!((reader.varint().unwrap(), reader.0), (n, rest));
            }
            assert!(Reader(&expected[..expected.len() - 1]).varint().is_err());
        }
    }
}

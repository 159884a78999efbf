//! Kafka's flexible encoding, for the hand-written parts of Produce and Fetch: compact strings and arrays, and tagged fields.
use bytes::{Buf, BufMut, Bytes, BytesMut};

/// A decoding error.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Malformed;
pub(crate) type Decoded<T> = Result<T, Malformed>;

pub(crate) fn put_varint(out: &mut BytesMut, mut value: u32) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

pub(crate) fn put_string(out: &mut BytesMut, text: &str) {
    put_varint(out, text.len() as u32 + 1);
    out.put_slice(text.as_bytes());
}

pub(crate) fn put_nullable_string(out: &mut BytesMut, text: Option<&str>) {
    match text {
        Some(text) => put_string(out, text),
        None => put_varint(out, 0),
    }
}

/// Writes an empty tagged field section. No hand-encoded request needs a tagged field.
pub(crate) fn put_tags(out: &mut BytesMut) {
    out.put_u8(0);
}

pub(crate) fn get_varint(from: &mut Bytes) -> Decoded<u32> {
    let mut value = 0u32;
    for shift in [0, 7, 14, 21, 28] {
        let byte = get_u8(from)?;
        value |= u32::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(Malformed)
}

pub(crate) fn get_u8(from: &mut Bytes) -> Decoded<u8> {
    from.try_get_u8().map_err(|_| Malformed)
}
pub(crate) fn get_i16(from: &mut Bytes) -> Decoded<i16> {
    from.try_get_i16().map_err(|_| Malformed)
}
pub(crate) fn get_i32(from: &mut Bytes) -> Decoded<i32> {
    from.try_get_i32().map_err(|_| Malformed)
}

pub(crate) fn get_i64(from: &mut Bytes) -> Decoded<i64> {
    from.try_get_i64().map_err(|_| Malformed)
}

/// Takes `length` bytes without copying them.
pub(crate) fn get_slice(from: &mut Bytes, length: usize) -> Decoded<Bytes> {
    if from.len() < length {
        return Err(Malformed);
    }
    Ok(from.split_to(length))
}

pub(crate) fn get_nullable_string(from: &mut Bytes) -> Decoded<Option<String>> {
    let Some(length) = get_varint(from)?.checked_sub(1) else {
        return Ok(None);
    };
    let bytes = get_slice(from, length as usize)?;
    String::from_utf8(bytes.to_vec()).map(Some).map_err(|_| Malformed)
}

pub(crate) fn get_string(from: &mut Bytes) -> Decoded<String> {
    get_nullable_string(from)?.ok_or(Malformed)
}

pub(crate) fn get_nullable_array<T>(
    from: &mut Bytes,
    mut get: impl FnMut(&mut Bytes) -> Decoded<T>,
) -> Decoded<Option<Vec<T>>> {
    let Some(length) = get_varint(from)?.checked_sub(1) else {
        return Ok(None);
    };
    // Every element takes at least one byte, so reject a longer count before allocating.
    if length as usize > from.len() {
        return Err(Malformed);
    }
    (0..length).map(|_| get(from)).collect::<Decoded<_>>().map(Some)
}

/// Skips tagged fields, which newer brokers may send.
pub(crate) fn skip_tags(from: &mut Bytes) -> Decoded<()> {
    for _ in 0..get_varint(from)? {
        get_varint(from)?;
        let size = get_varint(from)? as usize;
        get_slice(from, size)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::{Bytes, BytesMut};

    use super::*;

    #[test]
    fn varints_round_trip_at_boundaries() {
        for value in [0, 1, 127, 128, 16_383, 16_384, u32::MAX] {
            let mut out = BytesMut::new();
            put_varint(&mut out, value);
            assert_eq!(get_varint(&mut out.freeze()), Ok(value));
        }
    }

    #[test]
    fn impossible_lengths_are_malformed() {
        assert_eq!(get_string(&mut Bytes::from_static(&[0x05, b'a'])), Err(Malformed));
        assert_eq!(
            get_nullable_array(&mut Bytes::from_static(&[0xff, 0xff, 0xff, 0xff, 0x0f]), get_u8),
            Err(Malformed)
        );
        assert_eq!(get_varint(&mut Bytes::from_static(&[0xff; 6])), Err(Malformed));
        assert_eq!(skip_tags(&mut Bytes::from_static(&[1, 0, 9])), Err(Malformed));
    }

    #[test]
    fn unknown_tags_are_skipped() {
        let mut bytes = Bytes::from_static(&[2, 0, 1, 7, 5, 2, 8, 9, 42]);
        assert_eq!(skip_tags(&mut bytes), Ok(()));
        assert_eq!(get_u8(&mut bytes), Ok(42));
    }
}

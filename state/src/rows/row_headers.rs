//! The encoding of record headers in a row.
//!
//! A row is `total length of the headers(4) ++ headers ++ value`. Each header is
//! `length(4) ++ name ++ length(4) ++ value`, where the length -1 means null. `++` is concatenation, and the numbers
//! are sizes in bytes. The changelog carries the headers as record headers instead, as in Kafka Streams.
use crate::Headers;

const NULL: u32 = u32::MAX;

/// Appends the length of `part` (4 bytes), followed by its bytes. `None` is written as the length -1.
pub(crate) fn put_part(out: &mut Vec<u8>, part: Option<&[u8]>) {
    // The length fits into a `u32`, because the broker would have rejected a record of 4 GiB.
    let length = part.map_or(NULL, |part| u32::try_from(part.len()).unwrap_or(NULL));
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(part.unwrap_or_default());
}

/// Prepends encoded headers to a value, forming a row for a store with headers.
pub fn keep_headers(headers: &Headers, value: &mut Vec<u8>) {
    let mut encoded_headers = Vec::new();
    headers.for_each(|name, value| {
        put_part(&mut encoded_headers, Some(name.as_bytes()));
        put_part(&mut encoded_headers, value);
    });
    let mut front = Vec::with_capacity(4 + encoded_headers.len());
    put_part(&mut front, Some(&encoded_headers));
    value.splice(..0, front);
}

/// Reads what `put_part` has written. Returns `None` if the input is too short, and `Some(None)` for null.
pub(crate) fn take_part<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let (length, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    let length = u32::from_be_bytes(*length);
    if length == NULL {
        return Some(None);
    }
    let (part, rest) = bytes.split_at_checked(usize::try_from(length).ok()?)?;
    *bytes = rest;
    Some(Some(part))
}

/// Splits a row into headers and value. Returns `None` if it is malformed.
pub(crate) fn split_headers(row: &[u8]) -> Option<(Headers, &[u8])> {
    let mut value = row;
    let mut encoded_headers = take_part(&mut value)??;
    let headers = Headers::new();
    while !encoded_headers.is_empty() {
        let name = take_part(&mut encoded_headers)??;
        headers.add(std::str::from_utf8(name).ok()?, take_part(&mut encoded_headers)?);
    }
    Some((headers, value))
}

/// Removes and returns the headers of a row, leaving its value.
pub(crate) fn take_headers(row: &mut Vec<u8>) -> Option<Headers> {
    let (headers, value) = split_headers(row)?;
    let front = row.len() - value.len();
    row.drain(..front);
    Some(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_round_trip() {
        let headers = Headers::new();
        headers.add("trace", Some(b"42"));
        headers.add("", None);
        headers.add("trace", Some(b""));
        let mut row = b"value".to_vec();
        keep_headers(&headers, &mut row);
        assert_eq!(split_headers(&row), Some((headers.clone(), &b"value"[..])));
        assert_eq!(take_headers(&mut row), Some(headers));
        assert_eq!(row, b"value");
    }

    #[test]
    fn empty_headers_take_four_bytes() {
        let mut row = b"v".to_vec();
        keep_headers(&Headers::new(), &mut row);
        assert_eq!(row, [0, 0, 0, 0, b'v']);
        assert_eq!(split_headers(&row), Some((Headers::new(), &b"v"[..])));
    }

    #[test]
    fn malformed_row_is_rejected() {
        for bytes in [
            &b""[..],
            b"abc",
            b"\0\0\0\x05abc",
            b"\0\0\0\x04\0\0\0\x01",
            b"\xff\xff\xff\xffabc",
        ] {
            assert_eq!(split_headers(bytes), None, "{bytes:?}");
        }
    }
}

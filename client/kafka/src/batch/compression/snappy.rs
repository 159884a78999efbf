//! The Snappy codec: framed like Java's `SnappyOutputStream`, or unframed as librdkafka writes it.
use snap::raw::{self, decompress_len, max_compress_len};

use super::DecompressError;

/// Starts a framed stream. It is followed by the version and the oldest compatible version, four bytes each, and then
/// by length-prefixed chunks.
const MAGIC: &[u8; 8] = b"\x82SNAPPY\0";
const VERSIONS: [u8; 8] = [0, 0, 0, 1, 0, 0, 0, 1];
const CHUNK_BYTES: usize = 64 << 10;
/// An upper bound on the compression ratio: at best, a three-byte Snappy back-reference expands to 64 bytes.
const MAX_RATIO: usize = 64;

pub(crate) struct Encoder(raw::Encoder);

impl Encoder {
    pub(super) fn new() -> Self {
        Self(raw::Encoder::new())
    }

    pub(super) fn compress(&mut self, input: &[u8], out: &mut Vec<u8>) -> bool {
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&VERSIONS);
        for chunk in input.chunks(CHUNK_BYTES) {
            let length_at = out.len();
            let begin = length_at + 4;
            out.resize(begin + max_compress_len(chunk.len()), 0);
            let Ok(length) = self.0.compress(chunk, &mut out[begin..]) else {
                return false;
            };
            // The cast is lossless, because the length is at most `max_compress_len` of one chunk.
            out[length_at..begin].copy_from_slice(&(length as u32).to_be_bytes());
            out.truncate(begin + length);
        }
        true
    }
}

pub(super) fn decompress(input: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), DecompressError> {
    let Some(framed) = input.strip_prefix(MAGIC) else {
        return chunk(input, limit, out);
    };
    let mut rest = framed.get(VERSIONS.len()..).ok_or(DecompressError::Corrupt)?;
    while !rest.is_empty() {
        let (length, tail) = rest.split_first_chunk().ok_or(DecompressError::Corrupt)?;
        let length = u32::from_be_bytes(*length) as usize;
        let (compressed, tail) = tail.split_at_checked(length).ok_or(DecompressError::Corrupt)?;
        chunk(compressed, limit, out)?;
        rest = tail;
    }
    Ok(())
}

fn chunk(input: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), DecompressError> {
    let length = decompress_len(input).map_err(|_| DecompressError::Corrupt)?;
    if length > input.len().saturating_mul(MAX_RATIO) {
        return Err(DecompressError::Corrupt);
    }
    let begin = out.len();
    if length > limit - begin {
        return Err(DecompressError::TooLarge);
    }
    out.resize(begin + length, 0);
    let written = raw::Decoder::new().decompress(input, &mut out[begin..]);
    match written {
        Ok(written) if written == length => Ok(()),
        _ => Err(DecompressError::Corrupt),
    }
}

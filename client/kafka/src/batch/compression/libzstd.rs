//! The zstd codec based on the C library, which a build with librdkafka links anyway.
use zstd_safe::{CCtx, DCtx, InBuffer, OutBuffer, ResetDirective, compress_bound};

use super::DecompressError;

/// The default level of both zstd and Kafka's clients.
const LEVEL: i32 = 3;
/// The largest size of a block.
const BLOCK_BYTES: usize = 128 << 10;

pub(crate) struct Encoder {
    context: CCtx<'static>,
    level: i32,
}

impl Encoder {
    pub(super) fn new(level: Option<i32>) -> Self {
        Self {
            context: CCtx::create(),
            level: level.unwrap_or(LEVEL),
        }
    }

    pub(super) fn compress(&mut self, input: &[u8], out: &mut Vec<u8>) -> bool {
        let begin = out.len();
        out.resize(begin + compress_bound(input.len()), 0);
        let written = self.context.compress(&mut out[begin..], input, self.level);
        out.truncate(begin + written.unwrap_or(0));
        written.is_ok()
    }
}

/// Has a buffer for one block, so that a small batch gets a small allocation.
pub(crate) struct Decoder(DCtx<'static>, Vec<u8>);

impl Default for Decoder {
    fn default() -> Self {
        Self(DCtx::create(), Vec::new())
    }
}

impl Decoder {
    /// Decompresses incrementally, because frames written by other clients do not declare their content size.
    pub(super) fn decompress(&mut self, input: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), DecompressError> {
        let corrupt = |_| DecompressError::Corrupt;
        self.0.reset(ResetDirective::SessionOnly).map_err(corrupt)?;
        let mut from = InBuffer::around(input);
        self.1.resize(BLOCK_BYTES, 0);
        loop {
            let mut to = OutBuffer::around(&mut self.1[..]);
            let expected = self.0.decompress_stream(&mut to, &mut from).map_err(corrupt)?;
            let written = to.pos();
            if written > limit - out.len() {
                return Err(DecompressError::TooLarge);
            }
            out.extend_from_slice(&self.1[..written]);
            let all_read = from.pos() == input.len();
            if expected == 0 && all_read {
                return Ok(());
            }
            if all_read && written < BLOCK_BYTES {
                // The input is exhausted and the output has room, so the frame is truncated.
                return Err(DecompressError::Corrupt);
            }
        }
    }
}

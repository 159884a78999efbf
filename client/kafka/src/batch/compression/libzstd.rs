//! The zstd codec based on the C library, which a build with librdkafka links anyway.
use zstd_safe::{CCtx, DCtx, InBuffer, OutBuffer, ResetDirective, compress_bound};

use super::DecompressError;

/// The default level of both zstd and Kafka's clients.
const LEVEL: i32 = 3;
/// The initial size of the output buffer, which grows as it fills.
const INITIAL_BYTES: usize = 64 << 10;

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

pub(crate) struct Decoder(DCtx<'static>);

impl Default for Decoder {
    fn default() -> Self {
        Self(DCtx::create())
    }
}

impl Decoder {
    /// Decompresses incrementally, because frames written by other clients do not declare their content size.
    pub(super) fn decompress(&mut self, input: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), DecompressError> {
        let corrupt = |_| DecompressError::Corrupt;
        self.0.reset(ResetDirective::SessionOnly).map_err(corrupt)?;
        let mut from = InBuffer::around(input);
        let mut filled = 0;
        loop {
            if filled == out.len() {
                if filled > limit {
                    return Err(DecompressError::TooLarge);
                }
                let more = filled.max(INITIAL_BYTES);
                out.resize((filled + more).min(limit + 1), 0);
            }
            let mut to = OutBuffer::around(&mut out[filled..]);
            let expected = self.0.decompress_stream(&mut to, &mut from).map_err(corrupt)?;
            let written = to.pos();
            filled += written;
            let all_read = from.pos() == input.len();
            if expected == 0 && all_read {
                break;
            }
            if all_read && filled < out.len() {
                // The input is exhausted and the output has room, so the frame is truncated.
                return Err(DecompressError::Corrupt);
            }
        }
        out.truncate(filled);
        if filled > limit {
            Err(DecompressError::TooLarge)
        } else {
            Ok(())
        }
    }
}

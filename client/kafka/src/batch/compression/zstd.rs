//! The zstd codec in pure Rust, for builds without a C compiler. It reads every frame, but compresses less and more
//! slowly than libzstd.
use std::sync::Once;

use ruzstd::{
    decoding::{DEFAULT_MAX_WINDOW_SIZE, FrameDecoder, StreamingDecoder, errors::FrameDecoderError},
    encoding::{CompressionLevel, compress},
};

use super::{DecompressError, read_bounded};

/// The largest window for the reused decoder, which allocates the whole window before it reads a frame.
const WINDOW_BYTES: u64 = 8 << 20;

fn warn_once() {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        tracing::warn!(
            "zstd batches use the Rust codec, which is several times slower than libzstd; enable the cargo feature `zstd` of millstream"
        );
    });
}

/// The zstd encoder. It supports only one compression level.
pub(crate) struct Encoder;

impl Encoder {
    pub(super) fn new(_level: Option<i32>) -> Self {
        Self
    }

    #[expect(clippy::unused_self, reason = "as the one of libzstd")]
    pub(super) fn compress(&self, input: &[u8], out: &mut Vec<u8>) -> bool {
        warn_once();
        compress(input, out, CompressionLevel::Fastest);
        true
    }
}

pub(crate) struct Decoder(FrameDecoder);

impl Default for Decoder {
    fn default() -> Self {
        let mut decoder = FrameDecoder::new();
        decoder.set_max_window_size(WINDOW_BYTES);
        Self(decoder)
    }
}

impl Decoder {
    pub(super) fn decompress(&mut self, input: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), DecompressError> {
        warn_once();
        let mut rest = input;
        while !rest.is_empty() {
            let frame_start = rest;
            match StreamingDecoder::new_with_decoder(&mut rest, &mut self.0) {
                Ok(decoder) => read_bounded(decoder, limit, out)?,
                // The highest compression levels exceed `WINDOW_BYTES`. Use a new decoder for such a frame, because a
                // new decoder grows its window as it reads, instead of allocating all of it in advance.
                Err(FrameDecoderError::WindowSizeTooBig { .. }) => {
                    rest = frame_start;
                    let decoder =
                        StreamingDecoder::new_with_max_window_size(&mut rest, DEFAULT_MAX_WINDOW_SIZE.max(128 << 20));
                    read_bounded(decoder.map_err(|_| DecompressError::Corrupt)?, limit, out)?;
                }
                Err(_) => return Err(DecompressError::Corrupt),
            }
        }
        Ok(())
    }
}

//! The gzip codec. As with Java's streams, the input may consist of several concatenated members.
use std::io::Write;

use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};

use super::{DecompressError, read_bounded};

pub(crate) struct Encoder(Compression);

impl Encoder {
    pub(super) fn new(level: Option<i32>) -> Self {
        let level = level.and_then(|level| u32::try_from(level).ok());
        Self(level.map_or_else(Compression::default, |level| Compression::new(level.min(9))))
    }

    pub(super) fn compress(&self, input: &[u8], out: &mut Vec<u8>) -> bool {
        let mut encoder = GzEncoder::new(out, self.0);
        encoder.write_all(input).and_then(|()| encoder.finish()).is_ok()
    }
}

pub(super) fn decompress(input: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), DecompressError> {
    read_bounded(MultiGzDecoder::new(input), limit, out)
}

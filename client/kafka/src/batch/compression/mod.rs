//! Compresses and decompresses record batches in the formats of other Kafka clients.
mod gzip;
#[cfg(feature = "zstd")]
mod libzstd;
mod lz4;
mod snappy;
#[cfg(test)]
mod tests;
#[cfg(not(feature = "zstd"))]
mod zstd;

use std::io::Read;

#[cfg(feature = "zstd")]
use libzstd::{Decoder as ZstdDecoder, Encoder as ZstdEncoder};
#[cfg(not(feature = "zstd"))]
use zstd::{Decoder as ZstdDecoder, Encoder as ZstdEncoder};

/// The compression type of a batch. The discriminants are the values in the batch attributes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Codec {
    #[default]
    None = 0,
    Gzip = 1,
    Snappy = 2,
    Lz4 = 3,
    Zstd = 4,
}

impl Codec {
    /// Parses a value of `compression.type`.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "none" => Self::None,
            "gzip" => Self::Gzip,
            "snappy" => Self::Snappy,
            "lz4" => Self::Lz4,
            "zstd" => Self::Zstd,
            _ => return None,
        })
    }

    /// Extracts the codec from batch attributes. Returns `None` if it is unknown.
    pub(crate) fn from_attributes(attributes: i16) -> Option<Self> {
        Some(match attributes & 7 {
            0 => Self::None,
            1 => Self::Gzip,
            2 => Self::Snappy,
            3 => Self::Lz4,
            4 => Self::Zstd,
            _ => return None,
        })
    }
}

/// A decompression failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DecompressError {
    /// The input is not valid for the codec.
    Corrupt,
    /// The output exceeds the limit.
    TooLarge,
}

/// Decompresses batches, reusing its tables between them.
#[derive(Default)]
pub(crate) struct Decompressor {
    zstd: ZstdDecoder,
    lz4: lz4::Decoder,
}

impl Decompressor {
    /// Replaces the contents of `out` with at most `limit` decompressed bytes. A size that the input declares is not
    /// trusted, so a corrupt size cannot cause a huge allocation.
    pub(crate) fn decompress(
        &mut self,
        codec: Codec,
        input: &[u8],
        limit: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), DecompressError> {
        out.clear();
        match codec {
            Codec::None if input.len() > limit => Err(DecompressError::TooLarge),
            Codec::None => {
                out.extend_from_slice(input);
                Ok(())
            }
            Codec::Gzip => gzip::decompress(input, limit, out),
            Codec::Snappy => snappy::decompress(input, limit, out),
            Codec::Lz4 => self.lz4.decompress(input, limit, out),
            Codec::Zstd => self.zstd.decompress(input, limit, out),
        }
    }
}

/// Compresses batches, reusing its tables between them.
pub(crate) enum Compressor {
    None,
    Gzip(gzip::Encoder),
    Snappy(Box<snappy::Encoder>),
    Lz4(lz4::Encoder),
    Zstd(ZstdEncoder),
}

impl Compressor {
    /// `level` is 1 to 9 for gzip, and a libzstd level for zstd. `None` selects the codec's default.
    pub(crate) fn new(codec: Codec, level: Option<i32>) -> Self {
        match codec {
            Codec::None => Self::None,
            Codec::Gzip => Self::Gzip(gzip::Encoder::new(level)),
            Codec::Snappy => Self::Snappy(Box::new(snappy::Encoder::new())),
            Codec::Lz4 => Self::Lz4(lz4::Encoder::default()),
            Codec::Zstd => Self::Zstd(ZstdEncoder::new(level)),
        }
    }

    /// Appends the compressed input to `out` and returns the codec used. If compression does not reduce the size,
    /// appends nothing and returns `Codec::None`.
    pub(crate) fn compress(&mut self, input: &[u8], out: &mut Vec<u8>) -> Codec {
        let before = out.len();
        let (codec, done) = match self {
            Self::None => return Codec::None,
            Self::Gzip(encoder) => (Codec::Gzip, encoder.compress(input, out)),
            Self::Snappy(encoder) => (Codec::Snappy, encoder.compress(input, out)),
            Self::Lz4(encoder) => (Codec::Lz4, encoder.compress(input, out)),
            Self::Zstd(encoder) => (Codec::Zstd, encoder.compress(input, out)),
        };
        if done && out.len() - before < input.len() {
            return codec;
        }
        out.truncate(before);
        Codec::None
    }
}

/// Reads to the end, and fails if `out` would exceed `limit` bytes.
fn read_bounded(from: impl Read, limit: usize, out: &mut Vec<u8>) -> Result<(), DecompressError> {
    let before = out.len();
    let bound = u64::try_from(limit - before).unwrap_or(u64::MAX).saturating_add(1);
    from.take(bound)
        .read_to_end(out)
        .map_err(|_| DecompressError::Corrupt)?;
    if out.len() > limit {
        return Err(DecompressError::TooLarge);
    }
    Ok(())
}

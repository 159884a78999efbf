//! Compression of record batches, both ways, as other clients of Kafka write and read it.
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

/// How the records of a batch are compressed; the numbers are those in its attributes.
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
    /// By its name in the property `compression.type`.
    pub(crate) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "none" => Self::None,
            "gzip" => Self::Gzip,
            "snappy" => Self::Snappy,
            "lz4" => Self::Lz4,
            "zstd" => Self::Zstd,
            _ => return None,
        })
    }

    /// Of a batch with these attributes; None: one that Kafka does not have (yet).
    pub(crate) fn of_attributes(attributes: i16) -> Option<Self> {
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

/// Why compressed bytes cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unreadable {
    /// They are not what the codec makes.
    Damaged,
    /// There is more in them than the limit.
    TooLarge,
}

/// Keeps its tables from batch to batch.
#[derive(Default)]
pub(crate) struct Decompressor {
    zstd: ZstdDecoder,
}

impl Decompressor {
    /// Replaces what is in `out`. Never more than `limit` bytes are written, and no memory is taken for what the input
    /// merely promises.
    pub(crate) fn decompress(
        &mut self,
        codec: Codec,
        input: &[u8],
        limit: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Unreadable> {
        out.clear();
        match codec {
            Codec::None if input.len() > limit => Err(Unreadable::TooLarge),
            Codec::None => {
                out.extend_from_slice(input);
                Ok(())
            }
            Codec::Gzip => gzip::decompress(input, limit, out),
            Codec::Snappy => snappy::decompress(input, limit, out),
            Codec::Lz4 => lz4::decompress(input, limit, out),
            Codec::Zstd => self.zstd.decompress(input, limit, out),
        }
    }
}

/// Keeps its tables from batch to batch.
pub(crate) enum Compressor {
    None,
    Gzip(gzip::Encoder),
    Snappy(Box<snappy::Encoder>),
    Lz4(lz4::Encoder),
    Zstd(ZstdEncoder),
}

impl Compressor {
    /// `level`: of gzip 1 to 9, of zstd as its library has them; None: the codec's own default.
    pub(crate) fn new(codec: Codec, level: Option<i32>) -> Self {
        match codec {
            Codec::None => Self::None,
            Codec::Gzip => Self::Gzip(gzip::Encoder::new(level)),
            Codec::Snappy => Self::Snappy(Box::new(snappy::Encoder::new())),
            Codec::Lz4 => Self::Lz4(lz4::Encoder::default()),
            Codec::Zstd => Self::Zstd(ZstdEncoder::new(level)),
        }
    }

    /// Appends the compressed input to `out` and tells how it was done: not at all, and nothing appended, where it would not
    /// become smaller.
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

/// Reads to the end, but not more than `limit` bytes.
fn read_bounded(from: impl Read, limit: usize, out: &mut Vec<u8>) -> Result<(), Unreadable> {
    let before = out.len();
    let bound = u64::try_from(limit - before).unwrap_or(u64::MAX).saturating_add(1);
    from.take(bound).read_to_end(out).map_err(|_| Unreadable::Damaged)?;
    if out.len() > limit {
        return Err(Unreadable::TooLarge);
    }
    Ok(())
}

//! Opens a text file as a UTF-8 stream. Decompresses gzip, skips a byte-order mark and converts UTF-16 as needed.
use std::{
    fs::File,
    io::{self, BufRead, BufReader, Cursor, Read},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use flate2::read::MultiGzDecoder;

use crate::problem::Problem;

const BUFFER_BYTES: usize = 64 << 10;

type Bytes = Box<dyn Read + Send>;

pub(crate) struct Text {
    pub(crate) reader: Box<dyn BufRead + Send>,
    /// The number of bytes read from the file, before decompression and decoding. It is used to report progress.
    pub(super) bytes_read: Arc<AtomicU64>,
}

impl Text {
    pub(crate) fn open(path: &Path) -> Result<Self, Problem> {
        let bytes_read = Arc::new(AtomicU64::new(0));
        let file = File::open(path).map_err(Problem::read_error)?;
        let mut bytes: Bytes = Box::new(CountingReader(file, bytes_read.clone()));
        let mut start = read_prefix(&mut bytes, 8)?;
        if start.starts_with(b"\x1f\x8b") {
            bytes = Box::new(MultiGzDecoder::new(Cursor::new(start).chain(bytes)));
            start = read_prefix(&mut bytes, 8)?;
        }
        let (bom_length, utf16) = encoding(&start)?;
        bytes = Box::new(Cursor::new(start.split_off(bom_length)).chain(bytes));
        if let Some(unit) = utf16 {
            bytes = Box::new(Utf16 {
                bytes,
                unit,
                undecoded: Vec::new(),
                decoded: Cursor::default(),
            });
        }
        let reader = Box::new(BufReader::with_capacity(BUFFER_BYTES, bytes));
        Ok(Self { reader, bytes_read })
    }

    /// Returns the first bytes without consuming them.
    pub(super) fn sample(&mut self, length: usize) -> Result<Vec<u8>, Problem> {
        let sample = read_prefix(&mut self.reader, length)?;
        let rest = std::mem::replace(&mut self.reader, Box::new(io::empty()));
        self.reader = Box::new(Cursor::new(sample.clone()).chain(rest));
        Ok(sample)
    }
}

fn read_prefix(bytes: &mut dyn Read, length: usize) -> Result<Vec<u8>, Problem> {
    let mut prefix = Vec::new();
    let read = bytes.take(length as u64).read_to_end(&mut prefix);
    read.map(|_| prefix).map_err(Problem::read_error)
}

type DecodeCodeUnit = fn([u8; 2]) -> u16;

/// Detects the encoding. Returns the length of the byte-order mark and, for UTF-16, a decoder for its byte order.
fn encoding(start: &[u8]) -> Result<(usize, Option<DecodeCodeUnit>), Problem> {
    let unsupported_format = match start {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => "UTF-32",
        [b'P', b'K', 3, 4, ..] => "a ZIP archive or an Excel workbook",
        [0xd0, 0xcf, 0x11, 0xe0, ..] => "an Excel workbook",
        [b'P', b'A', b'R', b'1', 0x15, ..] => "Parquet",
        [0x28, 0xb5, 0x2f, 0xfd, ..] => "compressed with zstd",
        [0xef, 0xbb, 0xbf, ..] => return Ok((3, None)),
        [0xff, 0xfe, ..] => return Ok((2, Some(u16::from_le_bytes))),
        [0xfe, 0xff, ..] => return Ok((2, Some(u16::from_be_bytes))),
        [1..=0xff, 0, ..] => return Ok((0, Some(u16::from_le_bytes))),
        [0, 1..=0xff, ..] => return Ok((0, Some(u16::from_be_bytes))),
        _ => return Ok((0, None)),
    };
    Err(Problem::file(
        format!("expected UTF-8 or UTF-16 text, but the file is {unsupported_format}"),
        "save the file as CSV or JSON Lines, or correct its extension",
    ))
}

struct CountingReader(File, Arc<AtomicU64>);

impl Read for CountingReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.fetch_add(count as u64, Relaxed);
        Ok(count)
    }
}

/// Converts UTF-16 to UTF-8.
struct Utf16 {
    bytes: Bytes,
    unit: DecodeCodeUnit,
    /// The first bytes of a character whose remaining bytes have not been read yet.
    undecoded: Vec<u8>,
    decoded: Cursor<Vec<u8>>,
}

impl Utf16 {
    fn refill(&mut self) -> io::Result<()> {
        let count = (&mut self.bytes)
            .take(BUFFER_BYTES as u64)
            .read_to_end(&mut self.undecoded)?;
        let (pairs, _) = self.undecoded.as_chunks::<2>();
        let mut units: Vec<u16> = pairs.iter().copied().map(self.unit).collect();
        units.pop_if(|last| (0xd800..0xdc00).contains(&*last));
        self.undecoded.drain(..units.len() * 2);
        if count < BUFFER_BYTES && units.is_empty() && !self.undecoded.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut text = Vec::new();
        for character in char::decode_utf16(units) {
            match character {
                Ok(character) => text.extend(character.encode_utf8(&mut [0; 4]).as_bytes()),
                // Emit 0xff, which is invalid in UTF-8. The row is then rejected with its line and column.
                Err(_) => text.push(0xff),
            }
        }
        self.decoded = Cursor::new(text);
        Ok(())
    }
}

impl Read for Utf16 {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.decoded.fill_buf()?.is_empty() {
            self.refill()?;
        }
        self.decoded.read(buffer)
    }
}

/// Decodes a byte of Windows-1252, which differs from the first 256 code points only in one range.
pub(super) fn windows_1252(byte: u8) -> char {
    const FROM_0X80: [char; 32] = [
        '€', '\u{81}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{8d}', 'Ž', '\u{8f}', '\u{90}', '‘',
        '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{9d}', 'ž', 'Ÿ',
    ];
    match byte {
        0x80..0xa0 => FROM_0X80[usize::from(byte - 0x80)],
        _ => char::from(byte),
    }
}

pub(super) fn not_unicode() -> Problem {
    Problem::row("the text is neither UTF-8 nor UTF-16")
        .with_advice("save the file as UTF-8 or, for CSV in Windows-1252, call `windows_1252`")
}

pub(super) fn too_long(advice: &'static str) -> Problem {
    Problem::file(
        format!("the row is longer than {} MiB", crate::MAX_ROW_BYTES >> 20),
        advice,
    )
}

pub(super) fn too_wide() -> Problem {
    let cause = format!("there are more than {} columns", crate::MAX_COLUMNS);
    Problem::file(cause, "export only the columns that are needed")
}

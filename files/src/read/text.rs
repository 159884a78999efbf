//! Opens a text file as a UTF-8 stream. Decompresses gzip, skips a byte-order mark and converts other encodings.
use std::{
    fs::File,
    io::{self, BufRead, BufReader, Cursor, Read},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use flate2::read::MultiGzDecoder;

use crate::problem::Problem;

const BUFFER_BYTES: usize = 64 << 10;

type Bytes = Box<dyn Read + Send>;

pub(crate) struct Text {
    pub(crate) reader: Box<dyn BufRead + Send>,
    /// The number of bytes read from the file, before decompression and decoding. It is used to report progress.
    pub(super) bytes_read: Arc<AtomicU64>,
    pub(super) encoding: &'static Encoding,
}

impl Text {
    pub(crate) fn open(path: &Path) -> Result<Self, Problem> {
        Self::open_as(path, UTF_8)
    }

    /// Reads the file in the encoding that its byte-order mark names, or else in `unmarked`.
    pub(super) fn open_as(path: &Path, unmarked: &'static Encoding) -> Result<Self, Problem> {
        let bytes_read = Arc::new(AtomicU64::new(0));
        let file = File::open(path).map_err(Problem::read_error)?;
        let mut bytes: Bytes = Box::new(CountingReader(file, bytes_read.clone()));
        let mut start = read_prefix(&mut bytes, 8)?;
        if start.starts_with(b"\x1f\x8b") {
            bytes = Box::new(MultiGzDecoder::new(Cursor::new(start).chain(bytes)));
            start = read_prefix(&mut bytes, 8)?;
        }
        check_is_text(&start)?;
        let (encoding, bom_length) = Encoding::for_bom(&start).unwrap_or((unmarked, 0));
        bytes = Box::new(Cursor::new(start.split_off(bom_length)).chain(bytes));
        if encoding != UTF_8 {
            let decoder = Some(encoding.new_decoder_without_bom_handling());
            bytes = Box::new(Transcoder(BufReader::new(bytes), decoder));
        }
        let reader = Box::new(BufReader::with_capacity(BUFFER_BYTES, bytes));
        Ok(Self {
            reader,
            bytes_read,
            encoding,
        })
    }

    /// Returns the first bytes without consuming them.
    pub(super) fn sample(&mut self, length: usize) -> Result<Vec<u8>, Problem> {
        let sample = read_prefix(&mut self.reader, length)?;
        let rest = std::mem::replace(&mut self.reader, Box::new(io::empty()));
        self.reader = Box::new(Cursor::new(sample.clone()).chain(rest));
        Ok(sample)
    }
}

pub(super) fn read_prefix(bytes: &mut dyn Read, length: usize) -> Result<Vec<u8>, Problem> {
    let mut prefix = Vec::new();
    let read = bytes.take(length as u64).read_to_end(&mut prefix);
    read.map(|_| prefix).map_err(Problem::read_error)
}

fn check_is_text(start: &[u8]) -> Result<(), Problem> {
    let unsupported_format = match start {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => "UTF-32",
        [b'P', b'K', 3, 4, ..] => "a ZIP archive or an Excel workbook",
        [0xd0, 0xcf, 0x11, 0xe0, ..] => "an Excel workbook",
        [b'P', b'A', b'R', b'1', 0x15, ..] => "Parquet",
        [0x28, 0xb5, 0x2f, 0xfd, ..] => "compressed with zstd",
        [1..=0xff, 0, ..] | [0, 1..=0xff, ..] => {
            let cause = "the file begins like UTF-16, but has no byte-order mark";
            return Err(Problem::file(cause, "save the file as UTF-8"));
        }
        _ => return Ok(()),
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

/// Converts text to UTF-8. The decoder is `None` after the end of the input.
struct Transcoder(BufReader<Bytes>, Option<Decoder>);

impl Read for Transcoder {
    /// `buffer` must have room for a character and one more byte, as that of a `BufReader` has.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(decoder) = &mut self.1 {
            let (input, room) = (self.0.fill_buf()?, buffer.len() - 1);
            let is_last = input.is_empty();
            let (result, read, written) =
                decoder.decode_to_utf8_without_replacement(input, &mut buffer[..room], is_last);
            self.0.consume(read);
            self.1.take_if(|_| is_last);
            match result {
                DecoderResult::Malformed(..) if is_last => return Err(io::ErrorKind::UnexpectedEof.into()),
                // Emit 0xff, which is invalid in UTF-8. The row is then rejected with its line and column.
                DecoderResult::Malformed(..) => {
                    buffer[written] = 0xff;
                    return Ok(written + 1);
                }
                _ if written > 0 => return Ok(written),
                _ => {}
            }
        }
        Ok(0)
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

//! Reads a text file in any of the encodings that editors commonly use.
use std::{fs::File, io::Read, path::Path};

/// The size limit of a configuration file.
const MAX_BYTES: u64 = 1 << 20;

/// Returns the text of a file with `\n` line endings. If `latin1` is true, a file that is not valid UTF-8 is decoded as
/// Latin-1. The caller must put the file name in front of an error message.
pub(super) fn read(path: &Path, latin1: bool) -> Result<String, String> {
    let read_error = |error| format!("cannot be read: {error}");
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(read_error)?;
    file.take(MAX_BYTES + 1).read_to_end(&mut bytes).map_err(read_error)?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err("is larger than 1 MiB, the limit for a configuration file".into());
    }
    decoded(bytes, latin1)
}

fn decoded(bytes: Vec<u8>, latin1: bool) -> Result<String, String> {
    let text = match bytes.as_slice() {
        [0xef, 0xbb, 0xbf, rest @ ..] => String::from_utf8(rest.to_vec()).map_err(|_| invalid_utf8_error(rest))?,
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        _ => match String::from_utf8(bytes) {
            Ok(text) => text,
            Err(error) if latin1 => error.as_bytes().iter().copied().map(char::from).collect(),
            Err(error) => return Err(invalid_utf8_error(error.as_bytes())),
        },
    };
    if text.contains('\0') {
        return Err("has null characters in it: save it as UTF-8".into());
    }
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    match String::from_utf16(&units) {
        Ok(text) if rest.is_empty() => Ok(text),
        _ => Err("begins like UTF-16 and is not: save it as UTF-8".into()),
    }
}

fn invalid_utf8_error(bytes: &[u8]) -> String {
    let valid_length = bytes.utf8_chunks().next().map_or(0, |chunk| chunk.valid().len());
    let line = bytes.iter().take(valid_length).filter(|byte| **byte == b'\n').count() + 1;
    format!("is not UTF-8 in line {line}: save it as UTF-8")
}

#[cfg(test)]
mod tests {
    use super::{decoded, read};

    #[test]
    fn every_encoding_gives_the_same_text() {
        let text = "a=\u{fc}\r\nb\rc";
        let units = || text.encode_utf16();
        let with = |mark: &[u8], rest: Vec<u8>| [mark, &rest].concat();
        for (bytes, latin1) in [
            (text.as_bytes().to_vec(), false),
            (with(&[0xef, 0xbb, 0xbf], text.into()), false),
            (with(&[0xff, 0xfe], units().flat_map(u16::to_le_bytes).collect()), false),
            (with(&[0xfe, 0xff], units().flat_map(u16::to_be_bytes).collect()), false),
            (b"a=\xfc\r\nb\rc".to_vec(), true),
        ] {
            assert_eq!(decoded(bytes, latin1).as_deref(), Ok("a=\u{fc}\nb\nc"));
        }
    }

    #[test]
    fn invalid_encoding_is_rejected_with_a_reason() {
        for (bytes, part) in [
            (&b"a=1\n\xfc"[..], "not UTF-8 in line 2"),
            (b"\xef\xbb\xbf\xfc", "not UTF-8 in line 1"),
            (b"\xff\xfea", "begins like UTF-16"),
            (b"\xff\xfe\x00\xd8", "begins like UTF-16"),
            (b"a\0=\0", "null characters"),
        ] {
            let message = decoded(bytes.to_vec(), false).unwrap_err();
            assert!(message.contains(part), "{message}");
        }
    }

    #[test]
    fn large_file_and_directory_are_rejected() {
        let folder = tempfile::tempdir().unwrap();
        assert!(read(folder.path(), true).unwrap_err().contains("cannot be read"));
        let file = folder.path().join("large");
        std::fs::write(&file, vec![b'#'; 1 << 20]).unwrap();
        assert!(read(&file, true).is_ok());
        std::fs::write(&file, vec![b'#'; (1 << 20) + 1]).unwrap();
        assert!(read(&file, true).unwrap_err().contains("larger than 1 MiB"));
    }
}

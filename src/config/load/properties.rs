//! Parses Java properties files. As in Java, a *logical* line consists of *natural* lines that are joined by `\`.
use std::iter::Peekable;
use std::str::Chars;

use super::ParsedFile;

/// Whitespace as Java defines it, including the form feed.
const BLANKS: [char; 3] = [' ', '\t', '\u{c}'];

/// Parses `text`, whose lines must end in `\n`.
pub(super) fn read(text: &str) -> ParsedFile {
    let mut found = ParsedFile::default();
    let mut lines = text.split('\n').zip(1..);
    while let Some((line, number)) = lines.next() {
        let mut natural = line.trim_start_matches(BLANKS);
        if natural.is_empty() || natural.starts_with(['#', '!']) {
            continue;
        }
        let mut logical = String::new();
        while is_continued(natural) {
            logical.push_str(natural.strip_suffix('\\').unwrap_or(natural));
            let next = lines.next().map_or("", |(line, _)| line);
            natural = next.trim_start_matches(BLANKS);
        }
        logical.push_str(natural);
        let end = natural.trim_end_matches(BLANKS);
        if end.len() < natural.len() && is_continued(end) {
            let what = "has blanks after its final `\\`: remove them to continue on the next line";
            found.errors.push((number, what.into()));
            continue;
        }
        match parse_entry(&logical) {
            Ok((name, value)) => found.pairs.push((number, name, value)),
            Err(what) => found.errors.push((number, what.into())),
        }
    }
    found
}

/// Returns whether a line ends in an unescaped `\`.
fn is_continued(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

fn parse_entry(line: &str) -> Result<(String, String), &'static str> {
    let mut rest = line.chars().peekable();
    let name = read_unescaped(&mut rest, |c| matches!(c, '=' | ':') || BLANKS.contains(&c))?;
    let skip_blanks = |rest: &mut Peekable<Chars<'_>>| while rest.next_if(|c| BLANKS.contains(c)).is_some() {};
    skip_blanks(&mut rest);
    let separated = rest.next_if(|c| matches!(c, '=' | ':')).is_some();
    skip_blanks(&mut rest);
    if rest.peek().is_none() && !separated {
        return Err("is no name with a value; if it continues the line before, that must end in `\\`");
    }
    let value = read_unescaped(&mut rest, |_| false)?;
    Ok((name, value.trim().to_owned()))
}

/// Reads and unescapes text until `ends` is true for an unescaped character. That character is not consumed.
fn read_unescaped(rest: &mut Peekable<Chars<'_>>, ends: fn(char) -> bool) -> Result<String, &'static str> {
    // A `\uXXXX` escape is one UTF-16 code unit, so a surrogate pair of two escapes forms one character.
    let mut units = Vec::new();
    while let Some(c) = rest.next_if(|c| !ends(*c)) {
        let plain = match c {
            '\\' => match rest.next() {
                Some('u') => {
                    units.push(
                        read_code_unit(rest)
                            .ok_or("has a \\u without four hexadecimal digits; for a backslash write \\\\")?,
                    );
                    continue;
                }
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\u{c}',
                Some(other) => other,
                None => break,
            },
            c => c,
        };
        units.extend_from_slice(plain.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).map_err(|_| "has an unpaired \\u surrogate: the other half must follow")
}

fn read_code_unit(rest: &mut Peekable<Chars<'_>>) -> Option<u16> {
    (0..4).try_fold(0, |unit: u16, _| {
        let digit = rest.next()?.to_digit(16)?;
        Some((unit << 4) | u16::try_from(digit).ok()?)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::read;

    #[test]
    fn lines_are_parsed_like_java_properties() {
        for (text, name, value) in [
            ("a=b", "a", "b"),
            ("  a : b  ", "a", "b"),
            ("a b = c", "a", "b = c"),
            ("a\t=\tb=c:d", "a", "b=c:d"),
            ("a=", "a", ""),
            ("a:", "a", ""),
            (r"a\ b\=c=d", "a b=c", "d"),
            (r"a=C:\\data", "a", r"C:\data"),
            (r"a=\u00fc\tx\q", "a", "\u{fc}\txq"),
            (r"a=\ud83d\ude00", "a", "\u{1f600}"),
            ("a=b\\\n   c\\\n\td", "a", "bcd"),
            ("a=b\\", "a", "b"),
            ("a=b\\\\", "a", "b\\"),
            ("a=b\\\n# c", "a", "b# c"),
            ("a=b # c", "a", "b # c"),
        ] {
            let found = read(text);
            assert_eq!(found.pairs, [(1, name.into(), value.into())], "{text}");
            assert!(found.errors.is_empty(), "{text}");
        }
    }

    #[test]
    fn line_numbers_include_comments_and_continuations() {
        let found = read("# one\n! two\n\n a=1\\\n2\nb=3\n");
        assert_eq!(found.pairs, [(4, "a".into(), "12".into()), (6, "b".into(), "3".into())]);
    }

    #[test]
    fn invalid_lines_are_reported_and_skipped() {
        let found = read("canary\na=\\uers\nb=\\ud83d\nc=canary\\ \nd=1");
        assert_eq!(found.pairs, [(5, "d".into(), "1".into())]);
        let lines: Vec<_> = found.errors.iter().map(|(line, _)| *line).collect();
        assert_eq!(lines, [1, 2, 3, 4]);
        assert!(found.errors.iter().all(|(_, what)| !what.contains("canary")));
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(512) })]
        #[test]
        fn arbitrary_text_does_not_panic(text in "([ab=:# \\\\\n]|\\\\u[0-9a-f]{0,4}|\\PC){0,60}") {
            let found = read(&text);
            let lines = text.split('\n').count();
            prop_assert!(found.pairs.len() + found.errors.len() <= lines);
        }

        #[test]
        fn escaped_text_round_trips(name in "\\PC{1,9}", value in "\\PC{0,20}") {
            let escaped = |text: &str| text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect::<String>();
            let found = read(&format!("{}={}", escaped(&name), escaped(&value)));
            prop_assert_eq!(found.pairs, [(1, name, value.trim().to_owned())]);
        }
    }
}

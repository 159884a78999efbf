//! Parses numbers in text. The *decimal mark* is the `.` or `,` before the fraction; the other one separates thousands.
use std::borrow::Cow;

use crate::problem::Problem;

const MARKS: [char; 2] = ['.', ','];
const OTHER_THOUSANDS_SEPARATORS: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '’'];

/// What is known about the decimal mark of a column. It resolves ambiguous numbers such as `1.234` and `1,234`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DecimalMark {
    Unknown,
    /// Nothing suggests a decimal comma. `1.234` is read as a fraction, but `1,234` is rejected as ambiguous.
    LikelyPoint,
    /// Unambiguous numbers in the sampled rows of the column use this mark.
    Seen(char),
    /// The user has set this mark with `decimal_mark`, so a number with the other decimal mark is an error.
    Set(char),
}

/// What one number reveals: nothing for `12`, `Decimal(',')` for `12,5` or `1.234.567`, `Ambiguous(',')` for `1,234`.
enum MarkEvidence {
    None,
    Decimal(char),
    Ambiguous(char),
}

fn other_mark(mark: char) -> char {
    if mark == '.' { ',' } else { '.' }
}

pub(super) fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

fn evidence(text: &str) -> MarkEvidence {
    let Some((whole, fraction)) = text.rsplit_once(MARKS) else {
        return MarkEvidence::None;
    };
    let last = char::from(text.as_bytes()[whole.len()]);
    let whole = whole.trim_start_matches(['-', '+']);
    if whole.contains(last) {
        return MarkEvidence::Decimal(other_mark(last));
    }
    let may_be_group = (1..=3).contains(&whole.len()) && is_digits(whole) && !whole.starts_with('0');
    match may_be_group && fraction.len() == 3 && is_digits(fraction) {
        true => MarkEvidence::Ambiguous(last),
        false => MarkEvidence::Decimal(last),
    }
}

impl DecimalMark {
    /// Infers the mark from sample values. Returns `default` if no value reveals it, and `Unknown` if values disagree.
    pub(super) fn detect<'a>(values: impl Iterator<Item = &'a str>, default: Self) -> Self {
        let mut marks = values.filter_map(unambiguous_mark);
        match marks.next() {
            Some(first) if marks.all(|mark| mark == first) => Self::Seen(first),
            Some(_) => Self::Unknown,
            None => default,
        }
    }
}

fn unambiguous_mark(text: &str) -> Option<char> {
    let MarkEvidence::Decimal(mark) = evidence(text.trim()) else {
        return None;
    };
    let plain = to_rust_syntax(text.trim(), mark)?;
    plain.parse::<f64>().is_ok().then_some(mark)
}

/// Rewrites a number into Rust's syntax, such as `1.234,5` to `1234.5`. Returns `None` if separators are misplaced.
pub(super) fn normalize(text: &str, mark: DecimalMark) -> Result<Option<Cow<'_, str>>, Problem> {
    let text = text.trim();
    let decimal = match (mark, evidence(text)) {
        (DecimalMark::Set(mark), _) | (_, MarkEvidence::Decimal(mark)) | (DecimalMark::Seen(mark), _) => mark,
        (_, MarkEvidence::None) | (DecimalMark::LikelyPoint, MarkEvidence::Ambiguous('.')) => '.',
        (_, MarkEvidence::Ambiguous(mark)) => {
            return Err(Problem::setting(
                format!("the number is ambiguous, because `{mark}` may be the decimal mark or separate thousands"),
                "set the decimal mark (`decimal_mark`) to '.' or ','",
            ));
        }
    };
    Ok(to_rust_syntax(text, decimal))
}

fn to_rust_syntax(text: &str, decimal: char) -> Option<Cow<'_, str>> {
    let is_separator = |c: char| c == other_mark(decimal) || OTHER_THOUSANDS_SEPARATORS.contains(&c);
    let (whole, fraction) = text.split_once(decimal).unwrap_or((text, ""));
    if fraction.contains(is_separator) {
        return None;
    }
    if !whole.contains(is_separator) {
        return Some(match decimal == '.' || whole.len() == text.len() {
            true => Cow::Borrowed(text),
            false => Cow::Owned(text.replace(',', ".")),
        });
    }
    let mut groups = whole.trim_start_matches(['-', '+']).split(is_separator);
    let first = groups.next()?;
    let is_grouped = (1..=3).contains(&first.len()) && !first.starts_with('0') && groups.all(|group| group.len() == 3);
    is_grouped.then(|| Cow::Owned(text.replace(is_separator, "").replace(',', ".")))
}

/// Rewrites `1 234,5` or `1'234.5` into Rust's syntax. `555 123` may be a code, unless its column has fractions.
#[cfg(feature = "_flags")]
pub(super) fn without_spaces(text: &str, mark: DecimalMark) -> Option<Cow<'_, str>> {
    let is_amount = text.contains(MARKS) || matches!(mark, DecimalMark::Seen(_));
    let plain = (is_amount && text.contains(OTHER_THOUSANDS_SEPARATORS)).then(|| normalize(text, mark));
    plain?.ok()?.filter(|plain| looks_numeric(plain))
}

/// Parses the result of [`normalize`] as an integer. Accepts `12.0`, as many tools export nullable integers that way.
pub(super) fn integer(plain: &str) -> Option<i128> {
    let (whole, fraction) = plain.split_once('.').unwrap_or((plain, ""));
    let integer = whole.parse().ok().filter(|_| fraction.bytes().all(|byte| byte == b'0'));
    integer.or_else(|| abbreviated_integer(plain))
}

/// R writes `1e+05` where that is shorter than the digits. A longer form, or a larger number, may have been rounded.
fn abbreviated_integer(plain: &str) -> Option<i128> {
    let float: f64 = plain.parse().ok().filter(|_| plain.contains("e+"))?;
    (float.fract() == 0.0 && float.abs() < 1e11 && plain.len() < float.to_string().len()).then_some(float as i128)
}

/// Classifies a CSV field for header detection: it may look like a column name, like data, or like either.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FieldKind {
    /// Text that can be a name, such as `amount` or `30 day sum`.
    Text,
    /// Digits without any letter, or at least six digits among letters. This may be data, such as `$7` or `c123456`. It
    /// may also be a column name, such as `25%` or `sales_20250304`.
    Doubtful,
    /// A number or a time, such as `1.234,5` or `2025-03-04T10:30Z`.
    NumberOrTime,
}

impl FieldKind {
    pub(super) fn classify(field: &str) -> Self {
        // Delimiters are allowed, because a row that is split with the wrong delimiter has several values in a field.
        let is_allowed = |c: char| c.is_ascii_digit() || " +-.,:;|/\tTZ".contains(c);
        match field.bytes().filter(u8::is_ascii_digit).count() {
            0 => Self::Text,
            _ if field.chars().all(is_allowed) && !field.starts_with(['T', 'Z']) => Self::NumberOrTime,
            1..6 if field.contains(char::is_alphabetic) => Self::Text,
            _ => Self::Doubtful,
        }
    }
}

/// Returns whether text of unknown type is a number, rather than a code such as `007`, `+4930`, `1e5` or an IP address.
pub(super) fn looks_numeric(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    if let [b'1'..=b'9', b'e' | b'E', b'+' | b'-', exponent @ ..] = digits.as_bytes() {
        // A code such as `1E-1234` would become zero.
        return exponent.iter().all(u8::is_ascii_digit) && digits.parse().is_ok_and(|float: f64| float != 0.0);
    }
    let has_mark = digits.contains(MARKS);
    let is_allowed = |c: char| c.is_ascii_digit() || (has_mark && ".,eE+-".contains(c));
    let is_padded = digits.starts_with('0') && digits[1..].starts_with(|c: char| c.is_ascii_digit());
    let is_dotted = digits.matches('.').count() > 1 && !digits.contains(',');
    digits.starts_with(|c: char| c.is_ascii_digit()) && digits.chars().all(is_allowed) && !is_padded && !is_dotted
}

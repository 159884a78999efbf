//! The ways to quote a CSV field, and a check for malformed quoting, which `csv_core` accepts silently.
use crate::problem::Problem;

/// How a CSV file protects delimiters, quotes and line breaks in a field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Quoting {
    /// A quoted field has `""` for a quote, as in RFC 4180.
    #[default]
    Doubled,
    /// A quoted field has `\"` for a quote and `\\` for a backslash, as Spark writes by default.
    Backslash,
    /// Quotes and backslashes are ordinary characters.
    None,
    /// The default of PostgreSQL's `COPY TO`: no quotes, escapes such as `\t` and `\\`, and `\N` for null.
    PostgresText,
}

impl Quoting {
    fn has_quotes(self) -> bool {
        matches!(self, Self::Doubled | Self::Backslash)
    }

    pub(super) fn parser(self, delimiter: u8) -> csv_core::Reader {
        csv_core::ReaderBuilder::new()
            .delimiter(delimiter)
            .quoting(self.has_quotes())
            .escape((self == Self::Backslash).then_some(b'\\'))
            .build()
    }
}

/// Parses `doubled`, `backslash`, `none` or `postgres-text`, for command lines. Case and hyphens are ignored.
impl std::str::FromStr for Quoting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.to_lowercase().replace('-', "").as_str() {
            "doubled" => Ok(Self::Doubled),
            "backslash" => Ok(Self::Backslash),
            "none" => Ok(Self::None),
            "postgrestext" => Ok(Self::PostgresText),
            _ => Err("the quoting is doubled, backslash, none or postgres-text".to_owned()),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    FieldStart,
    Unquoted,
    Quoted,
    Escaped,
    Closed,
    /// After a closing quote and blanks, with which some exports align their columns.
    Padded,
}

/// Follows the raw bytes of one record.
pub(super) struct QuoteCheck {
    quoting: Quoting,
    delimiter: u8,
    state: State,
    /// The indices of the malformed fields.
    malformed: Vec<usize>,
    /// The indices of the fields that start with a quote.
    quoted: Vec<usize>,
}

impl QuoteCheck {
    pub(super) fn new(quoting: Quoting, delimiter: u8) -> Self {
        Self {
            quoting,
            delimiter,
            state: State::FieldStart,
            malformed: Vec::new(),
            quoted: Vec::new(),
        }
    }

    pub(super) fn start_record(&mut self) {
        self.state = State::FieldStart;
        self.malformed.clear();
        self.quoted.clear();
    }

    /// `field` is the index of the field in which `bytes` start.
    pub(super) fn add(&mut self, mut bytes: &[u8], mut field: usize) {
        if !self.quoting.has_quotes() {
            return;
        }
        // Most records have no quote, so only their last byte affects the state.
        if self.state == State::FieldStart && !bytes.contains(&b'"') {
            bytes = &bytes[bytes.len().saturating_sub(1)..];
        }
        for &byte in bytes {
            self.state = match (self.state, byte) {
                (State::Quoted, b'"') => State::Closed,
                (State::Quoted, b'\\') if self.quoting == Quoting::Backslash => State::Escaped,
                (State::Quoted, _) | (State::Escaped, b'"' | b'\\') => State::Quoted,
                (State::FieldStart, b'"') => {
                    self.quoted.push(field);
                    State::Quoted
                }
                (State::Closed, b'"') if self.quoting == Quoting::Doubled => State::Quoted,
                (State::Escaped, _) | (State::Closed, b'"') => self.mark_malformed(field, State::Quoted),
                _ if byte == self.delimiter || matches!(byte, b'\r' | b'\n') => {
                    field += 1;
                    State::FieldStart
                }
                (State::FieldStart | State::Unquoted, _) => State::Unquoted,
                (State::Closed | State::Padded, b' ' | b'\t') => State::Padded,
                (State::Closed | State::Padded, _) => self.mark_malformed(field, State::Unquoted),
            };
        }
    }

    /// `next` is the state in which `csv_core` continues, so that both agree on the indices of later fields.
    fn mark_malformed(&mut self, field: usize, next: State) -> State {
        if self.malformed.last() != Some(&field) {
            self.malformed.push(field);
        }
        next
    }

    pub(super) fn is_quoted(&self, index: usize) -> bool {
        self.quoted.contains(&index)
    }

    pub(super) fn check_field(&self, index: usize) -> Result<(), Problem> {
        if self.malformed.contains(&index) {
            self.check_record()
        } else {
            Ok(())
        }
    }

    /// The error is fatal, because the whole file probably has another kind of quoting.
    pub(super) fn check_record(&self) -> Result<(), Problem> {
        let cause = match self.quoting {
            _ if self.malformed.is_empty() => return Ok(()),
            Quoting::Doubled => "text follows a closing quote",
            _ => "text follows a closing quote, or a quoted field has an unknown escape",
        };
        Err(Problem::setting(
            cause,
            "correct the row, or set `quoting`: Doubled, Backslash (Spark), None or PostgresText",
        ))
    }
}

/// Reverses the escapes that PostgreSQL's `COPY TO` writes.
pub(super) fn unescape_postgres(text: &str) -> Result<String, Problem> {
    let (mut plain, mut characters) = (String::with_capacity(text.len()), text.chars());
    while let Some(character) = characters.next() {
        plain.push(match character {
            '\\' => match characters.next() {
                Some('\\') => '\\',
                Some('b') => '\x08',
                Some('f') => '\x0c',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('t') => '\t',
                Some('v') => '\x0b',
                _ => return Err(Problem::row("the text has an unknown escape").with_advice("check `quoting`")),
            },
            other => other,
        });
    }
    Ok(plain)
}

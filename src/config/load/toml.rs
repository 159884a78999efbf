//! Parses TOML configuration files.
use toml::de::{DeTable, DeValue};

use super::ParsedFile;

/// The name of Millstream's table in a file that is shared with other programs.
const MILLSTREAM_TABLE: &str = "millstream";

/// Returns the entries of the `[millstream]` table, or of the whole file if there is no such table. The names of nested
/// tables are joined by dots, so `mechanism` in `[sasl]` becomes `sasl.mechanism`.
pub(super) fn read(text: &str) -> ParsedFile {
    let mut found = ParsedFile::default();
    let line = |at: usize| text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1;
    let (document, errors) = DeTable::parse_recoverable(text);
    for error in errors {
        // Omit the source excerpt, which may contain secrets.
        found.errors.push((
            line(error.span().map_or(0, |span| span.start)),
            error.message().to_owned(),
        ));
    }
    if !found.errors.is_empty() {
        return found;
    }
    let own_table = document
        .get_ref()
        .iter()
        .find(|(name, _)| name.get_ref() == MILLSTREAM_TABLE);
    let own_table = own_table.and_then(|(_, value)| value.get_ref().as_table());
    let mut entries = Vec::new();
    collect(own_table.unwrap_or(document.get_ref()), "", &mut entries);
    entries.sort_by_key(|(at, ..)| *at);
    for (at, name, value) in entries {
        match value {
            Some(value) => found.pairs.push((line(at), name, value)),
            None => found.errors.push((
                line(at),
                "has a value that is not a string, number, boolean or list of these".into(),
            )),
        }
    }
    found
}

/// The byte offset of a key, its full name, and its value as text. The value is `None` if its type is unsupported.
type TomlEntry = (usize, String, Option<String>);

fn collect(table: &DeTable<'_>, prefix: &str, entries: &mut Vec<TomlEntry>) {
    for (name, value) in table.iter() {
        let at = name.span().start;
        let name = format!("{prefix}{}", name.get_ref());
        match value.get_ref() {
            DeValue::Table(inner) => collect(inner, &format!("{name}."), entries),
            DeValue::Array(values) => {
                let values: Option<Vec<String>> = values.iter().map(|value| scalar_text(value.get_ref())).collect();
                entries.push((at, name, values.map(|values| values.join(","))));
            }
            value => entries.push((at, name, scalar_text(value))),
        }
    }
}

fn scalar_text(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.trim().to_owned()),
        DeValue::Integer(number) => {
            let number = i64::from_str_radix(number.as_str(), number.radix()).ok()?;
            Some(number.to_string())
        }
        DeValue::Float(number) => Some(number.as_str().to_owned()),
        DeValue::Boolean(yes) => Some(yes.to_string()),
        DeValue::Datetime(_) | DeValue::Array(_) | DeValue::Table(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::read;

    fn pairs(text: &str) -> Vec<(usize, String, String)> {
        let found = read(text);
        assert!(found.errors.is_empty(), "{:?}", found.errors);
        found.pairs
    }

    #[test]
    fn nested_tables_become_dotted_names_with_line_numbers() {
        let text = "stream_threads = 0x10\n\n[sasl]\nmechanism = 'PLAIN'\n[rack.aware]\nassignment.tags = [\"zone\", \"rack\"]\n";
        let expected = [
            (1, "stream_threads", "16"),
            (4, "sasl.mechanism", "PLAIN"),
            (6, "rack.aware.assignment.tags", "zone,rack"),
        ];
        assert_eq!(
            pairs(text),
            expected.map(|(line, name, value)| (line, name.into(), value.into()))
        );
    }

    #[test]
    fn shared_file_yields_only_the_millstream_table() {
        let text =
            "name = 'shop'\n[web]\nport = 80\n[millstream]\n\"commit.interval.ms\" = 1_000\nstate.dir = '/data'\n";
        let expected = [(5, "commit.interval.ms", "1000"), (6, "state.dir", "/data")];
        assert_eq!(
            pairs(text),
            expected.map(|(line, name, value)| (line, name.into(), value.into()))
        );
    }

    #[test]
    fn invalid_toml_is_reported_by_line_without_values() {
        for (text, line) in [
            ("a = 1\nsasl.password = canary", 2),
            ("a = \"canary", 1),
            ("a = 'canary'\na = 'canary'", 2),
            ("canary", 1),
            ("a = 1\nb = 2020-01-01", 2),
            ("a = [[1]]", 1),
        ] {
            let found = read(text);
            assert_eq!(found.errors.first().map(|(line, _)| *line), Some(line), "{text}");
            assert!(!format!("{:?}", found.errors).contains("canary"), "{text}");
        }
    }
}

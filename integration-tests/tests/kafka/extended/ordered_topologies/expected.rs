//! Computes the expected output with the `sqlite3` program, and compares it with a topic.
use std::{collections::BTreeSet, process::Command};

use millstream_integration_tests::kafka::ObservedRecord;

use super::input::{Event, Input};

/// The names of the outputs. Each is both a view in `queries.sql` and the suffix of a sink topic.
pub(super) const OUTPUTS: [&str; 8] = [
    "alerts",
    "online",
    "hourly",
    "timeouts",
    "unconfirmed",
    "sessions",
    "features",
    "scores",
];

const TABLES: &str = "
    CREATE TABLE logins(seq INT, t INT, card TEXT, country TEXT);
    CREATE TABLE payments(seq INT, t INT, card TEXT, id INT, merchant TEXT, cents INT, declined INT);
    CREATE TABLE confirmations(seq INT, t INT, id INT);
";

pub(super) struct Expected(tempfile::TempDir);

impl Expected {
    pub(super) fn of(input: &Input, grace_minutes: u64) -> Self {
        let inserts = input.records.iter().enumerate().map(|(seq, record)| {
            let common = format!("{seq}, {}, '{}'", input.timestamp(record), record.key);
            match &record.event {
                Event::Login(Some(country)) => format!("INSERT INTO logins VALUES({common}, '{country}');\n"),
                Event::Login(None) => format!("INSERT INTO logins VALUES({common}, NULL);\n"),
                Event::Payment {
                    id,
                    merchant,
                    cents,
                    declined,
                } => format!("INSERT INTO payments VALUES({common}, {id}, '{merchant}', {cents}, {declined});\n"),
                Event::Confirmation => format!("INSERT INTO confirmations VALUES({common});\n"),
            }
        });
        let (inserts, queries) = (inserts.collect::<String>(), include_str!("queries.sql"));
        let database = Self(tempfile::tempdir().unwrap());
        let settings = format!("CREATE TABLE settings AS SELECT {grace_minutes} * 60000 AS grace;");
        let script = format!("BEGIN;{TABLES}{settings}{inserts}{queries}COMMIT;");
        std::fs::write(database.0.path().join("load.sql"), script).unwrap();
        database.run(".read load.sql");
        database
    }

    fn run(&self, statement: &str) -> String {
        let mut sqlite = Command::new("sqlite3");
        sqlite.args(["-bail", "-batch", "-list", "-noheader", "expected.db", statement]);
        let output = sqlite.current_dir(self.0.path()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Compares the timestamps and values of each key in order. Returns a description of the difference, if any.
    pub(super) fn difference(&self, output: &str, mut records: Vec<ObservedRecord>) -> Option<String> {
        let expected = self.run(&format!("SELECT key, t, value FROM {output} ORDER BY key, position"));
        let expected: Vec<&str> = expected.lines().collect();
        assert!(expected.len() >= 10, "the input gives too few rows of {output}");
        records.sort_by(|a, b| a.key.cmp(&b.key));
        let row = |r: &ObservedRecord| format!("{}|{}|{}", r.key_text(), r.timestamp_ms, r.value_text());
        let found: Vec<String> = records.iter().map(row).collect();
        let found: Vec<&str> = found.iter().map(String::as_str).collect();
        println!("{output}: {} rows, {} expected", found.len(), expected.len());
        let only_in = |these: &[&str], others: &[&str]| {
            let others: BTreeSet<_> = others.iter().collect();
            let rows: Vec<_> = these.iter().filter(|row| !others.contains(row)).collect();
            format!("{} {:?}", rows.len(), &rows[..rows.len().min(4)])
        };
        (found != expected).then(|| {
            let (missing, unexpected) = (only_in(&expected, &found), only_in(&found, &expected));
            let first = expected.iter().zip(&found).find(|(expected, found)| expected != found);
            format!("{output}\n  missing: {missing}\n  unexpected: {unexpected}\n  first (expected, found): {first:?}")
        })
    }
}

//! Tests that files are interchangeable with pyarrow, DuckDB and Polars. The script `other_tools.py` runs those tools.

mod extended {
    use std::{
        path::{Path, PathBuf},
        process::Command,
        sync::LazyLock,
    };

    use millstream_files::{FileInput, FileOutput, Quoting, Timestamp};
    use millstream_test_broker::PostgresServer;
    use serde::{Deserialize, Serialize};
    use serde_json::Value;

    use crate::support::*;

    const PACKAGES: [&str; 5] = [
        "pandas==3.1.2",
        "pyarrow==27.0.0",
        "duckdb==2.0.1",
        "polars==2.2.0",
        "pytz==2026.6",
    ];
    /// This variable can name a directory of more Parquet files to test, such as `data` of `apache/parquet-testing`.
    const MORE_FILES: &str = "MILLSTREAM_TEST_PARQUET";

    /// The Python interpreter of a cached virtual environment, in which `PACKAGES` are installed on first use.
    static PYTHON: LazyLock<PathBuf> = LazyLock::new(|| {
        let set = |name| std::env::var_os(name).filter(|v| !v.is_empty()).map(PathBuf::from);
        let cache = set("XDG_CACHE_HOME").or_else(|| Some(set("HOME")?.join(".cache")));
        let venv = cache.unwrap().join("millstream/file-tools");
        if !venv.join("bin/pip").exists() {
            run(Command::new("python3").args(["-m", "venv"]).arg(&venv));
        }
        let python = venv.join("bin/python");
        run(Command::new(&python)
            .args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check"])
            .args(PACKAGES));
        python
    });

    fn run(command: &mut Command) {
        assert!(command.status().unwrap().success(), "{command:?} failed");
    }

    fn run_script(step: &str, paths: &[&Path]) {
        let script = Path::new("tests/file_formats/other_tools.py");
        run(Command::new(&*PYTHON).arg(script).arg(step).args(paths));
    }

    fn files(directory: &Path) -> Vec<PathBuf> {
        let mut paths = Vec::from_iter(directory.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        paths.sort();
        paths
    }

    #[test]
    fn third_party_parquet_files_match_pyarrow() {
        let (written, read) = (Folder::new(), Folder::new());
        run_script("write-types", &[&written.path("")]);
        let more = std::env::var_os(MORE_FILES).map(PathBuf::from);
        for directory in [written.path("")].into_iter().chain(more) {
            for path in files(&directory)
                .iter()
                .filter(|path| path.extension().is_some_and(|e| e == "parquet"))
            {
                let found = values(FileInput::<Value>::open(path).time(|_| 0));
                read.file(
                    path.file_name().unwrap().to_str().unwrap(),
                    Value::from(found).to_string(),
                );
            }
            run_script("compare", &[&directory, &read.path("")]);
        }
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flat {
        id: i64,
        at: Timestamp,
        amount: Option<f64>,
        fraud: Option<bool>,
        note: String,
    }

    /// Returns the same rows as `flat` in `other_tools.py`. `fraud` is null throughout the first batch of 4,096 rows.
    fn flat() -> impl Iterator<Item = Flat> {
        let notes = ["plain", "a,b;c", "say \"é😀\"", "two\nlines"];
        (0..5_000).map(move |n: i64| Flat {
            id: n - 7,
            at: Timestamp(T + n * 1_001),
            amount: (n % 5 != 4).then_some(n as f64 / 7.0),
            fraud: (n >= 4_500).then_some(n % 2 == 0),
            note: notes[n as usize % 4].to_owned(),
        })
    }

    #[test]
    fn exports_of_other_tools_are_read_correctly() {
        let folder = Folder::new();
        run_script("write-flat", &[&folder.path("")]);
        assert_eq!(folder.names().len(), 10);
        for path in files(&folder.path("")) {
            let found = values(FileInput::<Flat>::open(&path).time_column("at"));
            assert_eq!(found.len(), flat().count(), "{path:?}");
            found
                .into_iter()
                .zip(flat())
                .for_each(|(found, expected)| assert_eq!(found, expected, "{path:?}"));
        }
    }

    /// Loads the rows of `polars.jsonl`, and exports them with the default options of each format.
    fn export_from_postgres(folder: &Folder) {
        let server = PostgresServer::start().unwrap();
        let rows = Vec::from_iter(folder.text("polars.jsonl").lines().map(str::to_owned)).join(",");
        server.write_file("sales.json", format!("[{rows}]").as_bytes()).unwrap();
        let sales = "SELECT * FROM json_to_recordset(pg_read_file('sales.json')::json) \
            AS sale (id uuid, shop text, amount float8, note text, day date, clock time)";
        for (name, options) in [
            ("postgres.txt", ""),
            ("postgres.csv", "CSV"),
            ("postgres-header.csv", "CSV HEADER"),
        ] {
            folder.file(
                name,
                server.sql(&format!("COPY ({sales}) TO STDOUT {options}")).unwrap(),
            );
        }
    }

    #[test]
    fn seeded_rows_survive_partitions_and_dialects() {
        #[derive(Debug, PartialEq, Deserialize)]
        struct Sale {
            id: String,
            shop: Option<String>,
            amount: Option<f64>,
            note: String,
        }
        let folder = Folder::new();
        run_script("write-seeded", &[&folder.path("")]);
        export_from_postgres(&folder);
        let expected: Vec<Sale> = serde_json::from_str(&folder.text("expected")).unwrap();
        for name in folder.names().iter().filter(|name| *name != "expected") {
            let mut input = FileInput::<Sale>::open(folder.path(name)).date_and_time_columns("day", "clock");
            let without_header = [
                ("backslash.csv", Quoting::Backslash),
                ("postgres.csv", Quoting::Doubled),
                ("postgres.txt", Quoting::PostgresText),
            ];
            if let Some((_, quoting)) = without_header.into_iter().find(|(file, _)| file == name) {
                input = input
                    .quoting(quoting)
                    .column_names(["id", "shop", "amount", "note", "day", "clock"]);
            }
            let mut found = rows(input);
            found.sort_by_key(|row| row.timestamp);
            assert_eq!(found.len(), expected.len(), "{name}");
            for ((row, sale), n) in found.iter().zip(&expected).zip(0..) {
                assert_eq!(
                    (row.value.as_ref(), row.timestamp),
                    (Some(sale), T + n * 600_001),
                    "{name}"
                );
            }
        }
    }

    #[derive(Serialize)]
    struct Nested {
        large: u64,
        never: Option<f64>,
        last: Vec<Option<i32>>,
        pair: Option<(Timestamp, &'static str)>,
    }

    #[test]
    fn other_tools_read_what_is_written() {
        let folder = Folder::new();
        for extension in ["parquet", "csv", "tsv", "csv.gz", "jsonl", "jsonl.gz"] {
            write(FileOutput::create(folder.path(&format!("flat.{extension}"))), flat()).unwrap();
        }
        let nested = |large, last, pair| Nested {
            large,
            never: None,
            last,
            pair,
        };
        let rows = [
            nested(1, vec![], None),
            nested(u64::MAX, vec![Some(-1), None], Some((Timestamp(T), "x"))),
        ];
        let output = FileOutput::create(folder.path("nested.parquet")).key_column("key");
        write(output.time_column("time").tombstone_column("deleted"), rows).unwrap();
        write(
            FileOutput::<i64>::create(folder.path("empty.parquet")).time_column("time"),
            [],
        )
        .unwrap();
        run_script("read", &[&folder.path("")]);
    }
}

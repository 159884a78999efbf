//! Tests of `millstream write`.

use millstream::prelude::*;
use millstream_cli::Exit;

use crate::support::{cluster, fail, succeed};

fn write_file(folder: &tempfile::TempDir, name: &str, content: &str) -> String {
    let path = folder.path().join(name);
    std::fs::write(&path, content).unwrap();
    path.to_str().unwrap().to_owned()
}

fn records(cluster: &MemoryCluster) -> Vec<(Option<String>, String)> {
    let mut records = cluster
        .read("lines", OptionSerde::new(StringSerde), StringSerde)
        .unwrap();
    records.sort();
    records
}

#[test]
fn write_sends_rows_as_json() {
    let (cluster, folder) = (cluster(), tempfile::tempdir().unwrap());
    let csv = write_file(&folder, "a.csv", "amount;card\n1,5;41\n");
    let output = succeed(&cluster, &["write", "lines", &csv, "--key", "card", "--text", "card"]);
    assert_eq!(output, "wrote 1 records to lines\n");
    succeed(
        &cluster,
        &[
            "write",
            "lines",
            &write_file(&folder, "a.jsonl", "{\"a\": [1, null]}\n"),
        ],
    );
    let expected = [
        (None, r#"{"a":[1,null]}"#),
        (Some("41"), r#"{"amount":1.5,"card":"41"}"#),
    ];
    assert_eq!(
        records(&cluster),
        expected.map(|(key, value)| (key.map(str::to_owned), value.to_owned()))
    );
}

#[test]
fn write_sends_nothing_if_a_row_is_bad() {
    let (cluster, folder) = (cluster(), tempfile::tempdir().unwrap());
    let csv = write_file(&folder, "a.csv", "at,n\n2100-01-01,1\nnever,2\n");
    let failure = fail(&cluster, &["write", "lines", &csv, "--time", "at"]);
    assert!(
        failure.exit == Exit::Usage && failure.message.contains("line 3, column `at`"),
        "{failure}"
    );
    assert_eq!(records(&cluster), []);
    assert_eq!(fail(&cluster, &["write", "missing", &csv]).exit, Exit::Missing);
}

#[test]
fn write_sends_nothing_if_the_topic_would_reject_a_row() {
    let (cluster, folder) = (cluster(), tempfile::tempdir().unwrap());
    let (large, huge) = ("x".repeat(2_000), "x".repeat(2_000_000));
    let small = [("max.message.bytes", "1000")];
    for (topic, settings, name, content, cause) in [
        (
            "small",
            &small[..],
            "a.csv",
            format!("id,text\n1,a\n2,{large}\n"),
            "max.message.bytes",
        ),
        (
            "lines",
            &small,
            "a.txt",
            format!("1:{{}}\n\n2:\"{large}\"\n"),
            "max.message.bytes",
        ),
        (
            "default",
            &[],
            "b.csv",
            format!("id,text\n1,a\n2,{huge}\n"),
            "raise that limit",
        ),
        (
            "table",
            &[("cleanup.policy", "compact")],
            "b.txt",
            "1:{}\n2:{}\n:{}\n".into(),
            "without a key",
        ),
    ] {
        let topic = format!("limited-{topic}");
        cluster.create_topic(&topic, 1, settings).unwrap();
        let failure = fail(&cluster, &["write", &topic, &write_file(&folder, name, &content)]);
        let has_all = ["nothing was written", name, "line 3", cause]
            .iter()
            .all(|part| failure.message.contains(part));
        assert!(failure.exit == Exit::Usage && has_all, "{failure}");
        let written = cluster.read(&topic, OptionSerde::new(StringSerde), StringSerde);
        assert_eq!(written.unwrap(), []);
    }
}

#[test]
fn write_sends_nothing_if_retention_would_delete_a_row() {
    let (cluster, folder) = (cluster(), tempfile::tempdir().unwrap());
    let csv = write_file(&folder, "a.csv", "at,n\n2100-01-01,1\n2020-01-01,2\n");
    let count = |topic| {
        cluster
            .read(topic, OptionSerde::new(StringSerde), StringSerde)
            .unwrap()
            .len()
    };
    let day = ("retention.ms", "86400000");
    cluster.create_topic("day", 1, &[day]).unwrap();
    let failure = fail(&cluster, &["write", "day", &csv, "--time", "at"]);
    let parts = ["nothing was written", "1 of 2 rows", "line 3", "--accept-expired"];
    assert!(parts.iter().all(|part| failure.message.contains(part)), "{failure}");
    assert_eq!(count("day"), 0);
    succeed(&cluster, &["write", "day", &csv, "--time", "at", "--accept-expired"]);
    assert_eq!(count("day"), 2);
    for (topic, settings) in [
        ("forever", &[("retention.ms", "-1")][..]),
        ("appended", &[day, ("message.timestamp.type", "LogAppendTime")]),
        ("compacted", &[day, ("cleanup.policy", "compact")]),
    ] {
        cluster.create_topic(topic, 1, settings).unwrap();
        succeed(&cluster, &["write", topic, &csv, "--time", "at", "--key", "n"]);
        assert_eq!(count(topic), 2);
    }
}

#[test]
fn write_sends_nothing_if_a_time_is_out_of_bounds_or_may_be_expired() {
    let (cluster, folder) = (cluster(), tempfile::tempdir().unwrap());
    let csv = write_file(&folder, "a.csv", "at,n\n2020-01-01,1\n2100-01-01,2\n");
    cluster
        .create_topic("bounded", 1, &[("message.timestamp.after.max.ms", "3600000")])
        .unwrap();
    millstream::internal::memory::hide_settings(&cluster, "lines", true);
    for (topic, flags, cause) in [
        ("bounded", &["--accept-expired"][..], "message.timestamp.after.max.ms"),
        ("lines", &[], "DESCRIBE_CONFIGS"),
    ] {
        let failure = fail(&cluster, &[&["write", topic, &csv, "--time", "at"], flags].concat());
        assert!(failure.message.contains(cause), "{failure}");
        assert_eq!(
            cluster.read(topic, OptionSerde::new(StringSerde), StringSerde).unwrap(),
            []
        );
    }
}

#[test]
fn write_gives_each_column_one_type_and_keeps_the_digits_of_numbers() {
    let folder = tempfile::tempdir().unwrap();
    for (name, content, expected) in [
        (
            "a.csv",
            "zip\n12345\n01234\n",
            [r#"{"zip":"01234"}"#, r#"{"zip":"12345"}"#],
        ),
        ("a.csv", "v\n1.10\n.5\n", [r#"{"v":0.5}"#, r#"{"v":1.10}"#]),
        (
            "a.csv",
            "v;w\n1.234,50;1,5\n7;x\n",
            [r#"{"v":1234.50,"w":"1,5"}"#, r#"{"v":7,"w":"x"}"#],
        ),
        (
            "a.csv",
            "a,b\nTRUE,TRUE\nNA,1\n",
            [r#"{"a":null,"b":"1"}"#, r#"{"a":true,"b":"TRUE"}"#],
        ),
        (
            "a.csv",
            "a,b\nNA,NA\n1,\"NULL\"\n",
            [r#"{"a":1,"b":"NULL"}"#, r#"{"a":null,"b":"NA"}"#],
        ),
        (
            "a.csv",
            "v;w\n1 250,75;555 123\n2 000;555 124\n",
            [r#"{"v":1250.75,"w":"555 123"}"#, r#"{"v":2000,"w":"555 124"}"#],
        ),
        (
            "a.jsonl",
            "{\"a\": \"7\"}\n{\"a\": [1.10, {\"b\": 123456789012345678901234567890}]}\n",
            [r#"{"a":"7"}"#, r#"{"a":[1.10,{"b":123456789012345678901234567890}]}"#],
        ),
    ] {
        let cluster = cluster();
        succeed(&cluster, &["write", "lines", &write_file(&folder, name, content)]);
        assert_eq!(records(&cluster), expected.map(|value| (None, value.to_owned())));
    }
}

#[test]
fn write_says_where_a_column_of_numbers_turns_into_text() {
    let csv = "n\n1\n2\nabout 3\n";
    let output = succeed(
        &cluster(),
        &[
            "write",
            "lines",
            &write_file(&tempfile::tempdir().unwrap(), "a.csv", csv),
        ],
    );
    assert!(
        output.contains("the column `n` is sent as text") && output.contains("line 4"),
        "{output}"
    );
}

#[test]
fn write_names_the_flag_for_lines_with_another_key_delimiter() {
    let (cluster, folder) = (cluster(), tempfile::tempdir().unwrap());
    for name in ["a.jsonl", "a.txt", "a.csv", "a"] {
        for text in ["ann|{\"n\":1}\nbob|{\"n\":2}\n", "7\t{\"n\":1,\"m\":2}\n"] {
            let failure = fail(&cluster, &["write", "lines", &write_file(&folder, name, text)]);
            assert!(failure.message.contains("pass -K"), "{name}: {failure}");
        }
    }
    assert_eq!(records(&cluster), []);
}

#[test]
fn write_has_the_flags_that_its_errors_name() {
    let (cluster, folder) = (cluster(), tempfile::tempdir().unwrap());
    let csv = write_file(&folder, "part-00000", "");
    std::fs::write(&csv, b"1,\"7\\\" wide\"\n2,caf\xe9\n").unwrap();
    let mut command = vec!["write", "lines", &csv];
    for flag in [
        &["--file-format", "csv"][..],
        &["--column-names", ",note"],
        &["--quoting", "Backslash"],
        &["--windows-1252"],
    ] {
        let failure = fail(&cluster, &command);
        assert!(failure.message.contains(flag[0]), "{failure}");
        command.extend(flag);
    }
    succeed(&cluster, &command);
    let expected = [r#"{"note":"7\" wide"}"#, r#"{"note":"café"}"#];
    assert_eq!(records(&cluster), expected.map(|value| (None, value.to_owned())));
}

#[test]
fn write_joins_a_date_and_a_time() {
    let (cluster, folder) = (cluster(), tempfile::tempdir().unwrap());
    let csv = write_file(
        &folder,
        "a.csv",
        "day,at\n1970-01-01,01:30+01:00\n1970-01-01,00:30+01:00\n",
    );
    let failure = fail(&cluster, &["write", "lines", &csv, "--date", "day", "--time", "at"]);
    assert!(
        failure.message.contains("line 3: Kafka accepts no time before 1970"),
        "{failure}"
    );
}

#[test]
fn write_sends_the_lines_of_kcat_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    let expected = [
        (None, "none"),
        (Some("ann"), r#"{"b": 1.0, "a": "x:y"}"#),
        (Some("bob"), "7"),
    ]
    .map(|(key, value)| (key.map(str::to_owned), value.to_owned()));
    for (name, delimiter, flags) in [
        ("a.txt", ":", vec![]),
        ("a.jsonl", ":", vec![]),
        ("a", "=>", vec!["-K", "=>"]),
    ] {
        let text = format!("\u{feff}ann{delimiter}{}\r\n\r\nbob{delimiter}7\nnone", expected[1].1);
        let (cluster, file) = (cluster(), write_file(&folder, name, &text));
        let output = succeed(&cluster, &[vec!["write", "lines", &file], flags].concat());
        assert!(output.contains("1 of 3 records have no key"), "{output}");
        assert_eq!(records(&cluster), expected, "{name}");
    }
}

#[test]
fn write_does_not_split_a_line_of_kcat_inside_json() {
    let folder = tempfile::tempdir().unwrap();
    let text = "user:1:{\"a\":1}\n{\"a\":2}\n{\"id\":3}:{\"a\":3}\nzoe :{\"a\":4}\n";
    let file = write_file(&folder, "a.txt", text);
    for (flags, first) in [
        (vec![], ("user:1", r#"{"a":1}"#)),
        (vec!["-K:"], ("user", r#"1:{"a":1}"#)),
    ] {
        let cluster = cluster();
        let output = succeed(&cluster, &[vec!["write", "lines", &file], flags].concat());
        assert!(
            output.contains("1 of 4 records have no key") && output.contains("white space"),
            "{output}"
        );
        let mut expected = [
            (Some(first.0), first.1),
            (None, r#"{"a":2}"#),
            (Some(r#"{"id":3}"#), r#"{"a":3}"#),
            (Some("zoe "), r#"{"a":4}"#),
        ];
        expected.sort_unstable();
        assert_eq!(
            records(&cluster),
            expected.map(|(key, value)| (key.map(str::to_owned), value.to_owned()))
        );
    }
}

#[test]
fn write_finds_the_key_of_each_line_of_kcat() {
    let folder = tempfile::tempdir().unwrap();
    let keys = [r#"{"id":1}"#, "[1,2]", r#""a:b""#, "Doe, John", "user:1", "{ann}:cart"];
    let recognized = keys.map(|key| (key, ":", vec![]));
    for (key, delimiter, flags) in recognized.into_iter().chain([("a:b", "\t", vec!["-K", "\\t"])]) {
        let mut values = ["{}", "", "[1]", "null", r#""x:y""#];
        let text = String::from_iter(values.map(|value| format!("\u{feff}{key}{delimiter}{value}\n")));
        let (cluster, file) = (cluster(), write_file(&folder, "a.txt", &text));
        succeed(&cluster, &[vec!["write", "lines", &file], flags].concat());
        values.sort_unstable();
        assert_eq!(
            records(&cluster),
            values.map(|value| (Some(key.to_owned()), value.to_owned()))
        );
    }
}

#[test]
fn write_rejects_json_that_it_would_cut_or_take_for_a_header() {
    let (cluster, folder) = (cluster(), tempfile::tempdir().unwrap());
    for (text, cause) in [
        ("a:{}\n{\"n\":NaN}\n", "line 2: the line has invalid JSON"),
        ("a:{}\nuser:7:{\"n\":\n", "line 2: the line has invalid JSON"),
        ("a|{\"n\":1}\nb|{\"n\":2}\n", "pass -K"),
        ("{\"n\":1}\n{\"n\":2}\n", "--file-format json-lines"),
    ] {
        let failure = fail(&cluster, &["write", "lines", &write_file(&folder, "a.txt", text)]);
        assert!(failure.message.contains(cause), "{failure}");
    }
    assert_eq!(records(&cluster), []);
}

#[cfg(unix)]
#[test]
fn write_sends_the_rows_of_a_pipe() {
    use std::{io::Write, os::fd::AsRawFd};

    let (cluster, (reader, mut writer)) = (cluster(), std::io::pipe().unwrap());
    writer.write_all(b"ann:1\n").unwrap();
    drop(writer);
    succeed(
        &cluster,
        &["write", "lines", &format!("/dev/fd/{}", reader.as_raw_fd()), "-K:"],
    );
    assert_eq!(records(&cluster), [(Some("ann".to_owned()), "1".to_owned())]);
}

#[test]
fn write_sends_no_line_of_kcat_if_one_is_unreadable() {
    let (cluster, folder) = (cluster(), tempfile::tempdir().unwrap());
    let file = write_file(&folder, "a.txt", "");
    for (line, cause) in [(b"b:caf\xe9".to_vec(), "UTF-8"), (vec![b'x'; 9 << 20], "8 MiB")] {
        std::fs::write(&file, [&b"a:1\n"[..], &line].concat()).unwrap();
        let failure = fail(&cluster, &["write", "lines", &file, "-K:"]);
        assert!(
            failure.message.contains("line 2") && failure.message.contains(cause),
            "{failure}"
        );
    }
    std::fs::write(&file, "a:1\rb:2\r").unwrap();
    let failure = fail(&cluster, &["write", "lines", &file, "-K:"]);
    assert!(failure.message.contains("carriage returns"), "{failure}");
    assert_eq!(records(&cluster), []);
}

#[test]
fn write_says_when_rows_have_no_key() {
    let (cluster, folder) = (cluster(), tempfile::tempdir().unwrap());
    let csv = write_file(&folder, "a.csv", "card,n\nann,1\n,2\n");
    let output = succeed(&cluster, &["write", "lines", &csv]);
    assert!(
        output.contains("2 of 2 records have no key") && output.contains("--key"),
        "{output}"
    );
    let output = succeed(&cluster, &["write", "lines", &csv, "--key", "card"]);
    assert!(
        output.contains("1 of 2 records have no key") && !output.contains("--key"),
        "{output}"
    );
}

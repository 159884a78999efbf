//! Rolling features equal SQLite's `RANGE` windows. Needs the `sqlite3` program, but no broker.
use std::{
    io::Write as _,
    process::{Command, Stdio},
};

use millstream::prelude::*;
use millstream_simulation::random::Lcg;

fn sqlite(script: &str) -> String {
    let mut command = Command::new("sqlite3");
    command.args(["-bail", "-batch", "-list", "-noheader", ":memory:"]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(script.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success());
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn ordered_records_equal_the_range_windows_of_sqlite() {
    let horizons = [0, 30, 700, 6_000];
    let (mut f, all) = (Rolling::<i64>::named("f").grace(millis(0)), horizons.map(millis));
    let (count, sum, values) = (
        f.count("count", all),
        f.sum("sum", all, |n| *n),
        f.distinct("values", all, |n| *n),
    );
    let (min, max, mean) = (
        f.min("min", all, |n| *n),
        f.max("max", all, |n| *n),
        f.mean("mean", all, |n| *n),
    );
    let builder = StreamsBuilder::like_kafka_streams();
    let results = builder
        .stream::<String, i64>("in")
        .group_by_key()
        .rolling(f, move |_, r| {
            let each = [0, 1, 2, 3].map(|h| {
                let mean = (r[mean[h]].unwrap() * 1e9) as i64;
                [
                    r[count[h]],
                    r[sum[h]],
                    r[min[h]].unwrap(),
                    r[max[h]].unwrap(),
                    mean,
                    r[values[h]],
                ]
                .map(|n| n.to_string())
            });
            each.as_flattened().join("|")
        });
    results.to("out");
    let (driver, mut time) = (TopologyTestDriver::new(&builder.build().unwrap()).unwrap(), 0);
    let mut random = Lcg::new(7, Lcg::MMIX_INCREMENT);
    let mut below = |n| random.next_below(n) as i64;
    let (mut script, mut found) = (
        "CREATE TABLE e(k, t, v); CREATE INDEX i ON e(k, t, v);\n".to_owned(),
        Vec::new(),
    );
    for _ in 0..5_000 {
        // Use distinct timestamps, because a SQL window would also include later records with the same timestamp.
        time += 1 + below(8);
        let (key, value) = (["a", "a", "a", "b", "c"][below(5) as usize], below(600) - 300);
        script += &format!("INSERT INTO e VALUES('{key}', {time}, {value});\n");
        driver.pipe_at("in", key.to_owned(), value, time).unwrap();
        found.extend(
            driver
                .read::<String, String>("out")
                .unwrap()
                .into_iter()
                .map(|(_, result)| result),
        );
    }
    let columns = horizons.map(|h| {
        // The EXCLUDE clause states the default. Without it, SQLite 3.40 gets min and max of large frames wrong.
        let w = format!("OVER (PARTITION BY k ORDER BY t RANGE {h} PRECEDING EXCLUDE NO OTHERS)");
        // Window functions do not support DISTINCT.
        let distinct = format!("SELECT count(DISTINCT o.v) FROM e o WHERE o.k = e.k AND o.t BETWEEN e.t - {h} AND e.t");
        format!("count(*) {w}, sum(v) {w}, min(v) {w}, max(v) {w}, CAST(avg(v) {w} * 1e9 AS INT), ({distinct})")
    });
    let expected = sqlite(&format!("{script}SELECT {} FROM e ORDER BY t;\n", columns.join(", ")));
    assert_eq!((found.len(), expected.lines().count()), (5_000, 5_000));
    found
        .iter()
        .zip(expected.lines())
        .for_each(|(found, expected)| assert_eq!(found, expected));
}

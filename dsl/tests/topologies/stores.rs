//! Store lookups from a processor: forward and reverse, over one key and over a range.
use std::error::Error;

use millstream_dsl::{internal::testing::Runner, prelude::*, store::StoreFailure};

use crate::support::{TestResult, input, text, values};

fn all<T>(rows: impl Iterator<Item = Result<T, StoreFailure>>) -> Result<Vec<T>, StoreFailure> {
    rows.collect()
}

type Lookups = fn(&FixedKeyContext<'_, '_, String, String>) -> Result<Vec<String>, BoxError>;

/// Runs `lookups` once inside a processor that is connected to `store`, and returns the strings that it produces.
fn run_lookups(store: Store<String, i64>, lookups: Lookups) -> Result<Vec<String>, Box<dyn Error>> {
    struct LookupProcessor(Lookups);
    impl FixedKeyProcessor<String, String, String> for LookupProcessor {
        fn process(
            &mut self,
            ctx: &FixedKeyContext<'_, '_, String, String>,
            record: FixedKeyRecord<'_, String, String>,
        ) -> Result<(), BoxError> {
            for found in (self.0)(ctx)? {
                ctx.forward(record.with_value(&found))?;
            }
            Ok(())
        }
    }
    let builder = StreamsBuilder::like_kafka_streams();
    input::<String>(&builder)
        .process_values_with(move || LookupProcessor(lookups), Processing::new().with_store(store))
        .to("out");
    let runner = Runner::new(&builder.build()?)?;
    runner.pipe_at("in", text("k"), text("go"), 100)?;
    Ok(values(&runner, "out"))
}

#[test]
fn key_value_store_lookups_and_scans() -> TestResult {
    let found = run_lookups(Store::key_value("rows"), |ctx| {
        let rows = ctx.store::<KeyValueStore<String, i64>>("rows")?;
        let (a, ab, b, c) = (text("a"), text("ab"), text("b"), text("c"));
        rows.put_all([(&c, &4), (&a, &1), (&b, &3), (&ab, &2)])?;
        let kept = rows.put_if_absent(&a, &9)?;
        let deleted = rows.delete(&c)?;
        Ok(vec![
            format!("{:?}", all(rows.all())?),
            format!("{:?}", all(rows.reverse_all())?),
            format!("{:?}", all(rows.range(Some(&ab), None)?)?),
            format!("{:?}", all(rows.reverse_range(None, Some(&ab))?)?),
            format!("{:?}", all(rows.prefix(b"a"))?),
            format!("{kept:?} {deleted:?}"),
        ])
    })?;
    let expected = [
        r#"[("a", 1), ("ab", 2), ("b", 3)]"#,
        r#"[("b", 3), ("ab", 2), ("a", 1)]"#,
        r#"[("ab", 2), ("b", 3)]"#,
        r#"[("ab", 2), ("a", 1)]"#,
        r#"[("a", 1), ("ab", 2)]"#,
        "Some(1) Some(4)",
    ];
    assert_eq!(found, expected);
    Ok(())
}

#[test]
fn window_store_lookups_and_scans() -> TestResult {
    let found = run_lookups(Store::window("windows", hours(1), millis(10), false), |ctx| {
        let windows = ctx.store::<WindowStore<String, i64>>("windows")?;
        let (a, b) = (text("a"), text("b"));
        for (key, start, value) in [(&b, 10, 1), (&a, 20, 2), (&a, 10, 3), (&b, 30, 4)] {
            windows.put(key, Some(&value), start)?;
        }
        windows.put(&b, None, 30)?;
        let fetch_keys = |keys, reverse| all(windows.fetch_range(keys, 10, 20, reverse)?);
        Ok(vec![
            format!("{:?}", all(windows.fetch(&a, 0, 19, false)?)?),
            format!("{:?}", all(windows.fetch(&a, 0, 20, true)?)?),
            format!("{:?}", fetch_keys((None, None), false)?),
            format!("{:?}", fetch_keys((None, Some(&a)), true)?),
            format!("{:?} {:?}", windows.get(&b, 10)?, windows.get(&b, 30)?),
            format!("{:?}", all(windows.all(true))?),
        ])
    })?;
    let expected = [
        "[(10, 3)]",
        "[(20, 2), (10, 3)]",
        r#"[("a", 10, 3), ("a", 20, 2), ("b", 10, 1)]"#,
        r#"[("a", 20, 2), ("a", 10, 3)]"#,
        "Some(1) None",
        r#"[("b", 10, 1), ("a", 20, 2), ("a", 10, 3)]"#,
    ];
    assert_eq!(found, expected);
    Ok(())
}

#[test]
fn session_store_lookups_and_scans() -> TestResult {
    let found = run_lookups(Store::session("sessions", hours(1)), |ctx| {
        let sessions = ctx.store::<SessionStore<String, i64>>("sessions")?;
        let (a, b) = (text("a"), text("b"));
        let window = |start, end| Window { start, end };
        for (key, session, value) in [(&a, window(1, 5), 1), (&a, window(20, 25), 2), (&b, window(3, 8), 3)] {
            sessions.put(key, session, Some(&value))?;
        }
        let spans = |rows: Vec<(String, Window, i64)>| -> Vec<_> {
            rows.into_iter()
                .map(|(key, w, value)| format!("{key}@{}-{}={value}", w.start, w.end))
                .collect()
        };
        let mut found = vec![
            spans(all(sessions.find_range((None, None), 0, 100, false)?)?).join(" "),
            spans(all(sessions.find_range((Some(&a), Some(&a)), 0, 100, true)?)?).join(" "),
            spans(all(sessions.find_range((None, None), 6, 10, false)?)?).join(" "),
            format!(
                "{} {}",
                all(sessions.find(&a, 6, 30)?)?.len(),
                all(sessions.fetch(&a)?)?.len()
            ),
        ];
        sessions.remove(&a, window(1, 5))?;
        found.push(format!(
            "{:?} {:?}",
            sessions.get(&a, window(1, 5))?,
            sessions.get(&a, window(20, 25))?
        ));
        Ok(found)
    })?;
    let expected = [
        "a@1-5=1 a@20-25=2 b@3-8=3",
        "a@20-25=2 a@1-5=1",
        "b@3-8=3",
        "1 2",
        "None Some(2)",
    ];
    assert_eq!(found, expected);
    Ok(())
}

/// The store rejects a deletion that is older than the history retention. The row remains, so `delete` returns `None`.
#[test]
fn deletion_older_than_the_history_returns_no_row() -> TestResult {
    let found = run_lookups(Store::versioned("versions", millis(10)), |ctx| {
        let versions = ctx.store::<VersionedKeyValueStore<String, i64>>("versions")?;
        let (a, b) = (text("a"), text("b"));
        versions.put(&a, Some(&1), 20)?;
        versions.put(&b, Some(&2), 60)?;
        let deleted = versions.delete(&a, 49)?.map(|row| row.value);
        let kept = versions.get(&a)?.map(|row| row.value);
        let now = versions.delete(&a, 50)?.map(|row| row.value);
        Ok(vec![format!("{deleted:?} {kept:?} {now:?}")])
    })?;
    assert_eq!(found, ["None Some(1) Some(1)"]);
    Ok(())
}

#[test]
fn versioned_store_lookups() -> TestResult {
    let found = run_lookups(Store::versioned("versions", hours(1)), |ctx| {
        let versions = ctx.store::<VersionedKeyValueStore<String, i64>>("versions")?;
        let key = text("a");
        let mut puts = vec![versions.put(&key, Some(&1), 10)?];
        puts.push(versions.put(&key, Some(&2), 30)?);
        // An out-of-order version is valid until the timestamp of the next version, 30 here. `put` returns that time.
        puts.push(versions.put(&key, Some(&3), 20)?);
        let value_at = |time| versions.get_as_of(&key, time).map(|found| found.map(|row| row.value));
        let mut found = vec![
            format!("{puts:?}"),
            format!("{:?} {:?} {:?}", value_at(9)?, value_at(19)?, value_at(25)?),
        ];
        versions.delete(&key, 40)?;
        found.push(format!(
            "{:?} {:?}",
            versions.get(&key)?.map(|row| row.value),
            value_at(39)?
        ));
        Ok(found)
    })?;
    assert_eq!(found[1..], ["None Some(1) Some(3)", "None Some(2)"]);
    assert!(found[0].ends_with(", 30]"), "{found:?}");
    Ok(())
}

//! Tests the *move*: after the key encoding has changed, start-up transfers store rows to the partitions of their new
//! key bytes (see `docs/keys.md`). The results must equal those of an application whose encoding never changed.
use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, atomic::Ordering::SeqCst},
};

use millstream::prelude::*;
use tempfile::TempDir;

use super::{
    crashing::{CrashTrigger, CrashingCluster},
    migration::{directory, recorded},
    recording::{Format, Key, Snapshot, copy_state, rename_customer, report},
    repartitioned::{IDS, Input, before_upgrade, catch_up, instance, new_cluster, topology},
};
use crate::support::Outcome;

const GUARANTEES: [ProcessingGuarantee; 2] = [ProcessingGuarantee::AtLeastOnce, ProcessingGuarantee::ExactlyOnce];
const PROTOCOLS: [GroupProtocol; 2] = [GroupProtocol::Streams, GroupProtocol::Classic];

/// Maps each output key, such as `count 7` (operator label and key ID), to its sorted values.
type Results = BTreeMap<String, Vec<String>>;

/// The topics and the state directory that the previous version left behind.
pub(super) struct PreviousVersion {
    pub(super) format: Format,
    pub(super) snapshot: Snapshot,
    state: TempDir,
}

impl PreviousVersion {
    /// Loads the recording of the earlier release, which repartitioned by the JSON key bytes of another producer.
    pub(super) fn release() -> Outcome<Self> {
        let [(_, format), _] = Format::all();
        Ok(Self {
            format,
            snapshot: recorded("repartitioned")?,
            state: directory("repartitioned", true)?,
        })
    }

    /// Runs a previous version of the application that has a different Avro key schema.
    async fn schema() -> Outcome<Self> {
        let ([_, (_, format)], state) = (Format::all(), tempfile::tempdir()?);
        let snapshot = before_upgrade(&format, &format.serde(1), state.path()).await;
        Ok(Self {
            format,
            snapshot,
            state,
        })
    }

    pub(super) fn directory(&self, with_state: bool) -> Outcome<TempDir> {
        let dir = tempfile::tempdir()?;
        if with_state {
            copy_state(self.state.path(), dir.path());
            std::fs::remove_file(dir.path().join("keys/kafka-streams-process-metadata"))?;
        }
        Ok(dir)
    }

    /// Returns two copies of the previous version's state directory, and one empty directory.
    fn three_directories(&self) -> Outcome<[TempDir; 3]> {
        Ok([self.directory(true)?, self.directory(true)?, self.directory(false)?])
    }

    fn topology(&self) -> Topology {
        topology(&self.format.serde(0))
    }

    /// Sends the last input in a third key encoding, and returns the results of the previous and the current version.
    async fn finish(&self, app: &KafkaStreams, cluster: &MemoryCluster) -> Outcome<Results> {
        app.until_running(seconds(120)).await?;
        send_last_part(&Input::new(cluster, &self.format, 2), app).await;
        let text = |bytes: &Option<Vec<u8>>| String::from_utf8(bytes.clone().unwrap()).unwrap();
        let earlier = self.snapshot.topics["out"].partitions[0].iter();
        let earlier = earlier.map(|(key, value, ..)| (text(key), text(value)));
        Ok(sorted(earlier.chain(cluster.read("out", StringSerde, StringSerde)?)))
    }

    /// Returns the results of an application that has always had the current encoding.
    async fn expected(&self) -> Outcome<Results> {
        let (cluster, dir) = (new_cluster(), tempfile::tempdir()?);
        let app = instance(dir.path()).start_on(cluster.clone(), self.topology()).await?;
        let input = Input::new(&cluster, &self.format, 0);
        input.send_first_part(&app).await;
        input.send_second_part(&app).await;
        send_last_part(&input, &app).await;
        app.close(CloseOptions::default()).await?;
        let results = sorted(cluster.read("out", StringSerde, StringSerde)?);
        assert_eq!(
            results.len(),
            12 * IDS.count(),
            "every operator has results for every key"
        );
        Ok(results)
    }
}

async fn send_last_part(input: &Input<'_>, app: &KafkaStreams) {
    catch_up(app).await;
    rename_customer(input.cluster, "Cat");
    input.send("visits", IDS, "visit", 26);
    input.send("clicks", IDS, "c26", 26);
    catch_up(app).await;
    input.send("views", IDS.step_by(3), "v27", 27);
    catch_up(app).await;
    // Closes all earlier windows and releases all buffers.
    input.send("clicks", IDS, "c2000", 2_000);
    catch_up(app).await;
}

fn sorted(records: impl IntoIterator<Item = (String, String)>) -> Results {
    let mut results = Results::new();
    for (key, value) in records {
        results.entry(key).or_default().push(value);
    }
    // Ignore the values that `suppress` emits. Whether they include the last click depends on the timestamps of the
    // other keys in the same partition.
    results
        .iter_mut()
        .filter(|(key, _)| key.starts_with("held"))
        .for_each(|(_, values)| {
            values.iter_mut().for_each(String::clear);
        });
    results.values_mut().for_each(|values| values.sort());
    results
}

#[track_caller]
fn assert_same(found: &Results, expected: &Results, case: &str) {
    let keys = expected
        .keys()
        .chain(found.keys().filter(|key| !expected.contains_key(*key)));
    let differing = keys.filter(|key| found.get(*key) != expected.get(*key));
    let list: Vec<_> = differing
        .map(|key| format!("{key}: {:?} instead of {:?}", found.get(key), expected.get(key)))
        .collect();
    assert!(list.is_empty(), "{case}:\n{}", list.join("\n"));
}

async fn assert_upgrade_keeps_results(previous: PreviousVersion) -> Outcome {
    let expected = previous.expected().await?;
    for guarantee in GUARANTEES {
        for with_state in [true, false] {
            let (cluster, dir) = (previous.snapshot.cluster(), previous.directory(with_state)?);
            let builder = instance(dir.path()).processing_guarantee(guarantee);
            let app = builder.start_on(cluster.clone(), previous.topology()).await?;
            let case = format!("{guarantee:?}, local state: {with_state}");
            assert_same(&previous.finish(&app, &cluster).await?, &expected, &case);
            app.close(CloseOptions::default()).await?;
        }
    }
    Ok(())
}

#[tokio::test]
async fn rows_move_if_the_release_partitioned_them_by_another_encoding() -> Outcome {
    assert_upgrade_keeps_results(PreviousVersion::release()?).await
}

#[tokio::test]
async fn an_instance_joins_an_idle_application_after_its_move() -> Outcome {
    let previous = PreviousVersion::release()?;
    let (cluster, dirs) = (
        previous.snapshot.cluster(),
        [tempfile::tempdir()?, tempfile::tempdir()?],
    );
    let start = |n: usize| instance(dirs[n].path()).start_on(cluster.clone(), previous.topology());
    let first = start(0).await?;
    first.until_running(seconds(120)).await?;
    let second = start(1).await?;
    second.until_running(seconds(120)).await?;
    second.close(CloseOptions::default()).await?;
    Ok(first.close(CloseOptions::default()).await?)
}

#[tokio::test]
async fn backlog_is_processed_against_the_moved_rows() -> Outcome {
    let previous = PreviousVersion::release()?;
    let (cluster, dir) = (previous.snapshot.cluster(), previous.directory(true)?);
    Input::new(&cluster, &previous.format, 2).send("visits", IDS, "visit", 26);
    rename_customer(&cluster, "Cat");
    // Each task has its own thread, so upstream tasks keep producing while downstream tasks move their rows.
    let builder = instance(dir.path()).stream_threads(8);
    let app = builder.start_on(cluster.clone(), previous.topology()).await?;
    app.until_running(seconds(120)).await?;
    catch_up(&app).await;
    let results = sorted(cluster.read("out", StringSerde, StringSerde)?);
    for id in IDS {
        assert_eq!(results[&format!("visit {id}")], ["2"]);
        assert_eq!(results[&format!("order {id}")], ["Some(AnnBea)", "Some(AnnBeaCat)"]);
    }
    Ok(app.close(CloseOptions::default()).await?)
}

/// Runs an instance until all rows have moved. Returns `true` if it crashes first.
async fn run_until_moved_or_crashed(
    builder: KafkaStreamsBuilder,
    previous: &PreviousVersion,
    cluster: &MemoryCluster,
    trigger: &Arc<CrashTrigger>,
) -> Outcome<bool> {
    let outcome = match builder
        .start_on(CrashingCluster(cluster.clone(), trigger.clone()), previous.topology())
        .await
    {
        Ok(app) => app
            .until_running(seconds(120))
            .await
            .and(app.close(CloseOptions::default()).await),
        Err(error) => Err(error),
    };
    Ok(trigger.has_crashed() || outcome.map(|()| false)?)
}

#[tokio::test]
async fn a_move_resumes_after_a_crash_in_each_phase() -> Outcome {
    let previous = PreviousVersion::release()?;
    let expected = previous.expected().await?;
    for guarantee in GUARANTEES {
        let (cluster, trigger, dir) = (
            previous.snapshot.cluster(),
            Arc::new(CrashTrigger::default()),
            previous.directory(true)?,
        );
        let builder = || instance(dir.path()).processing_guarantee(guarantee);
        for phase in 1..=6 {
            trigger.remaining_requests.store(0, SeqCst);
            trigger.phase.store(phase, SeqCst);
            assert!(
                run_until_moved_or_crashed(builder(), &previous, &cluster, &trigger).await?,
                "phase {phase}"
            );
        }
        let app = builder().start_on(cluster.clone(), previous.topology()).await?;
        assert_same(
            &previous.finish(&app, &cluster).await?,
            &expected,
            &format!("{guarantee:?}"),
        );
        app.close(CloseOptions::default()).await?;
    }
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn rows_move_after_a_change_of_the_key_schema() -> Outcome {
        assert_upgrade_keeps_results(PreviousVersion::schema().await?).await
    }

    #[tokio::test]
    async fn concurrent_instances_move_rows_and_promoted_standbys_have_them() -> Outcome {
        let previous = PreviousVersion::release()?;
        let expected = previous.expected().await?;
        for (guarantee, protocol) in GUARANTEES.into_iter().flat_map(|g| PROTOCOLS.map(|p| (g, p))) {
            let cluster = previous.snapshot.cluster();
            let dirs = previous.three_directories()?;
            let start = |n: usize| {
                let builder = instance(dirs[n].path()).processing_guarantee(guarantee);
                let builder = builder.group_protocol(protocol).stream_threads(2).standby_replicas(1);
                builder.start_on(cluster.clone(), previous.topology())
            };
            let (first, second, third) = tokio::try_join!(start(0), start(1), start(2))?;
            for app in [&first, &second, &third] {
                app.until_running(seconds(120)).await?;
            }
            catch_up(&first).await;
            first.close(CloseOptions::default()).await?;
            third.close(CloseOptions::default()).await?;
            let case = format!("{guarantee:?}, {protocol:?}");
            assert_same(&previous.finish(&second, &cluster).await?, &expected, &case);
            second.close(CloseOptions::default()).await?;
        }
        Ok(())
    }

    #[tokio::test]
    async fn rows_move_again_only_after_another_schema_change() -> Outcome {
        let previous = PreviousVersion::schema().await?;
        let (cluster, dir, other) = (
            previous.snapshot.cluster(),
            previous.directory(true)?,
            tempfile::tempdir()?,
        );
        let start =
            |dir: &Path, encoding| instance(dir).start_on(cluster.clone(), topology(&previous.format.serde(encoding)));
        let first = start(dir.path(), 2).await?;
        first.until_running(seconds(120)).await?;
        catch_up(&first).await;
        // The second instance starts, which shows that it needs no move. A move would wait for the first instance to stop.
        start(other.path(), 2).await?.close(CloseOptions::default()).await?;
        first.close(CloseOptions::default()).await?;
        cluster.clean_logs();
        let app = start(dir.path(), 0).await?;
        assert_same(
            &previous.finish(&app, &cluster).await?,
            &previous.expected().await?,
            "second move",
        );
        let counts = app.local(&app.store::<Key, i64>("counts")?)?;
        assert_eq!(counts.all().count(), IDS.count());
        Ok(app.close(CloseOptions::default()).await?)
    }

    /// Crashes an instance repeatedly during the move, a little later each time. The runs rotate over three directories.
    async fn assert_move_survives_crashes(guarantee: ProcessingGuarantee, protocol: GroupProtocol) -> Outcome {
        let previous = PreviousVersion::release()?;
        let (cluster, trigger) = (previous.snapshot.cluster(), Arc::new(CrashTrigger::default()));
        let dirs = previous.three_directories()?;
        // Without transactions, a crash causes duplicate results. So at-least-once runs crash only once rows are moving.
        trigger
            .is_armed
            .store(guarantee == ProcessingGuarantee::ExactlyOnce, SeqCst);
        let builder = |run: usize| {
            let builder = instance(dirs[run % 3].path()).processing_guarantee(guarantee);
            builder.group_protocol(protocol).instance_name("only")
        };
        let mut run = 0;
        loop {
            trigger.remaining_requests.store(1 + 9 * i64::try_from(run)?, SeqCst);
            if !run_until_moved_or_crashed(builder(run), &previous, &cluster, &trigger).await? {
                break;
            }
            run += 1;
        }
        assert!(run > 15, "only {run} crashes");
        let app = builder(run + 1).start_on(cluster.clone(), previous.topology()).await?;
        let mut found = previous.finish(&app, &cluster).await?;
        if guarantee == ProcessingGuarantee::AtLeastOnce {
            // The sub-topology of the orders may have crashed while it processed its backlog, which duplicates results.
            found
                .iter_mut()
                .filter(|(key, _)| key.starts_with("order"))
                .for_each(|(_, values)| values.dedup());
        }
        assert_same(&found, &previous.expected().await?, "after crashes");
        Ok(app.close(CloseOptions::default()).await?)
    }

    #[tokio::test]
    async fn a_move_resumes_after_crashes_under_exactly_once() -> Outcome {
        assert_move_survives_crashes(ProcessingGuarantee::ExactlyOnce, GroupProtocol::Streams).await
    }

    #[tokio::test]
    async fn a_move_resumes_after_crashes_under_at_least_once() -> Outcome {
        assert_move_survives_crashes(ProcessingGuarantee::AtLeastOnce, GroupProtocol::Classic).await
    }
}

/// Stores each click with a header in a store that retains duplicates, and forwards all stored clicks of the key.
struct ClickHistory;

impl Processor<Key, String, Key, String> for ClickHistory {
    fn process(
        &mut self,
        ctx: &ProcessorContext<'_, Key, String>,
        record: Record<'_, Key, String>,
    ) -> Result<(), BoxError> {
        let store = ctx.store::<TimestampedWindowStoreWithHeaders<Key, String>>("clicks")?;
        let headers = Headers::new();
        headers.add("click", Some(record.value.as_bytes()));
        store.put(
            record.key,
            record.value,
            record.timestamp,
            record.timestamp + 1,
            &headers,
        )?;
        let mut all = Vec::new();
        for row in store.fetch(record.key, 0, i64::MAX, false)? {
            let (_, row) = row?;
            let header = row.headers.last("click").map(|header| header.value);
            all.push(format!("{} {} {header:?}", row.value, row.timestamp));
        }
        all.sort();
        Ok(ctx.forward(record.with_value(&all.join(",")))?)
    }
}

fn topology_with_timers_and_ttl(keys: &SharedSerde<Key>) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.default_serde(keys.clone());
    let clicks = builder
        .stream(Consumed::<Key, String>::topic("clicks").with(keys.clone(), StringSerde))
        .repartition_with(Repartitioned::named("clicks"));
    let quiet = clicks.process_keyed("quiet", |count: &mut i64, event, out| match event {
        KeyedEvent::Record(_) => {
            *count += 1;
            out.timer_in(&format!("after {count}"), seconds(100));
        }
        KeyedEvent::Timer(_) => out.emit(*count),
    });
    report("timer", &quiet);
    let expiring = Materialized::named("expiring").ttl(seconds(100));
    report("ttl", &clicks.to_table_with(expiring).to_stream());
    let store = Store::<Key, String>::window_with_headers("clicks", hours(1), seconds(1), true);
    report(
        "all",
        &clicks.process_with(|| ClickHistory, Processing::new().with_store(store)),
    );
    builder.build().unwrap()
}

#[tokio::test]
async fn timers_expiry_times_duplicates_and_headers_move_with_their_rows() -> Outcome {
    let [_, (_, format)] = Format::all();
    let mut runs = Vec::new();
    for encodings in [[0, 0], [1, 0]] {
        let (cluster, dir) = (new_cluster(), tempfile::tempdir()?);
        for (encoding, clicks) in encodings
            .into_iter()
            .zip([[("a", 0), ("b", 0)], [("c", 1), ("d", 500)]])
        {
            let topology = topology_with_timers_and_ttl(&format.serde(encoding));
            let app = instance(dir.path()).start_on(cluster.clone(), topology).await?;
            for (value, second) in clicks {
                Input::new(&cluster, &format, encoding).send("clicks", IDS, value, second);
            }
            catch_up(&app).await;
            app.close(CloseOptions::default()).await?;
        }
        runs.push(sorted(cluster.read("out", StringSerde, StringSerde)?));
    }
    assert_eq!(runs[0]["timer 0"], ["3"; 3]);
    assert_eq!(runs[0]["ttl 0"][0], "None");
    assert_same(&runs[1], &runs[0], "new schema");
    Ok(())
}

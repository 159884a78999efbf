//! The recommender on a file of clicks: its back-test, and the program of `docs/recommendations.md`.
use std::{path::Path, process::Command};

use millstream::prelude::*;
use millstream_examples::recommendations::{CLICKS, Click, Options, recommend};

/// The last two rows are not in time order.
const FILE: &str = "SessionId,Product ID,event_time,part
a,10,1700000001,train
a,5,1700000002,train
b,9,1700000003,valid
b,5,1700000004,valid
c,7,1700000005,train
c,,1700000006,train
d,10,1700000008,test
d,5,1700000007,test
";

/// Runs the program on `FILE`, and returns what it prints.
fn demo(directory: &Path, flags: &[&str]) -> Result<String, BoxError> {
    std::fs::write(directory.join("clicks.csv"), FILE)?;
    let mut program = Command::new(env!("CARGO_BIN_EXE_recommendations"));
    let output = program.current_dir(directory).arg("clicks.csv").args(flags).output()?;
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout)?),
        false => Err(String::from_utf8(output.stderr)?.into()),
    }
}

#[test]
fn the_back_test_scores_and_writes_every_list() -> Result<(), BoxError> {
    let directory = tempfile::tempdir()?;
    for (flags, last_lists, mrr) in [
        (&["--no-fallback"][..], [r#"["9","10"]"#, r#"["9"]"#], "0.5000"),
        (&[], [r#"["9","10","7"]"#, r#"["9","7"]"#], "0.5000"),
        (
            &["--revisits", "--train-only"],
            [r#"["10","7"]"#, r#"["5","7"]"#],
            "1.0000",
        ),
    ] {
        let report = demo(directory.path(), &[flags, &["--output", "lists.jsonl"]].concat())?;
        let scores = format!("1 lists were followed by another click\nrecommended  hit rate@20 1.0000   MRR@20 {mrr}");
        assert!(
            report.contains("7, and 1 skipped") && report.contains(&scores),
            "{report}"
        );
        let rows = std::fs::read_to_string(directory.path().join("lists.jsonl"))?;
        let rows: Vec<serde_json::Value> = rows.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        assert_eq!(
            Vec::from_iter(rows[5..].iter().map(|row| row["items"].to_string())),
            last_lists
        );
        assert_eq!(rows[6]["time"], "2023-11-14T22:13:28.000Z");
    }
    for (flags, advice) in [
        (&["--output", "clicks.csv"][..], "belongs to the input"),
        (
            &["--part", "SessionId", "--train-only"],
            "no visit is in the part `train`",
        ),
        (
            &["--header-line", "1", "--column-names", "user,what,time,"],
            "add `--item COLUMN`",
        ),
    ] {
        let error = demo(directory.path(), flags).err().ok_or(advice)?.to_string();
        assert!(error.contains(advice), "{error}");
    }
    Ok(())
}

#[test]
fn the_chapter_quotes_tested_code() {
    let words = |text: &str| Vec::from_iter(text.split_whitespace()).join(" ");
    let source = words(include_str!("recommendations_on_files.rs"))
        + &words(include_str!("../../src/recommendations/topology.rs"));
    let blocks = include_str!("../../../docs/recommendations.md")
        .split("```rust\n")
        .skip(1);
    let is_quoted = blocks
        .filter_map(|rest| rest.split("```").next())
        .map(|block| source.contains(&words(block)));
    assert_eq!(Vec::from_iter(is_quoted), [true; 4]);
}

#[cfg(feature = "http")]
mod chapter {
    use std::{path::Path, time::Duration};

    use millstream::{cluster::Cluster, prelude::*};
    use millstream_examples::recommendations::{
        ALL, CLICKS, Click, Counts, List, NEIGHBOURS, Options, SEEN, Seen, TRENDING, recommend,
    };
    use millstream_files::FileInput;

    fn topology(clicks: Consumed<String, Click>, options: Options) -> Result<Topology, BuildError> {
        let builder = StreamsBuilder::exact();
        recommend(&builder, &builder.stream(clicks), options, |_| true).to("lists");
        builder.build()
    }

    fn version(id: &str, data: &Path) -> KafkaStreamsBuilder {
        KafkaStreams::builder(id)
            .journal(Duration::MAX)
            .state_dir(data.join("state"))
    }

    async fn start(cluster: impl Cluster + 'static, data: &Path, cut_over_ms: i64) -> Result<KafkaStreams, BoxError> {
        let clicks = Consumed::topic(CLICKS).history_before(cut_over_ms);
        let file = FileInput::<Click>::open(data.join("clicks.csv"));
        let app = version("lists-1", data)
            .history(CLICKS, file.key_column("session").time_column("time").sort())
            .start_on(cluster, topology(clicks, Options::default())?)
            .await?;
        app.until_ready(minutes(10)).await?;
        Ok(app)
    }

    async fn follow(cluster: impl Cluster + 'static, data: &Path, options: Options) -> Result<KafkaStreams, BoxError> {
        let topology = topology(Consumed::topic(CLICKS), options)?;
        let app = version("lists-2", data).follow("lists-1");
        Ok(app.start_on(cluster, topology).await?)
    }

    async fn list_of(app: &StreamsHandle, visit: &str, options: Options) -> Result<List, BoxError> {
        let seen = app.remote(&app.store::<String, Seen>(SEEN)?)?.with_standbys();
        let trending = app.remote(&app.store::<String, Counts>(TRENDING)?)?.with_standbys();
        let neighbours = app.remote(&app.store::<String, Counts>(NEIGHBOURS)?)?.with_standbys();

        let (seen, trending) = tokio::try_join!(seen.lookup(visit), trending.lookup(ALL))?;
        let visit = seen.value.unwrap_or_default().with_trending(&[trending.value]);
        let rows = neighbours.get_many(&visit.seeds()).await?;
        Ok(visit.rank(&rows, options).list)
    }

    mod program {
        #![allow(dead_code, clippy::print_stdout, reason = "a program that needs a broker")]
        use super::*;

        #[tokio::main]
        async fn main() -> Result<(), BoxError> {
            let cluster = KafkaCluster::connect("localhost:9092", &[])?;
            cluster.create_topics(&[CLICKS, "lists"], 3)?;
            let mut options = Options::default();
            let app = if std::env::args().any(|argument| argument == "v2") {
                options.revisits = true;
                follow(cluster, Path::new("."), options).await?
            } else {
                let cut_over_ms = std::fs::read_to_string("cut-over")?.trim().parse()?;
                start(cluster, Path::new("."), cut_over_ms).await?
            };
            println!("Enter a visit, or Ctrl-D to stop.");
            for visit in std::io::stdin().lines() {
                println!("{:?}", list_of(&app.handle(), &visit?, options).await);
            }
            Ok(app.close(CloseOptions::default()).await?)
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_promoted_version_knows_the_file_and_the_live_clicks() -> Result<(), BoxError> {
        let (cluster, data) = (MemoryCluster::new(), tempfile::tempdir()?);
        cluster.create_topics(&[CLICKS, "lists"], 2)?;
        let time = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())? - 60_000;
        let rows = format!("session,item,time\na,tea,{time}\na,jam,{time}\n");
        std::fs::write(data.path().join("clicks.csv"), rows)?;
        let old = start(cluster.clone(), data.path(), time + 1_000).await?;
        let clicks = ["bread", "tea"].map(|item| ("b", Click { item: item.to_owned() }));
        cluster.write(CLICKS, StringSerde, json::<Click>(), clicks)?;
        old.until_caught_up(minutes(1)).await?;

        let options = Options {
            revisits: true,
            ..Options::default()
        };
        let new = follow(cluster.clone(), data.path(), options).await?;
        new.until_caught_up(minutes(1)).await?;
        millstream::versions::Promotion::of("lists-2").run(&cluster)?;
        new.until_caught_up(minutes(1)).await?;
        let entries = list_of(&new.handle(), "b", options).await?.entries;
        assert_eq!(
            Vec::from_iter(entries.into_iter().map(|entry| entry.item)),
            ["bread", "jam"]
        );
        old.close(CloseOptions::default()).await?;
        Ok(new.close(CloseOptions::default()).await?)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_warm_start_serves_known_and_unknown_visits() -> Result<(), BoxError> {
        let (cluster, data) = (MemoryCluster::new(), tempfile::tempdir()?);
        cluster.create_topics(&[CLICKS, "lists"], 2)?;
        let rows = super::FILE
            .replace("SessionId,Product ID,event_", "session,item,")
            .replace("c,,", "e,10,");
        std::fs::write(data.path().join("clicks.csv"), rows)?;
        let app = start(cluster, data.path(), 1_700_000_009_000).await?;
        for (visit, items) in [("d", "9 7"), ("c", "5 10 9"), ("unknown", "5 10 7 9")] {
            let entries = list_of(&app.handle(), visit, Options::default()).await?.entries;
            assert_eq!(
                Vec::from_iter(entries.into_iter().map(|entry| entry.item)).join(" "),
                items
            );
        }
        Ok(app.close(CloseOptions::default()).await?)
    }
}

mod extended {
    use millstream::replay::{MemoryInput, MemoryOutput, Replay};

    use super::*;

    #[test]
    fn the_records_of_a_crawler_stay_small() -> Result<(), BoxError> {
        let (builder, sizes) = (StreamsBuilder::exact(), MemoryOutput::<String, i64>::new());
        let lists = recommend(&builder, &builder.stream(CLICKS), Options::default(), |_| true);
        lists
            .map_values(|all| (all.list.seen.len() + all.list.entries.len() + all.trending.len()) as i64)
            .to("sizes");
        let click = |n: i64| ("crawler".to_owned(), Click { item: n.to_string() }, n);
        let replay = Replay::new(&builder.build()?).input(CLICKS, MemoryInput::new((0..100_000).map(click)));
        replay.output("sizes", sizes.clone()).run()?;
        let sizes = Vec::from_iter(sizes.take().into_iter().filter_map(|row| row.value));
        assert_eq!((sizes.len(), sizes.iter().max()), (100_000, Some(&60)));
        Ok(())
    }
}

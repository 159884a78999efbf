//! The demos are exact, and continue only exact state.
use clap::Parser;
use millstream::{
    prelude::*,
    testing::{Faults, Simulator},
};
use millstream_examples::{fraud, recommendations, setup, word_count};

/// An hour before the simulator's clock starts.
pub(crate) const PAST_MS: i64 = 1_699_996_400_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_demo_continues_exact_state_and_rejects_any_other() -> Result<(), BoxError> {
    use word_count::{APPLICATION, Arguments, COUNTS, LINES};
    let common = Arguments::parse_from(["word_count", "--threads", "1"]).common;
    let earlier = StreamsBuilder::like_kafka_streams();
    let lines = earlier.stream::<String, String>(LINES);
    lines.group_by(|_, word| word.clone()).count().to_stream().to(COUNTS);
    for (topology, is_exact) in [(earlier.build()?, false), (word_count::topology()?, true)] {
        let (cluster, state) = (setup::connect(&common)?, setup::StateDir::of(&common)?);
        cluster.create_topics(&[LINES, COUNTS], 2)?;
        setup::require_exact_state(&*cluster, APPLICATION)?;
        cluster.write(LINES, StringSerde, StringSerde, [("poem", "mill")])?;
        let app = setup::start(APPLICATION, topology, &cluster, &common, &state).await?;
        app.until_caught_up(minutes(2)).await?;
        app.close(CloseOptions::default()).await?;
        let error = setup::require_exact_state(&*cluster, APPLICATION).err();
        let advice = format!("run `millstream reset {APPLICATION}`");
        assert_eq!(
            error.map(|error| error.to_string().contains(&advice)),
            (!is_exact).then_some(true)
        );
    }
    Ok(())
}

#[test]
fn state_from_a_release_without_manifests_is_rejected() -> Result<(), BoxError> {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["fraud-detection-risk-changelog"], 1)?;
    assert!(setup::require_exact_state(&cluster, fraud::APPLICATION).is_err());
    setup::require_exact_state(&cluster, word_count::APPLICATION)
}

#[test]
fn faults_change_no_hit_rate_of_the_recommendations() -> Result<(), Box<dyn std::error::Error>> {
    use recommendations::{CLICKS, Click, Generator, QUALITY, Quality, TRENDING};
    let clicks = Generator::new(5, 10, 40).ending_at(PAST_MS).clicks();
    let count = u64::try_from(clicks.len())?;
    let simulator = Simulator::new(StreamsConfig::new("recommendations"), recommendations::topology()?)
        .instances(3)
        .topic(CLICKS, 4)
        .topic(TRENDING, 1)
        .topic(QUALITY, 1)
        .timed_records(CLICKS, StringSerde, json::<Click>(), clicks);
    let mut results = Vec::new();
    for run in [simulator.run(0)?, simulator.faults(Faults::none()).run(1)?] {
        results.push(
            run.read(QUALITY, StringSerde, json::<Quality>())?
                .pop()
                .ok_or("no result")?
                .1,
        );
    }
    assert_eq!((results[0].clicks, results[0]), (count, results[1]));
    Ok(())
}

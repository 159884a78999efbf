//! The exact topologies of the demos, and how a demo chooses between them and the compatible ones.
use clap::Parser;
use millstream::{
    prelude::*,
    testing::{Faults, Simulator},
};
use millstream_examples::{fraud, recommendations, setup, word_count};

/// An hour before the simulator's clock starts.
const PAST_MS: i64 = 1_699_996_400_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_demo_keeps_the_builder_of_its_state_and_its_unread_repartition_records() -> Result<(), BoxError> {
    use word_count::{APPLICATION, Arguments, COUNTS, LINES};
    let common = Arguments::parse_from(["word_count", "--threads", "1"]).common;
    let at_least_once = Arguments::parse_from(["word_count", "--at-least-once"]).common;
    for was_exact in [false, true] {
        let (cluster, state) = (setup::connect(&common)?, setup::StateDir::of(&common)?);
        cluster.create_topics(&[LINES, COUNTS], 2)?;
        assert!(common.runs_exact(&*cluster, APPLICATION)? && !at_least_once.runs_exact(&*cluster, APPLICATION)?);
        let count_one_more = async |is_exact| -> Result<Option<i64>, BoxError> {
            let topology = if is_exact {
                word_count::exact_topology()?
            } else {
                word_count::topology()?
            };
            cluster.write(LINES, StringSerde, StringSerde, [("poem", "mill")])?;
            let app = setup::start(APPLICATION, topology, &cluster, &common, &state).await?;
            app.until_caught_up(minutes(2)).await?;
            app.close(CloseOptions::default()).await?;
            Ok(cluster
                .read(COUNTS, StringSerde, I64Serde)?
                .pop()
                .map(|(_, count)| count))
        };
        assert_eq!(count_one_more(was_exact).await?, Some(1));
        if !was_exact {
            // A killed instance leaves such a record.
            let topics = cluster.admin("test")?.topics(minutes(1))?;
            let topic = topics.iter().find(|topic| topic.ends_with("-repartition"));
            cluster.write(topic.ok_or("no topic")?, StringSerde, StringSerde, [("mill", "mill")])?;
        }
        let is_exact = common.runs_exact(&*cluster, APPLICATION)?;
        assert_eq!(is_exact, was_exact);
        assert_eq!(count_one_more(is_exact).await?, Some(if was_exact { 2 } else { 3 }));
    }
    Ok(())
}

#[test]
fn state_from_a_release_without_manifests_is_not_exact() -> Result<(), BoxError> {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["fraud-detection-risk-changelog"], 1)?;
    assert!(!setup::can_be_exact(&cluster, fraud::APPLICATION)?);
    assert!(setup::can_be_exact(&cluster, word_count::APPLICATION)?);
    Ok(())
}

#[test]
fn both_fraud_topologies_raise_the_same_alerts() -> Result<(), BoxError> {
    let mut results = Vec::new();
    for topology in [fraud::topology()?, fraud::exact_topology()?] {
        let driver = TopologyTestDriver::builder(&topology).cache_bytes(0).build()?;
        let profiles = driver.input(fraud::PROFILES, StringSerde, json::<fraud::Profile>())?;
        let payments = driver.input(fraud::PAYMENTS, StringSerde, json::<fraud::Payment>())?;
        let presents = driver.input(fraud::CARD_PRESENTS, StringSerde, json::<fraud::CardPresent>())?;
        let generator = fraud::Generator::new(7, 50, 1_000);
        for (card, profile, at_ms) in generator.profiles() {
            profiles.at_ms(at_ms).pipe(card, profile)?;
        }
        for (card, event, at_ms) in generator.flatten() {
            match event {
                fraud::Event::Payment(payment) => payments.at_ms(at_ms).pipe(card, payment)?,
                fraud::Event::CardPresent(present) => presents.at_ms(at_ms).pipe(card, present)?,
            }
        }
        results.push(driver.read::<String, String>(fraud::ALERTS)?);
    }
    assert!(!results[0].is_empty());
    assert_eq!(results[0], results[1]);
    Ok(())
}

#[test]
#[cfg(feature = "schemas")]
fn both_decision_topologies_decide_alike() -> Result<(), BoxError> {
    use millstream_examples::decisions::{self, CHARGEBACKS, DECISIONS, Event, Generator, PAYMENTS};
    let mut results = Vec::new();
    for topology in [decisions::topology()?, decisions::exact_topology()?] {
        let driver = TopologyTestDriver::new(&topology)?;
        for (at_ms, event) in Generator::new(1, 50, 500, PAST_MS).events().iter().cloned() {
            match event {
                Event::Payment(card, payment) => driver.pipe_at(PAYMENTS, card, payment, at_ms)?,
                Event::Chargeback(id, chargeback) => driver.pipe_at(CHARGEBACKS, id.to_string(), chargeback, at_ms)?,
            }
        }
        results.push(driver.read::<String, String>(DECISIONS)?);
    }
    assert!(results[0].len() > 500);
    assert_eq!(results[0], results[1]);
    Ok(())
}

#[test]
fn faults_change_no_hit_rate_of_the_recommendations() -> Result<(), Box<dyn std::error::Error>> {
    use recommendations::{CLICKS, Click, Generator, QUALITY, Quality, TRENDING};
    let clicks = Generator::new(5, 10, 40).ending_at(PAST_MS).clicks();
    let count = u64::try_from(clicks.len())?;
    let simulator = Simulator::new(
        StreamsConfig::new("recommendations"),
        recommendations::exact_topology()?,
    )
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

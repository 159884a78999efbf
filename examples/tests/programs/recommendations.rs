//! Tests that recommendations beat the trending items, and that no click is lost or counted twice.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
use std::ops::Range;

use clap::Parser;
use millstream::prelude::*;
use millstream::testing::{Simulator, TopologyTestDriver};
use millstream_examples::recommendations::{self, Click, Generator, Quality};

#[tokio::test(flavor = "multi_thread")]
async fn the_program_evaluates_every_click() {
    let arguments = ["recommendations", "--visits", "200", "--people", "20"];
    let quality = recommendations::run(&recommendations::Arguments::parse_from(arguments))
        .await
        .unwrap();
    assert!(quality.clicks >= 600 && quality.new <= quality.clicks, "{quality}");
    assert!(quality.new > quality.clicks / 4, "{quality}");
}

fn assert_clicks_are_evaluated_once(seeds: Range<u64>) {
    let clicks = Generator::new(5, 10, 40).ending_at(crate::exact::PAST_MS).clicks();
    let count = u64::try_from(clicks.len()).unwrap();
    let config = StreamsConfig::new("recommendations").processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    let simulator = Simulator::new(config, recommendations::topology().unwrap())
        .instances(3)
        .topic(recommendations::CLICKS, 4)
        .topic(recommendations::TRENDING, 1)
        .topic(recommendations::QUALITY, 1)
        .timed_records(recommendations::CLICKS, StringSerde, json::<Click>(), clicks);
    for seed in seeds {
        let run = simulator.run(seed).unwrap();
        let qualities = run
            .read(recommendations::QUALITY, StringSerde, json::<Quality>())
            .unwrap();
        assert_eq!(
            qualities.last().map(|(_, quality)| quality.clicks),
            Some(count),
            "seed {seed}"
        );
    }
}

#[test]
fn every_click_is_evaluated_once_under_faults() {
    assert_clicks_are_evaluated_once(0..3);
}

mod extended {
    use super::*;

    #[test]
    fn lists_predict_more_clicks_than_trending_items() {
        let topology = recommendations::topology().unwrap();
        let driver = TopologyTestDriver::builder(&topology)
            .emit_interval(millis(0))
            .build()
            .unwrap();
        let clicks = driver
            .input(recommendations::CLICKS, StringSerde, json::<Click>())
            .unwrap();
        for (person, click, at_ms) in Generator::new(1, 1_500, 2_600).clicks() {
            clicks.at_ms(at_ms).pipe(person, click).unwrap();
        }
        let output = driver
            .output(recommendations::QUALITY, StringSerde, json::<Quality>())
            .unwrap();
        let qualities = output.read_values().unwrap();
        // The first lists have learned little, so evaluate only the second half of the run.
        let (at_halfway, all) = (qualities[qualities.len() / 2], qualities[qualities.len() - 1]);
        let (foreseen, popular) = (all.foreseen - at_halfway.foreseen, all.popular - at_halfway.popular);
        assert!(foreseen > 3 * popular && foreseen > 300, "{at_halfway}, and then {all}");
    }

    #[test]
    fn every_click_is_evaluated_once_under_faults() {
        assert_clicks_are_evaluated_once(3..20);
    }
}

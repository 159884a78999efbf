//! Tests the verdicts on a changed topology that follow from its two manifests alone.

use millstream_dsl::{
    internal::manifest::{compare, manifest_of},
    prelude::*,
};

use crate::support::TestResult;

/// Returns whether the change from an ordered topology to `exact()` is taken for an operator that has crossed a topic.
fn reports_a_move(define: impl Fn(&StreamsBuilder, bool)) -> Result<bool, BuildError> {
    let manifest = |builder: StreamsBuilder, is_exact| {
        define(&builder, is_exact);
        builder.build().map(|topology| manifest_of(&topology, "app"))
    };
    // An unordered topology would have other topics.
    let ordered = StreamsBuilder::like_kafka_streams();
    ordered.event_time(EventTime::ordered());
    let old = manifest(ordered, false)?;
    let changes = compare(&old, &manifest(StreamsBuilder::exact(), true)?);
    Ok(changes.iter().any(|change| change.what.contains("moved across")))
}

/// `exact()` gives `group_by` a store, and sends the re-keyed output through a further topic.
#[test]
fn the_stores_and_topics_that_exact_adds_are_no_moved_operator() -> TestResult {
    let is_reported = reports_a_move(|builder, _| {
        let sizes = builder
            .table::<String, i64>("members")
            .group_by(|_, team| (*team, 1_i64));
        let sizes = sizes.count_with("sizes").to_stream();
        sizes.map(|team, size| (team / 10, size.unwrap_or(0))).to("out");
    })?;
    assert!(!is_reported);
    Ok(())
}

/// `exact()` gives the join stores that delay its updates, because the count observes them.
#[test]
fn the_stores_that_exact_adds_to_a_foreign_key_join_are_no_moved_operator() -> TestResult {
    let is_reported = reports_a_move(|builder, _| {
        let (members, teams) = (
            builder.table::<String, i64>("members"),
            builder.table::<i64, i64>("teams"),
        );
        let leagues = members.join_on(&teams, |team| *team, |_, league| *league).to_stream();
        let changes = leagues
            .group_by(|_, league| league.unwrap_or(0))
            .count_with("changes")
            .to_stream();
        changes.map(|league, count| (league / 10, count.unwrap_or(0))).to("out");
    })?;
    assert!(!is_reported);
    Ok(())
}

#[test]
fn an_operator_that_moves_in_the_change_to_exact_is_found() -> TestResult {
    let is_reported = reports_a_move(|builder, is_exact| {
        let (amounts, topic) = (builder.stream::<String, i64>("in"), Repartitioned::named("cents"));
        match is_exact {
            false => amounts.repartition_with(topic).map_values(|n| n * 100).to("out"),
            true => amounts.map_values(|n| n * 100).repartition_with(topic).to("out"),
        }
    })?;
    assert!(is_reported);
    Ok(())
}

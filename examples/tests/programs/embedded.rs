//! End-to-end tests of the examples on the in-process cluster.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
use clap::Parser;
use millstream_examples::fraud::Kind;
use millstream_examples::{fraud, word_count};

#[tokio::test(flavor = "multi_thread")]
async fn words_are_counted() {
    let arguments = ["word_count", "--repeat", "50"];
    let counts = word_count::run(&word_count::Arguments::parse_from(arguments))
        .await
        .unwrap();
    let expected = [
        ("falls", 100),
        ("mill", 150),
        ("no", 150),
        ("rain", 150),
        ("runs", 100),
        ("stream", 150),
    ];
    for (word, count) in expected {
        assert_eq!(counts.get(word), Some(&count), "{word}");
    }
    assert_eq!(counts.len(), 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn injected_fraud_is_found() {
    let arguments = ["fraud_detection", "--payments", "20000", "--cards", "2000"];
    // Fails unless all injected fraud was detected.
    let summary = fraud::run(&fraud::Arguments::parse_from(arguments)).await.unwrap();
    for kind in [Kind::Profile, Kind::Burst, Kind::Elsewhere] {
        assert!(summary.of(kind) > 0, "{kind:?}: {summary}");
    }
}

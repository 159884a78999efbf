//! Runs the examples on Kafka under both processing guarantees.

use clap::Parser;
use millstream_examples::fraud::Kind;
use millstream_examples::{decisions, fraud, recommendations, word_count};
use millstream_integration_tests::kafka::{KafkaServer, ServerConfig};

/// Runs an example in a new tokio runtime. Create the `KafkaServer` outside of it: the test harness has its own
/// runtime, and tokio forbids dropping one runtime inside another.
fn block_on<T>(example: impl Future<Output = T>) -> T {
    tokio::runtime::Runtime::new().unwrap().block_on(example)
}

/// Returns the command-line `arguments`, followed by the arguments that connect to `server`.
fn with_connection(server: &KafkaServer, arguments: &[&[&str]]) -> Vec<String> {
    let own = arguments.concat().into_iter().map(str::to_owned);
    own.chain(server.access().arguments()).collect()
}

fn run_word_count(server: &KafkaServer) {
    let input = ["word_count", "--generate", "--repeat", "50"];
    let arguments = word_count::Arguments::parse_from(with_connection(server, &[&input]));
    let counts = block_on(word_count::run(&arguments)).unwrap();
    assert_eq!(counts.get("the"), Some(&300));
    assert_eq!(counts.values().sum::<i64>(), 1_350);
    let observer = server.observer().unwrap();
    assert_eq!(
        observer.open_transactions(word_count::COUNTS).unwrap(),
        Vec::<i32>::new()
    );
}

// An example has fixed topic names, so only one of its tests can use the shared broker.
#[test]
fn words_are_counted() {
    run_word_count(&KafkaServer::shared().unwrap());
}

fn run_fraud_on(server: &KafkaServer, options: &[&str]) {
    let input = [
        "fraud_detection",
        "--generate",
        "--payments",
        "20000",
        "--cards",
        "2000",
    ];
    let arguments = with_connection(server, &[&input, options]);
    // `fraud::run` returns an error unless all generated fraud is detected.
    let summary = block_on(fraud::run(&fraud::Arguments::parse_from(arguments))).unwrap();
    assert!(summary.of(Kind::Burst) > 0, "{summary}");
    let written = server.observer().unwrap().read_committed(fraud::ALERTS).unwrap();
    assert_eq!(written.len() as u64, summary.alerts());
}

#[test]
fn fraud_is_detected_exactly_once() {
    run_fraud_on(&KafkaServer::shared().unwrap(), &["--exactly-once"]);
}

#[test]
fn the_demo_of_the_readme_runs_on_a_broker_without_streams_groups() {
    let readme = std::fs::read_to_string("../README.md").unwrap();
    let (_, command) = readme
        .split_once("cargo xtask demo -- --bootstrap localhost:9092 --generate")
        .unwrap();
    let options = command.split(['#', '\n']).next().unwrap().split_whitespace();
    let server = KafkaServer::start_with(&ServerConfig::new(1).version("3.9.1".parse().unwrap())).unwrap();
    run_fraud_on(&server, &Vec::from_iter(options));
}

/// Runs two more instances alongside the one that generates the input.
fn run_with_two_more_instances<T>(example: impl Future<Output = T>, other: impl Fn() -> Instance) -> T {
    block_on(async {
        let others = [other(), other()].map(tokio::spawn);
        let result = example.await;
        others.iter().for_each(tokio::task::JoinHandle::abort);
        result
    })
}
type Instance = std::pin::Pin<Box<dyn Future<Output = ()> + Send>>;

mod extended {
    use super::*;

    fn fraud_in_a_classic_group(version: &str) {
        let config = ServerConfig::new(1).version(version.parse().unwrap());
        run_fraud_on(
            &KafkaServer::start_with(&config).unwrap(),
            &["--group-protocol", "classic"],
        );
    }

    #[test]
    fn fraud_is_detected_on_kafka_2_8() {
        fraud_in_a_classic_group("2.8.2");
    }

    #[test]
    fn fraud_is_detected_on_kafka_3_9() {
        fraud_in_a_classic_group("3.9.1");
    }

    #[test]
    fn three_instances_decide_each_payment_once() {
        // This is Kafka's default, which the generated payments exceed.
        let server = KafkaServer::start_with(&ServerConfig::new(1).property("log.retention.ms", 604_800_000)).unwrap();
        let common = ["card_decisions", "--exactly-once", "--threads", "1"];
        let generate_options = ["--generate", "--payments", "4000", "--cards", "1000"];
        let one = decisions::Arguments::parse_from(with_connection(&server, &[&common, &generate_options]));
        let quality = run_with_two_more_instances(decisions::run(&one), || {
            let another = decisions::Arguments::parse_from(with_connection(&server, &[&common]));
            Box::pin(async move { drop(decisions::run(&another).await) })
        })
        .unwrap();
        assert!(quality.decided >= 4_000, "{quality}");
        assert_eq!(quality.repeated, 0, "{quality}");
        assert!(quality.precision() > 0.9 && quality.recall() > 0.6, "{quality}");
    }

    #[test]
    fn three_instances_classify_every_click() {
        let server = KafkaServer::start(1).unwrap();
        let common = ["recommendations", "--exactly-once", "--threads", "1"];
        let generate_options = ["--generate", "--visits", "300", "--people", "100"];
        let one = recommendations::Arguments::parse_from(with_connection(&server, &[&common, &generate_options]));
        let quality = run_with_two_more_instances(recommendations::run(&one), || {
            let another = recommendations::Arguments::parse_from(with_connection(&server, &[&common]));
            Box::pin(async move { drop(recommendations::run(&another).await) })
        })
        .unwrap();
        let clicks = recommendations::Generator::new(1, 100, 300).clicks().len();
        assert_eq!(quality.clicks, clicks as u64);
    }
}

//! Tests requests that callers retry. Each request ID must change the state only once. Every attempt (the first request
//! or a retry) must receive the same reply, in the topic and partition that the attempt names.
use std::collections::BTreeMap;

use millstream::prelude::*;
use millstream::testing::{Run, Simulator};

use super::{Case, INPUT, OUTPUT, Setup, Suite, compare_results};

pub(super) const SUITE: Suite = Suite {
    name: "requests",
    case,
    mutants: &["RetryProcessedAgain", "WaitingRetryDropped"],
};

/// A second reply topic. A caller that uses it also chooses the reply partition.
const SECOND_TOPIC: &str = "own";
const SECOND_TOPIC_PARTITIONS: i32 = 2;
const REQUESTS: i64 = 50;

/// Returns whether a request passes the topology's filter. A request that is filtered out receives an error reply.
fn passes(request: i64) -> bool {
    request % 10 != 9
}

/// One attempt of a request. The request is a number, from which its key and its group are derived.
struct Attempt {
    request: i64,
    /// The reply partition in [`SECOND_TOPIC`], or `None` for the default reply topic.
    reply_partition: Option<i32>,
    is_readable: bool,
}

/// Generates the attempts. Retries follow immediately, soon, or long after the first attempt.
fn draw_attempts(setup: &mut Setup) -> Vec<Attempt> {
    let mut attempts = Vec::new();
    for request in 0..REQUESTS {
        for number in 0..setup.pick(&[1, 1, 2, 2, 3, 5]) {
            let delay = if number == 0 { 0 } else { setup.pick(&[0, 0, 1, 3, 40]) };
            let attempt = Attempt {
                request,
                reply_partition: setup.pick(&[None, None, Some(0), Some(1)]),
                is_readable: number == 0 || setup.next_below(10) > 0,
            };
            attempts.push((request + delay, attempt));
        }
    }
    attempts.sort_by_key(|(position, _)| *position);
    attempts.into_iter().map(|(_, attempt)| attempt).collect()
}

async fn echo(call: Call<i64, i64>) -> Result<i64, BoxError> {
    Ok(call.value)
}

/// Defines a topology that groups requests by key and counts them. A reply is the request's number and the new count
/// (its *position* in the group). Returns the number of groups.
fn define(setup: &mut Setup, builder: &StreamsBuilder) -> i64 {
    let ordered = EventTime::ordered().max_delay(millis(200));
    let unordered = EventTime::default();
    builder.event_time(setup.pick(&[unordered, unordered, ordered, ordered.slack(seconds(2))]));
    // No jump of the clock may reject a request, or expire its ID and its reply.
    let source = Consumed::<i64, i64>::topic(INPUT).max_ahead(days(3_650));
    let all = builder.requests(source, Replies::to(OUTPUT).or_to(SECOND_TOPIC).retention(days(1)));
    let mut requests = all.filter(|_, n| passes(*n));
    let mut groups = 7;
    for modulus in [5, 3].into_iter().take(setup.pick(&[0, 0, 1, 1, 2])) {
        requests = requests.select_key(move |_, n| n % modulus).repartition();
        groups = modulus;
    }
    if setup.next_below(4) == 0 {
        requests = requests.map_values_async(echo, Async::named("echo"));
    }
    if setup.next_below(2) == 0 {
        let count = |last: &str| last.split(' ').nth(1).and_then(|count| count.parse().ok());
        let next = move |_: &i64, n: &i64, last: String| format!("{n} {}", count(&last).unwrap_or(0) + 1);
        requests.group_by_key().aggregate(String::new, next).to_stream().reply();
    } else {
        let counts = Keyed::named("counts");
        let counted = requests.process_keyed(counts, |count: &mut i64, event, out| {
            if let KeyedEvent::Record(n) = event {
                *count += 1;
                out.emit(format!("{n} {count}"));
            }
        });
        counted.reply();
    }
    groups
}

fn feed(simulator: Simulator, (number, attempt): (usize, &Attempt)) -> Simulator {
    let mut value = attempt.request.to_be_bytes().to_vec();
    value.truncate(if attempt.is_readable { 8 } else { 3 });
    let simulator = simulator
        .records(INPUT, I64Serde, BytesSerde, [(attempt.request % 7, value)])
        .header("millstream.request-id", attempt.request.to_string())
        .header("kafka_correlationId", number.to_string());
    match attempt.reply_partition {
        Some(partition) => simulator
            .header("kafka_replyTopic", SECOND_TOPIC)
            .header("kafka_replyPartition", partition.to_be_bytes()),
        None => simulator,
    }
}

fn case(setup: &mut Setup) -> Result<Case, String> {
    let builder = StreamsBuilder::like_kafka_streams();
    let (groups, attempts) = (define(setup, &builder), draw_attempts(setup));
    let simulator = setup.simulator(&builder)?.topic(SECOND_TOPIC, SECOND_TOPIC_PARTITIONS);
    let simulator = attempts.iter().enumerate().fold(simulator, feed);
    let exactly_once = setup.exactly_once;
    Ok(Case::new(simulator, move |run| {
        check(run, &attempts, groups, exactly_once)
    }))
}

/// `(request, partition, position in the group)`. The request is `None` in an error reply. The partition is that of
/// [`SECOND_TOPIC`], or `None` in the default reply topic.
type Reply = (Option<i64>, Option<i32>, Option<i64>);

fn replies(run: &Run) -> Vec<Reply> {
    let all = run
        .records(OUTPUT)
        .iter()
        .chain(run.records(SECOND_TOPIC))
        .map(|record| {
            let text = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
            let mut numbers = text.split(' ').map(|number| number.parse().ok());
            let reply_partition = (&*record.topic == SECOND_TOPIC).then_some(record.partition);
            (numbers.next().flatten(), reply_partition, numbers.next().flatten())
        });
    all.collect()
}

fn check(run: &Run, attempts: &[Attempt], groups: i64, exactly_once: bool) -> Result<u64, String> {
    let replies = replies(run);
    let mut balance = BTreeMap::new();
    for attempt in attempts {
        let request = Some(attempt.request).filter(|n| attempt.is_readable && passes(*n));
        *balance.entry((request, attempt.reply_partition)).or_insert(0) -= 1;
    }
    for (request, reply_partition, _) in &replies {
        *balance
            .get_mut(&(*request, *reply_partition))
            .ok_or("a reply has no attempt")? += 1;
    }
    // At-least-once processing promises only that each attempt has a reply.
    if let Some((attempt, surplus)) = balance.iter().find(|(_, n)| **n < 0 || (exactly_once && **n > 0)) {
        return Err(format!(
            "the replies for {attempt:?} differ from the attempts by {surplus}"
        ));
    }
    if !exactly_once {
        return Ok(replies.len() as u64);
    }
    let mut positions = BTreeMap::new();
    for (request, position) in replies
        .iter()
        .filter_map(|(request, _, position)| request.zip(*position))
    {
        let first = *positions.entry(request).or_insert(position);
        if first != position {
            return Err(format!("request {request} has the replies {first} and {position}"));
        }
    }
    let mut found: Vec<_> = positions.iter().map(|(n, position)| (n % groups, *position)).collect();
    let position = |n: i64| (0..=n).filter(|m| passes(*m) && m % groups == n % groups).count() as i64;
    let passed = (0..REQUESTS).filter(|n| passes(*n));
    let mut expected: Vec<_> = passed.map(|n| (n % groups, position(n))).collect();
    found.sort_unstable();
    expected.sort_unstable();
    compare_results(&found, &expected).map(|_| replies.len() as u64)
}

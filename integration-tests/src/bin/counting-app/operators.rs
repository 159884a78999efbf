//! A chain of stateful operators for the chaos tests. The input values of each key are the numbers 0, 1, 2 and so on.
//!
//! An operator with correct state forwards each number unchanged. An operator with wrong state loses, repeats or
//! replaces a number, which the counting operator downstream detects.
use millstream::prelude::*;

type Numbers = KStream<String, i64>;

/// A sequence number that no record has. An operator emits it when it detects that its own state is wrong.
const INVALID: i64 = -1;

pub(crate) fn chain(values: &KStream<String, String>) -> KStream<String, String> {
    let numbers = values
        .map_values(|value| value.parse().unwrap_or(INVALID))
        .repartition();
    let stages = [
        deduplicate,
        rolling,
        event_time_timers,
        ttl,
        async_calls,
        wall_clock_timers,
    ];
    let numbers = stages.iter().fold(numbers, |numbers, stage| stage(&numbers));
    numbers.map_values(i64::to_string)
}

fn number_if_expected(number: i64, expected: i64) -> i64 {
    if number == expected { number } else { INVALID }
}

/// Emits the previous number again before each number, and then removes the duplicates. The previous number was usually
/// first seen in an earlier transaction, so this tests the committed state of the deduplication.
fn deduplicate(numbers: &Numbers) -> Numbers {
    let repeated = numbers.flat_map_values(|number| [(number - 1).max(0), *number]);
    repeated.deduplicate_with(|key, number| format!("{key} {number}"), days(1), "once")
}

fn rolling(numbers: &Numbers) -> Numbers {
    let mut features = Rolling::<i64>::named("features");
    let [count] = features.count("count", [days(1)]);
    let check = move |number: &i64, all: &Features| number_if_expected(*number, all[count] - 1);
    numbers.group_by_key().rolling(features, check)
}

/// Each record sets a timer, which must fire exactly once before the key's next record. `fired` counts the timers.
fn event_time_timers(numbers: &Numbers) -> Numbers {
    numbers.process_keyed("fired", |fired: &mut i64, event, out| match event {
        KeyedEvent::Record(number) => {
            out.emit(number_if_expected(*number, *fired));
            out.timer_in("next", millis(50));
        }
        KeyedEvent::Timer(_) => *fired += 1,
    })
}

/// The state has a TTL of 50 ms, and the records of a key are at least 120 ms apart. Each must therefore find no state.
fn ttl(numbers: &Numbers) -> Numbers {
    let expiring = Keyed::<String, i64>::named("expiring").ttl(millis(50));
    numbers.process_keyed(expiring, |unexpired: &mut i64, event, out| {
        if let KeyedEvent::Record(number) = event {
            out.emit(if *unexpired == 0 { *number } else { INVALID });
            *unexpired += 1;
        }
    })
}

/// Every eighth call is slow, so calls complete out of order and many calls are pending at each commit.
fn async_calls(numbers: &Numbers) -> Numbers {
    let echo = |call: Call<String, i64>| async move {
        tokio::time::sleep(millis(if call.value % 8 == 0 { 200 } else { 1 })).await;
        Ok::<_, BoxError>(call.value)
    };
    numbers.map_values_async(echo, Async::named("echo").concurrency(256).timeout(minutes(10)))
}

/// Buffers each number and sets a timer that emits the oldest buffered number. A lost timer causes a missing result.
fn wall_clock_timers(numbers: &Numbers) -> Numbers {
    let queues = Keyed::<String, Vec<i64>>::named("held").value_serde(json());
    numbers.process_keyed(queues, |held: &mut Vec<i64>, event, out| match event {
        KeyedEvent::Record(number) => {
            held.push(*number);
            out.set_timer(&number.to_string(), At::WallClock(out.wall_clock_ms() + 150));
        }
        KeyedEvent::Timer(_) => out.emit(if held.is_empty() { INVALID } else { held.remove(0) }),
    })
}

//! Applies the windowed stream-stream joins of a test case.
use millstream_dsl::{options::StreamJoined, stream::KStream, window::JoinWindows};

use super::{
    BuildResult, SharedHandle, StepOutput, serde,
    stores::millis,
    types::{Key, Value},
    unsupported,
};
use crate::{
    arguments::Args,
    functions::Joiner,
    like::{Nullable, nullable, or_null},
};

/// Joins two streams. Returns `None` if the other side is not a stream with this key type.
pub(crate) fn join<K: Key, V: Value>(
    stream: &KStream<K, V>,
    other: &SharedHandle,
    a: Args<'_>,
) -> Option<BuildResult<StepOutput>> {
    let other = other.as_any();
    if let Some(other) = other.downcast_ref::<KStream<K, Nullable>>() {
        return Some(join_streams(stream, other, a));
    }
    other
        .downcast_ref::<KStream<K, Option<i64>>>()
        .map(|other| join_streams(stream, other, a))
}

fn windows(w: Args<'_>) -> BuildResult<JoinWindows> {
    w.allow_fields(&["difference_ms", "grace_ms", "before_ms", "after_ms", "legacy"])?;
    let difference = millis(w.long_or("difference_ms", 0));
    let mut windows = match w.flag("legacy") {
        Some(true) => JoinWindows::legacy(difference),
        _ => JoinWindows::of(difference),
    };
    if let Some(grace) = w.long("grace_ms") {
        windows = windows.grace(millis(grace));
    }
    // A negative `before_ms` makes the window start after the record. A negative `after_ms` makes it end before.
    windows = match w.long("before_ms") {
        None => windows,
        Some(before @ 0..) => windows.before(millis(before)),
        Some(before) => windows.starts_after(millis(-before)),
    };
    Ok(match w.long("after_ms") {
        None => windows,
        Some(after @ 0..) => windows.after(millis(after)),
        Some(after) => windows.ends_before(millis(-after)),
    })
}

fn join_streams<K: Key, V: Value, O: Value>(
    stream: &KStream<K, V>,
    other: &KStream<K, O>,
    a: Args<'_>,
) -> BuildResult<StepOutput> {
    a.allow_step_and_serde_fields(&[
        "joiner",
        "name",
        "window",
        "store_name",
        "kind",
        "logging",
        "other_serde",
    ])?;
    let joiner = Joiner::parse(a.text_or("joiner", "concat"))?;
    let windows = windows(
        a.nested("window")
            .ok_or_else(|| "a join of streams without window".to_owned())?,
    )?;
    let mut joined = a.text("name").map_or_else(StreamJoined::new, StreamJoined::named);
    joined = joined.with(
        serde::<K>(a, "key_serde")?,
        serde::<V>(a, "value_serde")?,
        serde::<O>(a, "other_serde")?,
    );
    if let Some(name) = a.text("store_name") {
        joined = joined.store_named(name);
    }
    if a.text("kind") == Some("in-memory") {
        joined = joined.in_memory();
    }
    if let Some(logging) = a.flag("logging") {
        joined = joined.logging(logging);
    }
    let apply =
        move |k: &K, l: Option<&V>, r: Option<&O>| joiner.apply(&k.to_dyn(), &or_null(l), &or_null(r)).map(nullable);
    Ok(StepOutput::one(match a.text_or("op", "") {
        "join" => stream.try_join_stream_with(other, move |k, l, r| apply(k, Some(l), Some(r)), windows, joined),
        "leftJoin" => stream.try_left_join_stream_with(other, move |k, l, r| apply(k, Some(l), r), windows, joined),
        "outerJoin" => stream.try_outer_join_stream_with(other, apply, windows, joined),
        _ => return Err(unsupported(a)),
    }))
}

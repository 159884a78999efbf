//! `check_source` and `check_sink` accept a correct adapter, and name the rule that a faulty adapter
//! breaks.

mod sink;
mod source;

use millstream::connect::ConnectError;

#[track_caller]
fn assert_breaks(result: Result<(), ConnectError>, rule: &str, fault: impl std::fmt::Debug) {
    let message = result.err().map(|error| error.to_string()).unwrap_or_default();
    assert!(message.contains(&format!("rule `{rule}`")), "{fault:?}: {message:?}");
}

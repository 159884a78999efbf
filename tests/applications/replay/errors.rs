//! Tests how a replay reports invalid settings, unreadable rows and failing operators.
use std::sync::Arc;

use millstream::{
    Error, ErrorKind,
    prelude::*,
    replay::{Input, InputError, MemoryInput, MemoryOutput, Replay, Row},
};

use super::{input, ordered, run};

fn copy_replay() -> Replay {
    Replay::new(&ordered(|builder| builder.stream::<i64, i64>("in").to("out")))
}

#[test]
fn invalid_setting_error_lists_the_valid_choices() {
    let with_input = || copy_replay().input("in", input(&[]));
    let cases = [
        (copy_replay(), "reads `in`, which has no input"),
        (copy_replay().input("inn", input(&[])), "it does read `in`"),
        (
            copy_replay().input("in", MemoryInput::new([(1_i64, 1.0_f64, 0_i64)])),
            "declares (i64, i64)",
        ),
        (with_input().input("in", input(&[])), "two inputs"),
        (
            with_input().output("in", MemoryOutput::<i64, i64>::new()),
            "it does write `out`",
        ),
        (
            with_input().output("out", MemoryOutput::<i64, String>::new()),
            "declares (i64, i64)",
        ),
        (with_input().partitions_of("other", 2), "`in`, `out`"),
        (with_input().partitions(0), "0 partitions"),
    ];
    for (replay, text) in cases {
        let error = replay.run().unwrap_err();
        assert!(
            error.kind() == ErrorKind::Configuration && error.message().contains(text),
            "{error}"
        );
    }
    assert_eq!(run(with_input()).0, []);
}

/// An input with 5,000 rows, of which the second to last is unreadable.
struct InputWithBadRow(i64);

impl Input for InputWithBadRow {
    type Key = i64;
    type Value = i64;

    fn next_row(&mut self) -> Result<Option<Row<i64, i64>>, InputError> {
        self.0 += 1;
        match self.0 {
            4_999 => Err(InputError::BadRow(Error::new(ErrorKind::Processing, self.position()))),
            n => Ok((n <= 5_000).then(|| (n, n, n).into())),
        }
    }

    fn position(&self) -> String {
        format!("line {}", self.0)
    }
}

#[test]
fn bad_row_goes_to_the_deserialization_handler() {
    let output = MemoryOutput::<i64, i64>::new();
    let failing = copy_replay()
        .round_rows(10)
        .input("in", InputWithBadRow(0))
        .output("out", output.clone());
    assert_eq!(failing.run().unwrap_err().message(), "line 4999");
    assert!(output.take().is_empty());
    let handlers = Handlers {
        deserialization: Arc::new(LogAndContinue),
        ..Handlers::default()
    };
    let (_, report) = run(copy_replay().handlers(handlers).input("in", InputWithBadRow(0)));
    assert_eq!((report.read, report.written, report.skipped), (5_000, 4_999, 1));
}

#[test]
fn a_failing_operator_or_input_ends_the_replay() {
    let topology = ordered(|builder| {
        let stream = builder.stream::<i64, i64>("in").repartition();
        stream.try_map_values(|n| u8::try_from(*n).map(i64::from)).to("out");
    });
    let endless = MemoryInput::new((0_i64..).map(|n| (n, n, n)));
    let error = Replay::new(&topology)
        .partitions(3)
        .threads(3)
        .input("in", endless)
        .run()
        .unwrap_err();
    assert!(error.context().operator.is_some(), "{error}");
    let panicking = MemoryInput::new((0_i64..).map(|n| (n, 10 / (3 - n), n)));
    let error = copy_replay().input("in", panicking).run().unwrap_err();
    assert!(error.message().contains("replay-read-in has panicked"), "{error}");
}

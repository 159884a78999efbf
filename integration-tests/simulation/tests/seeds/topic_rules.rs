//! Topics that reject keys, timestamps and sizes.

use std::ops::Range;

use millstream_simulation::topic_rules::{Summary, run};

fn assert_each_record_is_written_or_handled(seeds: Range<u64>) {
    let (mut all, mut failures) = (Vec::new(), Vec::new());
    for seed in seeds {
        match run(seed) {
            Ok(summary) => all.push(summary),
            Err(violation) => failures.push(format!("seed {seed}: {violation}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let kinds: [fn(&Summary) -> bool; 5] = [
        |seed| seed.is_readable && seed.aborts == 0,
        |seed| !seed.is_readable && !seed.has_faults && seed.aborts > 0,
        |seed| seed.changes && seed.has_faults,
        |seed| seed.is_near_a_bound,
        |seed| seed.differs,
    ];
    for (index, is_of_kind) in kinds.into_iter().enumerate() {
        assert!(all.iter().any(|seed| seed.rejected > 0 && is_of_kind(seed)), "{index}");
    }
}

#[test]
fn each_record_is_written_or_reaches_the_handler_once() {
    assert_each_record_is_written_or_handled(0..60);
}

mod extended {
    #[test]
    fn each_record_is_written_or_reaches_the_handler_once() {
        super::assert_each_record_is_written_or_handled(60..1_060);
    }
}

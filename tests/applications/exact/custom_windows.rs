//! Custom windows of varying length keep their end when their key is serialized.
use millstream::{dsl::window::Windows, prelude::*};

use crate::shop::{HOUR, topology};

const DAY: i64 = 24 * HOUR;

/// Windows between these times.
#[derive(Clone)]
struct Calendar([i64; 4]);

impl Windows for Calendar {
    fn each<E>(&self, at: i64, mut f: impl FnMut(Window) -> Result<(), E>) -> Result<(), E> {
        let mut periods = self.0.windows(2).filter(|pair| (pair[0]..pair[1]).contains(&at));
        periods.try_for_each(|pair| {
            f(Window {
                start: pair[0],
                end: pair[1],
            })
        })
    }
    fn size_ms(&self) -> i64 {
        self.0.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap()
    }
    fn grace_ms(&self) -> i64 {
        0
    }
    fn closes(&self) -> bool {
        true
    }
    fn problem(&self) -> Option<String> {
        None
    }
}

#[test]
fn february_keeps_its_end_after_suppress() {
    let topology = topology(|builder| {
        builder.event_time(EventTime::ordered());
        let months = builder
            .stream::<String, i64>("in")
            .group_by_key()
            .windowed_by(Calendar([0, 31, 59, 90].map(|day| day * DAY)));
        let counts = months
            .count()
            .suppress(Suppressed::until_window_closes(BufferConfig::unbounded()));
        counts
            .to_stream()
            .map(|month, _| (month.window.start / DAY, month.window.end / DAY))
            .to("out");
    });
    let driver = TopologyTestDriver::new(&topology).unwrap();
    for day in [40, 70] {
        driver.pipe_at("in", "card".to_owned(), 1_i64, day * DAY).unwrap();
    }
    assert_eq!(driver.read::<i64, i64>("out").unwrap(), [(31, 59)]);
}

//! The clicks and the topology of the recommendation benchmarks. `Neighbours.java` has the same job for Kafka Streams.
use std::{path::Path, sync::OnceLock};

use millstream::prelude::*;

/// The length of a visit's history, of an item's neighbours and of a list.
pub const LENGTH: usize = 20;
/// Items with their pair counts, best first.
pub type Neighbours = Vec<(i64, i64)>;

static CLICKS: OnceLock<Vec<(u32, u32)>> = OnceLock::new();

/// Reads the visits and items of a CSV file, and keeps them for [`Data::Shop`](crate::input::Data::Shop).
pub fn load_clicks(path: &Path) -> Result<&'static [(u32, u32)], BoxError> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let click = |line: &str| {
        let mut numbers = line.split(',').map(|field| field.parse().ok());
        numbers.next()?.zip(numbers.next()?)
    };
    let clicks = text
        .lines()
        .skip(1)
        .map(click)
        .collect::<Option<Vec<_>>>()
        .filter(|clicks| !clicks.is_empty());
    let clicks = clicks.ok_or_else(|| {
        format!(
            "{}: expected a header, and rows that start with a visit and an item number",
            path.display()
        )
    })?;
    Ok(CLICKS.get_or_init(|| clicks))
}

/// Returns a visit and an item. Each click is repeated by `copies` visits, which are spread over `shops` sets of items.
pub(crate) fn click(n: u64, copies: u64, shops: u64) -> Result<(u64, u64), BoxError> {
    let click = CLICKS.get().and_then(|clicks| clicks.get((n / copies) as usize));
    let (visit, item) = click.ok_or("the file has too few clicks; lower --scale")?;
    Ok((
        u64::from(*visit) * copies + n % copies,
        u64::from(*item) * shops + n % shops,
    ))
}

/// Pairs each new item of a visit with the five before it. The stores are `seen` and `neighbours`.
pub fn neighbours(builder: &StreamsBuilder, clicks: &str) -> KTable<i64, Neighbours> {
    builder.default_serde::<Vec<i64>>(json());
    builder
        .stream::<i64, i64>(clicks)
        .process_keyed::<Vec<i64>, (i64, i64)>("seen", |seen, event, out| {
            let KeyedEvent::Record(item) = event else { return };
            if !seen.contains(item) {
                seen.iter().take(5).for_each(|other| out.emit((*item, *other)));
            }
            seen.retain(|other| other != item);
            seen.insert(0, *item);
            seen.truncate(LENGTH);
        })
        .flat_map(|_, (a, b)| [(*a, *b), (*b, *a)])
        .group_by_key_with(Grouped::named("pairs"))
        .top_values(Top::named("neighbours", LENGTH), |other| (*other, 1_i64))
}

//! Checks that reading the windows of one key, as joins do, gives the same rows as a full scan, whatever is cached.
use std::rc::Rc;

use millstream_state::{
    StateEngine, StateError, StoreKind,
    internal::{StoreIndex, TaskOptions, TaskState, WindowList, WindowStore},
};

use crate::support::{Changelog, context, random::Rng, windows};

type Row = (i64, Vec<u8>);

fn scan_key(store: &Rc<WindowStore>, key: &[u8], from: i64, to: i64) -> Result<Vec<Row>, StateError> {
    let mut found = Vec::new();
    for row in store.all(false) {
        let row = row?;
        if *row.key == *key && (from..=to).contains(&row.start) {
            found.push((row.start, row.value.to_vec()));
        }
    }
    Ok(found)
}

#[test]
fn key_read_matches_scan_across_commits_aborts_and_restarts() -> Result<(), StateError> {
    for duplicates in [true, false] {
        // The default options give the store its minimum row cache.
        let options = TaskOptions::default();
        let (engine, changelog) = (StateEngine::in_memory(), Changelog::new());
        let database = engine.open_task("0_0", &[windows(duplicates)])?;
        let mut state = TaskState::with(database, changelog.clone(), options);
        let mut store = state.window("windows").ok_or(StateError::Closed)?;
        let (mut list, mut rng, mut rows, mut offset) = (WindowList::default(), Rng(7), 0, 0);
        for step in 0..12_000_i64 {
            let random = rng.bits();
            let random_below = |shift: u32, below: u64| i64::try_from((random >> shift) % below).unwrap_or(0);
            let key = [b'a' + u8::try_from(random_below(60, 4)).unwrap_or(0)];
            let time = (step / 8 + random_below(40, 60) - 50).max(0);
            match random_below(30, 64) {
                0 => {
                    offset += 1;
                    state.commit(&[(StoreIndex(0), offset)])?;
                }
                1 => state.discard(),
                2 if step % 10 == 0 => {
                    let database = state.clone().into_database().ok_or(StateError::Closed)?;
                    state = TaskState::with(database, changelog.clone(), options);
                    store = state.window("windows").ok_or(StateError::Closed)?;
                }
                3..34 => {
                    let value = (duplicates || random_below(20, 4) > 0).then(|| step.to_be_bytes());
                    store.put(&key, value.as_ref().map(|v| &v[..]), time, time, &context(time))?;
                }
                _ => {
                    let to = time + random_below(10, 50);
                    store.fetch_into(&key, time, to, &mut list)?;
                    let found: Vec<Row> = list.iter().map(|(start, value)| (start, value.to_vec())).collect();
                    assert_eq!(found, scan_key(&store, &key, time, to)?, "step {step}");
                    rows += found.len();
                }
            }
        }
        assert!(rows > 5_000, "only {rows} rows were compared");
    }
    Ok(())
}

/// The rows arrive out of order, so the chunks of different commits overlap. Other keys start with the same bytes.
#[test]
fn a_hot_key_is_read_in_order_and_in_pages() -> Result<(), StateError> {
    let mut spec = windows(true);
    if let StoreKind::Window {
        retention_ms,
        segment_interval_ms,
        ..
    } = &mut spec.kind
    {
        (*retention_ms, *segment_interval_ms) = (100_000, 6_400);
    }
    let database = StateEngine::in_memory().open_task("0_0", &[spec])?;
    let state = TaskState::with(database, Changelog::new(), TaskOptions::default());
    let store = state.window("windows").ok_or(StateError::Closed)?;
    let (mut model, mut rng, mut list) = (Vec::<Row>::new(), Rng(5), WindowList::default());
    for n in 0..20_000_i64 {
        let (time, value) = (
            n / 2 + rng.below(300).cast_signed(),
            n.to_be_bytes().repeat(1 + n as usize % 60),
        );
        let key = if n % 9 == 0 {
            [&b"a"[..], &time.to_be_bytes()].concat()
        } else {
            b"a".to_vec()
        };
        store.put(&key, Some(&value), time, time, &context(time))?;
        model.extend((key == b"a").then_some((time, value)));
        if n % 150 == 0 {
            state.commit(&[(StoreIndex(0), n)])?;
        }
        if n % 3_333 == 0 {
            model.sort_by_key(|(time, _)| *time);
            let (from, to) = (rng.below(500).cast_signed(), time - rng.below(500).cast_signed());
            let mut expected = model.iter().filter(|(time, _)| (from..=to).contains(time));
            let mut more = store.fetch_first_into(b"a", from, to, &mut list)?;
            assert!(n < 15_000 || !more.is_none(), "a list must not have megabytes");
            loop {
                for (time, value) in list.iter() {
                    assert_eq!(expected.next(), Some(&(time, value.to_vec())));
                }
                if !more.next_into(&mut list)? {
                    break;
                }
            }
            assert_eq!(expected.next(), None);
        }
    }
    Ok(())
}

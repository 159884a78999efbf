//! Checks that two optimizations do not change a store's results: prefetching rows in batches (`expect_reads`), and
//! writing without reading the old value (`skip_old_values`).

use std::collections::BTreeMap;

use millstream_state::internal::{TaskOptions, TaskState};
use proptest::{prelude::*, test_runner::RngSeed};

use crate::support::{Changelog, cached_key_value, context, engine};

const KEYS: u8 = 24;

#[derive(Clone, Debug)]
enum Step {
    Put(u8, Option<u8>),
    Get(u8),
    Expect(Vec<u8>),
    /// Begins a commit. If a commit is already in flight, completes that commit instead.
    Commit,
    /// Commits and creates a new `TaskState`, which empties the cache of committed rows.
    Reopen,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..KEYS, any::<Option<u8>>()).prop_map(|(key, value)| Step::Put(key, value)),
        6 => (0..KEYS).prop_map(Step::Get),
        3 => prop::collection::vec(0..KEYS, 0..16).prop_map(Step::Expect),
        3 => Just(Step::Commit),
        1 => Just(Step::Reopen),
    ]
}

/// Returns a value that is so large that the cache of committed rows holds only a few such values.
fn value(byte: u8) -> Vec<u8> {
    vec![byte; 12_000]
}

fn check(steps: &[Step]) {
    let dir = tempfile::tempdir().unwrap();
    let engine = engine(dir.path());
    let open = |database| {
        let options = TaskOptions {
            cache_bytes: 1,
            ..TaskOptions::default()
        };
        let state = TaskState::with(database, Changelog::new(), options);
        state.key_value("kv").unwrap().skip_old_values();
        state
    };
    let mut state = open(engine.open_task("0_0", &[cached_key_value()]).unwrap());
    // The expected rows of the store, and the rows that a downstream operator has received from its flushes.
    let (mut rows, mut downstream, mut is_staged) = (BTreeMap::new(), BTreeMap::new(), false);
    for step in steps {
        let store = state.key_value("kv").unwrap();
        match step {
            Step::Put(key, byte) => {
                store.put(&[*key], byte.map(value).as_deref(), 1, &context(1)).unwrap();
                rows.insert(*key, *byte);
            }
            Step::Get(key) => {
                let mut found = Vec::new();
                let found = store.get(&[*key], &mut found).unwrap().map(|_| found);
                assert!(found == rows.get(key).copied().flatten().map(value), "key {key}");
            }
            Step::Expect(keys) => assert!(store.expect_reads(keys.iter().map(std::slice::from_ref))),
            Step::Commit if std::mem::take(&mut is_staged) => state.commit_staged(&[]).unwrap(),
            Step::Commit | Step::Reopen => {
                let flushed = store.flush_cache(&mut |update| {
                    let before = downstream.insert(update.key[0], update.new.map(|(value, _)| value[0]));
                    assert!(
                        update.new.is_some() || before.flatten().is_some(),
                        "a needless tombstone"
                    );
                    Ok(())
                });
                flushed.unwrap();
                assert!(
                    (0..KEYS).all(|key| downstream.get(&key).copied().flatten() == rows.get(&key).copied().flatten())
                );
                is_staged = matches!(step, Step::Commit);
                if is_staged {
                    state.stage().unwrap();
                } else {
                    state.commit(&[]).unwrap();
                    state = open(state.into_database().unwrap());
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(34), cases: 40, ..ProptestConfig::default() })]
    #[test]
    fn a_store_reads_and_forwards_like_a_map(steps in prop::collection::vec(step(), 100..400)) {
        check(&steps);
    }
}

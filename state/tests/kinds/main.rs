//! Compares every kind of store with a model through puts, flushes, commits, discards, reopening and expiry. Restoring
//! the changelog must reproduce the store.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod history;
mod one_key;
mod plain;
mod recency;
#[path = "../support/mod.rs"]
mod support;
mod timed;

use std::rc::Rc;

use millstream_state::{
    StateEngine, StoreSpec,
    internal::{TaskDatabase, TaskState},
};
use proptest::prelude::*;
use support::{Changelog, Logged, STORE};

/// The number of random step sequences per kind of store in memory.
const CASES: u32 = 60;

#[derive(Clone, Debug)]
enum Step {
    /// Writes or deletes a row. `ahead` is its time relative to the newest time so far.
    Put {
        key: u8,
        value: Option<u16>,
        ahead: i16,
    },
    /// Reads one key at `back` milliseconds before the newest time so far, and then scans several keys.
    Read {
        key: u8,
        back: i16,
        reverse: bool,
    },
    Flush,
    Commit,
    /// Begins a commit, which stays in flight during later steps. If a commit is already in flight, completes it.
    Overlap,
    Discard,
    Reopen,
    /// Checks a store that is restored from the changelog.
    Restore,
}

fn step() -> impl Strategy<Value = Step> {
    let value = prop_oneof![1 => Just(None), 4 => any::<u16>().prop_map(Some)];
    prop_oneof![
        10 => (0..12_u8, value, -160..60_i16).prop_map(|(key, value, ahead)| Step::Put { key, value, ahead }),
        5 => (0..12_u8, -10..200_i16, any::<bool>()).prop_map(|(key, back, reverse)| Step::Read { key, back, reverse }),
        1 => Just(Step::Flush),
        2 => Just(Step::Commit),
        2 => Just(Step::Overlap),
        1 => Just(Step::Discard),
        1 => Just(Step::Reopen),
        1 => Just(Step::Restore),
    ]
}

/// Keys of one and two bytes, so that some are prefixes of others.
fn key(k: u8) -> Vec<u8> {
    if k < 3 { vec![k] } else { vec![k % 3, k] }
}

/// A kind of store and its model.
trait Kind: Copy {
    type Model: Clone + Default;
    fn spec(&self) -> StoreSpec;
    /// Puts a row into both the store and the model.
    fn put(&self, state: &TaskState, model: &mut Self::Model, key: &[u8], value: Option<&[u8]>, time: i64);
    /// Compares reads of the store and the model. A read may update the model.
    fn read(&self, state: &TaskState, model: &mut Self::Model, key: &[u8], time: i64, reverse: bool);
    /// Returns the model of a store restored from these records.
    fn restored(&self, model: &Self::Model, _records: &[Logged]) -> Self::Model {
        model.clone()
    }
    /// Models the loss of uncommitted writes and of the record cache.
    fn forget(&self, _model: &mut Self::Model) {}
    /// Flushes the record cache.
    fn flush(&self, _state: &TaskState, _model: &mut Self::Model) {}
}

struct StoreAndModel<K: Kind> {
    kind: K,
    engine: StateEngine,
    /// Whether `Step::Reopen` closes and reopens the database files. Otherwise it only creates a new `TaskState`.
    on_disk: bool,
    changelog: Rc<Changelog>,
    committed_records: usize,
    state: Option<TaskState>,
    live: K::Model,
    committed: K::Model,
    /// The model and the length of the changelog when the commit in flight began.
    staged: Option<(K::Model, usize)>,
    now: i64,
}

impl<K: Kind> StoreAndModel<K> {
    fn new(kind: K, engine: StateEngine, on_disk: bool) -> Self {
        let database = engine.open_task("0_0", &[kind.spec()]).unwrap();
        let mut pair = Self {
            kind,
            engine,
            on_disk,
            changelog: Changelog::new(),
            committed_records: 0,
            state: None,
            live: K::Model::default(),
            committed: K::Model::default(),
            staged: None,
            now: 0,
        };
        pair.state = Some(pair.open_live_state(database));
        pair
    }

    fn open_live_state(&self, database: TaskDatabase) -> TaskState {
        TaskState::new(database, Rc::clone(&self.changelog) as Rc<_>, 1 << 20)
    }

    fn apply(&mut self, step: &Step) {
        let state = self.state.clone().unwrap();
        match *step {
            Step::Put { key: k, value, ahead } => {
                let time = (self.now + i64::from(ahead)).max(0);
                self.now = self.now.max(time);
                let value = value.map(|value| value.to_be_bytes().to_vec());
                self.kind.put(&state, &mut self.live, &key(k), value.as_deref(), time);
            }
            Step::Read { key: k, back, reverse } => {
                self.kind
                    .read(&state, &mut self.live, &key(k), self.now - i64::from(back), reverse);
            }
            Step::Flush => self.kind.flush(&state, &mut self.live),
            Step::Commit => self.commit(&state),
            Step::Overlap if self.staged.is_some() => self.commit_staged(&state),
            Step::Overlap => {
                self.kind.flush(&state, &mut self.live);
                state.stage().unwrap();
                self.staged = Some((self.live.clone(), self.changelog.records.borrow().len()));
            }
            Step::Discard => {
                state.discard();
                self.discard_uncommitted();
            }
            Step::Reopen => {
                self.state = None;
                let database = state.into_database().unwrap();
                let database = if self.on_disk {
                    drop(database);
                    self.engine.open_task("0_0", &[self.kind.spec()]).unwrap()
                } else {
                    database
                };
                self.discard_uncommitted();
                let offset = (self.committed_records > 0).then_some(self.committed_records as i64);
                assert_eq!(database.offset(STORE), offset);
                self.state = Some(self.open_live_state(database));
            }
            Step::Restore => self.restore(&state),
        }
    }

    fn commit_staged(&mut self, state: &TaskState) {
        if let Some((model, records)) = self.staged.take() {
            let offset = (records > 0).then_some((STORE, records as i64));
            state.commit_staged(offset.as_slice()).unwrap();
            (self.committed, self.committed_records) = (model, records);
        }
    }

    fn commit(&mut self, state: &TaskState) {
        self.commit_staged(state);
        self.kind.flush(state, &mut self.live);
        let records = self.changelog.records.borrow().len();
        let offset = (records > 0).then_some((STORE, records as i64));
        state.commit(offset.as_slice()).unwrap();
        assert_eq!(state.uncommitted_bytes(), 0);
        self.committed = self.live.clone();
        self.committed_records = records;
    }

    /// Discards the uncommitted writes and their changelog records.
    fn discard_uncommitted(&mut self) {
        self.staged = None;
        self.live = self.committed.clone();
        self.kind.forget(&mut self.live);
        self.changelog.records.borrow_mut().truncate(self.committed_records);
    }

    fn restore(&mut self, state: &TaskState) {
        self.kind.flush(state, &mut self.live);
        let mut database = StateEngine::in_memory().open_task("0_0", &[self.kind.spec()]).unwrap();
        self.changelog.with_records(|records| {
            for (n, part) in records.chunks(7).enumerate() {
                let next = part.last().unwrap().offset + 1;
                if n % 4 == 3 {
                    database.restore(STORE, part, next).unwrap();
                } else {
                    database.restore_later(STORE, part, next).unwrap();
                }
                assert_eq!(database.offset(STORE), Some(next));
            }
        });
        database.settle().unwrap();
        let restored = TaskState::new(database, Changelog::new(), 0);
        let mut model = self.kind.restored(&self.live, &self.changelog.records.borrow());
        for k in 0..12 {
            for back in [0, 40, 110] {
                self.kind
                    .read(&restored, &mut model, &key(k), self.now - back, k % 2 == 0);
            }
        }
    }
}

fn check<K: Kind>(kind: K, engine: StateEngine, on_disk: bool, steps: &[Step]) {
    let mut pair = StoreAndModel::new(kind, engine, on_disk);
    let end = [Step::Commit, Step::Reopen, Step::Restore];
    steps.iter().chain(&end).for_each(|step| pair.apply(step));
}

fn check_in_memory<K: Kind>(kind: K, steps: &[Step]) {
    check(kind, StateEngine::in_memory(), false, steps);
}

#[cfg(feature = "rocksdb")]
fn check_on_disk<K: Kind>(kind: K, steps: &[Step]) {
    let dir = tempfile::tempdir().unwrap();
    check(
        kind,
        StateEngine::rocksdb(dir.path(), "app", 8 << 20).unwrap(),
        true,
        steps,
    );
}

macro_rules! model_tests {
    ($kind:expr, $cases:expr) => {
        proptest! {
            #![proptest_config(ProptestConfig::with_cases($cases))]
            #[test]
            fn in_memory_matches_model(steps in prop::collection::vec(step(), 1..120)) {
                check_in_memory($kind, &steps);
            }
        }

        #[cfg(feature = "rocksdb")]
        proptest! {
            #![proptest_config(ProptestConfig::with_cases($cases / 10))]
            #[test]
            fn on_disk_matches_model(steps in prop::collection::vec(step(), 1..120)) {
                check_on_disk($kind, &steps);
            }
        }
    };
}

macro_rules! models {
    ($($name:ident: $kind:expr;)*) => {
        $(mod $name {
            use super::*;

            model_tests!($kind, CASES);

            #[cfg(feature = "rocksdb")]
            mod extended {
                use super::*;

                model_tests!($kind, 5 * CASES);
            }
        })*
    };
}

models! {
    plain_key_value: plain::KeyValue { timestamped: false, caching: false };
    timestamped_key_value: plain::KeyValue { timestamped: true, caching: false };
    cached_plain_key_value: plain::KeyValue { timestamped: false, caching: true };
    cached_timestamped_key_value: plain::KeyValue { timestamped: true, caching: true };
    windows: timed::Windows { duplicates: false, caching: false, scale: 1 };
    cached_windows: timed::Windows { duplicates: false, caching: true, scale: 1 };
    windows_with_duplicates: timed::Windows { duplicates: true, caching: false, scale: 1 };
    // Rows that are close in time share one database row.
    windows_with_duplicates_in_chunks: timed::Windows { duplicates: true, caching: false, scale: 64 };
    sessions: timed::Sessions { caching: false };
    cached_sessions: timed::Sessions { caching: true };
    versioned: history::Versioned;
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(10 * CASES))]
    // An LRU store is always in memory and is restored after a restart, so there is no on-disk variant of this test.
    #[test]
    fn lru_matches_model(
        steps in prop::collection::vec(step(), 1..120),
        timestamped: bool,
        caching: bool,
    ) {
        check_in_memory(recency::Lru { timestamped, caching }, &steps);
    }
}

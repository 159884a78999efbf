//! Reading, logging and restoring rows that keep record headers.

use std::rc::Rc;

use millstream_state::{
    Headers, StateEngine, StateError, StoreSpec,
    internal::{ChangelogRecord, LoggedHeaders, StoreIndex, TaskState, keep_headers},
};

use crate::support::{FullChangelog, context, key_value, sessions, windows};

fn specs() -> Vec<StoreSpec> {
    let kept = |spec| StoreSpec {
        logged_headers: LoggedHeaders::Kept,
        ..spec
    };
    vec![kept(key_value()), kept(windows(false)), kept(sessions())]
}

fn header(name: &str) -> Headers {
    let headers = Headers::new();
    headers.add(name, Some(b"x"));
    headers
}

fn row(value: &[u8], headers: &Headers) -> Vec<u8> {
    let mut row = value.to_vec();
    keep_headers(headers, &mut row);
    row
}

/// Reads key "k" from the key-value, window and session store. Returns the value, timestamp and headers from each.
fn read(state: &TaskState) -> [(Vec<u8>, i64, Headers); 3] {
    let mut value = Vec::new();
    let keys = state.key_value("kv").unwrap();
    let (time, headers) = keys.get_with_headers(b"k", &mut value).unwrap().unwrap();
    let kv_row = (value.clone(), time, headers);
    let listed = keys.range(None, None, false).next().unwrap().unwrap();
    assert_eq!(
        (&*listed.value, listed.timestamp, listed.headers),
        (&*kv_row.0, time, kv_row.2.clone())
    );
    assert_eq!(keys.get(b"k", &mut value).unwrap(), Some(time));
    assert_eq!(value, kv_row.0, "a plain read returns no headers");
    let windows = state.window("windows").unwrap();
    let (time, headers) = windows.get_with_headers(b"k", 10, &mut value).unwrap().unwrap();
    let window_row = (value.clone(), time, headers);
    let listed = windows.all(false).next().unwrap().unwrap();
    assert_eq!((&*listed.value, listed.headers), (&*window_row.0, window_row.2.clone()));
    let sessions = state.session("sessions").unwrap();
    let headers = sessions.get_with_headers(b"k", 5, 9, &mut value).unwrap().unwrap();
    let listed = sessions.find(None, None, 0, i64::MAX, false).next().unwrap().unwrap();
    assert_eq!((&*listed.value, &listed.headers), (&*value, &headers));
    [kv_row, window_row, (value, -1, headers)]
}

#[test]
fn headers_survive_reads_and_restoration() {
    let log = Rc::new(FullChangelog::default());
    let engine = StateEngine::in_memory();
    let state = TaskState::new(engine.open_task("0_0", &specs()).unwrap(), log.clone(), 0);
    let keys = state.key_value("kv").unwrap();
    keys.put(b"k", Some(&row(b"1", &header("a"))), 7, &context(1)).unwrap();
    keys.put(b"gone", Some(&row(b"2", &header("a"))), 8, &context(2))
        .unwrap();
    let deleting = millstream_state::internal::RecordContext {
        headers: header("why"),
        ..context(3)
    };
    keys.put(b"gone", None, 3, &deleting).unwrap();
    let windows = state.window("windows").unwrap();
    windows
        .put(b"k", Some(&row(b"w", &header("b"))), 10, 17, &context(10))
        .unwrap();
    let sessions = state.session("sessions").unwrap();
    sessions
        .put(b"k", 5, 9, Some(&row(b"s", &Headers::new())), &context(9))
        .unwrap();

    let expected = [
        (b"1".to_vec(), 7, header("a")),
        (b"w".to_vec(), 17, header("b")),
        (b"s".to_vec(), -1, Headers::new()),
    ];
    assert_eq!(read(&state), expected);
    let lines = [0, 1, 2].map(|store| log.of(StoreIndex(store)));
    assert_eq!(
        lines[0],
        [
            (b"k".to_vec(), Some(b"1".to_vec()), 7, header("a")),
            (b"gone".to_vec(), Some(b"2".to_vec()), 8, header("a")),
            (b"gone".to_vec(), None, 3, header("why")),
        ]
    );
    state.commit(&[]).unwrap();
    assert_eq!(read(&state), expected, "the same from the database");

    let mut database = engine.open_task("0_1", &specs()).unwrap();
    for (store, lines) in (0..).map(StoreIndex).zip(&lines) {
        assert!(database.keeps_headers(store));
        let records: Vec<ChangelogRecord<'_>> = lines
            .iter()
            .map(|(key, value, timestamp, headers)| ChangelogRecord {
                key,
                value: value.as_deref(),
                timestamp: *timestamp,
                offset: 0,
                headers: Some(headers),
            })
            .collect();
        database.restore(store, &records, 9).unwrap();
    }
    let restored = TaskState::new(database, Rc::new(FullChangelog::default()), 0);
    assert_eq!(read(&restored), expected);
    assert_eq!(
        restored.key_value("kv").unwrap().get(b"gone", &mut Vec::new()).unwrap(),
        None
    );
}

#[test]
fn a_row_without_its_headers_is_an_error() {
    let database = StateEngine::in_memory().open_task("0_0", &specs()).unwrap();
    let state = TaskState::new(database, Rc::new(FullChangelog::default()), 0);
    let keys = state.key_value("kv").unwrap();
    let written = keys.put(b"k", Some(b"1"), 7, &context(1));
    assert!(matches!(written, Err(StateError::MalformedRow { .. })), "{written:?}");
    let read = keys.get(b"k", &mut Vec::new());
    assert!(matches!(read, Err(StateError::MalformedRow { .. })), "{read:?}");
}

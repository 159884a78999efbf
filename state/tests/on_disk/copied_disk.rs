//! Checks that a state directory copied from another host, as by a disk snapshot, is recognised by its host name.

use std::fs;

use millstream_state::StateEngine;

#[test]
fn copy_on_another_host_keeps_state_with_new_process_id() {
    let root = tempfile::tempdir().unwrap();
    let open = || StateEngine::rocksdb(root.path(), "app", 8 << 20).unwrap();
    let first = open().process_id().to_owned();
    let task = root.path().join("app").join("0_1");
    fs::create_dir(&task).unwrap();
    // Pretend that the directory was last used on a host with another name.
    let home = root.path().join("app").join("millstream-home");
    let mut known: serde_json::Value = serde_json::from_slice(&fs::read(&home).unwrap()).unwrap();
    known["host"] = "the-first-host".into();
    fs::write(&home, known.to_string()).unwrap();
    let second = open().process_id().to_owned();
    assert_ne!(second, first);
    assert_eq!(open().process_id(), second);
    assert!(task.exists());
}

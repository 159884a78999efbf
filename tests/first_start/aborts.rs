//! The log explains each aborted transaction.
use std::sync::Arc;

use millstream::{internal::memory::transport::NetworkError, prelude::*};

use crate::{log, rerun_in_child_process, start, support::end_txn::EndTxnGate};

#[tokio::test(flavor = "multi_thread")]
async fn failed_commit_is_logged_once_with_its_cause() {
    if rerun_in_child_process("aborts::failed_commit_is_logged_once_with_its_cause", 1) {
        return;
    }
    log::start_capture();
    let dir = tempfile::tempdir().unwrap();
    let config = StreamsConfig::new("aborts")
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .state_dir(dir.path());
    let gate = Arc::new(EndTxnGate::default());
    gate.arm();
    let cluster = MemoryCluster::new().through(gate.clone());
    let app = start(KafkaStreams::with_config(config), cluster).await;
    gate.request().await.lose(NetworkError::TimedOut);
    app.until_caught_up(seconds(60)).await.unwrap();
    let text = log::captured();
    let warnings = Vec::from_iter(text.lines().filter(|line| line.contains("the last commit is undone")));
    assert_eq!((app.metrics().aborts, warnings.len()), (1, 1), "{warnings:#?}");
    assert!(warnings[0].contains(" WARN ") && warnings[0].contains("error="));
    app.close(CloseOptions::default()).await.unwrap();
}

//! The log explains each aborted transaction.
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use millstream::{
    cluster::memory::{
        RequestKind,
        transport::{Connection, Delivery, Message, Network, NetworkError},
    },
    prelude::*,
};

use crate::{log, rerun_in_child_process, start};

/// Loses the first EndTxn request.
#[derive(Default)]
struct LostCommit(AtomicBool);

impl Network for LostCommit {
    fn send(&self, _: Connection, mut message: Box<dyn Message>) {
        if message.kind() == RequestKind::EndTransaction && !self.0.swap(true, SeqCst) {
            return message.lose(NetworkError::TimedOut);
        }
        message.arrive().ok();
        message.answer();
    }
    fn fate(&self, _: RequestKind) -> Delivery {
        Delivery::Answered
    }
    fn clients_ask_again(&self, _: RequestKind) -> bool {
        false
    }
    fn fetch_limit(&self, max_records: usize) -> usize {
        max_records
    }
    fn fetches_former_end(&self) -> bool {
        false
    }
}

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
    let cluster = MemoryCluster::new().through(Arc::new(LostCommit::default()));
    let app = start(KafkaStreams::with_config(config), cluster).await;
    app.until_caught_up(seconds(60)).await.unwrap();
    let text = log::captured();
    let warnings = Vec::from_iter(text.lines().filter(|line| line.contains("the last commit is undone")));
    assert_eq!((app.metrics().aborts, warnings.len()), (1, 1), "{warnings:#?}");
    assert!(warnings[0].contains(" WARN ") && warnings[0].contains("error="));
    app.close(CloseOptions::default()).await.unwrap();
}

//! Tests the callbacks against a socket on loopback.
use std::{net::TcpListener, time::Instant};

use super::*;

#[test]
fn an_abandoned_producer_opens_no_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let settings = [
        (
            "bootstrap.servers".to_owned(),
            listener.local_addr().unwrap().to_string(),
        ),
        ("reconnect.backoff.ms".to_owned(), "10".to_owned()),
        ("reconnect.backoff.max.ms".to_owned(), "10".to_owned()),
        ("enable.sparse.connections".to_owned(), "false".to_owned()),
    ];
    let producer = ProducerHandle::new(
        &settings,
        Throttling::default(),
        Arc::new(millstream_cluster::internal::NoopWaker),
    )
    .unwrap();
    let _blocked_call = producer.offsets_sender();
    listener.incoming().take(3).for_each(drop);
    drop(producer);
    listener.set_nonblocking(true).unwrap();
    let (start, mut connections) = (Instant::now(), 0);
    while start.elapsed() < Duration::from_millis(500) {
        connections += usize::from(listener.accept().is_ok());
        std::thread::sleep(Duration::from_millis(1));
    }
    // One may have begun before the drop.
    assert!(connections <= 1, "{connections} connections");
}

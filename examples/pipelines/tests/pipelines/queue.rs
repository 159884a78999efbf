//! Tests the pipeline from RabbitMQ through `amqp-bridge` to `message-counts`, which deduplicates and counts.
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::mpsc::{Receiver, channel};

use amqprs::BasicProperties;
use amqprs::channel::{BasicPublishArguments, Channel, QueueBindArguments, QueueDeclareArguments};
use amqprs::connection::{Connection, OpenConnectionArguments};
use millstream::prelude::*;
use millstream_test_broker::RabbitServer;

use crate::support::{Program, TIMEOUT, kafka};

const KEYS: usize = 20;
const ROUNDS: usize = 4;
const PER_ROUND: usize = 500;

/// Starts a TCP proxy to RabbitMQ that withholds the first `basic.ack`. Returns the proxy's port and a channel. At the
/// ack, the channel receives the sockets to the bridge and to RabbitMQ, so the test can kill the bridge at that point.
fn withhold_acknowledgement(rabbit: u16) -> (u16, Receiver<[TcpStream; 2]>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let (sender, receiver) = channel();
    std::thread::spawn(move || {
        // The bridge's first connection only checks the queue and sends no ack, so accept further connections.
        for bridge in listener.incoming().map(Result::unwrap) {
            let server = TcpStream::connect(("127.0.0.1", rabbit)).unwrap();
            if forward_until_acknowledgement(&bridge, &server).is_ok() {
                return sender.send([bridge, server]).unwrap();
            }
        }
    });
    (port, receiver)
}

fn forward_until_acknowledgement(mut bridge: &TcpStream, mut server: &TcpStream) -> std::io::Result<()> {
    const METHOD_FRAME: u8 = 1;
    const BASIC_ACK: [u8; 4] = [0, 60, 0, 80];
    let (mut from, mut to) = (server.try_clone()?, bridge.try_clone()?);
    std::thread::spawn(move || std::io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Both)));
    let mut read = |length: u32| {
        let mut bytes = vec![0; length as usize];
        bridge.read_exact(&mut bytes).map(|()| bytes)
    };
    // The protocol header precedes the frames.
    let mut frame = read(8)?;
    loop {
        server.write_all(&frame)?;
        frame = read(7)?;
        let body = read(u32::from_be_bytes(frame[3..].try_into().unwrap()) + 1)?;
        if frame[0] == METHOD_FRAME && body.starts_with(&BASIC_ACK) {
            return Ok(());
        }
        frame.extend(body);
    }
}

/// Publishes one message per ID. All bodies are equal, so only the message ID distinguishes the messages.
async fn publish(channel: &Channel, ids: Range<usize>) {
    for id in ids {
        let properties = BasicProperties::default().with_message_id(&id.to_string()).finish();
        let route = BasicPublishArguments::new("amq.fanout", &format!("page-{}", id % KEYS));
        channel
            .basic_publish(properties, b"click".to_vec(), route)
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_message_counts_once_although_the_bridge_is_killed_before_it_acknowledges() {
    let rabbit = RabbitServer::start().unwrap();
    let (broker, cluster) = kafka(&["messages"]);
    let address = OpenConnectionArguments::new("127.0.0.1", rabbit.port(), "guest", "guest");
    let connection = Connection::open(&address).await.unwrap();
    let channel = connection.open_channel(None).await.unwrap();
    channel
        .queue_declare(QueueDeclareArguments::durable_client_named("clicks"))
        .await
        .unwrap();
    channel
        .queue_bind(QueueBindArguments::new("clicks", "amq.fanout", ""))
        .await
        .unwrap();

    let state = tempfile::tempdir().unwrap();
    let start = |arguments: &[&str]| Program::start(arguments, &broker, state.path());
    let start_bridge = |port: u16| start(&["amqp-bridge", "clicks", "--port", &port.to_string()]);
    let records = || cluster.read("messages", StringSerde, StringSerde).unwrap();
    let distinct = || records().into_iter().collect::<BTreeSet<_>>().len();
    // The output topic does not exist until the application's first request makes the broker auto-create it.
    let counts = || {
        BTreeMap::from_iter(
            cluster
                .read("message-counts", StringSerde, I64Serde)
                .unwrap_or_default(),
        )
    };
    let counted = || usize::try_from(counts().values().sum::<i64>()).unwrap();
    for round in 0..ROUNDS {
        let mut counter = start(&["message-counts"]);
        publish(&channel, round * PER_ROUND..(round + 1) * PER_ROUND).await;
        let (port, withheld) = withhold_acknowledgement(rabbit.port());
        let bridge = start_bridge(port);
        let [_, server] = &withheld.recv_timeout(TIMEOUT).unwrap();
        drop(bridge);
        server.shutdown(Shutdown::Both).unwrap();
        // Wait until the counter has caught up. It is killed when `counter` is dropped at the end of the round.
        counter.wait_while(|| (counted() < distinct()).then(|| format!("counted {}", counted())));
    }

    let total = ROUNDS * PER_ROUND;
    let mut bridge = start_bridge(rabbit.port());
    bridge.wait_while(|| (distinct() < total).then(|| format!("{} messages arrived", distinct())));
    assert_eq!(records().len(), total, "a kill repeats a message");
    let mut counter = start(&["message-counts"]);
    // For each key, send a duplicate and then a final record. The count with the timestamp `end` is the final count.
    let mut writer = cluster.writer("messages", StringSerde, StringSerde).unwrap();
    for key in 0..KEYS {
        let repeated = format!(r#"{{"id":"{key}","body":"click"}}"#);
        writer.send(format!("page-{key}"), repeated).unwrap();
    }
    let now = std::time::UNIX_EPOCH.elapsed().unwrap();
    let end = i64::try_from((now + seconds(1)).as_millis()).unwrap();
    for key in 0..KEYS {
        writer
            .send_at(format!("page-{key}"), format!(r#"{{"id":"end-{key}","body":""}}"#), end)
            .unwrap();
    }
    writer.flush().unwrap();
    let earliest = millstream::cluster::StartOffset::Earliest;
    let mut reader = cluster
        .reader("message-counts", StringSerde, I64Serde, earliest)
        .unwrap();
    let mut last = Vec::new();
    counter.wait_while(|| {
        reader
            .read_to_end(|record| last.extend((record.timestamp_ms == end).then_some(record.value)))
            .unwrap();
        (last.len() < KEYS).then(|| format!("{:?}", counts()))
    });
    assert_eq!(last, [i64::try_from(total / KEYS + 1).unwrap(); KEYS]);
}

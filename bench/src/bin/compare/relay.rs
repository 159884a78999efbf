//! Adds latency to loopback connections. Unlike the fault proxy of the tests, it delays pipelined requests concurrently.
use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, Shutdown, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering::Relaxed},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

const CHUNK_BYTES: usize = 256 << 10;
const CHUNKS_IN_FLIGHT: usize = 1024;

/// A TCP relay that adds a round-trip delay. It listens until the process exits.
pub(crate) struct Relay {
    pub(crate) port: u16,
    round_trip_ms: Arc<AtomicU16>,
}

impl Relay {
    pub(crate) fn start(server_port: u16) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let (port, round_trip_ms) = (listener.local_addr()?.port(), Arc::new(AtomicU16::new(0)));
        let shared = Arc::clone(&round_trip_ms);
        let connect = move |client: TcpStream| {
            let server = TcpStream::connect((Ipv4Addr::LOCALHOST, server_port))?;
            let delay = Duration::from_millis(shared.load(Relaxed).into()) / 2;
            forward(client.try_clone()?, server.try_clone()?, delay)?;
            forward(server, client, delay)
        };
        thread::spawn(move || {
            for error in listener.incoming().filter_map(|client| client.and_then(&connect).err()) {
                eprintln!("cannot relay a connection: {error}");
            }
        });
        Ok(Self { port, round_trip_ms })
    }

    /// Sets the round-trip time of new connections, and returns the address to connect to.
    pub(crate) fn with_round_trip(&self, ms: u16) -> String {
        self.round_trip_ms.store(ms, Relaxed);
        format!("127.0.0.1:{}", self.port)
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, chunks) = mpsc::sync_channel(CHUNKS_IN_FLIGHT);
    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        let written = chunks.iter().try_for_each(|(due, chunk)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&chunk)
        });
        written.and(to.shutdown(Shutdown::Both))
    });
    Ok(())
}

//! Counts the requests on loopback connections, and adds latency to them. Unlike the fault proxy of the tests, it delays
//! pipelined requests concurrently.
use std::{
    io::{self, BufReader, Read, Write},
    net::{Ipv4Addr, Shutdown, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicU16, AtomicU64, Ordering::Relaxed},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

const BUFFER_BYTES: usize = 256 << 10;
const FRAMES_IN_FLIGHT: usize = 1024;

/// A relay for Kafka's protocol. It listens until the process exits.
pub(crate) struct Relay {
    pub(crate) port: u16,
    round_trip_ms: Arc<AtomicU16>,
    requests: Arc<AtomicU64>,
}

impl Relay {
    pub(crate) fn start(server_port: u16) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let relay = Self {
            port: listener.local_addr()?.port(),
            round_trip_ms: Arc::default(),
            requests: Arc::default(),
        };
        let (round_trip_ms, requests) = (relay.round_trip_ms.clone(), relay.requests.clone());
        let connect = move |client: TcpStream| {
            let server = TcpStream::connect((Ipv4Addr::LOCALHOST, server_port))?;
            let delay = Duration::from_millis(round_trip_ms.load(Relaxed).into()) / 2;
            forward(client.try_clone()?, server.try_clone()?, delay, requests.clone())?;
            forward(server, client, delay, Arc::default())
        };
        thread::spawn(move || {
            for error in listener.incoming().filter_map(|client| client.and_then(&connect).err()) {
                eprintln!("cannot relay a connection: {error}");
            }
        });
        Ok(relay)
    }

    /// Sets the round-trip time of new connections, and returns the address to connect to.
    pub(crate) fn with_round_trip(&self, ms: u16) -> String {
        self.round_trip_ms.store(ms, Relaxed);
        format!("127.0.0.1:{}", self.port)
    }

    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Relaxed)
    }
}

/// Reads a request or a response, with its length.
fn read_frame(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let mut frame = length.to_vec();
    frame.resize(length.len() + u32::from_be_bytes(length) as usize, 0);
    from.read_exact(&mut frame[length.len()..]).map(|()| frame)
}

fn forward(from: TcpStream, mut to: TcpStream, delay: Duration, count: Arc<AtomicU64>) -> io::Result<()> {
    to.set_nodelay(true)?;
    let mut from = BufReader::with_capacity(BUFFER_BYTES, from);
    let frames = std::iter::from_fn(move || {
        let frame = read_frame(&mut from).ok()?;
        count.fetch_add(1, Relaxed);
        Some((Instant::now() + delay, frame))
    });
    let mut frames: Box<dyn Iterator<Item = (Instant, Vec<u8>)> + Send> = Box::new(frames);
    if !delay.is_zero() {
        let (sender, delayed) = mpsc::sync_channel(FRAMES_IN_FLIGHT);
        let mut arriving = std::mem::replace(&mut frames, Box::new(delayed.into_iter()));
        thread::spawn(move || arriving.try_for_each(|frame| sender.send(frame)));
    }
    thread::spawn(move || {
        let written = frames.try_for_each(|(due, frame)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&frame)
        });
        written.and(to.shutdown(Shutdown::Both))
    });
    Ok(())
}

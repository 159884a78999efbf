//! Ports for brokers that may be stopped and started again.
//!
//! The ports are below the ephemeral range. Otherwise an outgoing connection could take the port of a stopped broker
//! and prevent its restart.
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Child;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use super::error::{HarnessError, Result};

const LOWEST_PORT: u32 = 15_000;
const PORT_COUNT: u32 = 16_000;
/// A step coprime to `PORT_COUNT`, so that consecutive allocations are far apart.
const STRIDE: u32 = 4_799;

static NEXT: AtomicU32 = AtomicU32::new(0);

/// Returns `count` ports that are currently unused. Each process starts at a different position in the range.
pub fn free_ports(count: usize) -> Result<Vec<u16>> {
    let mut found = Vec::with_capacity(count);
    for _ in 0..PORT_COUNT {
        let turn = NEXT
            .fetch_add(1, Ordering::Relaxed)
            .wrapping_add(std::process::id().wrapping_mul(97));
        let candidate = LOWEST_PORT + (turn % PORT_COUNT) * STRIDE % PORT_COUNT;
        let Ok(port) = u16::try_from(candidate) else { continue };
        if is_free(port) {
            found.push(port);
            if found.len() == count {
                return Ok(found);
            }
        }
    }
    Err(HarnessError::Missing(format!(
        "no {count} free ports between {LOWEST_PORT} and {}",
        LOWEST_PORT + PORT_COUNT
    )))
}

pub(crate) fn is_free(port: u16) -> bool {
    probe(port).is_ok()
}

/// Binds a socket to the port without listening on it. Fails if a server listens there.
///
/// The socket must not listen. If another thread forks a process meanwhile, the child inherits the socket until it
/// calls `exec`. A listening socket would then accept connections after `is_free` has returned, and `wait_until_open`
/// would mistake it for the server.
fn probe(port: u16) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    // Servers set `SO_REUSEADDR` too, so neither a TIME_WAIT connection nor an inherited probe blocks the port.
    // On Windows, the option would allow binding a port that is in use.
    socket.set_reuse_address(cfg!(unix))?;
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())?;
    Ok(socket)
}

/// Waits until a newly started server accepts connections. An early exit is detected only if `server` is given.
///
/// # Errors
/// Returns a description of the failure if the server exits or the wait times out.
pub(crate) fn wait_until_open(
    port: u16,
    server: Option<&mut Child>,
    limit: Duration,
) -> std::result::Result<(), String> {
    let (address, start) = (SocketAddr::from((Ipv4Addr::LOCALHOST, port)), Instant::now());
    let mut server = server;
    while TcpStream::connect_timeout(&address, Duration::from_millis(200)).is_err() {
        let ended = server.as_mut().map(|child| child.try_wait()).transpose();
        if let Some(status) = ended.map_err(|error| error.to_string())?.flatten() {
            return Err(format!("it ended with {status}"));
        }
        if start.elapsed() > limit {
            return Err(format!("port {port} did not answer within {} s", limit.as_secs()));
        }
        sleep(Duration::from_millis(50));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;
    use std::net::TcpListener;

    #[test]
    fn ports_are_distinct_and_below_the_ephemeral_range() {
        let ports = free_ports(12).unwrap();
        assert_eq!(ports.iter().collect::<HashSet<_>>().len(), 12);
        assert!(ports.iter().all(|p| *p < 32_768), "{ports:?}");
    }

    #[test]
    #[cfg(unix)]
    fn wait_fails_when_the_server_exits() {
        let port = free_ports(1).unwrap()[0];
        let mut ended = std::process::Command::new("false").spawn().unwrap();
        let why = wait_until_open(port, Some(&mut ended), Duration::from_secs(60)).unwrap_err();
        assert!(why.contains("it ended with"), "{why}");
        let why = wait_until_open(port, None, Duration::ZERO).unwrap_err();
        assert!(why.contains("did not answer"), "{why}");
        let _server = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        wait_until_open(port, None, Duration::from_secs(60)).unwrap();
    }

    /// Only Linux lets two sockets bind the same address.
    #[test]
    #[cfg(target_os = "linux")]
    fn an_open_probe_accepts_no_connection_and_blocks_no_server() {
        let socket = probe(0).unwrap();
        let address = socket.local_addr().unwrap().as_socket().unwrap();
        assert!(TcpStream::connect(address).is_err());
        TcpListener::bind(address).unwrap();
    }

    #[test]
    fn port_in_use_is_not_free() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        assert!(!is_free(listener.local_addr().unwrap().port()));
    }
}

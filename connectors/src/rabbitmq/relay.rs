//! Rewrites the deliveries that the client cannot parse, so that they reach the source as invalid messages.
//!
//! RabbitMQ delivers routing keys and properties that are not UTF-8. The client, `lapin`, closes its connection at each
//! such message. The *relay* is a proxy between the server and the client that rewrites those frames. It listens on a
//! loopback port, because the client accepts only TCP sockets.

use std::{io, net::Ipv4Addr};

use async_rs::{TokioRuntime, traits::Reactor};
use lapin::protocol::{basic::parse_properties, parse_class};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::socket::Socket;

type ClientSocket = tcp_stream::AsyncTcpStream<<TokioRuntime as Reactor>::TcpStream>;

/// The header with the encoded exchange, routing key and properties of a rewritten message.
pub(super) const UNREADABLE: &str = "millstream.amqp.unreadable";
const METHOD: u8 = 1;
const CONTENT_HEADER: u8 = 2;
const FRAME_END: u8 = 0xce;
const BASIC_DELIVER: [u8; 4] = [0, 60, 0, 60];
/// The property flags of a message that has only headers.
const ONLY_HEADERS: [u8; 2] = [0x20, 0];

/// Starts the relay and returns the client's socket. The relay ends when either side closes its connection.
pub(super) async fn start(runtime: &TokioRuntime, server: Box<dyn Socket>) -> io::Result<ClientSocket> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let client = runtime.tcp_connect_addr(listener.local_addr()?).await?;
    let (mut relay_socket, peer) = listener.accept().await?;
    if peer != client.get_ref().local_addr()? {
        return Err(io::Error::other("another process connected to the local relay"));
    }
    client.get_ref().set_nodelay(true).and(relay_socket.set_nodelay(true))?;
    tokio::spawn(async move {
        let ((from_server, mut to_server), (mut from_client, to_client)) =
            (tokio::io::split(server), relay_socket.split());
        // The client reports the closed connection.
        tokio::select! {
            _ = tokio::io::copy(&mut from_client, &mut to_server) => {}
            _ = forward(from_server, to_client) => {}
        }
    });
    Ok(ClientSocket::Plain(client))
}

async fn forward(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let (mut input, mut output, mut rewriter) = (Vec::with_capacity(64 << 10), Vec::new(), Rewriter::default());
    while from.read_buf(&mut input).await? > 0 {
        let mut rest = &input[..];
        while let Some(after) = rewriter.copy_frame(rest, &mut output) {
            rest = after;
        }
        input.drain(..input.len() - rest.len());
        to.write_all(&output).await?;
        output.clear();
    }
    Ok(())
}

/// Rewrites frames. The connection has one channel, so a content header always belongs to the last delivery.
#[derive(Default)]
struct Rewriter {
    /// The encoded exchange and routing key of that delivery.
    route: Vec<u8>,
    is_route_removed: bool,
}

impl Rewriter {
    /// Copies the first frame to `out`, rewritten if necessary. Returns the remaining input, or `None` if the frame is
    /// incomplete.
    fn copy_frame<'a>(&mut self, input: &'a [u8], out: &mut Vec<u8>) -> Option<&'a [u8]> {
        let (kind_and_channel, rest) = input.split_first_chunk::<3>()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (payload, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        let rest = rest.get(1..)?;
        let rewritten = match kind_and_channel[0] {
            METHOD => self.delivery(payload),
            CONTENT_HEADER => self.content_header(payload),
            _ => None,
        };
        match rewritten {
            Some(payload) => out.extend([&kind_and_channel[..], &length_prefixed(&payload), &[FRAME_END]].concat()),
            None => out.extend(&input[..input.len() - rest.len()]),
        }
        Some(rest)
    }

    fn delivery(&mut self, payload: &[u8]) -> Option<Vec<u8>> {
        // The consumer tag, the delivery tag and a flag precede the route.
        let tag_bytes = usize::from(*payload.strip_prefix(&BASIC_DELIVER)?.first()?);
        let (tags, route) = payload.split_at_checked(BASIC_DELIVER.len() + 1 + tag_bytes + 9)?;
        route.clone_into(&mut self.route);
        self.is_route_removed = parse_class(payload).is_err();
        self.is_route_removed.then(|| [tags, &[0, 0]].concat())
    }

    fn content_header(&self, payload: &[u8]) -> Option<Vec<u8>> {
        let (class_and_size, properties) = payload.split_at_checked(12)?;
        (self.is_route_removed || parse_properties(properties).is_err()).then(|| {
            let original = length_prefixed(&[&self.route[..], properties].concat());
            let header = [&[UNREADABLE.len() as u8], UNREADABLE.as_bytes(), b"x", &original].concat();
            [class_and_size, &ONLY_HEADERS, &length_prefixed(&header)].concat()
        })
    }
}

fn length_prefixed(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corrupt_properties_are_rewritten_into_a_parsable_frame() {
        let valid = [&[0; 12][..], b"\x24\0\0\0\0\x08\x01kS\0\0\0\x01v\x02id"].concat();
        assert_eq!(Rewriter::default().content_header(&valid), None);
        for (position, byte) in (12..valid.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let (mut payload, mut out) = (valid.clone(), Vec::new());
            payload[position] = byte;
            let frame = [&[CONTENT_HEADER, 0, 1][..], &length_prefixed(&payload), &[FRAME_END]].concat();
            assert_eq!(Rewriter::default().copy_frame(&frame[..position], &mut out), None);
            assert_eq!(Rewriter::default().copy_frame(&frame, &mut out), Some(&[][..]));
            let properties = &out[7 + 12..out.len() - 1];
            assert!(parse_properties(properties).is_ok() && properties.ends_with(&payload[12..]));
        }
    }
}

//! Reads length-prefixed frames from a socket.
use std::{
    io::{Error, ErrorKind},
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::frames::FramePool;

/// The maximum response size. A larger length prefix indicates a corrupt stream or a server that is not Kafka. A record
/// batch can exceed this size only if its topic is configured to allow that.
const MAX_FRAME_BYTES: usize = 128 << 20;
/// The largest allocation made for a declared length. Beyond this, the buffer grows as bytes arrive.
const MAX_PREALLOCATION: usize = 1 << 20;

/// While more than this is missing from a frame, reads are coalesced: the socket is polled on a timer instead of waking
/// the thread for each packet.
const COALESCE_ABOVE: usize = 64 << 10;
/// A read of at least this size shows that data is arriving fast. The socket buffer would then fill between two timed
/// polls and stall the broker, so the next read is not coalesced.
const LARGE_READ: usize = 32 << 10;
/// After this long without data, coalescing stops and the waker is used again.
const COALESCE_TIMEOUT: Duration = Duration::from_millis(5);

/// The frame that is being received.
#[derive(Default)]
pub(super) struct Incoming {
    length_prefix: [u8; 4],
    /// How many bytes of `length_prefix` have been received.
    length_prefix_bytes: usize,
    length: usize,
    frame: BytesMut,
    frames: Arc<FramePool>,
    /// When bytes last arrived.
    last_read_at: Option<Instant>,
    /// Whether no waker is registered, so that the caller must poll again shortly.
    is_coalescing: bool,
    /// The size of the last read.
    last_read_bytes: usize,
}

impl Incoming {
    pub(super) fn new(frames: Arc<FramePool>) -> Self {
        Self {
            frames,
            ..Self::default()
        }
    }

    /// Returns whether reads are being coalesced. New data then does not wake the caller, which must poll on a timer.
    pub(super) fn is_coalescing(&self) -> bool {
        self.is_coalescing
    }

    /// Returns when the last byte of any frame arrived.
    pub(super) fn last_read_at(&self) -> Option<Instant> {
        self.last_read_at
    }

    /// Returns the next complete frame without its length prefix, or `None` if it has not arrived yet.
    pub(super) fn read(
        &mut self,
        transport: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
        now: Instant,
    ) -> std::io::Result<Option<Bytes>> {
        while self.length_prefix_bytes < self.length_prefix.len() {
            let mut rest = self
                .length_prefix
                .get_mut(self.length_prefix_bytes..)
                .unwrap_or_default();
            let Some(count) = poll_read_once(transport.read_buf(&mut rest), context)? else {
                return Ok(None);
            };
            self.length_prefix_bytes += count;
            if self.length_prefix_bytes == self.length_prefix.len() {
                self.begin_frame()?;
            }
        }
        let mut noop = Context::from_waker(Waker::noop());
        self.is_coalescing = false;
        while self.frame.len() < self.length {
            let missing = self.length - self.frame.len();
            self.is_coalescing = missing > COALESCE_ABOVE
                && self.last_read_bytes < LARGE_READ
                && self
                    .last_read_at
                    .is_some_and(|last_read_at| now < last_read_at + COALESCE_TIMEOUT);
            if self.frame.len() == self.frame.capacity() {
                self.frame.reserve(missing.min(self.frame.len().max(MAX_PREALLOCATION)));
            }
            // A reused buffer may be larger than the frame.
            let mut buffer = bytes::BufMut::limit(&mut self.frame, missing);
            let context = if self.is_coalescing { &mut noop } else { &mut *context };
            let Some(last_read_bytes) = poll_read_once(transport.read_buf(&mut buffer), context)? else {
                return Ok(None);
            };
            self.last_read_bytes = last_read_bytes;
            self.last_read_at = Some(now);
        }
        self.is_coalescing = false;
        self.length_prefix_bytes = 0;
        Ok(Some(self.frames.freeze(std::mem::take(&mut self.frame))))
    }

    fn begin_frame(&mut self) -> std::io::Result<()> {
        let length = usize::try_from(i32::from_be_bytes(self.length_prefix)).unwrap_or(usize::MAX);
        if length > MAX_FRAME_BYTES {
            let why = "a response of impossible length: is this Kafka, and without TLS?";
            return Err(Error::new(ErrorKind::InvalidData, why));
        }
        self.length = length;
        self.frame = self.frames.take_buffer(length);
        Ok(())
    }
}

/// Polls one read, and returns `None` if it is pending. The end of the stream is an error, because a response is
/// expected.
fn poll_read_once(
    read: impl Future<Output = std::io::Result<usize>>,
    context: &mut Context<'_>,
) -> std::io::Result<Option<usize>> {
    match pin!(read).poll(context) {
        Poll::Pending => Ok(None),
        Poll::Ready(Ok(0)) => Err(ErrorKind::UnexpectedEof.into()),
        Poll::Ready(count) => count.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::Pin,
        task::{Context, Poll, Waker},
        time::Instant,
    };

    use tokio::io::{AsyncRead, ReadBuf};

    use super::{Incoming, LARGE_READ, MAX_FRAME_BYTES, MAX_PREALLOCATION};

    fn frame(length: usize) -> Vec<u8> {
        let mut bytes = (length as u32).to_be_bytes().to_vec();
        bytes.extend((0..length).map(|i| i as u8));
        bytes
    }

    #[test]
    fn reads_consecutive_frames_and_reuses_buffers() {
        let mut incoming = Incoming::new(Default::default());
        let mut context = Context::from_waker(Waker::noop());
        let lengths = [0, 1, 70_000, 60_000, 3 << 20, 70_000, 5];
        let stream: Vec<u8> = lengths.iter().flat_map(|&length| frame(length)).collect();
        let mut stream = &stream[..];
        let mut addresses = Vec::new();
        for length in lengths {
            let read = incoming
                .read(&mut stream, &mut context, Instant::now())
                .unwrap()
                .unwrap();
            assert_eq!(*read, frame(length)[4..], "length {length}");
            addresses.push(read.as_ptr());
            assert_eq!(
                incoming.frames.referenced_bytes() >= 70_000,
                length >= 70_000,
                "length {length}"
            );
        }
        assert_eq!(
            addresses[4], addresses[5],
            "the buffer of a frame that is gone is used again"
        );
    }

    /// A stream that yields zeros in reads of the given sizes. A size of 0 is a pending read.
    struct ChunkedStream(Vec<usize>);

    impl AsyncRead for ChunkedStream {
        fn poll_read(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<std::io::Result<()>> {
            match self.0.pop() {
                None | Some(0) => Poll::Pending,
                Some(piece) => {
                    buffer.put_slice(&vec![0; piece]);
                    Poll::Ready(Ok(()))
                }
            }
        }
    }

    #[test]
    fn only_small_reads_are_coalesced() {
        for (piece, is_coalescing) in [
            (1_400, true),
            (LARGE_READ - 1, true),
            (LARGE_READ, false),
            (200_000, false),
        ] {
            let mut incoming = Incoming::new(Default::default());
            incoming.length = 1 << 20;
            incoming.length_prefix_bytes = incoming.length_prefix.len();
            let mut stream = ChunkedStream(vec![0, piece, piece]);
            let mut context = Context::from_waker(Waker::noop());
            let read = incoming.read(&mut stream, &mut context, Instant::now());
            assert!(read.unwrap().is_none());
            assert_eq!(
                (incoming.frame.len(), incoming.is_coalescing()),
                (2 * piece, is_coalescing)
            );
        }
    }

    #[test]
    fn declared_length_does_not_cause_a_large_allocation() {
        let mut context = Context::from_waker(Waker::noop());
        let mut incoming = Incoming::new(Default::default());
        let prefix = (MAX_FRAME_BYTES as u32).to_be_bytes();
        assert!(
            incoming.read(&mut &prefix[..], &mut context, Instant::now()).is_err(),
            "the end of the stream"
        );
        assert!(incoming.frame.capacity() <= 2 * MAX_PREALLOCATION);
        for prefix in [MAX_FRAME_BYTES as u32 + 1, u32::MAX, u32::from_be_bytes(*b"HTTP")] {
            let read =
                Incoming::new(Default::default()).read(&mut &prefix.to_be_bytes()[..], &mut context, Instant::now());
            assert!(read.unwrap_err().to_string().contains("is this Kafka"));
        }
    }
}

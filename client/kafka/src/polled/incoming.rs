//! Frames as they come from a socket.
use std::{
    io::{Error, ErrorKind},
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::frames::Frames;

/// Larger answers are taken for a broken stream, or for something that is not Kafka. Topics may have larger batches only if
/// somebody allowed it.
const MAX_FRAME_BYTES: usize = 128 << 20;
/// How much is allocated because a length says so; more only as it arrives.
const ON_TRUST: usize = 1 << 20;

/// With more than that still to come, nobody is woken for each piece: what arrives within a moment is read at once.
const MANY: usize = 64 << 10;
/// Pieces of that size come so fast that the socket has no room for those of a moment, and the broker would have to wait.
const LARGE: usize = 32 << 10;
/// A stream that gave nothing for so long wakes as any other.
const STOPPED: Duration = Duration::from_millis(5);

/// The frame that is arriving.
pub(super) struct Incoming {
    head: [u8; 4],
    /// How much of `head` is there.
    have: usize,
    length: usize,
    frame: BytesMut,
    frames: Arc<Frames>,
    /// When something of it arrived last.
    moved: Option<Instant>,
    /// The waker has not been left: somebody has to look again in a moment.
    is_quiet: bool,
    /// How much came with the last read.
    piece: usize,
}

impl Incoming {
    pub(super) fn new(frames: Arc<Frames>) -> Self {
        Self {
            head: [0; 4],
            have: 0,
            length: 0,
            frame: BytesMut::new(),
            frames,
            moved: None,
            is_quiet: false,
            piece: 0,
        }
    }

    /// Much of a frame is on its way, and its arrival wakes nobody.
    pub(super) fn is_quiet(&self) -> bool {
        self.is_quiet
    }

    /// When the last byte of any frame arrived.
    pub(super) fn moved(&self) -> Option<Instant> {
        self.moved
    }

    /// The next whole frame without its length; None: it has not arrived yet.
    pub(super) fn read(
        &mut self,
        transport: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
        now: Instant,
    ) -> std::io::Result<Option<Bytes>> {
        while self.have < self.head.len() {
            let mut rest = self.head.get_mut(self.have..).unwrap_or_default();
            let Some(count) = ready(transport.read_buf(&mut rest), context)? else {
                return Ok(None);
            };
            self.have += count;
            if self.have == self.head.len() {
                self.begin()?;
            }
        }
        let mut quiet = Context::from_waker(Waker::noop());
        self.is_quiet = false;
        while self.frame.len() < self.length {
            let missing = self.length - self.frame.len();
            self.is_quiet =
                missing > MANY && self.piece < LARGE && self.moved.is_some_and(|moved| now < moved + STOPPED);
            if self.frame.len() == self.frame.capacity() {
                self.frame.reserve(missing.min(self.frame.len().max(ON_TRUST)));
            }
            // A buffer that served before may be larger than the frame.
            let mut buffer = bytes::BufMut::limit(&mut self.frame, missing);
            let context = if self.is_quiet { &mut quiet } else { &mut *context };
            let Some(piece) = ready(transport.read_buf(&mut buffer), context)? else {
                return Ok(None);
            };
            self.piece = piece;
            self.moved = Some(now);
        }
        self.is_quiet = false;
        self.have = 0;
        Ok(Some(self.frames.lend(std::mem::take(&mut self.frame))))
    }

    fn begin(&mut self) -> std::io::Result<()> {
        let length = usize::try_from(i32::from_be_bytes(self.head)).unwrap_or(usize::MAX);
        if length > MAX_FRAME_BYTES {
            let why = "a response of impossible length: is this Kafka, and without TLS?";
            return Err(Error::new(ErrorKind::InvalidData, why));
        }
        self.length = length;
        self.frame = self.frames.spare(length);
        Ok(())
    }
}

/// The result of one read; None: nothing there. The end of the stream is an error: somebody is waiting for an answer.
fn ready(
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

    use super::{Incoming, LARGE, MAX_FRAME_BYTES, ON_TRUST};

    fn frame(length: usize) -> Vec<u8> {
        let mut bytes = (length as u32).to_be_bytes().to_vec();
        bytes.extend((0..length).map(|i| i as u8));
        bytes
    }

    #[test]
    fn frames_of_any_length_come_one_after_the_other_and_leave_their_buffers() {
        let mut incoming = Incoming::new(Default::default());
        let mut context = Context::from_waker(Waker::noop());
        let lengths = [0, 1, 70_000, 60_000, 3 << 20, 70_000, 5];
        let stream: Vec<u8> = lengths.iter().flat_map(|&length| frame(length)).collect();
        let mut stream = &stream[..];
        let mut places = Vec::new();
        for length in lengths {
            let read = incoming
                .read(&mut stream, &mut context, Instant::now())
                .unwrap()
                .unwrap();
            assert_eq!(*read, frame(length)[4..], "length {length}");
            places.push(read.as_ptr());
            assert_eq!(
                incoming.frames.alive_bytes() >= 70_000,
                length >= 70_000,
                "length {length}"
            );
        }
        assert_eq!(places[4], places[5], "the buffer of a frame that is gone is used again");
    }

    /// A stream of zeros that has nothing behind each piece for a moment.
    struct Pieces(Vec<usize>);

    impl AsyncRead for Pieces {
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
    fn only_a_stream_of_small_pieces_is_left_to_itself_for_a_moment() {
        for (piece, is_quiet) in [(1_400, true), (LARGE - 1, true), (LARGE, false), (200_000, false)] {
            let mut incoming = Incoming::new(Default::default());
            incoming.length = 1 << 20;
            incoming.have = incoming.head.len();
            let mut stream = Pieces(vec![0, piece, piece]);
            let mut context = Context::from_waker(Waker::noop());
            let read = incoming.read(&mut stream, &mut context, Instant::now());
            assert!(read.unwrap().is_none());
            assert_eq!((incoming.frame.len(), incoming.is_quiet()), (2 * piece, is_quiet));
        }
    }

    #[test]
    fn a_length_alone_allocates_little() {
        let mut context = Context::from_waker(Waker::noop());
        let mut incoming = Incoming::new(Default::default());
        let claim = (MAX_FRAME_BYTES as u32).to_be_bytes();
        assert!(
            incoming.read(&mut &claim[..], &mut context, Instant::now()).is_err(),
            "the end of the stream"
        );
        assert!(incoming.frame.capacity() <= 2 * ON_TRUST);
        for claim in [MAX_FRAME_BYTES as u32 + 1, u32::MAX, u32::from_be_bytes(*b"HTTP")] {
            let read =
                Incoming::new(Default::default()).read(&mut &claim.to_be_bytes()[..], &mut context, Instant::now());
            assert!(read.unwrap_err().to_string().contains("is this Kafka"));
        }
    }
}

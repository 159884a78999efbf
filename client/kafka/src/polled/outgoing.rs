//! The write queue of a socket. Small fields are copied into one buffer; large ones are written without copying.
use std::{
    collections::VecDeque,
    io::{ErrorKind, IoSlice},
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::protocol::{Encodable, StrBytes};
use millstream_cluster::{Result, internal::codes::MESSAGE_TOO_LARGE};
use tokio::io::AsyncWrite;

use crate::connection::{Frame, errors::fatal, frame};

/// The maximum number of slices in one vectored write.
const MAX_SLICES: usize = 32;

/// A request that is being encoded.
pub(crate) struct Body {
    small_fields: BytesMut,
    /// The large fields, which are not copied. Each has the position in the small fields at which it must be inserted.
    large_fields: Vec<(usize, Bytes)>,
}

impl Body {
    /// Starts a request with a placeholder for its length, and its header.
    pub(crate) fn begin(frame: Frame, correlation: i32, client_id: &StrBytes) -> Result<Self> {
        Ok(Self {
            small_fields: frame::begin(frame, correlation, client_id)?,
            large_fields: Vec::new(),
        })
    }

    /// Appends a `kafka-protocol` message.
    pub(crate) fn encode(&mut self, value: &impl Encodable, version: i16) -> Result<()> {
        frame::encode(value, &mut self.small_fields, version)
    }

    /// Returns the buffer for encoding small fields directly.
    pub(crate) fn small_fields(&mut self) -> &mut BytesMut {
        &mut self.small_fields
    }

    /// Appends bytes without copying them.
    pub(crate) fn push_shared(&mut self, bytes: Bytes) {
        if !bytes.is_empty() {
            self.large_fields.push((self.small_fields.len(), bytes));
        }
    }
}

/// The bytes that are waiting to be written to the socket.
#[derive(Default)]
pub(crate) struct Outgoing {
    pieces: VecDeque<Bytes>,
    /// The total size of `pieces`.
    waiting: usize,
    /// The number of bytes written since the socket was opened.
    written: u64,
    /// Whether written bytes may still be buffered in the transport.
    unflushed: bool,
}

impl Outgoing {
    pub(crate) fn unwritten_bytes(&self) -> usize {
        self.waiting
    }

    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    /// Appends a complete request, and returns its position in the byte stream.
    pub(crate) fn push(&mut self, body: Body) -> Result<u64> {
        let Body {
            mut small_fields,
            large_fields,
        } = body;
        let total = small_fields.len() + large_fields.iter().map(|(_, bytes)| bytes.len()).sum::<usize>();
        let length = i32::try_from(total - 4).map_err(|_| fatal(MESSAGE_TOO_LARGE, "a request is too large".into()))?;
        small_fields[..4].copy_from_slice(&length.to_be_bytes());
        let start_position = self.written + self.waiting as u64;
        self.waiting += total;
        let mut small_fields = small_fields.freeze();
        let mut taken = 0;
        for (position, bytes) in large_fields {
            if position > taken {
                self.pieces.push_back(small_fields.split_to(position - taken));
                taken = position;
            }
            self.pieces.push_back(bytes);
        }
        if !small_fields.is_empty() {
            self.pieces.push_back(small_fields);
        }
        Ok(start_position)
    }

    /// Writes as much as the socket accepts.
    pub(crate) fn write(
        &mut self,
        transport: &mut (impl AsyncWrite + Unpin),
        context: &mut Context<'_>,
    ) -> std::io::Result<()> {
        while !self.pieces.is_empty() {
            let mut slices = [IoSlice::new(&[]); MAX_SLICES];
            let mut count = 0;
            for (slice, piece) in slices.iter_mut().zip(&self.pieces) {
                *slice = IoSlice::new(piece);
                count += 1;
            }
            let slices = slices.get(..count).unwrap_or_default();
            match Pin::new(&mut *transport).poll_write_vectored(context, slices) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Ok(0)) => return Err(ErrorKind::WriteZero.into()),
                Poll::Ready(written) => self.consume(written?),
            }
        }
        if self.unflushed
            && let Poll::Ready(flushed) = Pin::new(transport).poll_flush(context)
        {
            flushed?;
            self.unflushed = false;
        }
        Ok(())
    }

    fn consume(&mut self, mut bytes: usize) {
        self.unflushed = true;
        self.written += bytes as u64;
        self.waiting -= bytes;
        while let Some(piece) = self.pieces.front_mut() {
            if bytes < piece.len() {
                piece.advance(bytes);
                return;
            }
            bytes -= piece.len();
            self.pieces.pop_front();
        }
    }
}

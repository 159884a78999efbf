//! Request framing: length, header and body.
use bytes::{BufMut, BytesMut};
use kafka_protocol::{
    messages::RequestHeader,
    protocol::{Encodable, HeaderVersion, StrBytes},
};
use millstream_cluster::{Result, internal::codes::MESSAGE_TOO_LARGE};

use super::{Request, errors::fatal};

/// The API key and the versions that determine how a request and its response are framed.
#[derive(Clone, Copy)]
pub(crate) struct Frame {
    pub(crate) key: i16,
    pub(crate) version: i16,
    pub(crate) request_header: i16,
    pub(crate) response_header: i16,
}

impl Frame {
    pub(crate) fn new<R: Request>(version: i16) -> Self {
        Self {
            key: R::KEY,
            version,
            request_header: R::header_version(version),
            response_header: <R::Response as HeaderVersion>::header_version(version),
        }
    }
}

/// Starts a request with a placeholder for its length, and its header.
pub(crate) fn begin(frame: Frame, correlation_id: i32, client_id: &StrBytes) -> Result<BytesMut> {
    let mut out = BytesMut::with_capacity(512);
    out.put_i32(0);
    let header = RequestHeader::default()
        .with_request_api_key(frame.key)
        .with_request_api_version(frame.version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(client_id.clone()));
    encode(&header, &mut out, frame.request_header)?;
    Ok(out)
}

pub(crate) fn encode_frame(
    frame: Frame,
    correlation_id: i32,
    client_id: &StrBytes,
    body: impl FnOnce(&mut BytesMut) -> Result<()>,
) -> Result<BytesMut> {
    let mut out = begin(frame, correlation_id, client_id)?;
    body(&mut out)?;
    let length = i32::try_from(out.len() - 4).map_err(|_| fatal(MESSAGE_TOO_LARGE, "a request is too large".into()))?;
    out[..4].copy_from_slice(&length.to_be_bytes());
    Ok(out)
}

pub(crate) fn encode<T: Encodable>(value: &T, out: &mut BytesMut, version: i16) -> Result<()> {
    value
        .encode(out, version)
        .map_err(|error| fatal(0, format!("a request could not be encoded: {error}")))
}

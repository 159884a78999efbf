//! Implements file access, HTTP, commands and hashing for `reqsign`, the crate that finds AWS credentials.
//! These implementations block. That is allowed, because token providers run on their own thread.
use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use reqsign_core::{
    CommandExecute, CommandOutput, Context, Error, FileRead, HttpSend, OsEnv, Result, crypto::CryptoProvider,
};
use sha1::Sha1;
use sha2::{Digest, Sha256};
use ureq::http::{Request, Response};

use super::http::Http;
use crate::connection::Properties;

#[derive(Debug)]
pub(super) struct System;

pub(super) fn process_context(properties: &Properties) -> std::result::Result<Context, String> {
    let context = Context::new().with_env(OsEnv).with_http_send(Http::new(properties)?);
    Ok(context
        .with_file_read(System)
        .with_command_execute(System)
        .with_crypto(System))
}

/// Returns the context in which the adapters for other AWS services find credentials and sign requests. Its calls block.
///
/// # Errors
/// If the HTTP client cannot be set up.
pub fn aws_context() -> std::result::Result<Context, String> {
    process_context(&Properties::default())
}

impl HttpSend for Http {
    async fn http_send(&self, request: Request<Bytes>) -> Result<Response<Bytes>> {
        // Log failures here, because the credential chain discards errors and continues with its next source.
        let host = request.uri().host().unwrap_or_default().to_owned();
        let response = self.send(request.map(Vec::from));
        let failure = match &response {
            Ok(response) if response.status().is_success() => None,
            Ok(response) => Some(format!("{host} responded with HTTP {}", response.status())),
            Err(why) => Some(why.clone()),
        };
        if let Some(why) = failure
            && let Some(left_out) = millstream_cluster::internal::log_throttle::left_out(&why)
        {
            tracing::warn!(left_out, "could not fetch AWS credentials: {why}");
        }
        Ok(response.map_err(Error::unexpected)?.map(Bytes::from))
    }
}

impl FileRead for System {
    async fn file_read(&self, path: &str) -> Result<Vec<u8>> {
        Ok(std::fs::read(path)?)
    }
}

/// Runs the `credential_process` of a profile.
impl CommandExecute for System {
    async fn command_execute<'a>(&'a self, program: &'a str, args: &'a [&'a str]) -> Result<CommandOutput> {
        let output = std::process::Command::new(program).args(args).output()?;
        Ok(CommandOutput {
            status: output.status.code().unwrap_or(-1),
            stdout: output.stdout,
            stderr: output.stderr,
        })
    }
}

impl CryptoProvider for System {
    fn sha1(&self, input: &[u8]) -> Result<[u8; 20]> {
        Ok(Sha1::digest(input).into())
    }

    fn sha256(&self, input: &[u8]) -> Result<[u8; 32]> {
        Ok(Sha256::digest(input).into())
    }

    fn hmac_sha1(&self, key: &[u8], input: &[u8]) -> Result<[u8; 20]> {
        Ok(new_hmac::<Hmac<Sha1>>(key)?
            .chain_update(input)
            .finalize()
            .into_bytes()
            .into())
    }

    fn hmac_sha256(&self, key: &[u8], input: &[u8]) -> Result<[u8; 32]> {
        Ok(new_hmac::<Hmac<Sha256>>(key)?
            .chain_update(input)
            .finalize()
            .into_bytes()
            .into())
    }
}

fn new_hmac<M: KeyInit>(key: &[u8]) -> Result<M> {
    M::new_from_slice(key).map_err(|_| Error::unexpected("invalid HMAC key length"))
}

//! Selects the rustls crypto provider.
use std::sync::Arc;

use millstream_cluster::{Result, internal::codes::TLS};
use rustls::crypto::CryptoProvider;

use crate::connection::errors::fatal;

/// Returns the provider that the application has installed, or else graviola, which needs no C compiler.
///
/// # Errors
/// `Fatal` if none is installed and graviola does not support this CPU.
pub fn provider() -> Result<Arc<CryptoProvider>> {
    if let Some(installed) = CryptoProvider::get_default() {
        return Ok(installed.clone());
    }
    graviola().ok_or_else(|| {
        let message = "TLS needs a processor of 2015 or later here (x86-64 with AVX2, ADX, BMI2, AES and PCLMULQDQ, or 64-bit ARM \
                       with AES, SHA2 and PMULL). On others, call `rustls::crypto::CryptoProvider::install_default` with a \
                       provider of your choice (rustls 0.23 with `ring` or `aws-lc-rs`) before the application starts";
        fatal(TLS, message.into())
    })
}

/// Checks the CPU features first, because graviola panics without them.
#[cfg(target_arch = "x86_64")]
fn graviola() -> Option<Arc<CryptoProvider>> {
    let is_supported = is_x86_feature_detected!("aes")
        && is_x86_feature_detected!("pclmulqdq")
        && is_x86_feature_detected!("ssse3")
        && is_x86_feature_detected!("avx")
        && is_x86_feature_detected!("avx2")
        && is_x86_feature_detected!("adx")
        && is_x86_feature_detected!("bmi1")
        && is_x86_feature_detected!("bmi2");
    is_supported.then(|| Arc::new(rustls_graviola::default_provider()))
}

/// Checks the CPU features first, because graviola panics without them.
#[cfg(target_arch = "aarch64")]
fn graviola() -> Option<Arc<CryptoProvider>> {
    use std::arch::is_aarch64_feature_detected;
    let is_supported = is_aarch64_feature_detected!("neon")
        && is_aarch64_feature_detected!("aes")
        && is_aarch64_feature_detected!("pmull")
        && is_aarch64_feature_detected!("sha2");
    is_supported.then(|| Arc::new(rustls_graviola::default_provider()))
}

#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
fn graviola() -> Option<Arc<CryptoProvider>> {
    None
}

//! FNV-1a, for hashes that are stored or compared between instances. Unlike the standard library's, its values never change.

/// The 64-bit hash of empty input.
pub const EMPTY: u64 = 0xcbf2_9ce4_8422_2325;

/// Continues a 64-bit hash.
#[inline]
pub fn extend(hash: u64, values: impl IntoIterator<Item = impl Into<u64>>) -> u64 {
    let mix = |hash: u64, value: u64| (hash ^ value).wrapping_mul(0x0100_0000_01b3);
    values.into_iter().map(Into::into).fold(hash, mix)
}

/// Returns the 64-bit hash.
#[inline]
pub fn hash64(text: &str) -> u64 {
    extend(EMPTY, text.bytes())
}

/// Returns the 32-bit hash.
#[inline]
pub fn hash32(bytes: &[u8]) -> u32 {
    let mix = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    bytes.iter().fold(0x811c_9dc5, mix)
}

//! Tests that every codec round-trips, and rejects corrupt or oversized input.
use super::{Codec, Compressor, DecompressError, Decompressor};
use crate::tests::from_hex;

const ALL: [Codec; 4] = [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
const LIMIT: usize = 1 << 20;

/// Returns compressible text that is not constant.
fn text(bytes: usize) -> Vec<u8> {
    let words = (0_u64..).flat_map(|n| format!("{} is the square of {n}, ", n * n).into_bytes());
    words.take(bytes).collect()
}

fn compressed(codec: Codec, input: &[u8]) -> Vec<u8> {
    let mut out = b"in front".to_vec();
    assert_eq!(Compressor::new(codec, None).compress(input, &mut out), codec);
    out.split_off(8)
}

fn decompressed(codec: Codec, input: &[u8], limit: usize) -> Result<Vec<u8>, DecompressError> {
    let mut out = b"old".to_vec();
    Decompressor::default().decompress(codec, input, limit, &mut out)?;
    Ok(out)
}

#[test]
fn every_codec_round_trips_when_reused() {
    for codec in ALL {
        let (mut compressor, mut decompressor) = (Compressor::new(codec, None), Decompressor::default());
        let (mut small, mut large) = (Vec::new(), Vec::new());
        // Sizes around the block boundaries, and one far beyond.
        for bytes in [300, 65_533, 65_534, 65_535, 65_536, 65_537, 131_072, 700_000] {
            let input = text(bytes);
            small.clear();
            assert_eq!(compressor.compress(&input, &mut small), codec);
            assert!(small.len() < bytes, "{codec:?} {bytes}");
            decompressor.decompress(codec, &small, LIMIT, &mut large).unwrap();
            assert_eq!(large, input, "{codec:?} {bytes}");
        }
    }
}

#[test]
fn incompressible_input_is_not_compressed() {
    let mut state = 1_u64;
    let noise = std::iter::repeat_with(|| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 56) as u8
    });
    let noise: Vec<u8> = noise.take(100_000).collect();
    for codec in ALL {
        let mut out = vec![7];
        assert_eq!(Compressor::new(codec, None).compress(&noise, &mut out), Codec::None);
        assert_eq!(out, [7]);
    }
}

#[test]
fn partly_incompressible_input_round_trips() {
    let mut input = text(65_534);
    input.extend((0..65_534_u64).map(|n| (n.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 51) as u8));
    input.extend(text(65_534));
    for codec in ALL {
        assert_eq!(
            decompressed(codec, &compressed(codec, &input), LIMIT).unwrap(),
            input,
            "{codec:?}"
        );
    }
}

#[test]
fn small_batch_takes_little_memory() {
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let batch = decompressed(codec, &compressed(codec, &text(2_000)), 1 << 20).unwrap();
        assert!(batch.capacity() <= 8_192, "{codec:?}: {}", batch.capacity());
    }
}

#[test]
fn output_above_the_limit_is_rejected() {
    let zeros = vec![0; 3 << 20];
    for codec in ALL {
        let small = compressed(codec, &zeros);
        assert_eq!(
            decompressed(codec, &small, zeros.len()).unwrap().len(),
            zeros.len(),
            "{codec:?}"
        );
        for limit in [zeros.len() - 1, 100_000, 10, 0] {
            assert_eq!(
                decompressed(codec, &small, limit),
                Err(DecompressError::TooLarge),
                "{codec:?} {limit}"
            );
        }
    }
}

fn assert_corruption_never_panics(input_bytes: usize) {
    let input = text(input_bytes);
    for codec in ALL {
        let good = compressed(codec, &input);
        for end in 0..good.len() {
            let cut = decompressed(codec, &good[..end], LIMIT);
            assert!(
                cut.is_err() || codec == Codec::Snappy || end == 0,
                "{codec:?} cut at {end}"
            );
        }
        for at in 0..good.len() {
            for change in [0x01, 0x80, 0xFF] {
                let mut bad = good.clone();
                bad[at] ^= change;
                // Detecting the corruption is the job of the batch checksum.
                let out = decompressed(codec, &bad, LIMIT);
                assert!(out.is_err() || out.is_ok_and(|out| out.len() <= LIMIT));
            }
        }
    }
}

#[test]
fn truncated_or_corrupt_input_never_panics() {
    assert_corruption_never_panics(500);
}

/// The vectors come from Kafka's Java client, librdkafka (unframed Snappy) and the `lz4` program.
#[test]
fn decodes_the_output_of_other_clients() {
    for (codec, bytes) in [
        (
            Codec::Gzip,
            "1f8b08000000000000ffcb48cdc9c957c8c047720100f3a05dc724000000",
        ),
        (
            Codec::Snappy,
            "82534e415050590000000001000000010000000d241468656c6c6f20720600000a",
        ),
        (Codec::Snappy, "241468656c6c6f20720600000a"),
        (
            Codec::Lz4,
            "04224d18604082100000006f68656c6c6f2006000650656c6c6f0a00000000",
        ),
        (
            Codec::Lz4,
            "04224d186440a7100000006f68656c6c6f2006000650656c6c6f0a0000000053ce9936",
        ),
        (Codec::Zstd, "28b52ffd00586c00003868656c6c6f200a0100b94b11010000"),
        (Codec::Zstd, "28b52ffd24246d00003868656c6c6f200a0100b94b116b1f0867"),
    ] {
        let read = decompressed(codec, &from_hex(bytes), LIMIT);
        assert_eq!(
            read.as_deref(),
            Ok(&b"hello hello hello hello hello hello\n"[..]),
            "{codec:?}"
        );
    }
}

#[test]
fn every_zstd_frame_is_read_once_whatever_its_window_size() {
    // The sixth byte of a frame encodes its window size: 0x58 is 2 MiB, and 0x78 is 32 MiB.
    let frame = |window: &str| from_hex(&format!("28b52ffd00{window}6c00003868656c6c6f200a0100b94b11010000"));
    for windows in [["78", "58", "58"], ["58", "78", "58"], ["78", "78", "78"]] {
        let read = decompressed(Codec::Zstd, &windows.map(frame).concat(), LIMIT);
        assert_eq!(
            read,
            Ok(b"hello hello hello hello hello hello\n".repeat(3)),
            "{windows:?}"
        );
    }
}

mod extended {
    #[test]
    fn long_truncated_or_corrupt_input_never_panics() {
        super::assert_corruption_never_panics(5_000);
    }
}

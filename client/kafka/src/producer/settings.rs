//! The settings of the native producer.
use std::{ops::RangeInclusive, time::Duration};

use millstream_cluster::Result;

use super::accumulator::Limits;
use crate::{
    batch::compression::Codec,
    connection::{Properties, errors::fatal, name_with_aliases},
};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
const FOREVER_MS: u64 = i32::MAX as u64;

/// The batching and size limits from the properties.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    limits: Limits,
    linger: Option<Duration>,
}

/// Looks up a producer property under any of its names, and returns the name that matched.
struct PropertyReader<'a>(&'a Properties);

impl<'a> PropertyReader<'a> {
    fn text(&self, names: &[&'static str]) -> Option<(&'static str, &'a str)> {
        let reader = names
            .iter()
            .find_map(|name| Some((*name, self.0.get_scoped("producer.", name)?)));
        reader.map(|(name, text)| (name, text.trim()))
    }

    fn number(&self, names: &[&'static str], range: RangeInclusive<u64>) -> Result<Option<u64>> {
        let Some((name, text)) = self.text(names) else {
            return Ok(None);
        };
        let number = text.parse().ok().filter(|number| range.contains(number));
        // Omit the value, which could be a misplaced secret.
        let invalid_value = || {
            fatal(
                0,
                format!(
                    "{} is not a number from {} to {}",
                    name_with_aliases(name),
                    range.start(),
                    range.end()
                ),
            )
        };
        number.ok_or_else(invalid_value).map(Some)
    }

    fn bytes(&self, names: &[&'static str], min: u64, default: usize) -> Result<usize> {
        let set = self.number(names, min..=1 << 30)?;
        Ok(set.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(default))
    }

    fn linger(&self) -> Result<Option<Duration>> {
        let Some((name, text)) = self.text(&["linger.ms", "queue.buffering.max.ms"]) else {
            return Ok(None);
        };
        // librdkafka accepts fractions.
        let ms = text.parse().ok().filter(|ms: &f64| (0.0..=900_000.0).contains(ms));
        let invalid_value = || fatal(0, format!("{name} is not a number from 0 to 900000"));
        Ok(Some(Duration::from_secs_f64(ms.ok_or_else(invalid_value)? / 1_000.0)))
    }

    fn codec(&self) -> Result<(Codec, Option<i32>)> {
        let Some((name, text)) = self.text(&["compression.type", "compression.codec"]) else {
            return Ok((Codec::None, None));
        };
        let invalid_value = || {
            fatal(
                0,
                format!("invalid {name}: expected `none`, `gzip`, `snappy`, `lz4` or `zstd`"),
            )
        };
        let codec = Codec::from_name(text).ok_or_else(invalid_value)?;
        let levels = match codec {
            Codec::Gzip => 1..=9,
            Codec::Zstd => -7..=22,
            _ => return Ok((codec, None)),
        };
        let Some((name, text)) = self.text(&["compression.level"]) else {
            return Ok((codec, None));
        };
        match text.parse() {
            // As in librdkafka, -1 selects the codec's default.
            Ok(-1) => Ok((codec, None)),
            Ok(level) if levels.contains(&level) => Ok((codec, Some(level))),
            _ => Err(fatal(
                0,
                format!(
                    "{} is not a level from {} to {}",
                    name_with_aliases(name),
                    levels.start(),
                    levels.end()
                ),
            )),
        }
    }
}

impl Settings {
    /// Reads `batch.size` (default 256 KiB), `linger.ms`, `max.request.size` (1,048,576 bytes, as in Java),
    /// `buffer.memory` (8 MiB for all unacknowledged records), `delivery.timeout.ms` (two minutes), `compression.type`
    /// (none) and its level. [`Properties`] translates Java's names.
    ///
    /// # Errors
    /// `Fatal` for an invalid value, with the allowed range.
    pub(crate) fn from_properties(properties: &Properties) -> Result<Self> {
        let reader = PropertyReader(properties);
        let request_bytes = reader.bytes(&["message.max.bytes"], 1_000, MIB)?;
        let memory_kib = reader.number(&["queue.buffering.max.kbytes"], 1..=1 << 20)?;
        let memory_bytes = memory_kib
            .and_then(|kib| usize::try_from(kib).ok())
            .map_or(8 * MIB, |kib| kib * KIB);
        let delivery_ms = reader.number(&["delivery.timeout.ms", "message.timeout.ms"], 0..=FOREVER_MS)?;
        let (codec, level) = reader.codec()?;
        if !matches!(codec, Codec::Gzip | Codec::Zstd) && reader.text(&["compression.level"]).is_some() {
            tracing::warn!(
                "{} has no effect unless compression.type is gzip or zstd",
                name_with_aliases("compression.level")
            );
        }
        let linger = reader.linger()?;
        Ok(Self {
            limits: Limits {
                batch_bytes: reader
                    .bytes(&["batch.size"], 0, 256 * KIB)?
                    .clamp(KIB, request_bytes.max(KIB)),
                linger: Duration::ZERO,
                request_bytes,
                memory_bytes,
                delivery_timeout: Duration::from_millis(match delivery_ms {
                    None => 120_000,
                    Some(0) => FOREVER_MS,
                    Some(ms) => ms,
                }),
                codec,
                level,
            },
            linger,
        })
    }

    /// Returns the limits for a producer. The argument is its transaction timeout, or `None` without transactions.
    ///
    /// The transaction timeout caps the delivery timeout, because the coordinator aborts a transaction that times out.
    /// Transactional records linger longer by default, since they are invisible until the commit anyway.
    pub(super) fn limits(&self, transaction: Option<Duration>) -> Limits {
        let linger_ms = if transaction.is_some() { 50 } else { 5 };
        Limits {
            linger: self.linger.unwrap_or(Duration::from_millis(linger_ms)),
            delivery_timeout: transaction.map_or(self.limits.delivery_timeout, |transaction| {
                transaction.min(self.limits.delivery_timeout)
            }),
            ..self.limits
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use millstream_cluster::Result;

    use super::Settings;
    use crate::{batch::compression::Codec, connection::Properties};

    fn parse_settings(properties: &[(&str, &str)]) -> Result<Settings> {
        Settings::from_properties(&Properties::read(&crate::tests::owned(properties))?)
    }

    #[test]
    fn java_and_librdkafka_names_are_equivalent() {
        let java = parse_settings(&[
            ("max.request.size", "2000000"),
            ("buffer.memory", "4194304"),
            ("delivery.timeout.ms", "5000"),
            ("compression.type", "zstd"),
            ("compression.zstd.level", "7"),
            ("batch.size", "1"),
            ("producer.batch.size", "16384"),
            ("linger.ms", "0"),
        ]);
        let librdkafka = parse_settings(&[
            ("message.max.bytes", "2000000"),
            ("queue.buffering.max.kbytes", "4096"),
            ("message.timeout.ms", "5000"),
            ("compression.codec", "zstd"),
            ("compression.level", "7"),
            ("batch.size", "16384"),
            ("queue.buffering.max.ms", "0.0"),
        ]);
        let java = java.unwrap().limits(None);
        assert_eq!(format!("{java:?}"), format!("{:?}", librdkafka.unwrap().limits(None)));
        assert_eq!(
            (java.request_bytes, java.batch_bytes, java.memory_bytes),
            (2_000_000, 16_384, 4 << 20)
        );
        assert_eq!(
            (java.codec, java.level, java.linger),
            (Codec::Zstd, Some(7), Duration::ZERO)
        );
    }

    #[test]
    fn size_limit_matches_java_and_transaction_timeout_caps_delivery() {
        let limits = parse_settings(&[]).unwrap().limits(Some(Duration::from_secs(10)));
        assert_eq!(limits.request_bytes, 1_048_576);
        assert_eq!(limits.delivery_timeout, Duration::from_secs(10));
    }

    #[test]
    fn error_names_the_property_but_not_its_value() {
        for name in [
            "linger.ms",
            "batch.size",
            "compression.type",
            "delivery.timeout.ms",
            "max.request.size",
        ] {
            let error = parse_settings(&[(name, "hunter2")]).unwrap_err().message;
            assert!(error.contains(name) && !error.contains("hunter2"), "{error}");
        }
    }
}

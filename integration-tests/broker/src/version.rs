//! Apache Kafka versions and the differences in how their brokers are started.
use std::fmt;
use std::str::FromStr;

/// Version of the Apache Kafka that is tested against.
pub const KAFKA_VERSION: &str = "4.4.0";

/// An Apache Kafka release, 2.8 or newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version([u16; 3]);

impl Version {
    /// A release from before topic IDs, for tests that upgrade a broker. `from_str` rejects versions that are this old.
    pub const WITHOUT_TOPIC_IDS: Self = Self([2, 5, 1]);

    pub(crate) fn has_streams_groups(self) -> bool {
        self >= Self([4, 2, 0])
    }

    /// Returns whether this version runs with ZooKeeper. Versions from 3.0 run in KRaft mode.
    pub fn has_zookeeper(self) -> bool {
        self < Self([3, 0, 0])
    }

    pub(crate) fn has_log4j_2(self) -> bool {
        self >= Self([4, 0, 0])
    }
}

impl Default for Version {
    fn default() -> Self {
        KAFKA_VERSION.parse().unwrap_or(Self([4, 4, 0]))
    }
}

impl FromStr for Version {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let numbers: Result<Vec<u16>, _> = text.split('.').map(str::parse).collect();
        let version = numbers.ok().and_then(|numbers| <[u16; 3]>::try_from(numbers).ok());
        match version.map(Self) {
            None => Err(format!("{text} is not a version such as {KAFKA_VERSION}")),
            Some(version) if version < Self([2, 8, 0]) => Err(format!(
                "Kafka {text} is too old for the supported protocols: use 2.8.0 or newer"
            )),
            Some(version) => Ok(version),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_round_trip_through_strings() {
        assert_eq!(Version::default().to_string(), KAFKA_VERSION);
        let old: Version = "2.8.2".parse().unwrap();
        assert_eq!(old.to_string(), "2.8.2");
        assert!(old < "3.10.0".parse().unwrap() && Version::default().has_streams_groups());
        for wrong in ["", "4", "4.3", "4.3.x", "latest", "2.7.1", "4.3.1.1"] {
            assert!(wrong.parse::<Version>().is_err(), "{wrong}");
        }
    }
}

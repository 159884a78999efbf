//! Seeded values of types with the usual serde attributes. They are variants of one type, which compiles faster.
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

type Names = BTreeMap<String, i64>;
type Numbers = BTreeMap<u32, i64>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum Sample {
    #[default]
    Empty,
    SkippedIf {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        items: Vec<i64>,
    },
    SkippedIfWithDefault {
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        items: Vec<i64>,
    },
    /// The skipped field has its default. Any other value is lost, and no serializer sees that.
    Skipped {
        kept: i64,
        #[serde(skip)]
        cache: i64,
    },
    NeverWritten {
        #[serde(skip_serializing)]
        secret: i64,
    },
    FlatNames {
        id: i64,
        #[serde(flatten)]
        rest: Names,
    },
    FlatNumbers {
        id: i64,
        #[serde(flatten)]
        rest: Numbers,
    },
    Untagged(Untagged),
    Tagged(Tagged),
    Nested(Option<Option<i64>>),
    Patch {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        email: Option<Option<i64>>,
    },
    Deep(Box<Self>),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Untagged {
    Number(i64),
    Text(String),
    Counts { counts: Numbers },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(super) enum Tagged {
    Small { cents: i64 },
    Large { cents: i128 },
}

millstream::json_serde!(Sample);

impl Sample {
    pub(super) fn of(seed: i64) -> Self {
        let random = seed.cast_unsigned().wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 33;
        let (choice, n) = ((random % 3) as usize, (random / 3 % 1_000) as i64);
        let (items, numbers) = (
            vec![n; choice],
            Numbers::from_iter((0..choice as u32).map(|key| (key, n))),
        );
        let nested = [None, Some(None), Some(Some(n))][choice];
        match seed % 11 {
            0 => Self::SkippedIf { items },
            1 => Self::SkippedIfWithDefault { items },
            2 => Self::Skipped { kept: n, cache: 0 },
            3 => Self::NeverWritten { secret: n },
            4 => Self::FlatNames {
                id: n,
                rest: numbers.iter().map(|(key, n)| (format!("name{key}"), *n)).collect(),
            },
            5 => Self::FlatNumbers { id: n, rest: numbers },
            6 => Self::Untagged(match n % 3 {
                0 => Untagged::Number(n),
                1 => Untagged::Text(n.to_string()),
                _ => Untagged::Counts { counts: numbers },
            }),
            7 if choice == 0 => Self::Tagged(Tagged::Large { cents: n.into() }),
            7 => Self::Tagged(Tagged::Small { cents: n }),
            8 => Self::Nested(nested),
            9 => Self::Patch { email: nested },
            _ => (0..[3, 127, 128][choice]).fold(Self::Empty, |inner, _| Self::Deep(Box::new(inner))),
        }
    }

    /// Returns whether `serde_json` reads the value back unchanged.
    pub(super) fn survives(&self) -> bool {
        serde_json::from_str(&serde_json::to_string(self).unwrap()).is_ok_and(|read: Self| read == *self)
    }
}

//! How one column writes its numbers: the decimal mark and the currency sign.
use std::borrow::Cow;

use super::number::{self, DecimalMark};
use crate::problem::Problem;

const CURRENCY_SIGNS: [char; 10] = ['$', '€', '£', '¥', '₹', '₩', '₽', '₺', '₪', '₦'];

#[derive(Clone, Copy, Debug)]
pub(super) struct Notation {
    pub(super) mark: DecimalMark,
    /// The only sign that is accepted, because amounts in different currencies must not be added up.
    pub(super) currency: Option<char>,
}

impl From<DecimalMark> for Notation {
    fn from(mark: DecimalMark) -> Self {
        Self { mark, currency: None }
    }
}

impl Notation {
    /// Infers the notation from sample values. `set_mark` is the user's `decimal_mark`.
    pub(super) fn detect<'a>(
        values: impl Iterator<Item = &'a str>,
        set_mark: Option<char>,
        default: DecimalMark,
    ) -> Self {
        let values = Vec::from_iter(values.map(|text| {
            split_currency(text).map_or((None, Cow::Borrowed(text)), |(sign, rest)| (Some(sign), rest.into()))
        }));
        let mut signs = values.iter().filter_map(|(sign, _)| *sign);
        let currency = signs.next().filter(|first| signs.all(|sign| sign == *first));
        // Money rarely has three decimals, so `€1.234` is not assumed to be a fraction.
        let default = currency.map_or(default, |_| DecimalMark::Unknown);
        let detect = || DecimalMark::detect(values.iter().map(|(_, text)| &**text), default);
        Self {
            mark: set_mark.map_or_else(detect, DecimalMark::Set),
            currency,
        }
    }

    /// Like `number::normalize`, but also removes the column's currency sign.
    pub(super) fn normalize(self, text: &str) -> Result<Option<Cow<'_, str>>, Problem> {
        match split_currency(text) {
            None => number::normalize(text, self.mark),
            Some((sign, rest)) if Some(sign) == self.currency => {
                Ok(number::normalize(&rest, self.mark)?.map(|plain| plain.into_owned().into()))
            }
            Some(_) => Err(Problem::row(
                "expected a number, but found a currency sign that the column is not known to share",
            )
            .with_advice("read the field as a `String`, or export the currency in its own column")),
        }
    }
}

/// Splits `$-5`, `-$5` or `-5 $` into `$` and `-5`.
fn split_currency(text: &str) -> Option<(char, String)> {
    let text = text.trim();
    let (sign, rest) = text.split_at(usize::from(text.starts_with(['-', '+'])));
    let ends = [rest.chars().next()?, rest.chars().next_back()?];
    let currency = ends.into_iter().find(|c| CURRENCY_SIGNS.contains(c))?;
    let amount = rest.strip_prefix(currency).or_else(|| rest.strip_suffix(currency))?;
    Some((currency, format!("{sign}{}", amount.trim())))
}

//! Converts decimals to and from an unscaled big-endian integer and a scale. Excess digits fail instead of rounding.
use bigdecimal::{BigDecimal, ToPrimitive, num_bigint::BigInt};

use super::{Datum, Mismatch, Result};

/// The largest scale, which exceeds PostgreSQL's limit. Without it, `1e999999999` would expand to a huge number.
const MAX_SCALE: u64 = 200_000;

fn check_scale(scale: i64) -> Result<i64> {
    if scale.unsigned_abs() > MAX_SCALE {
        return Err(Mismatch::new("the scale of the decimal is out of range"));
    }
    Ok(scale)
}

pub(crate) fn from_bytes(unscaled: &[u8], scale: i64) -> Result<BigDecimal> {
    Ok(BigDecimal::new(
        BigInt::from_signed_bytes_be(unscaled),
        check_scale(scale)?,
    ))
}

pub(crate) fn to_bytes(decimal: &BigDecimal) -> Vec<u8> {
    decimal.as_bigint_and_scale().0.to_signed_bytes_be()
}

pub(crate) fn parse(text: &str) -> Result<BigDecimal> {
    let decimal: BigDecimal = text.parse().map_err(|_| Mismatch::new("not a decimal number"))?;
    check_scale(decimal.fractional_digit_count())?;
    Ok(decimal)
}

/// Converts a string or a number to a decimal. A float becomes the shortest decimal that parses to the same float.
pub(crate) fn from_datum(datum: &Datum) -> Result<BigDecimal> {
    match datum {
        Datum::Str(text) => parse(text),
        Datum::Int(number, _) => Ok((*number).into()),
        Datum::U128(number) => Ok((*number).into()),
        Datum::F32(number) => parse(&number.to_string()),
        Datum::F64(number) => parse(&number.to_string()),
        _ => Err(Mismatch::new("a decimal is written from a string or a number")),
    }
}

pub(crate) fn rescale(decimal: &BigDecimal, precision: u64, scale: i64) -> Result<BigDecimal> {
    let scaled = decimal.with_scale(check_scale(scale)?);
    if scaled != *decimal {
        return Err(Mismatch::new(format!(
            "the value has more than {scale} decimal places; round it or increase the scale"
        )));
    }
    if scaled.digits() > precision {
        return Err(Mismatch::new(format!("the value has more than {precision} digits")));
    }
    Ok(scaled)
}

pub(crate) fn to_integer(decimal: &BigDecimal) -> Result<i128> {
    let integer = decimal.to_i128().filter(|_| decimal.is_integer());
    integer.ok_or_else(|| Mismatch::new("the decimal does not fit an integer"))
}

pub(crate) fn to_float(decimal: &BigDecimal) -> Result<f64> {
    let float = decimal.to_string().parse().ok().filter(|float: &f64| float.is_finite());
    float.ok_or_else(|| Mismatch::new("the decimal does not fit a float"))
}

/// Passes an integer to the visitor as `u64` or `i64` if it fits, because most visitors do not accept `i128`.
pub(crate) fn visit_integer<'de, V: serde::de::Visitor<'de>>(number: i128, visitor: V) -> Result<V::Value> {
    match (u64::try_from(number), i64::try_from(number)) {
        (Ok(number), _) => visitor.visit_u64(number),
        (_, Ok(number)) => visitor.visit_i64(number),
        _ => visitor.visit_i128(number),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_point_follows_the_scale() {
        for (digits, scale, text) in [
            (-1205_i32, 2, "-12.05"),
            (5, 3, "0.005"),
            (-5, 0, "-5"),
            (12, -2, "1200"),
            (0, 2, "0.00"),
        ] {
            assert_eq!(
                from_bytes(&digits.to_be_bytes(), scale).unwrap().to_plain_string(),
                text
            );
        }
        assert!(parse("1e999999999").is_err());
    }
}

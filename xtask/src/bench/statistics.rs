//! Summary statistics and number formatting.

pub(crate) fn best(rates: &[f64]) -> Option<f64> {
    rates.iter().copied().max_by(f64::total_cmp)
}

/// Returns the median. For an even number of values, that is the mean of the two middle values.
pub(crate) fn median(rates: &[f64]) -> Option<f64> {
    let mut sorted = rates.to_vec();
    sorted.sort_by(f64::total_cmp);
    let upper = *sorted.get(sorted.len() / 2)?;
    let lower = *sorted.get((sorted.len() - 1) / 2)?;
    Some((lower + upper) / 2.0)
}

/// Formats a number like `2 510`, rounded to tens from 100 upwards.
pub(crate) fn format_number(value: Option<f64>) -> String {
    let Some(value) = value else {
        return "–".to_owned();
    };
    let rounded = if value < 100.0 {
        value.round()
    } else {
        (value / 10.0).round() * 10.0
    };
    let digits = format!("{rounded}");
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(' ');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_of_even_count_is_mean_of_middle_values() {
        assert_eq!(median(&[3.0, 1.0, 10.0]), Some(3.0));
        assert_eq!(median(&[3.0, 1.0, 10.0, 5.0]), Some(4.0));
        assert_eq!(best(&[3.0, 1.0, 10.0, 5.0]), Some(10.0));
        assert_eq!((median(&[]), best(&[])), (None, None));
    }

    #[test]
    fn numbers_are_grouped_and_rounded() {
        let formatted = [53.4, 146.0, 994.9, 996.0, 2_514.0, 1_234_567.0].map(|v| format_number(Some(v)));
        assert_eq!(formatted, ["53", "150", "990", "1 000", "2 510", "1 234 570"]);
        assert_eq!(format_number(None), "–");
    }
}

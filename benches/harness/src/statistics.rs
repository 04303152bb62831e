//! Statistics of samples. All functions return zero if there are no samples.

/// Returns the median. For an even number of values, this is the mean of the middle two.
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let values = sorted(values);
    let Some(last) = values.len().checked_sub(1) else {
        return 0.0;
    };
    f64::midpoint(values[last / 2], values[values.len() / 2])
}

/// Returns the smallest value that exceeds `share` of the values, or else the largest value.
#[must_use]
pub fn quantile(values: &[f64], share: f64) -> f64 {
    let values = sorted(values.iter().copied());
    let place = (values.len() as f64 * share) as usize;
    values
        .get(place)
        .or_else(|| values.last())
        .copied()
        .unwrap_or_default()
}

/// Returns half the distance between the quartiles, divided by the median.
#[must_use]
pub fn spread(values: &[f64]) -> f64 {
    let values = sorted(values.iter().copied());
    let Some(last) = values.len().checked_sub(1) else {
        return 0.0;
    };
    (values[last - last / 4] - values[last / 4]) / 2.0 / median(values)
}

fn sorted(values: impl IntoIterator<Item = f64>) -> Vec<f64> {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_need_not_be_sorted() {
        let values = [5.0, 1.0, 4.0, 2.0, 8.0];
        assert_eq!([median(values), median([4.0, 1.0])], [4.0, 2.5]);
        let quantiles = [0.0, 0.5, 0.99, 1.0].map(|share| quantile(&values, share));
        assert_eq!(quantiles, [1.0, 4.0, 8.0, 8.0]);
        assert_eq!(spread(&values), 0.375);
        assert_eq!([median([]), quantile(&[], 0.5), spread(&[])], [0.0; 3]);
    }
}

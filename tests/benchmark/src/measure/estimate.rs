//! A figure with the uncertainty that its rounds show.

use super::thousands;
use std::fmt;

/// Student's t for a two-sided 95% interval, from one degree of freedom. The last also serves for more.
const STUDENT_T: [f64; 15] = [
    12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31, 2.26, 2.23, 2.20, 2.18, 2.16, 2.14, 2.13,
];

/// A value, and its 95% confidence interval if it was measured more than once.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Estimate {
    pub value: f64,
    pub interval: Option<(f64, f64)>,
}

impl Estimate {
    /// A value that was measured once.
    pub(crate) fn single(value: f64) -> Self {
        Self {
            value,
            interval: None,
        }
    }

    /// A ratio of totals. Its interval comes from the logarithms of the same ratio in each pair of rounds.
    pub(crate) fn of_ratio(value: f64, round_ratios: impl IntoIterator<Item = f64>) -> Self {
        let logarithms: Vec<f64> = round_ratios.into_iter().map(f64::ln).collect();
        if logarithms.len() < 2 {
            return Self::single(value);
        }
        let count = logarithms.len() as f64;
        let mean = logarithms.iter().sum::<f64>() / count;
        let squares: f64 = logarithms
            .iter()
            .map(|logarithm| (logarithm - mean).powi(2))
            .sum();
        let standard_error = (squares / (count - 1.0) / count).sqrt();
        let factor = (STUDENT_T[(logarithms.len() - 2).min(STUDENT_T.len() - 1)] * standard_error).exp();
        Self {
            value,
            interval: Some((value / factor, value * factor)),
        }
    }

    /// The ratio of the sums of two series, which have a figure for each pair of rounds.
    pub(crate) fn of_sums(one: &[f64], other: &[f64]) -> Self {
        let value = one.iter().sum::<f64>() / other.iter().sum::<f64>();
        Self::of_ratio(value, one.iter().zip(other).map(|(one, other)| one / other))
    }

    /// Whether the interval contains a value, so that the rounds cannot tell the two apart.
    pub(crate) fn includes(&self, value: f64) -> bool {
        self.interval
            .is_some_and(|(low, high)| (low..=high).contains(&value))
    }
}

impl fmt::Display for Estimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&thousands(self.value))?;
        match self.interval {
            Some((low, high)) => write!(f, " [{}, {}]", thousands(low), thousands(high)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_rounds_separate_a_difference_from_noise() {
        let estimate = |rounds: usize| Estimate::of_ratio(1.1, [1.0, 1.21].into_iter().cycle().take(rounds));
        assert_eq!(estimate(1).to_string(), "1.10");
        assert_eq!(estimate(4).to_string(), "1.10 [0.92, 1.31]");
        assert!(estimate(4).includes(1.0));
        assert!(!estimate(12).includes(1.0));
    }
}

//! Reads the samples in Prometheus's text format, as this node's exporter writes it: without timestamps.

/// The values of all series at one moment.
pub struct Scrape<'t>(Vec<Series<'t>>);

/// One series and its value.
#[derive(Clone, Copy)]
pub(crate) struct Series<'t> {
    name: &'t str,
    /// `key="value",…`
    labels: &'t str,
    pub(crate) value: f64,
}

impl<'t> Scrape<'t> {
    pub fn parse(text: &'t str) -> Self {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        Self(lines.filter_map(Series::parse).collect())
    }

    /// All series of a metric.
    pub(crate) fn series(&self, name: &str) -> impl Iterator<Item = Series<'t>> {
        self.0.iter().copied().filter(move |series| series.name == name)
    }

    /// The value of a metric with one series.
    pub(crate) fn value(&self, name: &str) -> Option<f64> {
        self.series(name).next().map(|series| series.value)
    }
}

impl<'t> Series<'t> {
    fn parse(line: &'t str) -> Option<Self> {
        let (series, value) = line.rsplit_once(' ')?;
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        Some(Self {
            name,
            labels: labels.trim_end_matches('}'),
            value: value.parse().ok()?,
        })
    }

    /// The value of a label, or an empty string.
    pub(crate) fn label(&self, key: &str) -> &'t str {
        let mut pairs = self.labels.split("\",");
        let value = pairs.find_map(|pair| pair.strip_prefix(key)?.strip_prefix("=\""));
        value.unwrap_or_default().trim_end_matches('"')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_labels_are_read() {
        let scrape = Scrape::parse("# HELP a 1\na 2.5\n\nab{k=\"x, y\",le=\"+Inf\"} 3\nb inf\nbroken\n");
        assert_eq!(
            ["a", "b", "broken"].map(|name| scrape.value(name)),
            [Some(2.5), Some(f64::INFINITY), None]
        );
        let series = scrape.series("ab").next().unwrap();
        assert_eq!(
            ["k", "le", "l"].map(|key| series.label(key)),
            ["x, y", "+Inf", ""]
        );
    }
}

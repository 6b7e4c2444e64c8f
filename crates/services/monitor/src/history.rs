//! The ring buffer of a node's last hour: request rates, latencies, and the counters whose increase is a problem.

use crate::{
    problems::WATCHED_COUNTERS,
    scrape::{Scrape, Series},
};
use conclave_proto::monitor::TrafficSample;
use std::{collections::VecDeque, time::Duration};

/// The time between two samples.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// One hour.
const SAMPLES_MAX: usize = 720;

/// The samples of the last hour, oldest first.
#[derive(Default)]
pub struct TrafficHistory {
    intervals: VecDeque<Interval>,
    /// The counters at the end of the last interval.
    totals: Totals,
    /// The number of samples so far, including those that were dropped.
    sample_count: u64,
}

/// What happened between two scrapes.
struct Interval {
    sample: TrafficSample,
    requests: f64,
    errors: f64,
    /// The increase of each of [`WATCHED_COUNTERS`].
    increases: [f64; WATCHED_COUNTERS.len()],
}

#[derive(Default)]
struct Totals {
    requests: f64,
    errors: f64,
    denials: f64,
    /// Each latency bucket's upper bound in seconds and its cumulative count, in ascending order.
    latencies: Vec<(f64, f64)>,
    watched_counters: [f64; WATCHED_COUNTERS.len()],
}

impl TrafficHistory {
    /// Adds the sample for an interval of length `elapsed` that ends at `time_ms` with this scrape.
    pub fn record(&mut self, scrape: &Scrape<'_>, time_ms: u64, elapsed: Duration) {
        let before = std::mem::replace(&mut self.totals, Totals::from_scrape(scrape));
        let (now, seconds) = (&self.totals, elapsed.as_secs_f64().max(0.001));
        let counted_before = |bound: f64| {
            let bucket = before.latencies.iter().find(|(other, _)| *other == bound);
            bucket.map_or(0.0, |(_, count)| *count)
        };
        let latencies = now
            .latencies
            .iter()
            .map(|&(bound, count)| (bound, count - counted_before(bound)));
        let latencies: Vec<_> = latencies.collect();
        let (requests, errors) = (now.requests - before.requests, now.errors - before.errors);
        let mut sample = TrafficSample::default();
        sample.time_ms = time_ms;
        sample.requests_per_s = rounded(requests / seconds);
        sample.errors_per_s = rounded(errors / seconds);
        sample.denied_per_s = rounded((now.denials - before.denials) / seconds);
        [sample.p50_ms, sample.p99_ms] = [0.5, 0.99].map(|fraction| quantile_ms(&latencies, fraction));
        if self.intervals.len() == SAMPLES_MAX {
            self.intervals.pop_front();
        }
        self.intervals.push_back(Interval {
            sample,
            requests,
            errors,
            increases: std::array::from_fn(|index| {
                now.watched_counters[index] - before.watched_counters[index]
            }),
        });
        self.sample_count += 1;
    }

    /// The number of samples so far. It is a position for [`Self::samples_after`] that no change of the clock affects.
    pub fn position(&self) -> u64 {
        self.sample_count
    }

    /// The retained samples after a position.
    pub fn samples_after(&self, position: u64) -> Vec<TrafficSample> {
        let newer = usize::try_from(self.sample_count.saturating_sub(position)).unwrap_or(usize::MAX);
        let older = self.intervals.len().saturating_sub(newer);
        self.intervals
            .iter()
            .skip(older)
            .map(|interval| interval.sample)
            .collect()
    }

    pub fn latest(&self) -> Option<TrafficSample> {
        self.intervals.back().map(|interval| interval.sample)
    }

    /// The numbers of requests and of errors in the last `window`.
    pub(crate) fn requests_and_errors(&self, window: Duration) -> (f64, f64) {
        let add = |(requests, errors): (f64, f64), interval: &Interval| {
            (requests + interval.requests, errors + interval.errors)
        };
        self.within(window).fold((0.0, 0.0), add)
    }

    /// The increase of one of [`WATCHED_COUNTERS`] in the last `window`.
    pub(crate) fn increase(&self, counter: &str, window: Duration) -> f64 {
        let index = WATCHED_COUNTERS.iter().position(|name| *name == counter);
        index.map_or(0.0, |index| {
            self.within(window)
                .map(|interval| interval.increases[index])
                .sum()
        })
    }

    fn within(&self, window: Duration) -> impl Iterator<Item = &Interval> {
        let intervals = window.as_secs() / SAMPLE_INTERVAL.as_secs();
        self.intervals.iter().rev().take(intervals as usize)
    }
}

impl Totals {
    fn from_scrape(scrape: &Scrape<'_>) -> Self {
        let is_traffic = |series: &Series<'_>| series.label("action") != "health";
        let mut totals = Self {
            watched_counters: WATCHED_COUNTERS
                .map(|name| scrape.series(name).map(|series| series.value).sum()),
            ..Self::default()
        };
        for series in scrape.series("conclave_requests_total").filter(is_traffic) {
            totals.requests += series.value;
            match series.label("outcome") {
                "error" | "unavailable" => totals.errors += series.value,
                "denied" => totals.denials += series.value,
                _ => {}
            }
        }
        for series in scrape
            .series("conclave_request_seconds_bucket")
            .filter(is_traffic)
        {
            let Ok(bound) = series.label("le").parse::<f64>() else {
                continue;
            };
            match totals
                .latencies
                .binary_search_by(|(other, _)| other.total_cmp(&bound))
            {
                Ok(index) => totals.latencies[index].1 += series.value,
                Err(index) => totals.latencies.insert(index, (bound, series.value)),
            }
        }
        totals
    }
}

/// A quantile of cumulative buckets, interpolated as Prometheus's `histogram_quantile` does.
fn quantile_ms(buckets: &[(f64, f64)], fraction: f64) -> Option<f64> {
    let (_, total) = buckets.last().filter(|(_, total)| *total > 0.0)?;
    let rank = total * fraction;
    let (mut lower, mut lower_count) = (0.0, 0.0);
    for &(upper, count) in buckets {
        if count >= rank {
            let width = if upper.is_finite() { upper - lower } else { 0.0 };
            return Some(rounded(
                1_000.0 * (lower + width * (rank - lower_count) / (count - lower_count)),
            ));
        }
        (lower, lower_count) = (upper, count);
    }
    None
}

/// Three decimals keep the JSON short.
fn rounded(value: f64) -> f64 {
    (value * 1_000.0).round() / 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Metrics with these numbers of fast, slow and failed requests, and many health checks.
    fn metrics(fast: u32, slow: u32, failed: u32) -> String {
        let all = fast + slow + failed;
        format!(
            "conclave_requests_total{{api=\"vault\",action=\"get\",outcome=\"ok\"}} {}\n\
             conclave_requests_total{{api=\"vault\",action=\"get\",outcome=\"unavailable\"}} {failed}\n\
             conclave_requests_total{{api=\"conclave\",action=\"health\",outcome=\"ok\"}} {}\n\
             conclave_request_seconds_bucket{{action=\"get\",le=\"0.002\"}} {fast}\n\
             conclave_request_seconds_bucket{{action=\"get\",le=\"0.01\"}} {}\n\
             conclave_request_seconds_bucket{{action=\"get\",le=\"+Inf\"}} {all}\n",
            fast + slow,
            all * 1_000,
            fast + slow,
        )
    }

    #[test]
    fn a_sample_describes_only_its_own_interval() {
        let mut history = TrafficHistory::default();
        for text in [metrics(0, 900, 0), metrics(80, 910, 10), metrics(80, 910, 10)] {
            history.record(&Scrape::parse(&text), 0, SAMPLE_INTERVAL);
        }
        let [busy, idle] = history.samples_after(1)[..] else {
            panic!("two samples follow the first");
        };
        assert_eq!((busy.requests_per_s, busy.errors_per_s), (20.0, 2.0));
        // The p99 is above the highest finite bound, which is all that is known about it.
        assert_eq!((busy.p50_ms, busy.p99_ms), (Some(1.25), Some(10.0)));
        assert_eq!((idle.requests_per_s, idle.p50_ms), (0.0, None));
        assert_eq!(history.requests_and_errors(2 * SAMPLE_INTERVAL), (100.0, 10.0));
    }

    #[test]
    fn one_hour_is_retained() {
        let mut history = TrafficHistory::default();
        for time_ms in 0..1_000 {
            history.record(&Scrape::parse(""), time_ms, SAMPLE_INTERVAL);
        }
        let samples = history.samples_after(0);
        assert_eq!(SAMPLE_INTERVAL * samples.len() as u32, Duration::from_secs(3_600));
        assert_eq!((samples[0].time_ms, history.position()), (280, 1_000));
        assert!(history.samples_after(history.position()).is_empty());
    }
}

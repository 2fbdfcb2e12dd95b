//! Collects the samples of one scrape.

use std::ops::RangeInclusive;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use prometheus::TextEncoder;
use prometheus::proto::{self, LabelPair, Metric, MetricFamily, MetricType};
use riftmesh_base::histogram::DurationHistogram;

pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// The range of buckets for requests and disk writes, in seconds.
pub const LATENCIES: RangeInclusive<f64> = 0.0005..=10.0;

/// The metrics of one scrape. Families without samples are left out.
#[derive(Debug, Default)]
pub struct Exposition(Vec<MetricFamily>);

#[derive(Debug)]
pub struct Family<'a>(&'a mut MetricFamily);

#[derive(Debug)]
pub struct HistogramFamily<'a> {
    family: &'a mut MetricFamily,
    seconds: RangeInclusive<f64>,
}

impl Exposition {
    pub fn gauge(&mut self, name: &str, help: &str) -> Family<'_> {
        Family(self.add(name, help, MetricType::GAUGE))
    }

    /// Adds a counter, whose name should end in `_total`.
    pub fn counter(&mut self, name: &str, help: &str) -> Family<'_> {
        Family(self.add(name, help, MetricType::COUNTER))
    }

    /// Adds a histogram that shows the buckets whose bounds are within `seconds`.
    pub fn histogram(
        &mut self,
        name: &str,
        help: &str,
        seconds: RangeInclusive<f64>,
    ) -> HistogramFamily<'_> {
        let family = self.add(name, help, MetricType::HISTOGRAM);
        HistogramFamily { family, seconds }
    }

    pub fn extend(&mut self, families: Vec<MetricFamily>) {
        self.0.extend(families);
    }

    pub fn text(mut self) -> Result<String, prometheus::Error> {
        self.0.retain(|family| !family.get_metric().is_empty());
        TextEncoder::new().encode_to_string(&self.0)
    }

    fn add(&mut self, name: &str, help: &str, kind: MetricType) -> &mut MetricFamily {
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(kind);
        self.0.push_mut(family)
    }
}

impl IntoResponse for Exposition {
    fn into_response(self) -> Response {
        match self.text() {
            Ok(text) => ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response(),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        }
    }
}

impl Family<'_> {
    pub fn sample(&mut self, labels: &[(&str, &str)], value: f64) -> &mut Self {
        let mut metric = labelled(labels);
        if self.0.get_field_type() == MetricType::COUNTER {
            let mut counter = proto::Counter::default();
            counter.set_value(value);
            metric.set_counter(counter);
        } else {
            let mut gauge = proto::Gauge::default();
            gauge.set_value(value);
            metric.set_gauge(gauge);
        }
        self.0.mut_metric().push(metric);
        self
    }

    /// Adds a sample without labels, unless the value is `None`.
    pub fn value(&mut self, value: impl Into<Option<f64>>) {
        if let Some(value) = value.into() {
            self.sample(&[], value);
        }
    }

    pub fn by<L: AsRef<str>>(&mut self, label: &str, samples: impl IntoIterator<Item = (L, f64)>) {
        for (name, value) in samples {
            self.sample(&[(label, name.as_ref())], value);
        }
    }
}

impl HistogramFamily<'_> {
    pub fn sample(&mut self, labels: &[(&str, &str)], durations: &DurationHistogram) {
        let shown = durations
            .cumulative()
            .filter(|(bound, _)| self.seconds.contains(&bound.as_secs_f64()));
        let buckets = shown.map(|(bound, count)| {
            let mut bucket = proto::Bucket::default();
            bucket.set_upper_bound(bound.as_secs_f64());
            bucket.set_cumulative_count(count);
            bucket
        });
        let mut histogram = proto::Histogram::default();
        histogram.set_bucket(buckets.collect());
        histogram.set_sample_count(durations.count);
        histogram.set_sample_sum(durations.sum.as_secs_f64());
        let mut metric = labelled(labels);
        metric.set_histogram(histogram);
        self.family.mut_metric().push(metric);
    }
}

fn labelled(labels: &[(&str, &str)]) -> Metric {
    let pairs = labels.iter().map(|&(name, value)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.to_owned());
        pair.set_value(value.to_owned());
        pair
    });
    Metric::from_label(pairs.collect())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn labels_are_escaped_and_hidden_buckets_still_count() {
        let mut out = Exposition::default();
        out.gauge("unknown", "Left out.").value(None);
        out.counter("a_total", "A.").by("tenant", [("x\"\n", 2.0)]);
        let mut durations = DurationHistogram::default();
        durations.record(Duration::from_millis(250));
        durations.record(Duration::from_secs(60));
        out.histogram("b_seconds", "B.", 1.0..=2.5)
            .sample(&[], &durations);
        let expected = r#"# HELP a_total A.
# TYPE a_total counter
a_total{tenant="x\"\n"} 2
# HELP b_seconds B.
# TYPE b_seconds histogram
b_seconds_bucket{le="1"} 1
b_seconds_bucket{le="2.5"} 1
b_seconds_bucket{le="+Inf"} 2
b_seconds_sum 60.25
b_seconds_count 2
"#;
        assert_eq!(out.text().unwrap(), expected);
    }
}

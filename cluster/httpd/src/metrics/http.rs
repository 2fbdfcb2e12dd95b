//! Counts and times HTTP requests. Labels come from the route table, so that clients cannot create series.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use axum::extract::Request;
use axum::middleware::{self, Next};
use axum::routing::MethodRouter;
use riftmesh_base::histogram::DurationHistogram;
use riftmesh_base::mutex::Mutex;

use super::exposition::{Exposition, LATENCIES};
use crate::route::RouteSpec;
use crate::tls::ServerTls;

/// The status recorded if the client leaves before the response, as in nginx.
const CLIENT_CLOSED: u16 = 499;

type RouteKey = (&'static str, Arc<str>);

/// The request metrics of a server. Clones share the counters.
#[derive(Debug, Clone, Default)]
pub struct HttpMetrics(Arc<Mutex<Counts>>);

#[derive(Debug, Clone, Default)]
struct Counts {
    certificate: Option<ServerTls>,
    in_flight: u32,
    requests: BTreeMap<(RouteKey, u16), u64>,
    durations: BTreeMap<RouteKey, DurationHistogram>,
}

impl HttpMetrics {
    /// Wraps the handler of a route. Apply it outside any key check, so that refusals are counted.
    pub fn measure(&self, spec: &RouteSpec, handler: MethodRouter) -> MethodRouter {
        let route: RouteKey = (spec.path, spec.method.as_str().into());
        let metrics = self.clone();
        handler.route_layer(middleware::from_fn(move |request: Request, next: Next| {
            let open = OpenRequest::begin(metrics.clone(), route.clone());
            async move {
                let response = next.run(request).await;
                open.finish(response.status().as_u16());
                response
            }
        }))
    }

    /// Exports the expiry of the server's `--api-cert` from now on.
    pub fn watch_certificate(&self, certificate: &ServerTls) {
        self.0.lock().certificate = Some(certificate.clone());
    }

    pub fn write(&self, out: &mut Exposition) {
        let counts = self.0.lock().clone();
        if let Some(validity) = counts.certificate.as_ref().and_then(ServerTls::validity) {
            out.gauge(
                "riftmesh_api_certificate_expiry_timestamp_seconds",
                "When the certificate of --api-cert expires, in seconds since the Unix epoch.",
            )
            .value((validity.expires.0 / 1_000) as f64);
        }
        out.gauge(
            "riftmesh_http_requests_in_flight",
            "Requests whose response has not begun.",
        )
        .value(f64::from(counts.in_flight));
        let mut family = out.counter(
            "riftmesh_http_requests_total",
            "HTTP requests. Code 499 means that the client left first.",
        );
        for (((route, method), code), count) in counts.requests {
            let code = code.to_string();
            let labels = [("method", &*method), ("route", route), ("code", &*code)];
            family.sample(&labels, count as f64);
        }
        let mut family = out.histogram(
            "riftmesh_http_request_duration_seconds",
            "Time until the response begins.",
            LATENCIES,
        );
        for ((route, method), durations) in counts.durations {
            family.sample(&[("method", &*method), ("route", route)], &durations);
        }
    }
}

/// Records a request when dropped, because the server drops a handler whose client has left.
struct OpenRequest {
    metrics: HttpMetrics,
    route: RouteKey,
    began: Instant,
    status: u16,
}

impl OpenRequest {
    fn begin(metrics: HttpMetrics, route: RouteKey) -> Self {
        metrics.0.lock().in_flight += 1;
        Self {
            metrics,
            route,
            began: Instant::now(),
            status: CLIENT_CLOSED,
        }
    }

    fn finish(mut self, status: u16) {
        self.status = status;
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let mut counts = self.metrics.0.lock();
        counts.in_flight -= 1;
        let key = (self.route.clone(), self.status);
        *counts.requests.entry(key).or_default() += 1;
        let durations = counts.durations.entry(self.route.clone()).or_default();
        durations.record(self.began.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abandoned_requests_are_counted_and_leave_the_gauge() {
        let metrics = HttpMetrics::default();
        let begin = || OpenRequest::begin(metrics.clone(), ("/x", "GET".into()));
        begin().finish(200);
        drop(begin());
        let _open = begin();
        let mut out = Exposition::default();
        metrics.write(&mut out);
        let text = out.text().unwrap();
        for end in [r#"code="200"} 1"#, r#"code="499"} 1"#, "in_flight 1"] {
            assert!(text.lines().any(|line| line.ends_with(end)), "{text}");
        }
    }
}

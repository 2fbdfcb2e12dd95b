//! The server's Prometheus metrics.

use std::sync::atomic::Ordering::Relaxed;

use riftmesh_httpd::guard::Guard;
use riftmesh_httpd::metrics::exposition::Exposition;
use riftmesh_httpd::metrics::http::HttpMetrics;
use riftmesh_httpd::metrics::process::write_process;

use super::state::ServeState;

pub fn gather(state: &ServeState, http: &HttpMetrics, guard: &Guard) -> Exposition {
    let mut out = Exposition::default();
    http.write(&mut out);
    write_process(&mut out);
    let counters = &state.pool.counters;
    for (name, help, counter) in [
        (
            "riftmesh_serve_evaluations_total",
            "Positions that a model evaluated.",
            &counters.evaluations,
        ),
        (
            "riftmesh_serve_batches_total",
            "Batches of evaluations.",
            &counters.batches,
        ),
        (
            "riftmesh_serve_cache_hits_total",
            "Positions found in a cache of evaluations.",
            &counters.cache_hits,
        ),
    ] {
        out.counter(name, help).value(counter.load(Relaxed) as f64);
    }
    let (refusals, notices) = (guard.refusals().into_iter(), state.notices.counts());
    out.counter(
        "riftmesh_serve_refused_total",
        "Requests refused for their key or its limits.",
    )
    .by("reason", refusals.map(|(why, count)| (why, count as f64)));
    out.counter(
        "riftmesh_serve_unsupported_total",
        "Requests of RingRift's game server about a game that this server cannot play.",
    )
    .by("reason", notices.map(|(why, count)| (why, count as f64)));
    out.gauge(
        "riftmesh_serve_queued",
        "Places in the queue that are taken.",
    )
    .value(state.pool.queued() as f64);
    out.gauge(
        "riftmesh_serve_registry_stale",
        "1 if the last attempt to fetch the champions failed.",
    )
    .value(f64::from(state.is_stale.load(Relaxed)));
    let mut info = out.gauge(
        "riftmesh_serve_model_info",
        "The model that plays each configuration.",
    );
    for model in state.ready_models().unwrap_or_default().labels() {
        let hash = model.hash.map_or_default(|hash| hash.to_string());
        info.sample(
            &[
                ("configuration", &model.configuration.to_string()),
                ("name", &model.name),
                ("hash", &hash),
            ],
            1.0,
        );
    }
    out
}

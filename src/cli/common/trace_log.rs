//! The command line's part of a trace.

use chrono::{SecondsFormat, Utc};
use riftmesh_base::TraceId;
use serde_json::json;

use crate::output::eprint_line;

/// Logs an order in the form of a node's JSON log, if that format is set. No logger is installed for this, because it
/// would also let the HTTP library log requests with their keys.
pub fn log_order(trace: TraceId) {
    if std::env::var_os("RIFTMESH_LOG_FORMAT").is_some_and(|format| format == "json") {
        let line = json!({
            "timestamp": Utc::now().to_rfc3339_opts(SecondsFormat::Micros, true),
            "level": "INFO",
            "fields": {"message": "sending an order"},
            "target": module_path!(),
            "span": {"name": "request", "trace": trace},
        });
        eprint_line(&line.to_string());
    }
}

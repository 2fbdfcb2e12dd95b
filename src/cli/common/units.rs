//! Formats sizes and short durations.

/// Formats a size, such as `1.50 MB`.
pub fn megabytes(bytes: u64) -> String {
    format!("{:.2} MB", bytes as f64 / 1e6)
}

/// Formats microseconds as milliseconds, such as `1.23 ms`.
pub fn micros(micros: u64) -> String {
    format!("{}.{:02} ms", micros / 1_000, micros % 1_000 / 10)
}

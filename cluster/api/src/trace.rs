//! Trace ids in the `traceparent` header of W3C Trace Context.

use riftmesh_base::TraceId;

/// The request header that carries a trace id.
pub const TRACEPARENT: &str = "traceparent";

/// Returns a random trace id.
pub fn new_trace() -> TraceId {
    TraceId(rand::random())
}

/// Returns the trace id in the environment variable `TRACEPARENT`, or else a random one.
pub fn inherited_or_new() -> TraceId {
    let inherited = std::env::var("TRACEPARENT").ok();
    let inherited = inherited.as_deref().and_then(parse_traceparent);
    inherited.unwrap_or_else(new_trace)
}

/// Returns the header value for a request of this trace.
pub fn traceparent(trace: TraceId) -> String {
    format!("00-{trace}-{:016x}-01", rand::random::<u64>().max(1))
}

/// Returns the trace id in a header value. If that is malformed, the standard has the receiver start a new trace.
pub fn parse_traceparent(value: &str) -> Option<TraceId> {
    let mut fields = value.trim().split('-');
    let mut hex = |digits| {
        let field = fields.next();
        field.filter(|field| {
            field.len() == digits && field.bytes().all(|byte| byte.is_ascii_hexdigit())
        })
    };
    let (version, trace, _parent, _flags) = (hex(2)?, hex(32)?, hex(16)?, hex(2)?);
    let trace: TraceId = trace.parse().ok()?;
    (version != "ff" && trace.0 != [0; 16]).then_some(trace)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const HEADER: &str = "00-0123456789abcdef0011223344556677-00000000000000a1-01";

    #[test]
    fn only_whole_headers_are_accepted() {
        let trace = parse_traceparent(HEADER).unwrap();
        assert_eq!(trace.to_string(), &HEADER[3..35]);
        assert_eq!(parse_traceparent(&traceparent(trace)), Some(trace));
        assert_eq!(parse_traceparent(&traceparent(TraceId([0; 16]))), None);
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..2_000 {
            let (mut damaged, at) = (HEADER.to_owned(), random.random_range(0..HEADER.len()));
            assert_eq!(parse_traceparent(&damaged[..at]), None);
            damaged.insert(at, ['-', '+', 'é', '7', '"'][random.random_range(0..5)]);
            assert_eq!(parse_traceparent(&damaged), None, "{damaged}");
        }
    }
}

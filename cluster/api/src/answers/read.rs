//! The read consistency that a client requests.

use std::str::FromStr;

use riftmesh_base::Millis;

/// The value of the `?read=` parameter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReadConsistency {
    /// A linearizable read if a quorum confirms it in time. Otherwise a local read, marked as stale.
    #[default]
    Newest,
    /// A linearizable read or an error: `linearizable`.
    Linearizable,
    /// A local read if the replica is at most this old, otherwise the newest state: `bounded:500`, in milliseconds.
    Bounded(Millis),
    /// A local read, however old the replica is: `stale`.
    Stale,
}

impl FromStr for ReadConsistency {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bounded = || text.strip_prefix("bounded:")?.parse().ok().map(Millis);
        match text {
            "linearizable" => Ok(Self::Linearizable),
            "stale" => Ok(Self::Stale),
            _ => bounded().map(Self::Bounded).ok_or_else(|| {
                format!(
                    "`{text}` is not a read mode; expected one of: linearizable, bounded:MILLISECONDS, stale"
                )
            }),
        }
    }
}

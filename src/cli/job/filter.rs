//! The filters that `job list` and `job history` share.

use clap::Args;
use riftmesh_api::dates::rfc3339;
use riftmesh_base::Millis;
use riftmesh_userio::time::parse_moment;

use crate::cli::common::query::percent_encode;

/// Options that select jobs by tenant and date.
#[derive(Debug, Args)]
pub struct JobFilterArgs {
    /// Only jobs of this tenant; "" is the default tenant
    #[arg(long)]
    pub tenant: Option<String>,
    /// Only jobs that last changed since this time, such as `2h`, `03:00` or `2026-12-24`
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    since: Option<Millis>,
}

impl JobFilterArgs {
    /// Returns the options as a continuation of a query string.
    pub fn parameters(&self) -> String {
        parameter("tenant", self.tenant.as_ref())
            + &parameter("since", self.since.and_then(rfc3339))
    }
}

/// Returns `&name=value`, or nothing without a value.
pub fn parameter(name: &str, value: Option<impl ToString>) -> String {
    value.map_or_else(String::new, |value| {
        format!("&{name}={}", percent_encode(&value.to_string()))
    })
}

//! Limits each key's request rate and parallel requests.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use riftmesh_base::ApiKeyId;
use riftmesh_base::mutex::Mutex;
use riftmesh_statemachine::trust::keys::{KEYS_MAX, KeyRecord};
use riftmesh_statemachine::trust::rate::RequestRate;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::error::ApiError;

/// The number of requests and open streams that one key may have: a quarter of a listener's connections.
pub const PARALLEL_MAX: usize = 128;

#[derive(Default)]
pub struct KeyLimits(Mutex<HashMap<ApiKeyId, Usage>>);

struct Usage {
    /// The time at which the key's whole allowance is available again.
    refilled: Instant,
    parallel: Arc<Semaphore>,
}

impl Usage {
    /// Counts a request by the generic cell rate algorithm, or returns the time until one is allowed.
    fn spend(&mut self, rate: RequestRate, now: Instant) -> Result<(), Duration> {
        let period = Duration::from_secs(rate.seconds.get().into());
        let refilled = self.refilled.max(now) + period / rate.requests.get();
        if refilled > now + period {
            return Err(refilled - (now + period));
        }
        self.refilled = refilled;
        Ok(())
    }

    fn is_idle(&self, now: Instant) -> bool {
        self.refilled <= now && self.parallel.available_permits() == PARALLEL_MAX
    }
}

impl KeyLimits {
    /// Admits a request, which counts as running until the permit is dropped. A refused request does not count, and
    /// gets 429 with `Retry-After`.
    pub fn admit(&self, key: &KeyRecord, now: Instant) -> Result<OwnedSemaphorePermit, ApiError> {
        let id = key.id;
        let mut all = self.0.lock();
        if all.len() > KEYS_MAX && !all.contains_key(&id) {
            all.retain(|_, usage| !usage.is_idle(now));
        }
        let usage = all.entry(id).or_insert_with(|| Usage {
            refilled: now,
            parallel: Arc::new(Semaphore::new(PARALLEL_MAX)),
        });
        let Ok(permit) = Arc::clone(&usage.parallel).try_acquire_owned() else {
            let reason = format!("key {id} has {PARALLEL_MAX} requests open");
            let wait = Duration::from_secs(1);
            return Err(too_many("too-many-requests", &reason, wait));
        };
        if let Some(rate) = key.rate
            && let Err(wait) = usage.spend(rate, now)
        {
            let reason = format!("key {id} is limited to {rate}");
            return Err(too_many("rate-limited", &reason, wait));
        }
        Ok(permit)
    }
}

fn too_many(code: &'static str, reason: &str, wait: Duration) -> ApiError {
    let message = format!("{reason}; retry in {} s", wait.as_secs_f64().ceil());
    ApiError::new(StatusCode::TOO_MANY_REQUESTS, code, message).retry_after(wait)
}

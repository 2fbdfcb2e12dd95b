//! The state that all requests share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use crate::routes::play::{SIMULATIONS_HEADER, try_later};
use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use riftmesh_api::keys::WhoAmI;
use riftmesh_api::play::ServedModel;
use riftmesh_httpd::error::ApiError;
use riftmesh_learning::matches::analysis::{AnalysisResult, AnalysisSpec, SearchEffort};
use riftmesh_play::models::{LoadedModel, ModelSet};
use riftmesh_play::moves::limit_effort;
use riftmesh_play::territory::expected_territory;
use riftmesh_rules::Position;
use tokio::sync::watch;

use super::pool::SearchPool;
use super::ringrift::GameNotices;

pub struct ServeState {
    /// The current models. `None` until the cluster has named its champions.
    pub models: watch::Sender<Option<Arc<ModelSet>>>,
    pub pool: SearchPool,
    /// The most simulations of a request, whatever its key.
    pub simulations_max: u32,
    /// True once the server only finishes what it has accepted.
    pub is_stopping: AtomicBool,
    /// True if the last attempt to fetch the champions failed.
    pub is_stale: AtomicBool,
    pub calls: AtomicUsize,
    pub notices: GameNotices,
}

impl ServeState {
    /// Fails with status 503 if the server is not ready for requests.
    pub fn ready_models(&self) -> Result<Arc<ModelSet>, ApiError> {
        if self.is_stopping.load(Ordering::Relaxed) {
            return Err(try_later("stopping", "the server is stopping"));
        }
        let message = "the champions have not been fetched yet; the server's log has the reason";
        let models = self.models.borrow().clone();
        models.ok_or_else(|| try_later("not-ready", message))
    }
}

/// One request's view of the server. Its models do not change.
pub struct ServeCall {
    state: Arc<ServeState>,
    pub models: Arc<ModelSet>,
    /// The lower of the server's and the key's limit.
    pub simulations_max: u32,
    arrived: Instant,
}

impl FromRequestParts<Arc<ServeState>> for ServeCall {
    type Rejection = ApiError;

    async fn from_request_parts(
        request: &mut Parts,
        state: &Arc<ServeState>,
    ) -> Result<Self, ApiError> {
        let header = request.headers.get(SIMULATIONS_HEADER);
        let forwarded = header.and_then(|value| value.to_str().ok()?.parse().ok());
        let caller = request.extensions.get::<WhoAmI>();
        let of_key = caller.and_then(|caller| caller.simulations);
        let limits = [forwarded, of_key].into_iter().flatten();
        let models = state.ready_models()?;
        state.calls.fetch_add(1, Ordering::Relaxed);
        Ok(Self {
            state: Arc::clone(state),
            models,
            simulations_max: limits.fold(state.simulations_max, u32::min),
            arrived: Instant::now(),
        })
    }
}

impl Drop for ServeCall {
    fn drop(&mut self) {
        self.state.calls.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ServeCall {
    /// Fails with status 403 if the effort exceeds the limit, 404 without a model, or as [`SearchPool::analyse`] does.
    pub async fn search(
        &self,
        mut spec: AnalysisSpec,
    ) -> Result<(AnalysisResult, ServedModel), ApiError> {
        limit_effort(&mut spec.effort, self.simulations_max).map_err(|message| {
            ApiError::new(StatusCode::FORBIDDEN, "too-many-simulations", message)
        })?;
        let model = self.model(&spec.position)?;
        let specs = vec![(Arc::clone(model), spec)];
        let mut results = self.state.pool.analyse(specs, self.arrived).await?;
        Ok((results.remove(0), model.label.clone()))
    }

    /// Evaluates positions without a search.
    pub async fn evaluate(&self, positions: &[Position]) -> Result<Vec<AnalysisResult>, ApiError> {
        let mut specs = Vec::new();
        for position in positions {
            let spec = AnalysisSpec::new(position.clone(), SearchEffort::default(), 0);
            specs.push((Arc::clone(self.model(position)?), spec));
        }
        self.state.pool.analyse(specs, self.arrived).await
    }

    /// Estimates who will own each cell.
    pub async fn territory(
        &self,
        position: &Position,
        seed: u64,
    ) -> Result<Vec<Vec<f32>>, ApiError> {
        let (model, position) = (Arc::clone(self.model(position)?), position.clone());
        let estimate = move || expected_territory(&model, &position, seed);
        self.state.pool.compute(estimate, self.arrived).await
    }

    pub fn model(&self, position: &Position) -> Result<&Arc<LoadedModel>, ApiError> {
        self.models
            .get(position.configuration())
            .map_err(|message| ApiError::new(StatusCode::NOT_FOUND, "no-model", message))
    }

    pub fn notices(&self) -> &GameNotices {
        &self.state.notices
    }

    /// The milliseconds since the request arrived.
    pub fn elapsed_ms(&self) -> u64 {
        self.arrived.elapsed().as_millis() as u64
    }
}

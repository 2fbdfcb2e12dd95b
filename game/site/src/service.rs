//! Answers requests on one thread. A search advances in short steps, so that other requests need not wait for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use riftmesh_base::BlobHash;
use riftmesh_base::game::requests::{
    AnalysisAnswer, AnalysisRequest, MoveRequest, PlayersAnswer, PredictAnswer, ServedModel,
};
use riftmesh_learning::matches::analysis::{Analysis, AnalysisSpec, SearchEffort};
use riftmesh_learning::players::evaluator::CountingEvaluator;
use riftmesh_learning::{Backend, Checkpoint, CpuPrecision};
use riftmesh_play::game::{play_forced, position_of, shorten};
use riftmesh_play::json::parse;
use riftmesh_play::models::{LoadedModel, ModelSet};
use riftmesh_play::moves::{
    effort, limit_effort, move_answer, parse_positions, position_count, prediction,
};
use riftmesh_play::territory::expected_territory;
use riftmesh_rules::{Configuration, Position};
use riftmesh_search::Step;
use serde::Serialize;
use serde_json::json;

/// Enough for the highest level.
const SIMULATIONS_MAX: u32 = 4_096;

#[derive(Debug, PartialEq, Eq)]
pub enum SiteReply {
    /// The JSON that the server would answer.
    Answer(String),
    /// The message of the server's error.
    Error(String),
    /// The caller must load the network with these weights, and then call again.
    NeedsNetwork(BlobHash),
    Searching,
}

/// Either side is sent to the caller. An `Err` is a reply that ends a call early.
pub type SiteResult = Result<SiteReply, SiteReply>;

impl SiteReply {
    /// Returns an object with the field `answer`, `error` or `network`, or `null` while searching.
    pub fn into_json(self) -> String {
        match self {
            Self::Answer(answer) => format!(r#"{{"answer":{answer}}}"#),
            Self::Error(message) => json!({"error": shorten(&message)}).to_string(),
            Self::NeedsNetwork(hash) => json!({"network": hash}).to_string(),
            Self::Searching => "null".to_owned(),
        }
    }

    fn of(answer: &impl Serialize) -> SiteResult {
        let json = serde_json::to_string(answer).map_err(|error| error.to_string())?;
        Ok(Self::Answer(json))
    }
}

impl From<String> for SiteReply {
    fn from(message: String) -> Self {
        Self::Error(message)
    }
}

struct RunningMove {
    analysis: Analysis,
    model: Arc<LoadedModel>,
    position: Position,
    /// The seed of the expected territory, if it was asked for.
    territory: Option<u64>,
}

/// The models and searches of a page. The heuristic plays every configuration for which no network is offered.
pub struct SiteService {
    models: ModelSet,
    /// The networks that replace the heuristic in `models` when they are first needed.
    offered: BTreeMap<Configuration, ServedModel>,
    evaluators: BTreeMap<Configuration, Box<dyn CountingEvaluator>>,
    moves: BTreeMap<u32, RunningMove>,
}

impl Default for SiteService {
    fn default() -> Self {
        let mut models = ModelSet::default();
        models.fill_with_heuristic();
        Self {
            models,
            offered: BTreeMap::new(),
            evaluators: BTreeMap::new(),
            moves: BTreeMap::new(),
        }
    }
}

impl SiteService {
    /// Takes the JSON list of the site's networks. It must come before any request.
    pub fn offer_networks(&mut self, list: &[u8]) -> SiteResult {
        let list = parse::<Vec<ServedModel>>(list)?.into_iter();
        self.offered = list.map(|label| (label.configuration, label)).collect();
        SiteReply::of(&())
    }

    /// Takes the files of an offered network.
    pub fn load_network(&mut self, manifest: &[u8], weights: &[u8]) -> SiteResult {
        let network =
            Checkpoint::from_bytes(manifest, weights).map_err(|error| error.to_string())?;
        let (named, hash) = (&network.manifest.configuration, network.manifest.weights);
        let label = (self.offered.values())
            .find(|label| {
                label.hash == Some(hash) && label.configuration.to_string() == named.as_str()
            })
            .ok_or_else(|| format!("the site does not list {hash} for {named}"))?;
        let model = LoadedModel::network(label.name.clone(), network);
        self.models
            .insert(model.map_err(|error| error.to_string())?);
        SiteReply::of(&())
    }

    /// Answers `/v1/players`.
    pub fn players(&self) -> SiteResult {
        let labels = self.models.labels();
        let labels = labels.map(|label| self.offered.get(&label.configuration).unwrap_or(label));
        SiteReply::of(&PlayersAnswer {
            players: labels.cloned().collect(),
        })
    }

    /// Answers `/v1/board`.
    pub fn board(request: &[u8]) -> SiteResult {
        SiteReply::of(&riftmesh_play::board::describe(&parse(request)?)?)
    }

    /// Answers `/v1/predict`.
    pub fn predict(&mut self, request: &[u8]) -> SiteResult {
        let request = parse(request)?;
        let mut predictions = Vec::with_capacity(position_count(&request)?);
        for position in parse_positions(&request)? {
            let model = self.model(&position)?;
            let spec = AnalysisSpec::new(position.clone(), SearchEffort::default(), 0);
            let mut analysis = Analysis::new(spec);
            while self.advance(&mut analysis, &model, Duration::ZERO) == Step::Evaluate {}
            predictions.push(prediction(&position, analysis.result(), &model));
        }
        SiteReply::of(&PredictAnswer { predictions })
    }

    /// Starts to answer `/v1/move` as the search `id`. `seed` is for a request that has none.
    pub fn start_move(&mut self, id: u32, request: &[u8], seed: u64) -> SiteResult {
        let request: AnalysisRequest = parse(request)?;
        let skips_forced = request.skip_forced;
        let (wants_territory, request) = (request.territory, MoveRequest::from(request));
        let mut effort = effort(&request, SIMULATIONS_MAX)?;
        let mut position = position_of(&request)?;
        if skips_forced {
            play_forced(&mut position)?;
        }
        limit_effort(&mut effort, SIMULATIONS_MAX)?;
        let seed = request.seed.unwrap_or(seed);
        let running = RunningMove {
            model: self.model(&position)?,
            analysis: Analysis::new(AnalysisSpec::new(position.clone(), effort, seed)),
            position,
            territory: wants_territory.then_some(seed),
        };
        self.moves.insert(id, running);
        Ok(SiteReply::Searching)
    }

    /// Evaluates one batch of the search `id`, whose request arrived `elapsed` ago.
    pub fn continue_move(&mut self, id: u32, elapsed: Duration) -> SiteResult {
        let running = self.moves.remove(&id);
        let mut running = running.ok_or_else(|| format!("there is no search {id}"))?;
        if self.advance(&mut running.analysis, &running.model, elapsed) == Step::Evaluate {
            self.moves.insert(id, running);
            return Ok(SiteReply::Searching);
        }
        let (model, position) = (&running.model, &running.position);
        let (result, milliseconds) = (running.analysis.result(), elapsed.as_millis() as u64);
        SiteReply::of(&AnalysisAnswer {
            answer: move_answer(position, result, model.label.clone(), milliseconds),
            territory: (running.territory).map(|seed| expected_territory(model, position, seed)),
        })
    }

    fn model(&self, position: &Position) -> Result<Arc<LoadedModel>, SiteReply> {
        let configuration = position.configuration();
        let model = self.models.get(configuration)?;
        let offered = self.offered.get(&configuration);
        match offered.and_then(|label| label.hash) {
            Some(hash) if model.label.hash != Some(hash) => Err(SiteReply::NeedsNetwork(hash)),
            _ => Ok(Arc::clone(model)),
        }
    }

    fn advance(&mut self, analysis: &mut Analysis, model: &LoadedModel, elapsed: Duration) -> Step {
        let step = analysis.step(elapsed);
        if step == Step::Evaluate {
            let evaluator = self.evaluators.entry(model.label.configuration);
            // Only 32 bits have a kernel for WebAssembly.
            let evaluator =
                evaluator.or_insert_with(|| model.evaluator(Backend::Cpu, CpuPrecision::F32));
            let evaluations = evaluator.evaluate(&analysis.leaves().collect::<Vec<_>>());
            analysis.resume(evaluations);
        }
        step
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use riftmesh_base::Seed;
    use riftmesh_base::game::requests::MoveAnswer;
    use riftmesh_learning::NetShape;
    use riftmesh_learning::train::untrained;

    use super::*;

    const REQUEST: &[u8] = br#"{"configuration": "hex8_2p", "level": 7}"#;

    fn finish(service: &mut SiteService, id: u32) -> MoveAnswer {
        loop {
            match service.continue_move(id, Duration::ZERO).unwrap() {
                SiteReply::Searching => {}
                SiteReply::Answer(text) => return serde_json::from_str(&text).unwrap(),
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn an_offered_network_is_never_replaced_by_the_heuristic() {
        let network = untrained("hex8_2p".parse().unwrap(), NetShape::Tiny, Seed(1), "test");
        let (manifest, weights) = (network.manifest_bytes(), network.weights_bytes());
        let hash = network.manifest.weights;
        let mut service = SiteService::default();
        let list = json!([{"configuration": "hex8_2p", "name": "mine", "hash": hash}]);
        service.offer_networks(list.to_string().as_bytes()).unwrap();

        let damaged = service.load_network(&manifest, &weights[1..]);
        assert_matches!(damaged, Err(SiteReply::Error(_)));
        let reply = service.start_move(1, REQUEST, 0);
        assert_eq!(reply, Err(SiteReply::NeedsNetwork(hash)));

        service.load_network(&manifest, &weights).unwrap();
        assert_eq!(service.start_move(1, REQUEST, 0), Ok(SiteReply::Searching));
        assert_eq!(finish(&mut service, 1).model.name, "mine");
    }

    #[test]
    fn searches_that_overlap_answer_as_they_do_alone() {
        let mut service = SiteService::default();
        service.start_move(1, REQUEST, 7).unwrap();
        let alone = finish(&mut service, 1);
        service.start_move(2, REQUEST, 7).unwrap();
        service.continue_move(2, Duration::ZERO).unwrap();
        service.start_move(3, REQUEST, 8).unwrap();
        assert_ne!(finish(&mut service, 3), alone);
        assert_eq!(finish(&mut service, 2), alone);
    }
}

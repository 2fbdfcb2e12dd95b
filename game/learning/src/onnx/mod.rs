//! Exports a network as an ONNX model, without the heads that only training uses.
//!
//! The inputs `planes` and `globals` are those of [`crate::encode`]. The output `policy` has a logit for every action
//! of the [`Codec`], and `values` has each player's chance to win, starting with the player to move.

mod graph;

use prost::Message;
use riftmesh_rules::Configuration;

use self::graph::{GraphProto, ModelProto, OperatorSetProto, PropertyProto, ints};
use crate::encode::codec::{Codec, PLACE_PLANES};
use crate::encode::frame::Frame;
use crate::net::checkpoint::Checkpoint;
use crate::net::rays::{LANDING, PASSING, RAY_SCORES, RayTable};
use crate::net::weights::Weights;

/// The versions of ONNX 1.8, which old runtimes read too.
const IR_VERSION: i64 = 7;
const OPERATOR_SET: i64 = 13;

/// Returns the bytes of an ONNX file for `model`, which must be a network for `configuration`.
pub fn to_onnx(model: &Checkpoint, configuration: Configuration) -> Vec<u8> {
    let manifest = &model.manifest;
    let metadata = [
        ("configuration", manifest.configuration.to_string()),
        ("weights", manifest.weights.to_string()),
        ("encoder", manifest.encoder.to_string()),
        ("codec", manifest.codec.to_string()),
    ];
    let property = |(key, value): (&str, String)| PropertyProto {
        key: key.to_owned(),
        value,
    };
    let model = ModelProto {
        ir_version: IR_VERSION,
        producer_name: "riftmesh".to_owned(),
        graph: network(&model.weights, configuration),
        opset_import: vec![OperatorSetProto {
            version: OPERATOR_SET,
        }],
        metadata_props: metadata.map(property).into(),
    };
    model.encode_to_vec()
}

fn network(weights: &Weights, configuration: Configuration) -> GraphProto {
    let (dims, frame) = (weights.layout.dims, Frame::of(configuration.board()));
    let mut graph = GraphProto {
        name: configuration.to_string(),
        ..GraphProto::default()
    };
    let side = frame.side();
    let planes = graph.add_input("planes", &[dims.planes, side, side]);
    let globals = graph.add_input("globals", &[dims.globals]);
    let area_per_cell = frame.area() as f32 / frame.cells() as f32;
    let mut layers = Layers {
        mask: graph.floats("mask", &[side, side], &frame.mask()),
        area_per_cell: graph.floats("area_per_cell", &[], &[area_per_cell]),
        graph: &mut graph,
        weights,
        frame,
    };
    let stem = layers.stem(&planes, &globals);
    let trunk = (0..dims.blocks).fold(stem, |x, block| layers.block(block, &x));
    let pooled = layers.pool(&trunk, &globals);
    let policy = layers.policy(&trunk, &pooled);
    let values = layers.values(&pooled, configuration.players());
    graph.add_output("policy", &policy, Codec::of(configuration.board()).size());
    graph.add_output("values", &values, configuration.players());
    graph
}

/// Adds the layers of [`crate::reference`] to a graph.
struct Layers<'a> {
    graph: &'a mut GraphProto,
    weights: &'a Weights,
    frame: &'a Frame,
    /// The constant that is 1 on the board and 0 around it.
    mask: String,
    /// The constant that turns a mean over the square into a mean over the board.
    area_per_cell: String,
}

impl Layers<'_> {
    fn stem(&mut self, planes: &str, globals: &str) -> String {
        let dims = self.weights.layout.dims;
        let spatial = self.conv3("stem.conv", planes);
        let weight = self.weight("stem.globals", &[]);
        let shift = self.graph.apply("MatMul", &[globals, &weight]);
        let shift = self.graph.reshape(&shift, &[dims.channels, 1, 1]);
        let sum = self.graph.apply("Add", &[&spatial, &shift]);
        self.activate(&sum)
    }

    /// Adds a residual block with squeeze-excitation.
    fn block(&mut self, block: usize, x: &str) -> String {
        let channels = self.weights.layout.dims.channels;
        let inner = self.conv3(&format!("block.{block}.conv1"), x);
        let inner = self.activate(&inner);
        let inner = self.conv3(&format!("block.{block}.conv2"), &inner);
        let inner = self.graph.apply("Mul", &[&inner, &self.mask]);
        let mean = self.mean(&inner);
        let squeezed = self.linear(&format!("block.{block}.squeeze"), &mean);
        let squeezed = self.graph.apply("Relu", &[&squeezed]);
        let excited = self.linear(&format!("block.{block}.excite"), &squeezed);
        let excited = self.graph.reshape(&excited, &[2 * channels, 1, 1]);
        let gain = self.graph.gather(&excited, 1, 0..channels);
        let gain = self.graph.apply("Sigmoid", &[&gain]);
        let shift = self.graph.gather(&excited, 1, channels..2 * channels);
        let scaled = self.graph.apply("Mul", &[&inner, &gain]);
        let sum = self.graph.apply("Sum", &[x, &scaled, &shift]);
        self.activate(&sum)
    }

    fn pool(&mut self, trunk: &str, globals: &str) -> String {
        let mean = self.mean(trunk);
        let maximum = self.graph.apply("GlobalMaxPool", &[trunk]);
        let maximum = self.graph.apply("Flatten", &[&maximum]);
        self.graph.concat(&[&mean, &maximum, globals])
    }

    fn policy(&mut self, trunk: &str, pooled: &str) -> String {
        let hidden = self.conv1("policy.conv1", trunk);
        let hidden = self.graph.apply("Relu", &[&hidden]);
        let by_square = self.conv1("policy.conv2", &hidden);
        let shape = [self.weights.layout.dims.action_planes, self.frame.area()];
        let by_square = self.graph.reshape(&by_square, &shape);
        let by_square = self.add_ray_scores(&by_square, &hidden);
        let squares = self.frame.squares().iter().copied().map(usize::from);
        let by_cell = self.graph.gather(&by_square, 2, squares);
        let by_cell = self.graph.apply("Flatten", &[&by_cell]);
        let special = self.linear("policy.special", pooled);
        self.graph.concat(&[&by_cell, &special])
    }

    /// Adds the scores of [`crate::net::rays`] to `logits`, which are `[action plane, square]`.
    fn add_ray_scores(&mut self, logits: &str, hidden: &str) -> String {
        let (table, area) = (RayTable::new(self.frame), self.frame.area());
        let rays = table.directions * table.distances;
        let scores = self.conv1("policy.rays", hidden);
        let graph = &mut *self.graph;
        let scores = graph.reshape(&scores, &[RAY_SCORES, area]);
        let reached = graph.gather(&scores, 2, table.targets());
        let [landing, passing] = [LANDING, PASSING].map(|score| {
            let one = graph.gather(&reached, 1, score..score + 1);
            graph.reshape(&one, &[area * table.directions, table.distances])
        });
        let passed = graph.sums_before(&passing, 2);
        let paths = graph.apply("Add", &[&passed, &landing]);
        let paths = graph.reshape(&paths, &[area, rays]);
        let on_board = graph.floats("paths_on_board", &[area, rays], &table.on_board());
        let moves = graph.apply("Mul", &[&paths, &on_board]);
        let penalties = graph.floats("path_penalties", &[area, rays], &table.penalties());
        let possible = graph.apply("Add", &[&moves, &penalties]);
        let best = graph.apply_with("ReduceMax", &[&possible], &[ints("axes", &[2])]);
        let others = PLACE_PLANES + rays;
        let mut parts = Vec::new();
        for (planes, scores) in [(0..PLACE_PLANES, best), (PLACE_PLANES..others, moves)] {
            let scores = graph.apply_with("Transpose", &[&scores], &[ints("perm", &[0, 2, 1])]);
            let own = graph.gather(logits, 1, planes);
            parts.push(graph.apply("Add", &[&own, &scores]));
        }
        let rest = graph.gather(logits, 1, others..self.weights.layout.dims.action_planes);
        graph.concat(&[&parts[0], &parts[1], &rest])
    }

    fn values(&mut self, pooled: &str, players: usize) -> String {
        let hidden = self.linear("value.hidden", pooled);
        let hidden = self.graph.apply("Relu", &[&hidden]);
        let logits = self.linear("value.out", &hidden);
        let logits = self.graph.gather(&logits, 1, 0..players);
        self.graph.apply("Softmax", &[&logits])
    }

    fn activate(&mut self, x: &str) -> String {
        let positive = self.graph.apply("Relu", &[x]);
        self.graph.apply("Mul", &[&positive, &self.mask])
    }

    fn mean(&mut self, x: &str) -> String {
        let mean = self.graph.apply("GlobalAveragePool", &[x]);
        let mean = self.graph.apply("Flatten", &[&mean]);
        self.graph.apply("Mul", &[&mean, &self.area_per_cell])
    }

    /// Adds a 3x3 convolution. Taps that connect no neighbours on this board are set to zero.
    fn conv3(&mut self, layer: &str, x: &str) -> String {
        let (spec, [weight, _]) = self.weights.layer(layer);
        let (bias, taps) = (self.bias(layer), self.frame.taps());
        let used = |(&value, &is_used): (&f32, &bool)| if is_used { value } else { 0.0 };
        let values: Vec<f32> = weight.iter().zip(taps.iter().cycle()).map(used).collect();
        let weight = self.graph.floats(&spec.name, &spec.shape, &values);
        let pads = [ints("pads", &[1; 4])];
        self.graph.apply_with("Conv", &[x, &weight, &bias], &pads)
    }

    fn conv1(&mut self, layer: &str, x: &str) -> String {
        let (bias, weight) = (self.bias(layer), self.weight(layer, &[1, 1]));
        self.graph.apply("Conv", &[x, &weight, &bias])
    }

    fn linear(&mut self, layer: &str, x: &str) -> String {
        let (bias, weight) = (self.bias(layer), self.weight(layer, &[]));
        self.graph.apply("Gemm", &[x, &weight, &bias])
    }

    fn bias(&mut self, layer: &str) -> String {
        let name = format!("{layer}.bias");
        let values = self.weights.tensor(&name);
        self.graph.floats(&name, &[values.len()], values)
    }

    /// Adds a layer's weight, with the further axes of its `kernel`.
    fn weight(&mut self, layer: &str, kernel: &[usize]) -> String {
        let name = format!("{layer}.weight");
        let shape = [&self.weights.layout.spec(&name).shape[..], kernel].concat();
        self.graph.floats(&name, &shape, self.weights.tensor(&name))
    }
}

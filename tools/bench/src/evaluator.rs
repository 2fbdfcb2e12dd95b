//! Serves the CPU evaluator to `inference.py`: one request per line on stdin, one response per line on stdout.

use std::fs;
use std::io::{BufRead, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use riftmesh_base::Seed;
use riftmesh_learning::encode::codec::Codec;
use riftmesh_learning::encode::frame::Frame;
use riftmesh_learning::encode::{GLOBALS, PLANES, PackedSquare, planes_of, squares_of};
use riftmesh_learning::measure::NetBenchmark;
use riftmesh_learning::net::infer::{Inference, PositionInput};
use riftmesh_learning::train::untrained;
use riftmesh_learning::{Backend, Checkpoint, CpuNet, CpuPrecision, NetShape};
use riftmesh_rules::Configuration;
use serde_json::{Value, json};

use crate::flow::own_seconds;

/// The average number of legal actions in a decision.
const ACTIONS: u32 = 40;
const BATCH_MAX: usize = 128;

#[derive(clap::Subcommand)]
pub enum EvaluatorCommand {
    /// Write an untrained model, a description of its board, and `inputs` with positions of random games
    Make {
        configuration: Configuration,
        shape: NetShape,
        folder: PathBuf,
    },
    /// Answer `run BATCH SECONDS` with evaluations a second, and `outputs BATCH` with logits and values
    Serve {
        folder: PathBuf,
        #[arg(long)]
        int8: bool,
    },
}

pub fn run(command: &EvaluatorCommand) -> anyhow::Result<()> {
    match command {
        EvaluatorCommand::Make {
            configuration,
            shape,
            folder,
        } => make(*configuration, *shape, folder),
        EvaluatorCommand::Serve { folder, int8 } => {
            let precision = if *int8 {
                CpuPrecision::Int8
            } else {
                CpuPrecision::F32
            };
            Server::load(folder, precision)?.serve()
        }
    }
}

fn actions(configuration: Configuration) -> Vec<u32> {
    let size = Codec::of(configuration.board()).size() as u32;
    (0..ACTIONS).map(|index| index * (size / ACTIONS)).collect()
}

fn make(configuration: Configuration, shape: NetShape, folder: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(folder)?;
    // Untrained ray scores are zero. So the peer's graph agrees without them, and only our side pays for them.
    let model = untrained(configuration, shape, Seed(1), "measured");
    model.write(&folder.join("manifest"), &folder.join("weights"))?;
    let frame = Frame::of(configuration.board());
    let mut numbers = Vec::new();
    for position in NetBenchmark::new(configuration, shape, Backend::Cpu).inputs(BATCH_MAX) {
        numbers.extend(planes_of(position.squares));
        numbers.extend(position.globals);
    }
    let bytes: Vec<_> = numbers.into_iter().flat_map(f32::to_le_bytes).collect();
    fs::write(folder.join("inputs"), bytes)?;
    let description = json!({
        "configuration": configuration.to_string(),
        "players": configuration.players(),
        "cells": frame.cells(),
        "side": frame.side(),
        "squares": frame.squares(),
        "taps": frame.taps(),
        "actions": actions(configuration),
    });
    Ok(fs::write(
        folder.join("frame.json"),
        description.to_string(),
    )?)
}

struct Server {
    net: CpuNet,
    batch: Positions,
}

struct Positions {
    encoded: Vec<(Vec<PackedSquare>, Vec<f32>)>,
    actions: Vec<u32>,
    players: usize,
}

impl Server {
    fn load(folder: &Path, precision: CpuPrecision) -> anyhow::Result<Self> {
        let model = Checkpoint::read(&folder.join("manifest"), &folder.join("weights"))?;
        let configuration: Configuration = model.manifest.configuration.as_str().parse()?;
        let frame = Frame::of(configuration.board());
        // Each position is its planes and then its globals, as little-endian `f32`.
        let bytes = fs::read(folder.join("inputs"))?;
        let numbers = bytes.as_chunks::<4>().0.iter();
        let numbers: Vec<f32> = numbers.map(|four| f32::from_le_bytes(*four)).collect();
        let planes = PLANES * frame.area();
        let encoded =
            |numbers: &[f32]| (squares_of(&numbers[..planes]), numbers[planes..].to_vec());
        Ok(Self {
            net: CpuNet::with_precision(&model.weights, frame, precision),
            batch: Positions {
                encoded: numbers
                    .chunks_exact(planes + GLOBALS)
                    .map(encoded)
                    .collect(),
                actions: actions(configuration),
                players: configuration.players(),
            },
        })
    }

    fn serve(mut self) -> anyhow::Result<()> {
        for line in std::io::stdin().lock().lines() {
            let line = line?;
            let words: Vec<&str> = line.split_whitespace().collect();
            let answer = match words[..] {
                ["run", batch, seconds] => self.run(batch.parse()?, seconds.parse()?)?,
                ["outputs", batch] => self.outputs(batch.parse()?)?,
                _ => bail!("unknown request `{line}`"),
            };
            let mut out = std::io::stdout().lock();
            writeln!(out, "{answer}")?;
            out.flush()?;
        }
        Ok(())
    }

    fn run(&mut self, batch: usize, seconds: f64) -> anyhow::Result<Value> {
        let inputs = self.batch.inputs(batch)?;
        let wanted = Duration::from_secs_f64(seconds);
        self.net.infer(&inputs);
        let (begin, busy, mut done) = (Instant::now(), own_seconds(), 0);
        while begin.elapsed() < wanted {
            self.net.infer(&inputs);
            done += batch;
        }
        let (elapsed, busy) = (begin.elapsed().as_secs_f64(), own_seconds() - busy);
        let done = done as f64;
        Ok(json!({ "per_processor_second": done / busy, "per_second": done / elapsed }))
    }

    fn outputs(&mut self, batch: usize) -> anyhow::Result<Value> {
        let results = self.net.infer(&self.batch.inputs(batch)?);
        let logits: Vec<_> = results.iter().map(|result| result.logits).collect();
        let values: Vec<_> = results.iter().map(|result| result.values).collect();
        Ok(json!({ "logits": logits, "values": values }))
    }
}

impl Positions {
    fn inputs(&self, batch: usize) -> anyhow::Result<Vec<PositionInput<'_>>> {
        let encoded = self.encoded.get(..batch);
        let encoded = encoded.context("there are fewer positions than that")?;
        let positions = encoded.iter().map(|(squares, globals)| PositionInput {
            squares,
            globals,
            actions: &self.actions,
            players: self.players,
        });
        Ok(positions.collect())
    }
}

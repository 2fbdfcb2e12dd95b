//! Serves the CPU evaluator to `inference.py`: one request per line on stdin, one response per line on stdout.

use std::fs;
use std::io::{BufRead, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use riftmesh_base::Seed;
use riftmesh_learning::encode::codec::Codec;
use riftmesh_learning::encode::frame::Frame;
use riftmesh_learning::encode::{GLOBALS, PLANES, planes_of, squares_of};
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
            serve(folder, precision)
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
    fs::write(folder.join("frame.json"), description.to_string())?;
    Ok(())
}

fn serve(folder: &Path, precision: CpuPrecision) -> anyhow::Result<()> {
    let model = Checkpoint::read(&folder.join("manifest"), &folder.join("weights"))?;
    let configuration: Configuration = model.manifest.configuration.as_str().parse()?;
    let frame = Frame::of(configuration.board());
    // Each position is its planes and then its globals, as little-endian `f32`.
    let bytes = fs::read(folder.join("inputs"))?;
    let numbers = bytes.as_chunks::<4>().0.iter();
    let numbers: Vec<f32> = numbers.map(|four| f32::from_le_bytes(*four)).collect();
    let (planes, actions) = (PLANES * frame.area(), actions(configuration));
    let positions = numbers.chunks_exact(planes + GLOBALS);
    let encoded = Vec::from_iter(positions.map(|one| (squares_of(&one[..planes]), &one[planes..])));
    let inputs = Vec::from_iter(encoded.iter().map(|(squares, globals)| PositionInput {
        squares,
        globals,
        actions: &actions,
        players: configuration.players(),
    }));
    let first = |batch: &str| {
        let inputs = inputs.get(..batch.parse::<usize>()?);
        inputs.context("there are fewer positions than that")
    };
    let mut net = CpuNet::with_precision(&model.weights, frame, precision);
    for line in std::io::stdin().lock().lines() {
        let line = line?;
        let words: Vec<&str> = line.split_whitespace().collect();
        let answer = match words[..] {
            ["run", batch, seconds] => measure(&mut net, first(batch)?, seconds.parse()?),
            ["outputs", batch] => {
                let results = net.infer(first(batch)?);
                let logits: Vec<_> = results.iter().map(|result| result.logits).collect();
                let values: Vec<_> = results.iter().map(|result| result.values).collect();
                json!({ "logits": logits, "values": values })
            }
            _ => bail!("unknown request `{line}`"),
        };
        let mut out = std::io::stdout().lock();
        writeln!(out, "{answer}")?;
        out.flush()?;
    }
    Ok(())
}

fn measure(net: &mut CpuNet, inputs: &[PositionInput<'_>], seconds: f64) -> Value {
    let wanted = Duration::from_secs_f64(seconds);
    net.infer(inputs);
    let (begin, busy, mut done) = (Instant::now(), own_seconds(), 0);
    while begin.elapsed() < wanted {
        net.infer(inputs);
        done += inputs.len();
    }
    let (elapsed, busy) = (begin.elapsed().as_secs_f64(), own_seconds() - busy);
    let done = done as f64;
    json!({ "per_processor_second": done / busy, "per_second": done / elapsed })
}

//! `measure`: benchmarks networks on a device and checks its results against the CPU.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use riftmesh_base::ConfigurationName;
use riftmesh_base::duration::parse_duration_or_zero;
use riftmesh_learning::device::{Backend, DeviceChoice, Precision};
use riftmesh_learning::measure::{NetBenchmark, matrix_product};
use riftmesh_learning::{NetShape, selfplay};
use riftmesh_node::hardware;
use riftmesh_node::job::run::{CONCURRENT, REVISION};
use riftmesh_rules::Configuration;
use riftmesh_search::parse_budget;
use riftmesh_userio::output::{Replace, check_output, write_file};
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::values::parse_configuration;
use crate::output::{eprint_line, json, table};

/// Returns the largest difference in logits, values or relative gradient that rounding can explain. With 16 bits,
/// rounding alone moves a gradient by 1 % of its length.
fn disagreement_max(precision: Precision) -> f64 {
    match precision {
        Precision::F32 => 1e-3,
        Precision::Bf16 => 5e-2,
    }
}

/// The number of positions used for benchmarks and for comparing a GPU with the CPU.
const POSITIONS: usize = 64;

/// The number of positions for comparing the CPU with the reference implementation, which is about 100 times slower.
const POSITIONS_DEFINED: usize = 16;

/// Options of `measure`.
#[derive(Debug, Args)]
#[command(after_help = "\
Checks each network on each board against a second implementation on the CPU (to within 0.001, or
0.05 in mixed precision). Reports evaluations per second, also relative to the device's matrix
product speed, training rows per second, self-play speed with device utilization, and memory use.

Examples:
  riftmesh measure --device cpu --seconds 1
  riftmesh measure --device cuda:0 --shapes parity --batches 512,2048 --out h200.json
  riftmesh measure --device cuda:0:bf16")]
pub struct MeasureArgs {
    /// Device to measure: auto, cpu or cuda:<number>; append `:bf16` for mixed precision
    #[arg(long, default_value = "auto")]
    device: DeviceChoice,
    /// Boards and players [default: hex8_2p; on a GPU all four boards]
    #[arg(long, value_delimiter = ',', value_parser = parse_configuration)]
    configurations: Vec<ConfigurationName>,
    /// Network shapes [default: tiny; on a GPU tiny, parity and large]
    #[arg(long, value_delimiter = ',')]
    shapes: Vec<NetShape>,
    /// Batch sizes for evaluation [default: 1, 32; on a GPU 128, 512 and 2048]
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=65_536))]
    batches: Vec<u32>,
    /// Batch size for training [default: 128; on a GPU 1024]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    training_batch: Option<u32>,
    /// Simulations per decision in self-play
    #[arg(long, default_value_t = 64, value_parser = parse_budget)]
    simulations: u32,
    /// Seconds per measurement; self-play runs five times as long
    #[arg(long, default_value_t = 2.0, value_parser = parse_seconds)]
    seconds: f64,
    /// File to write the results to, as JSON
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

/// The output of `measure`.
#[derive(Debug, Serialize)]
struct Measured {
    program: &'static str,
    device: String,
    /// The device's model name, if its driver reports it.
    model: Option<String>,
    threads: usize,
    figures: Vec<Figure>,
    /// True if all results matched the CPU's.
    agrees: bool,
}

/// The results of one measurement.
#[derive(Debug, Serialize)]
struct Figure {
    what: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    configuration: Option<ConfigurationName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    shape: Option<NetShape>,
    /// The batch size, or the side length for the matrix product.
    batch: usize,
    numbers: BTreeMap<&'static str, f64>,
}

fn parse_seconds(text: &str) -> Result<f64, String> {
    let seconds = parse_duration_or_zero(text)?.as_secs_f64();
    match seconds <= 600.0 {
        true => Ok(seconds),
        false => Err("expected seconds from 0 to 600".to_owned()),
    }
}

const EARLIER_RESULTS: Replace = Replace::SameKind {
    name: "the result of a measurement",
    recognises: |start| start.starts_with(b"{\n  \"program\": \"riftmesh"),
};

/// True for a pipe, a terminal or an open file of the caller, which is written into and not replaced.
fn is_stream(path: &Path) -> bool {
    let kind = fs::metadata(path).map(|file| file.file_type());
    let is_open = ["/dev/stdout", "/dev/stderr", "/dev/fd"]
        .iter()
        .any(|name| path.starts_with(name));
    is_open || kind.is_ok_and(|kind| kind.is_fifo() || kind.is_char_device())
}

/// Runs `measure`.
pub fn run(args: &MeasureArgs) -> anyhow::Result<Exit> {
    let backend = Backend::resolve(args.device)?;
    let bench = Bench::new(args, backend);
    if let Some(file) = args.out.as_deref().filter(|path| !is_stream(path)) {
        check_output(file, EARLIER_RESULTS)?;
    }
    let measured = bench.measure()?;
    if let Some(path) = &args.out {
        let results = serde_json::to_vec_pretty(&measured)?;
        match is_stream(path) {
            true => fs::write(path, results).with_context(|| path.display().to_string())?,
            false => write_file(path, &results, EARLIER_RESULTS)?,
        }
    }
    if args.json {
        json(&measured)?;
    } else {
        measured.print();
    }
    Ok(Exit::of(measured.agrees))
}

/// The benchmark settings, with the device's defaults filled in.
struct Bench {
    backend: Backend,
    configurations: Vec<ConfigurationName>,
    shapes: Vec<NetShape>,
    batches: Vec<u32>,
    training_batch: u32,
    simulations: u32,
    time: Duration,
    /// The number of self-play threads.
    threads: usize,
    concurrent: usize,
    /// The side length of the matrices that are multiplied to measure peak speed.
    side: usize,
}

impl Bench {
    fn new(args: &MeasureArgs, backend: Backend) -> Self {
        let gpu = backend != Backend::Cpu;
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let boards = ["hex8_2p", "square8_2p", "hexagonal_2p", "square19_2p"];
        let boards = boards.into_iter().take(if gpu { 4 } else { 1 });
        let shapes = [NetShape::Tiny, NetShape::Parity, NetShape::Large];
        let or = |given: &[u32], default: &[u32]| match given {
            [] => default.to_vec(),
            given => given.to_vec(),
        };
        Self {
            backend,
            configurations: match &args.configurations[..] {
                [] => boards.filter_map(|name| name.parse().ok()).collect(),
                given => given.to_vec(),
            },
            shapes: match &args.shapes[..] {
                [] => shapes[..if gpu { 3 } else { 1 }].to_vec(),
                given => given.to_vec(),
            },
            batches: or(
                &args.batches,
                if gpu { &[128, 512, 2_048] } else { &[1, 32] },
            ),
            training_batch: args.training_batch.unwrap_or(if gpu { 1_024 } else { 128 }),
            simulations: args.simulations,
            time: Duration::from_secs_f64(args.seconds),
            threads: if gpu { cores } else { 1 },
            concurrent: match gpu {
                true => selfplay::games_per_gpu_thread(args.simulations),
                false => CONCURRENT,
            },
            side: if gpu { 4_096 } else { 1_024 },
        }
    }

    fn measure(&self) -> anyhow::Result<Measured> {
        let peak = matrix_product(self.backend, self.side, self.time);
        let mut figures = vec![Figure {
            what: "matrix product",
            configuration: None,
            shape: None,
            batch: self.side,
            numbers: BTreeMap::from([("gflops", peak / 1e9)]),
        }];
        for name in &self.configurations {
            for shape in &self.shapes {
                eprint_line(&format!("{shape} on {name} ..."));
                figures.extend(self.subject(name, *shape, peak)?);
            }
        }
        let agrees = |figure: &Figure| {
            let numbers = figure.numbers.values();
            let bound = disagreement_max(self.backend.precision());
            // NaN counts as disagreement.
            figure.what != "difference" || numbers.into_iter().all(|number| *number <= bound)
        };
        Ok(Measured {
            program: REVISION,
            device: self.backend.to_string(),
            model: self.report().map(|device| device.model),
            threads: self.threads,
            agrees: figures.iter().all(agrees),
            figures,
        })
    }

    /// Runs all measurements for one network shape on one board.
    fn subject(
        &self,
        name: &ConfigurationName,
        shape: NetShape,
        peak: f64,
    ) -> anyhow::Result<Vec<Figure>> {
        let configuration = Configuration::try_from(name)?;
        let subject = NetBenchmark::new(configuration, shape, self.backend, POSITIONS);
        let figure = |what, batch: usize, numbers: Vec<(&'static str, f64)>| Figure {
            what,
            configuration: Some(name.clone()),
            shape: Some(shape),
            batch,
            numbers: numbers.into_iter().collect(),
        };
        let compared = match self.backend {
            Backend::Cpu => POSITIONS_DEFINED,
            Backend::Gpu(_) => POSITIONS,
        };
        let apart = subject.disagreement(compared);
        let mut figures = vec![figure(
            "difference",
            compared,
            vec![
                ("logits", apart.logits.into()),
                ("values", apart.values.into()),
                ("gradient", apart.gradient.into()),
            ],
        )];
        for batch in self.batches.iter().map(|batch| *batch as usize) {
            let rate = subject.evaluations(batch, self.time);
            let percent = 100.0 * rate * subject.operations() / peak;
            let numbers = vec![("per_second", rate), ("percent_of_product", percent)];
            figures.push(figure("evaluation", batch, numbers));
        }
        let batch = self.training_batch as usize;
        let rate = subject.training_rows(batch, self.time);
        figures.push(figure("training", batch, vec![("per_second", rate)]));
        let rate = subject.self_play(
            self.simulations,
            self.threads,
            self.concurrent,
            5 * self.time,
        );
        let mut numbers = vec![
            ("per_second", rate.evaluator.evaluations_per_second),
            ("decisions_per_second", rate.decisions),
            ("percent_busy", 100.0 * rate.evaluator.busy),
            ("batch", rate.evaluator.batch),
            ("percent_filled", 100.0 * rate.evaluator.batch_fill),
            ("wait_ms", rate.evaluator.queue_wait_ms),
        ];
        numbers.extend(rate.games.map(|games| ("games_per_second", games)));
        numbers.extend(self.memory_mib().map(|memory| ("memory_mib", memory)));
        figures.push(figure("self-play", self.concurrent * self.threads, numbers));
        Ok(figures)
    }

    /// Returns the driver's report on the GPU. It is looked up by PCI address, because NVML numbers GPUs differently
    /// from CUDA and includes GPUs hidden from CUDA.
    fn report(&self) -> Option<riftmesh_api::answers::DeviceReport> {
        hardware::device_at(&self.backend.pci_address()?)
    }

    /// Returns the GPU memory in use according to the driver or, on the CPU, this process's peak resident memory.
    fn memory_mib(&self) -> Option<f64> {
        if self.backend != Backend::Cpu {
            let reported = self.report().filter(|device| device.memory_mib > 0);
            return reported.map(|device| device.memory_used_mib.into());
        }
        let status = fs::read_to_string("/proc/self/status").ok()?;
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))?;
        let kib: f64 = line.split_whitespace().next()?.parse().ok()?;
        Some(kib / 1_024.0)
    }
}

impl Measured {
    fn print(&self) {
        let rows = self.figures.iter().map(|figure| {
            let or = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
            vec![
                figure.what.to_owned(),
                or(figure.configuration.as_ref().map(ToString::to_string)),
                or(figure.shape.map(|shape| shape.to_string())),
                figure.batch.to_string(),
                numbers(&figure.numbers),
            ]
        });
        table(
            &["WHAT", "CONFIGURATION", "NETWORK", "BATCH", "FIGURES"],
            rows,
        );
        let (device, threads) = (&self.device, self.threads);
        let model = self.model.as_ref();
        let model = model.map_or_else(String::new, |model| format!(" ({model})"));
        let verdict = if self.agrees { "agrees" } else { "DISAGREES" };
        eprint_line(&format!(
            "{device}{model}, threads in self-play: {threads}; it {verdict} with a second computation on the CPU"
        ));
    }
}

fn numbers(numbers: &BTreeMap<&'static str, f64>) -> String {
    let text = |(name, number): (&&str, &f64)| match number.abs() {
        small if small < 0.01 && small > 0.0 => format!("{name} {number:.1e}"),
        large if large >= 100.0 => format!("{name} {number:.0}"),
        _ => format!("{name} {number:.2}"),
    };
    let texts: Vec<_> = numbers.iter().map(text).collect();
    texts.join(", ").replace('_', " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A minimal run on the CPU passes the comparison and produces every measurement.
    #[test]
    fn the_cpu_is_measured() {
        let args = MeasureArgs {
            device: DeviceChoice::Cpu,
            configurations: Vec::new(),
            shapes: Vec::new(),
            batches: vec![8],
            training_batch: Some(8),
            simulations: 4,
            seconds: 0.0,
            out: None,
            json: false,
        };
        let measured = Bench::new(&args, Backend::Cpu).measure().unwrap();
        assert!(measured.agrees, "{measured:?}");
        let parts: Vec<_> = measured.figures.iter().map(|figure| figure.what).collect();
        let expected = [
            "matrix product",
            "difference",
            "evaluation",
            "training",
            "self-play",
        ];
        assert_eq!(parts, expected);
        let rates = measured
            .figures
            .iter()
            .filter_map(|figure| figure.numbers.get("per_second"));
        assert!(rates.into_iter().all(|rate| *rate > 0.0), "{measured:?}");
    }
}

//! `measure`: benchmarks networks on a device and checks its results against the reference network.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::{Args, ValueEnum};
use riftmesh_base::ConfigurationName;
use riftmesh_base::build::name_and_version;
use riftmesh_base::duration::parse_duration_or_zero;
use riftmesh_learning::NetShape;
use riftmesh_learning::device::choice::{Backend, DeviceChoice, GpuKind, Precision};
use riftmesh_learning::measure::{NetBenchmark, SelfPlayRate, matrix_product};
use riftmesh_node::monitoring::gpus::device_at;
use riftmesh_rules::Configuration;
use riftmesh_search::parse_budget;
use riftmesh_userio::output::{Replace, check_output, write_file};
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::values::parse_configuration;
use crate::output::{Table, eprint_line, or_dash, print_answer};

/// Returns the largest difference that rounding can explain. NVIDIA's tensor cores round 32-bit factors to TF32, which
/// moves a gradient by up to 0.1 % of its length, and 16 bits move it by 1 %.
fn disagreement_max(backend: Backend) -> f64 {
    match backend {
        Backend::Gpu(gpu) if gpu.precision == Precision::Bf16 => 5e-2,
        Backend::Gpu(gpu) if gpu.kind == GpuKind::Cuda => 1e-2,
        Backend::Gpu(_) | Backend::Cpu => 1e-3,
    }
}

/// A resource that is used for at least this share of the time limits the speed.
const SATURATED: f64 = 0.9;

/// A part of the measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    Product,
    Difference,
    Evaluation,
    Training,
    SelfPlay,
}

/// Options of `measure`.
#[derive(Debug, Args)]
#[command(after_help = "\
Checks the device against the reference network: to within 0.001, or 0.01 on
CUDA, whose tensor cores round to TF32, or 0.05 with :bf16. Then measures
evaluations, runs real training and real self-play (on a GPU for a minute each),
and says what limits them. A GPU first tunes its kernels, which takes minutes
for each new board, shape and batch size.

Examples:
  riftmesh measure --device cpu --seconds 1
  riftmesh measure --device cuda:0:bf16 --out h200.json
  riftmesh measure --device wgpu:0 --only difference --shapes tiny,parity")]
pub struct MeasureArgs {
    /// Device to measure: auto, cpu, cuda:<number> (append `:bf16` for mixed precision) or wgpu:<number>
    #[arg(long, default_value = "auto")]
    device: DeviceChoice,
    /// Boards and players
    #[arg(long, value_delimiter = ',', value_parser = parse_configuration, default_value = "hex8_2p")]
    configurations: Vec<ConfigurationName>,
    /// Network shapes [default: tiny; on a GPU parity]
    #[arg(long, value_delimiter = ',')]
    shapes: Vec<NetShape>,
    /// Batch sizes for evaluation [default: 1, 32; on a GPU 512]
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=65_536))]
    batches: Vec<u32>,
    /// Batch size for training [default: 128; on a GPU 1024]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    training_batch: Option<u32>,
    /// Simulations per decision in self-play
    #[arg(long, default_value_t = 64, value_parser = parse_budget)]
    simulations: u32,
    /// Seconds per measurement; training and self-play run five times as long [default: 2; on a GPU 12]
    #[arg(long, value_parser = parse_seconds)]
    seconds: Option<f64>,
    /// Parts to measure [default: all]
    #[arg(long, value_delimiter = ',', value_name = "PARTS")]
    only: Vec<Part>,
    /// File to write the results to, as JSON
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct Measured {
    program: String,
    device: String,
    /// The device's model name, if its driver reports it.
    model: Option<String>,
    /// The threads of self-play, if that was measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    threads: Option<usize>,
    figures: Vec<Figure>,
    /// True if all results matched the reference's, if they were compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    agrees: Option<bool>,
}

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
    /// The bottleneck of training or self-play.
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<&'static str>,
}

fn parse_seconds(text: &str) -> Result<f64, String> {
    let seconds = parse_duration_or_zero(text)?.as_secs_f64();
    (seconds <= 600.0).ok_or("expected seconds from 0 to 600")?;
    Ok(seconds)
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

pub fn run(args: &MeasureArgs) -> anyhow::Result<Exit> {
    if let Some(file) = args.out.as_deref().filter(|path| !is_stream(path)) {
        check_output(file, EARLIER_RESULTS)?;
    }
    let bench = Bench::new(args, crate::cli::common::devices::tested(args.device)?);
    let measured = bench.measure()?;
    if let Some(path) = &args.out {
        let results = serde_json::to_vec_pretty(&measured)?;
        match is_stream(path) {
            true => fs::write(path, results).with_context(|| path.display().to_string())?,
            false => write_file(path, &results, EARLIER_RESULTS)?,
        }
    }
    print_answer(args.json, &measured, || measured.print())?;
    Ok(Exit::of(measured.agrees != Some(false)))
}

/// The benchmark settings, with the device's defaults filled in.
struct Bench<'a> {
    args: &'a MeasureArgs,
    backend: Backend,
    shapes: Vec<NetShape>,
    batches: Vec<u32>,
    training_batch: u32,
    time: Duration,
    /// The side length of the matrices that are multiplied to measure peak speed.
    side: usize,
}

impl<'a> Bench<'a> {
    fn new(args: &'a MeasureArgs, backend: Backend) -> Self {
        fn or<T: Clone>(given: &[T], default: &[T]) -> Vec<T> {
            if given.is_empty() { default } else { given }.to_vec()
        }
        let (shape, batches, training_batch, seconds, side): (_, &[u32], _, _, _) = match backend {
            Backend::Cpu => (NetShape::Tiny, &[1, 32], 128, 2.0, 1_024),
            Backend::Gpu(_) => (NetShape::Parity, &[512], 1_024, 12.0, 4_096),
        };
        Self {
            backend,
            args,
            shapes: or(&args.shapes, &[shape]),
            batches: or(&args.batches, batches),
            training_batch: args.training_batch.unwrap_or(training_batch),
            time: Duration::from_secs_f64(args.seconds.unwrap_or(seconds)),
            side,
        }
    }

    /// True if `part` is wanted. Then says that it begins, because a GPU may be silent for minutes.
    fn begins(&self, part: Part, what: &str) -> bool {
        let is_wanted = self.args.only.is_empty() || self.args.only.contains(&part);
        if is_wanted {
            eprint_line(&format!("{what} ..."));
        }
        is_wanted
    }

    fn measure(&self) -> anyhow::Result<Measured> {
        let mut measured = Measured {
            program: name_and_version(),
            device: self.backend.to_string(),
            model: self.backend.facts().map(|facts| facts.model),
            threads: None,
            figures: Vec::new(),
            agrees: None,
        };
        let peak = self.begins(Part::Product, "matrix product");
        let peak = peak
            .then(|| matrix_product(self.backend, self.side, self.time))
            .transpose()?;
        measured.figures.extend(peak.map(|peak| Figure {
            what: "matrix product",
            configuration: None,
            shape: None,
            batch: self.side,
            numbers: BTreeMap::from([("gflops", peak / 1e9)]),
            limit: None,
        }));
        for name in &self.args.configurations {
            for shape in &self.shapes {
                self.subject(name, *shape, peak, &mut measured)?;
            }
        }
        Ok(measured)
    }

    /// Runs the measurements of one network shape on one board.
    fn subject(
        &self,
        name: &ConfigurationName,
        shape: NetShape,
        peak: Option<f64>,
        measured: &mut Measured,
    ) -> anyhow::Result<()> {
        let subject = NetBenchmark::new(Configuration::try_from(name)?, shape, self.backend);
        let begins = |part, what| self.begins(part, &format!("{shape} on {name}: {what}"));
        let mut add = |what, batch, numbers: Vec<(&'static str, f64)>, limit| {
            measured.figures.push(Figure {
                what,
                configuration: Some(name.clone()),
                shape: Some(shape),
                batch,
                numbers: numbers.into_iter().collect(),
                limit,
            });
        };
        let training_batch = self.training_batch as usize;
        if begins(Part::Difference, "difference from the reference") {
            let apart = subject.disagreement(self.batches[0] as usize, training_batch)?;
            let mut numbers = vec![
                ("logits", apart.logits),
                ("values", apart.values),
                ("gradient", apart.gradient),
            ];
            numbers.extend(apart.steps.map(|steps| ("steps", steps)));
            // NaN counts as disagreement.
            let bound = disagreement_max(self.backend);
            let agrees = numbers.iter().all(|(_, number)| *number <= bound);
            measured.agrees = Some(agrees && measured.agrees != Some(false));
            add("difference", apart.positions, numbers, None);
        }
        if begins(Part::Evaluation, "evaluation") {
            for batch in self.batches.iter().map(|batch| *batch as usize) {
                let rate = subject.evaluations(batch, self.time)?;
                let mut numbers = vec![("per_second", rate)];
                let percent = |peak| 100.0 * rate * subject.operations() / peak;
                numbers.extend(peak.map(|peak: f64| ("percent_of_product", percent(peak))));
                add("evaluation", batch, numbers, None);
            }
        }
        if begins(Part::Training, "training") {
            let scratch = tempfile::tempdir().context("cannot make a temporary folder")?;
            let rate = subject.training(training_batch, 5 * self.time, scratch.path())?;
            let numbers = vec![
                ("per_second", rate.rows),
                ("percent_waiting_for_rows", 100.0 * rate.waiting),
            ];
            let limit = if rate.waiting > 1.0 - SATURATED {
                "drawing rows; more cores would help"
            } else {
                "the steps themselves; rows are ready in time"
            };
            add("training", training_batch, numbers, Some(limit));
        }
        if begins(Part::SelfPlay, "self-play") {
            let rate = subject.self_play(self.args.simulations, 5 * self.time, processor_time)?;
            let cores = std::thread::available_parallelism().map_or(1, usize::from);
            let limit = self_play_limit(&rate, self.backend, cores);
            let numbers = self.self_play_numbers(&rate);
            add("self-play", rate.concurrent, numbers, Some(limit));
            measured.threads = Some(rate.threads);
        }
        Ok(())
    }

    fn self_play_numbers(&self, rate: &SelfPlayRate) -> Vec<(&'static str, f64)> {
        let (device, cores) = (&rate.evaluator, rate.cores_used);
        let evaluations = device.evaluations_per_second;
        let mut numbers = vec![
            ("per_second", evaluations),
            ("decisions_per_second", rate.decisions),
            ("percent_busy", 100.0 * device.busy),
            ("batch", device.batch),
            ("percent_filled", 100.0 * device.batch_fill),
            ("wait_ms", device.queue_wait_ms),
            ("cores_used", cores),
            ("processor_us_each", 1e6 * cores / evaluations),
        ];
        numbers.extend(rate.games.map(|games| ("games_per_second", games)));
        numbers.extend(self.memory_mib().map(|memory| ("memory_mib", memory)));
        numbers
    }

    /// Returns the driver's report on the GPU. It is looked up by PCI address, because NVML numbers GPUs differently
    /// from CUDA and includes GPUs hidden from CUDA.
    fn report(&self) -> Option<riftmesh_api::answers::DeviceReport> {
        device_at(&self.backend.facts()?.pci_address?)
    }

    /// Returns the GPU memory in use according to the driver or, on the CPU, this process's peak resident memory.
    fn memory_mib(&self) -> Option<f64> {
        if self.backend != Backend::Cpu {
            let reported = self.report().filter(|device| device.memory_mib > 0);
            return reported.map(|device| device.memory_used_mib.into());
        }
        let status = fs::read_to_string("/proc/self/status").ok()?;
        let (_, rest) = status.split_once("\nVmHWM:")?;
        let kib: f64 = rest.split_whitespace().next()?.parse().ok()?;
        Some(kib / 1_024.0)
    }
}

fn processor_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

fn self_play_limit(rate: &SelfPlayRate, backend: Backend, cores: usize) -> &'static str {
    let (busy, batch_fill) = (rate.evaluator.busy, rate.evaluator.batch_fill);
    match backend {
        Backend::Cpu if busy > 0.5 => "the network, on its one core",
        Backend::Cpu => "the search, on its one core",
        Backend::Gpu(_) if busy * batch_fill >= SATURATED * SATURATED => {
            "the device, or the launches of its kernels"
        }
        Backend::Gpu(_) if rate.cores_used >= SATURATED * cores as f64 => {
            "the processor; more cores would help"
        }
        Backend::Gpu(_) if batch_fill < SATURATED => "the number of games; batches are not full",
        Backend::Gpu(_) => "launching kernels; a larger network would use the device better",
    }
}

impl Measured {
    fn print(&self) {
        // One number to a line keeps the table within 80 columns.
        let mut rows = Vec::new();
        for figure in &self.figures {
            let mut head = [
                figure.what.to_owned(),
                or_dash(figure.configuration.as_ref()),
                or_dash(figure.shape),
                figure.batch.to_string(),
            ];
            for (name, value) in &figure.numbers {
                let text = format!("{} {}", name.replace('_', " "), number(*value));
                rows.push((std::mem::take(&mut head), text));
            }
        }
        Table::of(&rows)
            .whole("WHAT", |(head, _)| &head[0])
            .whole("CONFIGURATION", |(head, _)| &head[1])
            .whole("NETWORK", |(head, _)| &head[2])
            .whole("BATCH", |(head, _)| &head[3])
            .whole("FIGURES", |(_, text)| text)
            .print();
        for figure in &self.figures {
            if let (Some(limit), Some(name), Some(shape)) =
                (figure.limit, &figure.configuration, figure.shape)
            {
                let what = figure.what;
                eprint_line(&format!(
                    "{shape} on {name}: {what} is limited by\n  {limit}"
                ));
            }
        }
        if let Some(agrees) = self.agrees {
            let model = self.model.as_ref().map_or_default(|it| format!(" ({it})"));
            let (device, verdict) = (&self.device, if agrees { "agrees" } else { "DISAGREES" });
            eprint_line(&format!(
                "{device}{model} {verdict} with the reference network"
            ));
        }
    }
}

fn number(value: f64) -> String {
    match value.abs() {
        small if small < 0.01 && small > 0.0 => format!("{value:.1e}"),
        large if large >= 100.0 => format!("{value:.0}"),
        _ => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use riftmesh_learning::device::load::EvaluatorStats;

    use riftmesh_learning::device::choice::Gpu;

    use super::*;

    #[test]
    fn self_play_names_its_limit() {
        let limit = |busy, batch_fill, cores_used| {
            let evaluator = EvaluatorStats {
                busy,
                batch_fill,
                ..EvaluatorStats::default()
            };
            let rate = SelfPlayRate {
                threads: 4,
                concurrent: 512,
                decisions: 1.0,
                games: None,
                cores_used,
                evaluator,
            };
            self_play_limit(&rate, Backend::Gpu(Gpu::first(GpuKind::Cuda)), 4)
        };
        assert!(limit(0.97, 0.95, 3.9).starts_with("the device"));
        assert!(limit(0.99, 0.4, 3.9).starts_with("the processor"));
        assert!(limit(0.99, 0.4, 1.0).starts_with("the number of games"));
        assert!(limit(0.5, 1.0, 2.0).starts_with("launching"));
    }

    /// A minimal run passes the comparison and produces every measurement.
    #[test]
    fn the_cpu_and_a_simulated_gpu_are_measured() {
        measure_briefly(Backend::Cpu);
        measure_briefly(Backend::Gpu(Gpu::first(GpuKind::Simulated)));
    }

    fn measure_briefly(backend: Backend) {
        let args = MeasureArgs {
            device: DeviceChoice::Cpu,
            configurations: vec!["hex8_2p".parse().unwrap()],
            shapes: vec![NetShape::Tiny],
            batches: vec![8],
            training_batch: Some(8),
            simulations: 4,
            seconds: Some(0.0),
            only: Vec::new(),
            out: None,
            json: false,
        };
        let bench = Bench {
            side: 64,
            ..Bench::new(&args, backend)
        };
        let measured = bench.measure().unwrap();
        assert_eq!(measured.agrees, Some(true), "{measured:?}");
        let parts: Vec<_> = measured.figures.iter().map(|figure| figure.what).collect();
        let expected = [
            "matrix product",
            "difference",
            "evaluation",
            "training",
            "self-play",
        ];
        assert_eq!(parts, expected);
        let figures = measured.figures.iter();
        let rates = figures.filter_map(|figure| figure.numbers.get("per_second"));
        assert!(rates.into_iter().all(|rate| *rate > 0.0), "{measured:?}");
    }
}

#!/usr/bin/env python3
"""Compares our CPU evaluator with ONNX Runtime and PyTorch on the same networks, positions and core.

    cargo build --release --locked --bin riftmesh-bench
    python3 tools/bench/inference.py target/release/riftmesh-bench [--rounds 40] [--core 0] [--json FILE]

Needs numpy, onnx and onnxruntime. PyTorch is measured too if it is installed. Each engine must first agree with our
`f32` in every logit and value: to 1e-4, or to 0.1 with 8 bits. The positions come from random games. For each network
and batch size, the engines then take turns on one core with one thread. Rates are median evaluations per second of CPU
time, which other load affects least. The ratios are those of our 8 bits to ONNX Runtime's `f32` and to the best peer.
They are taken within each round, because a shared machine's speed changes within seconds. The ONNX model is built
here from the safetensors file, without masks if the board fills its square grid.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy
import onnx
import onnxruntime
from numpy.typing import NDArray
from onnx import TensorProto, helper, numpy_helper
from onnxruntime import quantization

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "docs" / "python"))

Array = NDArray[Any]
# The board's geometry and actions, as `riftmesh-bench evaluator make` writes them to frame.json.
Frame = dict[str, Any]

TOLERANCE, TOLERANCE_INT8 = 1e-4, 0.1
BATCHES = [1, 8, 32, 128]
ENGINE_NAMES = ("ours", "onnxruntime", "pytorch")
PLANES, GLOBALS = 36, 66


def read_weights(path: Path) -> dict[str, Array]:
    """Reads a safetensors file into {name: array}."""
    data = path.read_bytes()
    length = int.from_bytes(data[:8], "little")
    header, body = json.loads(data[8 : 8 + length]), data[8 + length :]
    header.pop("__metadata__", None)
    return {
        name: numpy.frombuffer(body[slice(*tensor["data_offsets"])], dtype="<f4").reshape(tensor["shape"])
        for name, tensor in header.items()
    }


class Graph:
    """Builds the ONNX inference graph, from `planes` and `globals` to spatial, special and value logits."""

    def __init__(self, weights: dict[str, Array], frame: Frame) -> None:
        self.weights, self.frame = weights, frame
        self.nodes: list[onnx.NodeProto] = []
        self.constants: dict[str, TensorProto] = {}
        self.full = frame["cells"] == frame["side"] ** 2

    def constant(self, name: str, array: Array) -> str:
        self.constants[name] = numpy_helper.from_array(numpy.ascontiguousarray(array), name)
        return name

    def node(self, kind: str, inputs: list[str], output: str, **attributes: Any) -> str:
        self.nodes.append(helper.make_node(kind, inputs, [output], **attributes))
        return output

    def conv(self, name: str, x: str) -> str:
        weight = self.weights[name + ".weight"]
        if weight.ndim == 2:
            weight, pads = weight[:, :, None, None], [0, 0, 0, 0]
        else:
            weight, pads = weight * numpy.array(self.frame["taps"], dtype="f4").reshape(1, 1, 3, 3), [1, 1, 1, 1]
        names = [self.constant(name + ".w", weight), self.constant(name + ".b", self.weights[name + ".bias"])]
        return self.node("Conv", [x, *names], name, kernel_shape=list(weight.shape[2:]), pads=pads)

    def linear(self, name: str, x: str) -> str:
        names = [self.constant(name + ".w", self.weights[name + ".weight"])]
        names.append(self.constant(name + ".b", self.weights[name + ".bias"]))
        return self.node("Gemm", [x, *names], name)

    def relu(self, x: str) -> str:
        return self.node("Relu", [x], x + ".relu")

    def masked(self, x: str) -> str:
        return x if self.full else self.node("Mul", [x, "mask"], x + ".masked")

    def mean(self, x: str, flat: str) -> str:
        """Averages over the board's cells. Squares outside the board are zero."""
        mean = self.node("GlobalAveragePool", [x], x + ".mean")
        if not self.full:
            mean = self.node("Mul", [mean, "share"], mean + ".cells")
        return self.node("Flatten", [mean], flat)

    def wide(self, x: str, name: str) -> str:
        return self.node("Reshape", [x, "wide"], name)

    def model(self, blocks: int) -> onnx.ModelProto:
        side, cells, channels = self.frame["side"], self.frame["cells"], len(self.weights["stem.conv.bias"])
        mask = numpy.zeros(side * side, dtype="f4")
        mask[self.frame["squares"]] = 1
        if not self.full:
            self.constant("mask", mask.reshape(1, 1, side, side))
            self.constant("share", numpy.array(side * side / cells, dtype="f4"))
        self.constant("wide", numpy.array([0, channels, 1, 1], dtype="i8"))
        self.constant("stem.globals.w", self.weights["stem.globals.weight"])
        first = self.wide(self.node("MatMul", ["globals", "stem.globals.w"], "stem.globals"), "stem.bias")
        x = self.masked(self.relu(self.node("Add", [self.conv("stem.conv", "planes"), first], "stem")))
        for block in range(blocks):
            name = f"block.{block}."
            inner = self.masked(self.relu(self.conv(name + "conv1", x)))
            inner = self.masked(self.conv(name + "conv2", inner))
            squeezed = self.relu(self.linear(name + "squeeze", self.mean(inner, name + "pooled")))
            excited = self.linear(name + "excite", squeezed)
            self.nodes.append(
                helper.make_node("Split", [excited], [name + "gain", name + "shift"], axis=1, num_outputs=2)
            )
            gain = self.wide(self.node("Sigmoid", [name + "gain"], name + "gate"), name + "gain.wide")
            shift = self.wide(name + "shift", name + "shift.wide")
            branch = self.node("Mul", [inner, gain], name + "scaled")
            branch = self.node("Add", [branch, shift], name + "shifted")
            x = self.masked(self.relu(self.node("Add", [x, branch], name + "sum")))
        largest = self.node("Flatten", [self.node("GlobalMaxPool", [x], "max")], "max.flat")
        pooled = self.node("Concat", [self.mean(x, "mean.flat"), largest, "globals"], "pooled", axis=1)
        self.conv("policy.conv2", self.relu(self.conv("policy.conv1", x)))
        self.linear("policy.special", pooled)
        self.linear("value.out", self.relu(self.linear("value.hidden", pooled)))
        shapes = {"planes": ["batch", PLANES, side, side], "globals": ["batch", GLOBALS]}
        inputs = [helper.make_tensor_value_info(name, TensorProto.FLOAT, shape) for name, shape in shapes.items()]
        planes, specials = len(self.weights["policy.conv2.bias"]), len(self.weights["policy.special.bias"])
        shapes = {
            "policy.conv2": ["batch", planes, side, side],
            "policy.special": ["batch", specials],
            "value.out": ["batch", 4],
        }
        outputs = [helper.make_tensor_value_info(name, TensorProto.FLOAT, shape) for name, shape in shapes.items()]
        graph = helper.make_graph(self.nodes, "riftmesh", inputs, outputs, list(self.constants.values()))
        model = helper.make_model(graph, opset_imports=[helper.make_opsetid("", 18)], ir_version=9)
        onnx.checker.check_model(model)
        return model


class Ours:
    def __init__(self, program: str, folder: str, precision: str) -> None:
        self.name = f"ours-{precision}"
        command = [program, "evaluator", "serve", folder, *(["--int8"] if precision == "int8" else [])]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def ask(self, question: str) -> Any:
        assert self.process.stdin is not None and self.process.stdout is not None
        self.process.stdin.write(question + "\n")
        self.process.stdin.flush()
        return json.loads(self.process.stdout.readline())

    def outputs(self, batch: int) -> tuple[Array, Array]:
        answer = self.ask(f"outputs {batch}")
        return numpy.array(answer["logits"]), numpy.array(answer["values"])

    def rate(self, batch: int, seconds: float) -> float:
        return float(self.ask(f"run {batch} {seconds}")["per_processor_second"])

    def close(self) -> None:
        self.process.communicate()


class Library(ABC):
    """An in-process engine."""

    name: str

    def __init__(self, frame: Frame) -> None:
        self.frame = frame

    def outputs(self, batch: int) -> tuple[Array, Array]:
        spatial, special, value = self.compute(batch)
        cells, squares = self.frame["cells"], self.frame["squares"]
        policy = numpy.concatenate(
            [spatial.reshape(batch, -1, self.frame["side"] ** 2)[:, :, squares].reshape(batch, -1), special], 1
        )
        assert policy.shape[1] == spatial.shape[1] * cells + special.shape[1]
        players = self.frame["players"]
        chances = numpy.zeros((batch, 4))
        shares = numpy.exp(value[:, :players] - value[:, :players].max(1, keepdims=True))
        chances[:, :players] = shares / shares.sum(1, keepdims=True)
        return policy[:, self.frame["actions"]], chances

    def rate(self, batch: int, seconds: float) -> float:
        self.compute(batch)
        begin, busy, done = time.monotonic(), time.process_time(), 0
        while time.monotonic() - begin < seconds:
            self.compute(batch)
            done += batch
        return done / (time.process_time() - busy)

    @abstractmethod
    def compute(self, batch: int) -> list[Array]:
        """Returns the spatial, special and value logits."""


class OnnxRuntime(Library):
    def __init__(self, precision: str, model: onnx.ModelProto, frame: Frame, planes: Array, globals_: Array) -> None:
        super().__init__(frame)
        self.name = f"onnxruntime-{precision}"
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads = options.inter_op_num_threads = 1
        options.graph_optimization_level = onnxruntime.GraphOptimizationLevel.ORT_ENABLE_ALL
        self.session = onnxruntime.InferenceSession(
            model.SerializeToString(), options, providers=["CPUExecutionProvider"]
        )
        self.feeds = {batch: {"planes": planes[:batch], "globals": globals_[:batch]} for batch in BATCHES}

    def compute(self, batch: int) -> list[Array]:
        return list(self.session.run(["policy.conv2", "policy.special", "value.out"], self.feeds[batch]))


class PyTorch(Library):
    name = "pytorch"

    def __init__(self, weights: Path, frame: Frame, planes: Array, globals_: Array) -> None:
        super().__init__(frame)
        import network
        import torch

        torch.set_num_threads(1)
        self.torch = torch
        self.network = network.Network(network.read_weights(str(weights)), frame)
        self.planes, self.globals = torch.from_numpy(planes), torch.from_numpy(globals_)

    def compute(self, batch: int) -> list[Array]:
        with self.torch.inference_mode():
            return [part.numpy() for part in self.network.logits(self.planes[:batch], self.globals[:batch])]


def positions(frame: Frame, inputs: Path) -> tuple[Array, Array]:
    rows = numpy.fromfile(inputs, dtype="<f4").reshape(max(BATCHES), -1)
    return rows[:, :-GLOBALS].reshape(-1, PLANES, frame["side"], frame["side"]).copy(), rows[:, -GLOBALS:].copy()


def quantized(model: onnx.ModelProto, planes: Array, globals_: Array, folder: str) -> onnx.ModelProto:
    """Returns ONNX Runtime's static 8-bit model. Without VNNI, its sums saturate unless the range is reduced."""
    source, target = Path(folder, "f32.onnx"), Path(folder, "int8.onnx")
    onnx.save(model, source)
    feeds = iter([{"planes": planes, "globals": globals_}])
    reader = SimpleNamespace(get_next=lambda: next(feeds, None))
    unsigned = quantization.QuantType.QUInt8
    quantization.quantize_static(source, target, reader, activation_type=unsigned, per_channel=True, reduce_range=True)
    return onnx.load(target)


def measure(program: str, configuration: str, shape: str, rounds: int, seconds: float) -> Iterator[dict[str, Any]]:
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run([program, "evaluator", "make", configuration, shape, folder], check=True)
        frame = json.loads(Path(folder, "frame.json").read_text())
        planes, globals_ = positions(frame, Path(folder, "inputs"))
        weights = read_weights(Path(folder, "weights"))
        blocks = sum(name.endswith(".conv1.weight") and name.startswith("block.") for name in weights)
        model = Graph(weights, frame).model(blocks)
        ours = [Ours(program, folder, precision) for precision in ("f32", "int8")]
        models = {"f32": model, "int8": quantized(model, planes, globals_, folder)}
        engines: list[Ours | Library] = [*ours, *(OnnxRuntime(*it, frame, planes, globals_) for it in models.items())]
        try:
            engines.append(PyTorch(Path(folder, "weights"), frame, planes, globals_))
        except ImportError as error:
            print(f"PyTorch is not measured: {error}", file=sys.stderr)
        expected = ours[0].outputs(8)
        for engine in engines[1:]:
            # Unlike Python's, numpy's maximum keeps a NaN.
            differ = numpy.max([numpy.abs(a - b).max() for a, b in zip(engine.outputs(8), expected, strict=True)])
            if not differ <= (TOLERANCE_INT8 if engine.name.endswith("int8") else TOLERANCE):
                sys.exit(f"{configuration} {shape}: {engine.name} differs from ours by {differ}")
        for batch in BATCHES:
            rates: dict[str, list[float]] = {engine.name: [] for engine in engines}
            for _ in range(rounds):
                for engine in engines:
                    rates[engine.name].append(engine.rate(batch, seconds))
            medians = {name: statistics.median(values) for name, values in rates.items()}
            leads = {
                name: statistics.median(own / theirs for own, theirs in zip(rates["ours-int8"], values, strict=True))
                for name, values in rates.items()
                if not name.startswith("ours")
            }
            yield {
                "configuration": configuration,
                "shape": shape,
                "batch": batch,
                **medians,
                "ratio_f32": leads["onnxruntime-f32"],
                "ratio": min(leads.values()),
            }
        for server in ours:
            server.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="`riftmesh-bench`, built for release")
    parser.add_argument("--rounds", type=int, default=40)
    parser.add_argument("--seconds", type=float, default=0.05, help="per engine, batch and round")
    parser.add_argument("--core", type=int, default=0)
    parser.add_argument("--configurations", nargs="+", default=["hex8_2p", "square8_2p"])
    parser.add_argument("--shapes", nargs="+", default=["tiny", "parity"])
    parser.add_argument("--json", type=Path)
    args = parser.parse_args()
    os.sched_setaffinity(0, {args.core})
    lines = []
    for configuration in args.configurations:
        for shape in args.shapes:
            for line in measure(args.program, configuration, shape, args.rounds, args.seconds):
                lines.append(line)
                texts = [f"{name} {rate:.0f}" for name, rate in line.items() if name.startswith(ENGINE_NAMES)]
                ratios = f"ratios {line['ratio_f32']:.2f} and {line['ratio']:.2f}"
                case = f"{configuration} {shape} batch {line['batch']}"
                print(f"{case}: {', '.join(texts)} per processor second; {ratios}")
    if args.json:
        args.json.write_text(json.dumps(lines, indent=1) + "\n")


if __name__ == "__main__":
    main()

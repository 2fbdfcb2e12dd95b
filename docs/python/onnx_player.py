#!/usr/bin/env python3
"""Plays an exported network without search, as a program that speaks the engine protocol.

    riftmesh match hex8_2p 'engine:python3 docs/python/onnx_player.py champion.onnx' random

`riftmesh engine` turns each position into the network's inputs. Needs numpy, onnxruntime and `riftmesh` on the PATH.
"""

import json
import subprocess
import sys
from typing import Any

import numpy
import onnxruntime


def encode(engine: "subprocess.Popen[str]", command: str) -> Any:
    assert engine.stdin and engine.stdout
    print(command, file=engine.stdin, flush=True)
    word, _, rest = engine.stdout.readline().partition(" ")
    if word != "encoding":
        sys.exit(f"riftmesh engine said: {word} {rest}")
    return json.loads(rest)


def best_action(session: onnxruntime.InferenceSession, encoding: Any) -> Any:
    inputs = {name: numpy.array([encoding[name]], dtype=numpy.float32) for name in ("planes", "globals")}
    [policy] = session.run(["policy"], inputs)
    return max(encoding["actions"], key=lambda action: policy[0, action["index"]])


def play(session: onnxruntime.InferenceSession, engine: "subprocess.Popen[str]") -> None:
    for line in sys.stdin:
        match line.split():
            case ["hello"]:
                print("hellook 1", flush=True)
            case ["isready"]:
                print("readyok", flush=True)
            case ["setoption" | "newgame" | "position", *_]:
                print(line, end="", file=engine.stdin)
            case ["go", *_]:
                action = best_action(session, encode(engine, "encode"))
                if "slide" in action:
                    action = best_action(session, encode(engine, f"encode {action['slide']}"))
                print("bestmove", action["move"], flush=True)
            case ["quit"]:
                return


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    with subprocess.Popen(["riftmesh", "engine"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as child:
        play(onnxruntime.InferenceSession(sys.argv[1]), child)

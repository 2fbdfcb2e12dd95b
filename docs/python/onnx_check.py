#!/usr/bin/env python3
"""Runs an exported network in ONNX Runtime, and prints how far its outputs are from the expected ones.

    python3 docs/python/onnx_check.py model.onnx games.npz expected.npz

The third file has `logits` (one per entry of `policy_index`) and `values` (rows x 4).
Needs numpy, onnx and onnxruntime.
"""

import json
import sys

import numpy
import onnx
import onnxruntime


def differences(model: str, games_file: str, expected_file: str) -> dict[str, float]:
    onnx.checker.check_model(model, full_check=True)
    session = onnxruntime.InferenceSession(model)
    with numpy.load(games_file) as games, numpy.load(expected_file) as expected:
        policy, values = session.run(["policy", "values"], {"planes": games["planes"], "globals": games["globals"]})
        legal_per_row = numpy.diff(games["policy_start"].astype(numpy.int64))
        logits = policy[numpy.repeat(numpy.arange(len(policy)), legal_per_row), games["policy_index"]]
        players = values.shape[1]
        empty = session.run(["policy", "values"], {"planes": games["planes"][:0], "globals": games["globals"][:0]})
        if [output.shape for output in empty] != [policy[:0].shape, values[:0].shape]:
            sys.exit("an empty batch does not give empty outputs")
        return {
            "rows": len(policy),
            "logits_differ_by": float(numpy.abs(logits - expected["logits"]).max()),
            "values_differ_by": float(numpy.abs(values - expected["values"][:, :players]).max()),
        }


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    print(json.dumps(differences(*sys.argv[1:])))

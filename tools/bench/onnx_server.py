#!/usr/bin/env python3
"""The peer in `serving.py`: ONNX Runtime behind Python's threading HTTP server.

    tools/bench/onnx_server.py model.onnx games.npz PORT

Python has no rules of the game, so this server does less than `riftmesh serve`. A request names a row of the archive,
which is already encoded, and a "search" is one evaluation after another without a tree.
"""

import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import numpy
import onnxruntime


class Network:
    """A network with the positions that it is asked about."""

    def __init__(self, model: str, games: str) -> None:
        options = onnxruntime.SessionOptions()
        # Requests run in parallel already.
        options.intra_op_num_threads = 1
        self.session = onnxruntime.InferenceSession(model, options)
        self.games = dict(numpy.load(games))

    def predict(self, row: int) -> dict[str, object]:
        row %= len(self.games["planes"])
        inputs = {name: self.games[name][row : row + 1] for name in ("planes", "globals")}
        policy, values = self.session.run(None, inputs)
        begin, end = self.games["policy_start"][row : row + 2]
        legal = self.games["policy_index"][begin:end]
        odds = numpy.exp(policy[0, legal])
        return {"moves": legal.tolist(), "probabilities": (odds / odds.sum()).tolist(), "values": values[0].tolist()}


def serve(network: Network, port: int) -> None:
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True
        wbufsize = -1

        def do_POST(self) -> None:
            request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            answers = [network.predict(request["row"] + step) for step in range(1 + request["simulations"])]
            body = json.dumps(answers[0]).encode()
            self.send_response_only(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    ThreadingHTTPServer.request_queue_size = 128
    ThreadingHTTPServer(("127.0.0.1", port), Handler).serve_forever()


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    serve(Network(sys.argv[1], sys.argv[2]), int(sys.argv[3]))

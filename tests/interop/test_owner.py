"""Python finds the key that a node has made for its owner."""

import json
import socket
from concurrent.futures import ThreadPoolExecutor

from nodes import Launcher, Server, knows_leader, wait_for

import riftmesh


def test_a_client_needs_no_option_under_any_name_of_loopback(voter: Server) -> None:
    for address in (voter.address, voter.url, voter.address.replace("127.0.0.1", "localhost")):
        with riftmesh.Cluster(address) as cluster:
            assert cluster.offers() == {}


def test_a_client_outlives_a_restart_and_tells_a_squatter_no_key(launcher: Launcher, voter: Server) -> None:
    voter.process.kill()
    voter.process.wait()
    squatter = socket.create_server(("127.0.0.1", int(voter.address.split(":")[1])))

    def squat() -> bytes:
        """Answers once, gives the port back, and hangs up at the next request."""
        with squatter:
            connection, _ = squatter.accept()
        with connection:
            heard, body = connection.recv(4096), json.dumps({"answer": []})
            connection.sendall(f"HTTP/1.1 200 OK\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())
            return heard + connection.recv(4096)

    with ThreadPoolExecutor() as threads, riftmesh.Cluster(voter.address) as cluster:
        heard = threads.submit(squat)
        cluster.offers()
        again = launcher.start(voter.name, voter.address, *voter.process.args[1:])
        wait_for("a leader", lambda: knows_leader(again))
        assert cluster.offers() == {}
        assert b"rmk_" not in heard.result()

"""Requests that go on through the death of a node."""

import contextlib
import http.client
import ipaddress
import json
import os
import ssl
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlencode, urlsplit

from ._logins import resolve
from .errors import Refused, RiftmeshError, Unavailable

T = TypeVar("T")
Query = Mapping[str, object]

# The time that a node has for an answer, beside the wait that was asked for.
ANSWER_SECONDS = 20.0
CONNECT_SECONDS = 5.0
PAUSE_SECONDS = 0.2


def _plain(other: Any) -> object:
    if hasattr(other, "tolist"):
        return other.tolist()
    if isinstance(other, os.PathLike):
        return os.fspath(other)
    raise TypeError(f"{type(other).__name__} is not JSON; convert it, or send it as a file")


_ENCODER = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=_plain)


def encode(value: object) -> bytes:
    """Returns compact JSON. The numbers and arrays of numpy become plain ones."""
    # Half of a surrogate pair has no UTF-8, and this writes it as JSON's own escape.
    return _ENCODER.encode(value).encode(errors="backslashreplace")


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


class _Node:
    """One address with its idle connections."""

    def __init__(self, address: str, has_key: bool) -> None:
        url = urlsplit(address if "://" in address else f"http://{address}")
        if url.scheme not in ("http", "https") or not url.hostname or url.username is not None:
            raise ValueError("an address is HOST:PORT or https://HOST:PORT, and has no key in it")
        self.is_tls = url.scheme == "https"
        self.host, self.port = url.hostname, url.port or (443 if self.is_tls else 7700)
        if has_key and not self.is_tls and not _is_loopback(self.host):
            raise ValueError(f"a key goes only over HTTPS or loopback; write https://{url.netloc}")
        self.address = f"{url.scheme}://{url.netloc}"
        self.idle: list[http.client.HTTPConnection] = []


class Transport:
    """Sends requests to the first node that answers. Threads may share it."""

    def __init__(
        self, url: str | Sequence[str] | None, key: str | None, ca: str | os.PathLike[str] | None, patience: float
    ) -> None:
        addresses, login = resolve(url or os.environ.get("RIFTMESH_ADDR"))
        key = key or os.environ.get("RIFTMESH_KEY") or login.get("key", "")
        self.key = (Path(key[1:]).expanduser().read_text("utf-8-sig") if key.startswith("@") else key).strip()
        self.ca = ca or os.environ.get("RIFTMESH_CA") or None
        authority = None if self.ca else login.get("authority")
        self.nodes = [_Node(address, bool(self.key)) for address in addresses]
        is_tls = any(node.is_tls for node in self.nodes)
        self._tls = ssl.create_default_context(cafile=self.ca, cadata=authority) if is_tls else None
        self._patience = patience
        self._turn = 0
        self._has_answered = False
        self._thread = threading.local()
        # True if no node will ever answer again.
        self.is_gone: Callable[[], bool] = lambda: False

    @contextlib.contextmanager
    def without_patience(self) -> Iterator[None]:
        """Makes this thread's requests give up after one round of the nodes."""
        self._thread.patience = 0
        try:
            yield
        finally:
            del self._thread.patience

    def get(self, path: str, query: Query | None = None, wait: float = 0) -> Any:
        """Returns the answer to a GET. The node holds it for up to `wait` seconds until there is news."""
        query = {**(query or {}), "wait": f"{round(wait * 1000)}ms" if wait > 0 else None}
        return self.request("GET", path, query, wait=wait, read=_answer)

    def post(self, path: str, body: object, wait: float = 0) -> Any:
        """Returns the answer to a POST, which must be safe to repeat."""
        headers = {"Content-Type": "application/json"}
        return self.request("POST", path, {}, body=encode(body), headers=lambda: headers, wait=wait, read=_answer)

    def request(
        self,
        method: str,
        path: str,
        query: Query,
        *,
        read: Callable[[http.client.HTTPResponse], T],
        body: bytes | bytearray | None = None,
        headers: Callable[[], Mapping[str, str]] = dict,
        wait: float = 0,
    ) -> T:
        """Tries the nodes in turn. A cluster that has never been reached is reported after one round."""
        target = f"{path}?{urlencode({name: value for name, value in query.items() if value is not None})}"
        deadline, tries, reasons = None, 0, {}
        while True:
            turn = self._turn
            node = self.nodes[turn % len(self.nodes)]
            try:
                return self._send(node, method, target, body, headers(), wait, read)
            except ssl.SSLCertVerificationError as error:
                raise Refused(f"{node.address}: {error.verify_message}; give the cluster's authority as `ca`") from None
            except Refused as error:
                if error.status not in (408, 429, 502, 503, 504):
                    raise
                # A node that is starting or electing says so. A worker never serves tasks.
                self._has_answered |= "is a worker" not in str(error)
                reasons[node.address] = str(error)
            except (OSError, http.client.HTTPException) as error:
                reasons[node.address] = str(error) or type(error).__name__
            self._turn, tries = turn + 1, tries + 1
            deadline = deadline or time.monotonic() + getattr(self._thread, "patience", self._patience)
            if tries % len(self.nodes) == 0:
                if self.is_gone():
                    raise RiftmeshError("the local node has ended, and its jobs with it")
                if not self._has_answered or time.monotonic() >= deadline:
                    listed = "; ".join(f"{address}: {reason}" for address, reason in reasons.items())
                    raise Unavailable(f"no voter answers: {listed}")
                time.sleep(PAUSE_SECONDS)

    def _send(
        self,
        node: _Node,
        method: str,
        target: str,
        body: bytes | bytearray | None,
        headers: Mapping[str, str],
        wait: float,
        read: Callable[[http.client.HTTPResponse], T],
    ) -> T:
        connection = self._connection(node)
        try:
            connection.sock.settimeout(wait + ANSWER_SECONDS)
            key = {"Authorization": f"Bearer {self.key}"} if self.key else {}
            connection.request(method, target, body, {**headers, **key})
            response = connection.getresponse()
            if response.status >= 300:
                message = response.read().decode(errors="replace").strip()
                time.sleep(min(float(response.headers.get("Retry-After", 0)), self._patience))
                raise Refused(message or response.reason, response.status)
            self._has_answered = True
            answer = read(response)
        except BaseException:
            connection.close()
            raise
        if connection.sock is not None:
            node.idle.append(connection)
        return answer

    def _connection(self, node: _Node) -> http.client.HTTPConnection:
        try:
            return node.idle.pop()
        except IndexError:
            pass
        connection = (
            http.client.HTTPSConnection(node.host, node.port, timeout=CONNECT_SECONDS, context=self._tls)
            if node.is_tls
            else http.client.HTTPConnection(node.host, node.port, timeout=CONNECT_SECONDS)
        )
        connection.connect()
        return connection

    def close(self) -> None:
        """Closes the idle connections."""
        for node in self.nodes:
            while node.idle:
                node.idle.pop().close()


def _answer(response: http.client.HTTPResponse) -> Any:
    return json.loads(response.read())["answer"]

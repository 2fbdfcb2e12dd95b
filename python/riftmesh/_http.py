"""Requests that go on through the death of a node."""

import contextlib
import http.client
import ipaddress
import math
import os
import ssl
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple, TypeVar
from urllib.parse import urlencode, urlsplit

from . import _owner
from ._json import decode, encode_fields
from ._logins import resolve
from ._process import PerProcess
from .errors import Refused, RiftmeshError, Unavailable

T = TypeVar("T")
Query = Mapping[str, object]
Body = bytes | memoryview | None

# The time that a node has for an answer, beside the wait that was asked for.
ANSWER_SECONDS = 20.0
CONNECT_SECONDS = 5.0
PAUSE_SECONDS = 0.2
# The time by which an answer may miss the caller's own timeout, since the node holds it until then.
LATE_SECONDS = 0.5


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


class _Connection(NamedTuple):
    """A connection with the key that was current when it was opened.

    A newer owner's key must not travel on it: it may lead to another account, which had the port of a stopped node.
    """

    channel: http.client.HTTPConnection
    key: str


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
        # Two processes on one connection would read each other's answers.
        self.idle = PerProcess[list[_Connection]](list)


class Transport:
    """Sends requests to the first node that answers. Threads may share it."""

    def __init__(
        self, url: str | Sequence[str] | None, key: str | None, ca: str | os.PathLike[str] | None, patience: float
    ) -> None:
        addresses, login = resolve(url or os.environ.get("RIFTMESH_ADDR"))
        key = key or os.environ.get("RIFTMESH_KEY") or login.get("key", "")
        self.key = (Path(key[1:]).expanduser().read_text("utf-8-sig") if key.startswith("@") else key).strip()
        self.ca = os.path.expanduser(ca or os.environ.get("RIFTMESH_CA", "")) or None
        authority = None if self.ca else login.get("authority")
        self.nodes = [_Node(address, bool(self.key)) for address in addresses]
        is_tls = any(node.is_tls for node in self.nodes)
        if is_tls and self.ca:
            # The error of `ssl` would not name the file.
            os.stat(self.ca)
        self._tls = ssl.create_default_context(cafile=self.ca, cadata=authority) if is_tls else None
        self._patience = patience
        self._turn = 0
        self._has_answered = False
        self._thread = threading.local()
        # True if no node will ever answer again.
        self.is_gone: Callable[[], bool] = lambda: False

    @contextlib.contextmanager
    def limited(self, *, patience: float | None = None, end: float = math.inf) -> Iterator[None]:
        """Gives this thread's requests another patience, or makes them raise `TimeoutError` from the time `end`."""
        before = self._limits()
        self._thread.limits = (self._patience if patience is None else patience, end)
        try:
            yield
        finally:
            self._thread.limits = before

    def _limits(self) -> tuple[float, float]:
        return getattr(self._thread, "limits", (self._patience, math.inf))

    def _at_most(self, seconds: float) -> float:
        return min(seconds, max(0, self._limits()[1] - time.monotonic()) + LATE_SECONDS)

    def get(self, path: str, query: Query | None = None, wait: float = 0) -> Any:
        """Returns the answer to a GET. The node holds it for up to `wait` seconds until there is news."""
        query = {**(query or {}), "wait": f"{round(wait * 1000)}ms" if wait > 0 else None}
        return self.request("GET", path, query, wait=wait, read=_answer)

    def post(self, path: str, body: dict[str, Any], wait: float = 0, query: Query | None = None) -> Any:
        """Returns the answer to a POST, which must be safe to repeat."""
        headers, data = {"Content-Type": "application/json"}, encode_fields(body)
        return self.request("POST", path, query or {}, body=data, headers=headers, wait=wait, read=_answer)

    def request(
        self, method: str, path: str, query: Query, *, read: Callable[[http.client.HTTPResponse], T], **rest: Any
    ) -> T:
        """Returns what `read` makes of the whole answer."""
        with self.opened(method, path, query, read=read, **rest) as (answer, _):
            return answer

    @contextlib.contextmanager
    def opened(
        self,
        method: str,
        path: str,
        query: Query,
        *,
        read: Callable[[http.client.HTTPResponse], T],
        body: Body = None,
        headers: Mapping[str, str] | None = None,
        wait: float = 0,
    ) -> Iterator[tuple[T, http.client.HTTPResponse]]:
        """Gives what `read` makes of an answer's beginning, and the rest of it."""
        target = f"{path}?{urlencode({name: value for name, value in query.items() if value is not None})}"
        node, (connection, answer, response) = self._at_any_node(
            lambda node: self._send(node, method, target, body, headers or {}, wait, read)
        )
        try:
            yield answer, response
        finally:
            if response.isclosed() and not response.length and connection.channel.sock is not None:
                node.idle.get().append(connection)
            else:
                connection.channel.close()

    def _at_any_node(self, send: Callable[[_Node], T]) -> tuple[_Node, T]:
        """Tries the nodes in turn. A cluster that has never been reached is reported after one round."""
        deadline, tries, reasons = None, 0, {}
        patience, end = self._limits()
        while True:
            turn = self._turn
            node = self.nodes[turn % len(self.nodes)]
            try:
                return node, send(node)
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
            deadline = deadline or time.monotonic() + patience
            if time.monotonic() >= end:
                raise TimeoutError(f"{node.address}: {reasons[node.address]}")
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
        body: Body,
        headers: Mapping[str, str],
        wait: float,
        read: Callable[[http.client.HTTPResponse], T],
    ) -> tuple[_Connection, T, http.client.HTTPResponse]:
        connection, key = opened = self._connection(node)
        try:
            connection.sock.settimeout(self._at_most(wait + ANSWER_SECONDS))
            access = {"Authorization": f"Bearer {key}"} if key else {}
            connection.request(method, target, body, {"User-Agent": "riftmesh-python", **headers, **access})
            response = connection.getresponse()
            if response.status == 401 and self._way_in(node)[1] != key:
                raise ConnectionResetError("the node has started again")
            if response.status >= 300:
                message = response.read().decode(errors="replace").strip()
                time.sleep(self._at_most(min(float(response.headers.get("Retry-After", 0)), self._patience)))
                raise Refused(message or response.reason, response.status)
            self._has_answered = True
            return opened, read(response), response
        except BaseException:
            connection.close()
            raise

    def _way_in(self, node: _Node) -> tuple[str, str]:
        """Returns the host to dial, and the key that was given or else that of the node's owner."""
        owner = None if self.key or node.is_tls else _owner.find(node.host, node.port)
        return owner or (node.host, self.key)

    def _connection(self, node: _Node) -> _Connection:
        try:
            return node.idle.get().pop()
        except IndexError:
            pass
        seconds, (host, key) = self._at_most(CONNECT_SECONDS), self._way_in(node)
        connection = (
            http.client.HTTPSConnection(host, node.port, timeout=seconds, context=self._tls)
            if node.is_tls
            else http.client.HTTPConnection(host, node.port, timeout=seconds)
        )
        connection.connect()
        return _Connection(connection, key)

    def close(self) -> None:
        """Closes the idle connections."""
        for node in self.nodes:
            while idle := node.idle.get():
                idle.pop().channel.close()


def _answer(response: http.client.HTTPResponse) -> Any:
    return decode(response.read())["answer"]

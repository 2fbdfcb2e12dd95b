"""Values on their way through JSON. One that would arrive as something else is refused, with its place."""

import itertools
import json
import math
import os
import re
from typing import Any

from .errors import RiftmeshError

# The libraries whose arrays are nothing but their elements. Those of others have labels or units.
ARRAY_LIBRARIES = ("numpy", "torch", "jax", "jaxlib", "cupy", "array")

_ENCODER = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False)
_DECODER = json.JSONDecoder()
# The fields of records and jobs that hold what users have written.
_USERS_FIELD = re.compile(r'"(params|item|result)":\s*')
_TOKEN = re.compile(r'"(?:[^"\\]|\\.)*+"|[][{}]|[^][{}"\s,]+')


class _Unsendable(Exception):
    def __init__(self, kind: type[Exception], why: str) -> None:
        self.kind, self.why, self.place = kind, why, ""


def _refusal(what: str, cure: str = "convert it, or send it as a file") -> _Unsendable:
    return _Unsendable(TypeError, f"{what} is not JSON; {cure}")


def _elements(array: Any) -> Any:
    kind = type(array)
    library = kind.__module__.partition(".")[0]
    if not hasattr(array, "tolist") or library not in ARRAY_LIBRARIES:
        if library == "pandas" and hasattr(array, "to_dict"):
            raise _refusal(kind.__name__, "`to_dict()` keeps its labels, and `to_numpy()` drops them")
        raise _refusal(kind.__name__)
    if library == "numpy":
        # Times would become bare numbers, and records would lose their fields' names.
        if array.dtype.kind not in "biufUTO" or array.dtype.char == "g":
            raise _refusal(f"numpy's {array.dtype}")
        if hasattr(array, "mask") and array.mask.any():
            raise _refusal("a masked array", "`filled()` says what stands in its gaps")
    return array.tolist()


def _plain(value: Any) -> Any:
    if value is None or isinstance(value, str | int):
        return value
    if isinstance(value, float):
        if math.isfinite(value):
            return value
        raise _Unsendable(ValueError, f"{float(value)} is not JSON; send None or text in its place")
    if isinstance(value, os.PathLike):
        return os.fsdecode(value)
    if not isinstance(value, dict | list | tuple):
        return _plain(_elements(value))
    if hasattr(value, "_fields"):
        raise _refusal(type(value).__name__, "`_asdict()` keeps its fields' names, and `list()` drops them")
    is_dict, parts = isinstance(value, dict), []
    for key, part in value.items() if isinstance(value, dict) else enumerate(value):
        if is_dict and not isinstance(key, str):
            raise _refusal(f"the key {key!r}", "use text as keys, or send a list of pairs")
        try:
            parts.append(_plain(part))
        except _Unsendable as error:
            error.place = f"[{key!r}]{error.place}"
            raise
    return dict(zip(value, parts, strict=True)) if is_dict else parts


def encode(value: object, name: str = "the value") -> bytes:
    """Returns compact JSON. Tuples become lists, paths text, and the numbers and arrays of numpy plain ones."""
    try:
        # Half of a surrogate pair has no UTF-8, and this writes it as JSON's own escape.
        return _ENCODER.encode(_plain(value)).encode(errors="backslashreplace")
    except _Unsendable as error:
        raise error.kind(f"{name}{error.place}: {error.why}") from None
    except RecursionError:
        raise ValueError(f"{name} contains itself, or is nested too deeply") from None


def nesting(text: str) -> int:
    """Returns the most lists and objects inside each other."""
    steps = ((token[0] in ("[", "{")) - (token[0] in ("]", "}")) for token in _TOKEN.finditer(text))
    return max(itertools.accumulate(steps), default=0)


def _end_of_value(text: str, start: int) -> int:
    depth = 0
    for token in _TOKEN.finditer(text, start):
        depth += (token[0] in ("[", "{")) - (token[0] in ("]", "}"))
        if depth == 0:
            return token.end()
    return len(text)


def decode(data: bytes) -> Any:
    """Reads JSON. A result, an item or parameters that Python cannot read become an error in that place alone."""
    text = data.decode()
    try:
        return json.loads(text)
    except (RecursionError, ValueError):
        pass
    frame, values, end = [], [], 0
    while field := _USERS_FIELD.search(text, end):
        # JSON has no NaN, so it can mark the places.
        frame += [text[end : field.end()], "NaN"]
        try:
            value, end = _DECODER.raw_decode(text, field.end())
        except (RecursionError, ValueError) as error:
            why = "it is nested too deeply" if isinstance(error, RecursionError) else error
            value, end = RiftmeshError(f"Python cannot read the {field[1]}: {why}"), _end_of_value(text, field.end())
        values.append(value)
    values.reverse()
    return json.loads("".join(frame) + text[end:], parse_constant=lambda _: values.pop())


def readable(value: Any) -> Any:
    """Returns a value that `decode` has read, or raises the error that stands in its place."""
    if isinstance(value, RiftmeshError):
        raise value
    return value

"""Records which lines of a Python program run, in a log in the run's private /tmp.

Each record is a line of the form `has|ran LINE FUNCTION FILE`. The log is mapped into memory, because a system call for
each record would change the schedule of the replay.
"""

from __future__ import annotations

import dis
import mmap
import os
import sys
import threading
from types import CodeType, FrameType
from typing import Any

# The size of a log in bytes, which is enough for about 20,000 lines of code.
LOG_BYTES = 4 << 20
LIBRARIES = (os.path.dirname(os.__file__), "-packages/", "/maelstrom.py", __file__)

paths: dict[str, str | None] = {}
seen: set[tuple[str, int]] = set()
logs: list[mmap.mmap] = []


def open_log() -> None:
    number = 0
    while True:
        try:
            with open(f"/tmp/{number}.gloomers-lines", "x+b") as file:
                file.truncate(LOG_BYTES)
                logs.append(mmap.mmap(file.fileno(), LOG_BYTES))
                return
        except FileExistsError:
            number += 1


def record(event: str, line: int, code: CodeType) -> None:
    function = code.co_name.replace(" ", "")
    logs[-1].write(f"{event} {line} {function} {paths[code.co_filename]}\n".encode(errors="replace"))


def record_lines(code: CodeType) -> None:
    """Records every line of a module or function, and of the functions within it."""
    for line in {line for _, line in dis.findlinestarts(code) if line}:
        record("has", line, code)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            record_lines(constant)


def trace(frame: FrameType, event: str, _argument: object) -> Any:
    code, name = frame.f_code, frame.f_code.co_filename
    if name not in paths:
        is_own = not name.startswith("<") and not any(library in name for library in LIBRARIES)
        paths[name] = os.path.abspath(name) if is_own else None
        if is_own:
            record_lines(code)
    if paths[name] is None:
        return None
    if event in ("call", "line") and frame.f_lineno and (name, frame.f_lineno) not in seen:
        seen.add((name, frame.f_lineno))
        record("ran", frame.f_lineno, code)
    return trace


open_log()
os.register_at_fork(after_in_child=open_log)
threading.settrace(trace)
sys.settrace(trace)

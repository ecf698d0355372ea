"""Prints the path of a Python that finds the same modules as this one, but runs no start-up hooks of its packages.

The `.pth` files of installed packages run code whenever Python starts. That code differs from machine to machine, and
can take longer than the rest of a short test. The argument is a folder in which to keep the virtual environment.
"""

import fcntl
import sys
import venv
import zlib
from pathlib import Path

modules = "".join(f"{folder}\n" for folder in sys.path if folder.endswith("-packages"))
key = zlib.crc32(repr((sys.executable, sys.version, modules)).encode())
root = Path(sys.argv[1], f"python-{key:08x}")
root.mkdir(parents=True, exist_ok=True)
with open(root / "lock", "w") as lock:
    fcntl.flock(lock, fcntl.LOCK_EX)
    if not any(root.glob("lib/*/site-packages/modules.pth")):
        venv.create(root, symlinks=True)
        (next(root.glob("lib/*/site-packages")) / "modules.pth").write_text(modules)
print(root / "bin/python3")

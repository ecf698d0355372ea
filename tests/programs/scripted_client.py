#!/usr/bin/env python3
"""A client that contacts no server. In each main turn, it reports the next operation of the file that it is given.

Each line of that file is a JSON list of a function, an argument, an outcome and a result.
"""

import json
import sys
from pathlib import Path

script = iter(Path(sys.argv[1]).read_text().splitlines())
for turn in sys.stdin:
    if json.loads(turn)["type"] == "main" and (line := next(script, None)):
        f, argument, outcome, result = json.loads(line)
        print(json.dumps({"type": "invoke", "f": f, "value": argument}), flush=True)
        sys.stdin.readline()
        print(json.dumps({"type": outcome, "f": f, "value": result}), flush=True)
    print(json.dumps({"type": "done"}), flush=True)

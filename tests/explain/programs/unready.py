#!/usr/bin/env -S python3 -S
"""Never replies to init. The argument is the number of seconds for which it works on each line, in another thread."""

import sys
import threading
import time

for _ in sys.stdin:
    threading.Thread(target=time.sleep, args=[int(sys.argv[1])]).start()

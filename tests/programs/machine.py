#!/usr/bin/env -S python3 -S
"""An echo node that first looks at its machine, as its first argument says, and logs what it sees."""

import ctypes
import fcntl
import json
import os
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

libc = ctypes.CDLL(None, use_errno=True)
FOLDER = Path(os.environ["GLOOMERS_NODE_DIR"])


def log(*values):
    print(*values, file=sys.stderr, flush=True)


def count(path):
    """Appends a line to a file, and returns the number of lines."""
    with open(path, "a+") as file:
        print(socket.gethostname(), file=file)
        file.seek(0)
        return len(file.readlines())


def files():
    name = Path(sys.argv[2]).parent.name
    log("input", Path(sys.argv[2]).read_text())
    log("lines", count("shared"), count(f"/tmp/{name}.shared"), count(f"/dev/shm/{name}"), count(FOLDER / "own"))
    log(os.getcwd(), FOLDER)
    with tempfile.TemporaryDirectory() as temporary:
        script = Path(temporary, "script")
        script.write_text("#!/bin/sh\necho executed >&2\n")
        script.chmod(0o755)
        subprocess.run([script], check=True)
        script.rename(FOLDER / "script")
    with socket.socket(socket.AF_UNIX) as server, socket.socket(socket.AF_UNIX) as client:
        server.bind(str(FOLDER / "socket"))
        server.listen()
        client.connect(str(FOLDER / "socket"))
    os.chdir(FOLDER)
    log(os.getcwd(), os.readlink("/proc/self/cwd"), *sorted(os.listdir()))


def ipc():
    exclusive = 0o3600
    segment = libc.shmget(0x676C6F6F, 4096, exclusive)
    log("created" if segment >= 0 else "exists")
    if sys.argv[2:] == ["remove"]:
        libc.shmctl(segment, 0, None)


def write():
    count(sys.argv[2])


def status():
    path = FOLDER / "file"
    path.write_text("first")
    written = time.time()
    time.sleep(2)
    first = path.stat()
    time.sleep(2)
    log("age", round(first.st_mtime - written), round(time.time() - path.stat().st_ctime))
    with open(path, "r+") as file:
        file.write("again")
        file.flush()
        log("rewritten after", round(os.fstat(file.fileno()).st_mtime - first.st_mtime))
    os.utime(path, (5, 7))
    log("set to", path.stat().st_atime, path.stat().st_mtime)
    volume = os.statvfs(FOLDER)
    log("free GiB", volume.f_bavail * volume.f_frsize >> 30)


def identity():
    name = socket.gethostname()
    log(name, socket.gethostbyname(name), Path("/proc/sys/kernel/hostname").read_text().strip(), socket.if_nameindex())
    with socket.socket() as any_socket:
        request = fcntl.ioctl(any_socket, 0x8915, struct.pack("40s", b"eth0"))
    addresses = [socket.inet_ntoa(request[20:24])]
    entry = ctypes.POINTER(ctypes.c_void_p)()
    libc.getifaddrs(ctypes.byref(entry))
    while entry:
        address = ctypes.string_at(entry[3], 8)
        if struct.unpack_from("H", address)[0] == socket.AF_INET:
            addresses.append(socket.inet_ntoa(address[4:]))
        entry = ctypes.cast(entry[0], type(entry))
    log(*addresses)
    header = (ctypes.c_uint32 * 2)(0x20080522, os.getpid())
    capabilities = (ctypes.c_uint32 * 6)()
    log("capabilities", libc.capget(header, capabilities), libc.capset(header, capabilities), header[1] - os.getpid())


def processes():
    child = subprocess.Popen(["sleep", "100"])
    thread = threading.Thread(target=time.sleep, args=(100,), daemon=True)
    thread.start()
    time.sleep(1)
    roles = {os.getpid(): "node", child.pid: "child", thread.native_id: "thread"}
    log("processes", *(roles.get(int(name), name) for name in os.listdir("/proc") if name.isdigit()))
    log("threads", *(roles.get(int(name), name) for name in os.listdir("/proc/self/task")))
    proc = os.open("/proc", os.O_RDONLY)
    pid, command, state, parent = os.read(os.open(f"{child.pid}/stat", os.O_RDONLY, dir_fd=proc), 4096).split()[:4]
    log("child", roles.get(int(pid)), command.decode(), state.decode(), roles.get(int(parent)))
    with socket.create_server(("127.0.0.1", 0x1234)), socket.create_connection(("127.0.0.1", 0x1234)):
        rows = [row.split() for row in Path("/proc/net/tcp").read_text().splitlines()[1:]]
        log("sockets", rows[0][1], rows[0][3], rows[1][2], rows[1][3], len(rows))
    for name in ["self/stat", "self/status", "self/statm", "stat", "uptime", "meminfo", "sys/kernel/random/uuid"]:
        log(Path("/proc", name).read_text())


def churns():
    for _ in range(150):
        if (child := os.fork()) == 0:
            with socket.create_server(("127.0.0.1", 0)) as server, socket.socket(type=socket.SOCK_DGRAM) as mailbox:
                mailbox.bind(("127.0.0.1", 0))
                with socket.create_connection(server.getsockname()):
                    server.accept()
                    os._exit(0)
        assert os.waitpid(child, 0)[1] == 0
        time.sleep(0.01)


def blocked():
    log("blocked signals", len(signal.pthread_sigmask(signal.SIG_BLOCK, [])))


def accepts():
    with socket.create_server(sys.argv[2], family=socket.AF_UNIX) as server:
        while not os.path.exists(sys.argv[2] + ".connected"):
            pass
        server.accept()


def computes():
    threading.Thread(target=time.sleep, args=(100,), daemon=True).start()
    began = time.monotonic()
    log(sum(number * number % 7 for number in range(int(sys.argv[2]))), time.monotonic() - began)


def spins():
    done = []
    threading.Timer(0.001, done.append, [True]).start()
    while not done:
        pass


def counts():
    done, rounds = [], 0
    threading.Timer(0.001, done.append, [True]).start()
    while not done:
        rounds += 1


globals()[sys.argv[1]]()
for line in sys.stdin:
    message = json.loads(line)
    body = message["body"]
    reply = {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"], "echo": body.get("echo")}
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)

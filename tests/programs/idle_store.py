"""An HTTP key-value store on port 7000 that closes idle connections after a second, and logs every request."""

import http.server
import os

values = {}


class Store(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    timeout = 1

    def do_GET(self):
        self.reply(200, "ready" if self.path == "/health" else values.get(self.path, "missing"))

    def do_POST(self):
        """Handles /KEY?NEW, which writes, and /KEY?OLD&NEW, which compares first."""
        key, _, query = self.path.partition("?")
        *old, new = query.split("&")
        if old and old != [values.get(key)]:
            self.reply(409, "")
        else:
            values[key] = new
            self.reply(200, "")

    def reply(self, status, text):
        self.send_response(status)
        self.send_header("Content-Length", len(text))
        self.end_headers()
        self.wfile.write(text.encode())


http.server.ThreadingHTTPServer((os.environ["NODE"], 7000), Store).serve_forever()

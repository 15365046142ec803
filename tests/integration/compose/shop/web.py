"""The application's web service: POST /NUMBER submits a job, and GET shows what the workers have left."""

import json
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from tasks import order, query


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        order.apply_async([int(self.path[1:])], queue="orders")
        self.answer({})

    def do_GET(self):
        checked = Path("/media/checked")
        self.answer(
            {
                "done": [line.split("|") for line in query("SELECT * FROM done").split()],
                "files": [path.stem for path in Path("/media").glob("*.pdf")],
                "checked": checked.read_text().split() if checked.exists() else [],
            }
        )

    def answer(self, value):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())


HTTPServer(("", 8000), Handler).serve_forever()

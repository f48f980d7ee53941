"""The schema registry of a temporary node."""

import json
from contextlib import contextmanager
from http.client import HTTPConnection

from cluster import free_port, listens, program, start_node, until, workspace


@contextmanager
def temporary_registry():
    """Yields a function that sends a request, and returns the JSON of its response."""
    port = free_port()
    connection = HTTPConnection("127.0.0.1", port, timeout=120)

    def request(method, path, body=None):
        connection.request(method, path, json.dumps(body) if isinstance(body, dict) else body)
        return json.load(connection.getresponse())

    with workspace() as home:
        start_node(program(), home, "ottla.services=registry", f"ottla.registry.listeners=http://127.0.0.1:{port}")
        until("the registry", lambda: listens(port))
        yield request

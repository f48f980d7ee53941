"""Fixtures that pytest loads when the package is installed."""

from collections.abc import Iterator, Mapping

import pytest

from ottla import Node


def _config() -> Mapping[str, object]:
    """Broker configs for `ottla_node`. Override this fixture to set some."""
    return {}


def _node(ottla_config: Mapping[str, object]) -> Iterator[Node]:
    """An empty one-node Kafka cluster for one test. Connect to its `bootstrap_servers`."""
    with Node(ottla_config) as node:
        yield node
        # Shown with the captured output of a failed test.
        print(node.log())


# As decorators, these would fail strict type checks where pytest is not installed.
ottla_config = pytest.fixture(_config, name="ottla_config")
ottla_node = pytest.fixture(_node, name="ottla_node")

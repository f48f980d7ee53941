"""Names of `cluster`, for the scripts that import them from here."""
from cluster import COMPAT, ORACLE, _started, end, end_all, free_port, jars, listens, program, start, start_node, until

__all__ = ["COMPAT", "ORACLE", "_started", "end", "end_all", "free_port", "jars", "listens", "program", "start", "start_node", "until"]

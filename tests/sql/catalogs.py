"""Runs the statements that Grafana, Metabase and DBeaver send to browse a database, and checks what they list.

The recordings are those in the tests of the crate datafusion-postgres, which Cargo downloads.
"""
import json
import os
import re
import subprocess
from pathlib import Path

import harness

CRATE, VERSION = "datafusion-postgres", "0.19.0"
TABLES = ["clicks", "games"]
# These arguments name objects of the recorded database. PostgreSQL too refuses a schema's name in place of its id.
ARGUMENTS = {"relnamespace=11": "relnamespace=2200", "relnamespace='public'": "relnamespace=2200", "datname='postgres'": "datname='ottla'"}
# For each tool, its number of statements, and the sorted values of some columns by the position of their statement.
EXPECTED: dict[str, tuple[int, dict[int, dict[str, list[object]]]]] = {
    "grafana": (2, {0: {"table": TABLES}, 1: {"column": ["id", "score"], "type": ["numeric", "text"]}}),
    "metabase": (10, {
        4: {"TABLE_SCHEM": ["information_schema", "pg_catalog", "public"]},
        5: {"table": TABLES, "select": [True, True], "delete": [False, False]},
        6: {"name": TABLES, "type": ["TABLE", "TABLE"]},
        9: {"timezone": ["UTC"]}}),
    "dbeaver": (19, {
        3: {"current_schema": ["public"], "session_user": ["test"]},
        4: {"nspname": ["information_schema", "pg_catalog", "public"]},
        5: {"typname": ["_aclitem"]},
        6: {"is_array": [True]},
        8: {"datname": ["ottla"]},
        9: {"setting": ["on"]},
        15: {"relname": TABLES},
        16: {"rel_size": [None, None]},
        17: {"relname": []},
        18: {"conname": []}}),
}


def recorded(tool: str, directory: Path) -> list[str]:
    sources, pattern = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo")), f"registry/src/*/{CRATE}-{VERSION}/tests/{tool}.rs"
    if not any(sources.glob(pattern)):
        subprocess.run(["cargo", "info", f"{CRATE}@{VERSION}"], check=True, cwd=directory, stdout=subprocess.DEVNULL)
    text = next(sources.glob(pattern)).read_text().split("\n];")[0]
    for old, new in ARGUMENTS.items():
        text = text.replace(old, new)
    return [raw or json.loads(quoted, strict=False) for raw, quoted in re.findall(r'r#"(.*?)"#|("(?:[^"\\]|\\.)*")', text, re.DOTALL)]


def main() -> None:
    with harness.node() as (home, broker, _):
        server = harness.Server(home, "sql", broker)
        server.execute("CREATE STREAM games (id STRING KEY, score DECIMAL(5,1)) WITH (KAFKA_TOPIC='games', VALUE_FORMAT='JSON', PARTITIONS=4);")
        harness.produce(broker, "clicks", [(None, '{"page": "a"}')])
        for tool, (count, results) in EXPECTED.items():
            statements, connection = recorded(tool, Path(__file__).parent), server.connect_standard()
            assert len(statements) == count, f"{tool} has {len(statements)} statements"
            for position, sql in enumerate(statements):
                cursor = connection.execute(sql, prepare=True)
                names, rows = [column.name for column in cursor.description or []], cursor.fetchall() if cursor.description else []
                for name, expected in results.get(position, {}).items():
                    found = sorted((row[names.index(name)] for row in rows), key=str)
                    assert found == expected, f"{sql}\n{name} is {found} instead of {expected}"
            print(f"ok  {count} statements of {tool}", flush=True)


main()

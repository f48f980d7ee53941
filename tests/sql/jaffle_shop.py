"""Runs dbt Labs' example project over topics: twice, and then with --full-refresh. Only the last may rebuild a view."""
import csv
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import harness


def prepare(example, project, broker, port):
    """Its seeds become topics, and its tables materialized views."""
    shutil.copytree(example / "models", project / "models")
    settings = (example / "dbt_project.yml").read_text()
    (project / "dbt_project.yml").write_text(settings.replace("materialized: table", "materialized: materialized_view"))
    for model in (project / "models").rglob("*.sql"):
        model.write_text(re.sub(r"ref\('raw_", "source('public', 'raw_", model.read_text()))
    seeds = sorted((example / "seeds").glob("*.csv"))
    for seed in seeds:
        rows = csv.DictReader(seed.read_text().splitlines())
        typed = ({name: int(text) if text.isdigit() else text for name, text in row.items()} for row in rows)
        harness.produce(broker, seed.stem, ((None, json.dumps(row)) for row in typed))
    sources = [{"name": "public", "tables": [{"name": seed.stem} for seed in seeds]}]
    (project / "models" / "sources.yml").write_text(json.dumps({"version": 2, "sources": sources}))
    output = {"type": "postgres", "host": "127.0.0.1", "port": port, "user": "test", "password": "", "dbname": "ottla", "schema": "shop", "threads": 4}
    (project / "profiles.yml").write_text(json.dumps({"jaffle_shop": {"target": "test", "outputs": {"test": output}}}))


def main():
    with harness.node() as (home, broker, _):
        server = harness.Server(home, "sql", broker)
        project = home / "project"
        prepare(Path(sys.argv[1]), project, broker, server.standard)
        connection = server.connect_standard()

        def dbt(*arguments):
            """Returns the changelogs, whose names have the ids of the materialized views."""
            command = [Path(sys.executable).with_name("dbt"), *arguments]
            subprocess.run(command, cwd=project, env={**os.environ, "DO_NOT_TRACK": "1"}, check=True)
            return {topic["name"] for topic in server.execute("SHOW ALL TOPICS;")[0]["topics"] if "query_view_" in topic["name"]}

        def orders():
            return connection.execute("SELECT sum(number_of_orders), (SELECT count(*) FROM shop.orders) FROM shop.customers").fetchone()

        first = dbt("run")
        assert len(first) == 2 and orders() == (99, 99)
        dbt("test")
        dbt("docs", "generate")
        harness.produce(broker, "raw_orders", [(None, json.dumps({"id": 100, "user_id": 1, "order_date": "2018-05-01", "status": "placed"}))])
        assert dbt("run") == first and orders() == (100, 100)
        rebuilt = dbt("run", "--full-refresh")
        assert len(rebuilt) == 2 and rebuilt.isdisjoint(first) and orders() == (100, 100)
        print("only --full-refresh has rebuilt the materialized views")


if __name__ == "__main__":
    main()

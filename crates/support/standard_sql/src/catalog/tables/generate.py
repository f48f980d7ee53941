#!/usr/bin/env python3
"""Writes the columns and the constant rows of `pg_catalog`, from the catalog of a temporary PostgreSQL server.

Usage: generate.py DIRECTORY

DIRECTORY holds `initdb`, `pg_ctl` and `psql` of PostgreSQL 18. The output is `columns.txt` and one `.tsv` file for each table with constant
rows, beside this script.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

Query = Callable[[str], list[list[str]]]

MAJOR_VERSION = 18
OUTPUT = Path(__file__).parent

# A table's position in this list determines its OID in Ottla, so new tables go at the end.
TABLES = """
    pg_aggregate pg_am pg_amop pg_amproc pg_cast pg_collation pg_conversion pg_language pg_opclass pg_operator pg_opfamily pg_proc pg_range
    pg_ts_config pg_ts_dict pg_ts_parser pg_ts_template pg_type pg_attribute pg_attrdef pg_auth_members pg_authid pg_class pg_constraint
    pg_database pg_db_role_setting pg_default_acl pg_depend pg_description pg_enum pg_event_trigger pg_extension pg_foreign_data_wrapper
    pg_foreign_server pg_foreign_table pg_index pg_inherits pg_init_privs pg_largeobject pg_largeobject_metadata pg_namespace
    pg_partitioned_table pg_policy pg_publication pg_publication_namespace pg_publication_rel pg_replication_origin pg_rewrite pg_seclabel
    pg_sequence pg_shdepend pg_shdescription pg_shseclabel pg_statistic pg_statistic_ext pg_statistic_ext_data pg_subscription
    pg_subscription_rel pg_tablespace pg_trigger pg_user_mapping pg_roles pg_settings pg_stat_gssapi pg_tables pg_views pg_matviews
    pg_stat_user_tables pg_replication_slots
"""

# The source of each table whose rows are the same in every database.
CONSTANT_ROWS = {
    "pg_am": "pg_am",
    "pg_get_keywords": "pg_get_keywords()",
    "pg_range": "pg_range",
    "pg_tablespace": "pg_tablespace",
    # Types from this OID on belong to PostgreSQL's own tables and views.
    "pg_type": "pg_type WHERE oid < 10000 ORDER BY oid",
}

# Ottla's type for each type of PostgreSQL. All others, including arrays, are text.
TYPES = {
    "bool": "bool",
    "bytea": "bytea",
    "float4": "float4",
    "float8": "float8",
    "int2": "int2",
    "int4": "int4",
    "int8": "int8",
    "oid": "int4",
    "timestamptz": "timestamptz",
    "xid": "int4",
}

# The next three tables list where Ottla's released catalog differs from that of PostgreSQL 18. Clients may rely on the differences.
OMITTED_COLUMNS = {
    "pg_class": ["relallfrozen"],
    "pg_constraint": ["conenforced", "conperiod"],
    "pg_database": ["dathasloginevt", "datlocale", "datcollversion"],
    "pg_publication": ["pubgencols"],
    "pg_replication_slots": ["two_phase_at", "inactive_since", "invalidation_reason", "failover", "synced"],
    "pg_settings": ["boot_val"],
}

# Columns that are added or moved, in this order: the table, the column, its type, and the column that it follows.
PLACED_COLUMNS = [
    ("pg_attribute", "attstattarget", "int4", "atttypid"),
    ("pg_attribute", "attndims", "int4", "attnum"),
    ("pg_attribute", "attcacheoff", "int4", "attndims"),
    ("pg_class", "relpartbound", "text", "relminmxid"),
    ("pg_collation", "colliculocale", "text", "collversion"),
    ("pg_database", "datcollate", "text", "datlocprovider"),
    ("pg_database", "datctype", "text", "datcollate"),
    ("pg_database", "datlastsysoid", "int4", "datconnlimit"),
    ("pg_database", "daticulocale", "text", "dattablespace"),
    ("pg_namespace", "options", "text", "nspacl"),
    ("pg_settings", "bool_val", "text", "enumvals"),
    ("pg_tables", "hasindex", "bool", "tablespace"),
    ("pg_tables", "hasindexes", "bool", "rowsecurity"),
]

CHANGED_TYPES = {
    ("pg_attribute", "attinhcount"): "int4",
    ("pg_class", "reltuples"): "float8",
    ("pg_roles", "rolconfig"): "text[]",
    **{
        ("pg_stat_user_tables", f"last_{event}"): "timestamp(3)"
        for event in ["seq_scan", "idx_scan", "vacuum", "autovacuum", "analyze", "autoanalyze"]
    },
}


@contextmanager
def postgres(programs: Path) -> Iterator[Query]:
    """Runs a server that listens only on a socket in a temporary directory, and yields a function that queries the server."""
    # PostgreSQL refuses to run as root.
    user = "postgres" if os.getuid() == 0 else None

    with tempfile.TemporaryDirectory() as directory:
        if user:
            shutil.chown(directory, user)

        def run(program: str, *arguments: str) -> str:
            command = [str(programs / program), *arguments]
            return subprocess.run(command, cwd=directory, user=user, check=True, stdout=subprocess.PIPE, text=True).stdout

        def query(statement: str) -> list[list[str]]:
            text = run("psql", "-X", "-h", directory, "-U", "postgres", "-c", f"COPY ({statement}) TO STDOUT")
            return [line.split("\t") for line in text.splitlines()]

        run("initdb", "-D", "data", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync")
        run("pg_ctl", "start", "-D", "data", "-l", "log", "-o", f"-h '' -k {directory}")
        try:
            yield query
        finally:
            run("pg_ctl", "stop", "-D", "data", "-m", "immediate")


def table_columns(query: Query, table: str) -> list[tuple[str, str]]:
    """Returns the name and type of each column that the table has in Ottla."""
    described = query(
        f"SELECT attname, typname FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid"
        f" WHERE attrelid = '{table}'::regclass AND attnum > 0 ORDER BY attnum"
    )
    columns = [
        (name, CHANGED_TYPES.get((table, name), TYPES.get(kind, "text")))
        for name, kind in described
        if name not in OMITTED_COLUMNS.get(table, [])
    ]

    for placed_table, name, kind, previous in PLACED_COLUMNS:
        if placed_table == table:
            columns = [column for column in columns if column[0] != name]
            position = [column[0] for column in columns].index(previous) + 1
            columns.insert(position, (name, kind))
    return columns


def keyword_columns(query: Query) -> list[tuple[str, str]]:
    """Returns the name and type of each column of the function `pg_get_keywords`, which Ottla treats as a table."""
    described = query(
        "SELECT name, typname FROM pg_proc, unnest(proargnames, proallargtypes) WITH ORDINALITY AS result (name, type, position), pg_type"
        " WHERE proname = 'pg_get_keywords' AND pg_type.oid = type ORDER BY position"
    )
    return [(name, TYPES.get(kind, "text")) for name, kind in described]


def write(name: str, description: str, lines: list[str]) -> None:
    head = f"# Written by generate.py from the catalog of PostgreSQL {MAJOR_VERSION}. Do not edit.\n# {description}\n"
    (OUTPUT / name).write_text(head + "".join(f"{line}\n" for line in lines))


def write_columns(query: Query) -> None:
    tables = {table: table_columns(query, table) for table in TABLES.split()}
    tables["pg_get_keywords"] = keyword_columns(query)

    lines = []
    for table, columns in tables.items():
        words = [name if kind == "text" else f"{name}:{kind}" for name, kind in columns]
        lines.append(f"pg_catalog.{table} {' '.join(words)}")
    write("columns.txt", "Each line has a table and its columns, as NAME:TYPE. A column without a type is text.", lines)


def write_rows(query: Query) -> None:
    for table, source in CONSTANT_ROWS.items():
        rows = query(f"SELECT * FROM {source}")
        if any("\\" in value and value != "\\N" for row in rows for value in row):
            sys.exit(f"{table} has a value with an escape sequence, which layouts.rs does not read")
        write(f"{table}.tsv", "Each line is a row, with tabs between its values. \\N is null.", ["\t".join(row) for row in rows])


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)

    with postgres(Path(sys.argv[1]).resolve()) as query:
        [[version]] = query("SELECT current_setting('server_version_num')::int / 10000")
        if int(version) != MAJOR_VERSION:
            sys.exit(f"this is PostgreSQL {version}, but the catalog is that of PostgreSQL {MAJOR_VERSION}")
        write_columns(query)
        write_rows(query)


if __name__ == "__main__":
    main()

"""Compares seeded random queries in standard SQL, with subqueries and nulls, with DuckDB's results."""
import json
import math
import random
import sys
from decimal import Decimal

import duckdb
import harness
import psycopg

COLUMNS = "a INT, b BIGINT, d DECIMAL(6,2), s VARCHAR"
ROWS = {"r": 40, "t": 15, "u": 4}
COMPARISONS = ["=", "=", "<>", "<", "<=", ">", ">="]


def same_rows(found, expected, is_ordered):
    def key(row):
        return [(cell is None, round(float(cell), 6) if isinstance(cell, (int, float, Decimal)) else str(cell)) for cell in row]

    def same(a, b):
        return a == b or None not in (a, b) and float in (type(a), type(b)) and math.isclose(a, b, rel_tol=1e-9, abs_tol=1e-9)

    if not is_ordered:
        found, expected = sorted(found, key=key), sorted(expected, key=key)
    return len(found) == len(expected) and all(len(a) == len(b) and all(map(same, a, b)) for a, b in zip(found, expected))


class Generator:
    """A scope is a list of table aliases. The depth is how many levels of subqueries may follow."""

    def __init__(self, seed):
        self.random, self.aliases = random.Random(seed), 0

    def pick(self, *choices):
        choice = self.random.choice(choices)
        return choice() if callable(choice) else choice

    def column(self, scope, names="aab"):
        return f"{self.pick(*scope)}.{self.pick(*names)}"

    def table(self):
        self.aliases += 1
        name, alias = self.pick(*ROWS), f"x{self.aliases}"
        derived = f"(SELECT * FROM {name} WHERE a > 2 UNION ALL SELECT * FROM u)"
        return f"{self.pick(name, name, name, name, derived)} {alias}", alias

    def number(self, scope, depth=0):
        if depth and self.random.random() < 0.4:
            return self.scalar(scope, depth)
        return self.pick(
            *[lambda: self.column(scope)] * 8,
            lambda: self.column(scope, "d"),
            lambda: f"({self.number(scope)} {self.pick(*'+-*')} {self.pick(2, -1, '0.5', self.column(scope))})",
            lambda: f"({self.column(scope)} {self.pick(*'/%')} {self.pick(2, -3)})",
            lambda: f"{self.pick('coalesce', 'nullif', 'greatest')}({self.number(scope)}, {self.pick(0, 1, 3)})",
            lambda: f"CASE WHEN {self.condition(scope)} THEN {self.number(scope)} {self.pick('', 'ELSE 1')} END",
            lambda: self.pick(f"length({self.column(scope, 's')})", f"CAST({self.column(scope, 'd')} AS INT)"))

    def aggregate(self, scope):
        call = f"{self.pick('sum', 'min', 'max', 'count')}({self.pick('', '', 'DISTINCT ')}{self.number(scope)})"
        return self.pick(call, call, "count(*)", f"avg({self.column(scope)})", f"coalesce({call}, 1)",
                         lambda: f"{call} FILTER (WHERE {self.condition(scope)})")

    def inner(self, scope, depth):
        table, alias = self.table()
        link = f"{self.column([alias])} {self.pick(*COMPARISONS)} {self.column(scope)}"
        condition = self.pick(link, f"{alias}.a = {self.column(scope, 'a')}", lambda: self.condition([alias], depth - 1),
                              lambda: f"{link} {self.pick('AND', 'OR')} {self.condition([*scope, alias], depth - 1)}")
        return f"FROM {table} WHERE {condition}", [alias]

    def scalar(self, scope, depth):
        rest, own = self.inner(scope, depth)
        total = f"(SELECT {self.aggregate(own)} {rest})"
        first = f"(SELECT {self.number(own)} {rest} ORDER BY {own[0]}.id {self.pick('', 'DESC')} LIMIT 1 {self.pick('', 'OFFSET 1')})"
        return self.pick(total, total, first, f"(SELECT {self.aggregate(own)} {rest} HAVING count(*) <> 2)")

    def condition(self, scope, depth=0):
        negation, comparison = self.pick("", "NOT "), self.pick(*COMPARISONS)
        if depth and self.random.random() < 0.55:
            rest, own = self.inner(scope, depth)
            rows = self.pick(*[f"(SELECT {self.pick('', 'DISTINCT ')}{self.number(own)} {rest})"] * 3,
                             f"(SELECT {self.aggregate(own)} {rest} GROUP BY {self.column(own)})")
            return self.pick(f"{negation}EXISTS {rows}", f"{self.number(scope)} {negation}IN {rows}",
                             f"{self.number(scope)} {comparison} {self.pick('ANY', 'ALL')} {rows}",
                             lambda: f"{self.number(scope)} {comparison} {self.scalar(scope, depth)}")
        return self.pick(
            lambda: f"{self.number(scope)} {comparison} {self.number(scope)}",
            lambda: f"{self.number(scope)} {comparison} {self.pick(0, 2, '1.5')}",
            lambda: f"{self.number(scope, depth)} IS {negation}NULL",
            lambda: f"({self.number(scope)} IS {negation}DISTINCT FROM {self.number(scope)})",
            lambda: f"{self.number(scope)} {negation}BETWEEN 1 AND {self.pick(3, self.column(scope))}",
            lambda: f"{self.number(scope)} {negation}IN ({self.pick('1, 2', '0, NULL', '0, 3, 4, 5', '1, 2, 3, NULL')})",
            lambda: f"{self.column(scope, 's')} {negation}{self.pick('LIKE', 'ILIKE')} '{self.pick('a%', '_b', '%')}'",
            *[lambda: f"{negation}({self.condition(scope, depth)} {self.pick('AND', 'OR')} {self.condition(scope, depth)})"] * 2)

    def source(self):
        text, alias = self.table()
        scope = [alias]
        if self.random.random() < 0.35:
            table, other = self.table()
            on = f"{self.column(scope)} {self.pick('=', '=', '<')} {self.column([other])}"
            scope.append(other)
            text += f" {self.pick('', 'LEFT', 'RIGHT', 'FULL')} JOIN {table} ON {on}{self.pick('', ' AND ' + self.condition(scope))}"
        return f"FROM {text} {self.pick('', *[lambda: 'WHERE ' + self.condition(scope, self.pick(1, 1, 2))] * 3)}", scope

    def query(self):
        rest, scope = self.source()
        key, (other, others) = self.column(scope, "abs"), self.source()
        window = f"{self.pick('rank()', 'count(*)', f'sum({self.number(scope)})')} OVER (PARTITION BY {key} ORDER BY {self.column(scope)})"
        return self.pick(
            f"SELECT {scope[0]}.id, {self.number(scope, 1)} {rest}",
            f"SELECT {self.pick('', 'DISTINCT')} {key}, {self.condition(scope, 1)} {rest}",
            f"SELECT {key}, {self.aggregate(scope)}, sum({self.number(scope, 1)}) {rest} GROUP BY {self.pick(key, 1, f'ROLLUP ({key})')}",
            f"SELECT {key}, count(*) {rest} GROUP BY 1 HAVING {self.aggregate(scope)} > (SELECT min(a) FROM u)",
            f"SELECT {self.aggregate(scope)}, {self.aggregate(scope)} {rest}",
            f"SELECT {scope[0]}.id, {window} {rest}",
            f"SELECT {self.number(scope)} {rest} {self.pick('UNION', 'UNION ALL', 'EXCEPT', 'INTERSECT')} SELECT {self.number(others)} {other}",
            f"SELECT {key}, {self.number(scope, 1)} {rest} ORDER BY 2 DESC, 1 FETCH FIRST 7 ROWS ONLY")


def load(server, broker, seed):
    r, duck = random.Random(seed), duckdb.connect()
    duck.execute("SET integer_division = true; SET default_null_order = 'nulls_last_on_asc_first_on_desc'; SET threads = 1")
    for number, (name, count) in enumerate(ROWS.items()):
        def row():
            values = [r.randint(-1, 5), r.randint(0, 6), r.randint(-8, 20) / 4, r.choice(["a", "ab", "Ab", "", "é"])]
            return {column: None if r.random() < 0.2 else value for column, value in zip("abds", values)}

        rows = {100 * number + index: row() for index in range(count)}
        kind, key = ("SOURCE TABLE", "PRIMARY KEY") if name == "t" else ("STREAM", "KEY")
        server.execute(f"CREATE {kind} {name} (id INT {key}, {COLUMNS}) WITH (KAFKA_TOPIC='{name}', FORMAT='JSON', PARTITIONS=4);")
        harness.produce(broker, name, ((str(key), json.dumps(value)) for key, value in rows.items()))
        duck.execute(f"CREATE TABLE {name} (id INT, {COLUMNS})")
        duck.executemany(f"INSERT INTO {name} VALUES (?, ?, ?, ?, ?)", [[key, *value.values()] for key, value in rows.items()])
    return duck


def main(count=2000, seed=1):
    with harness.node() as (home, broker, _):
        server = harness.Server(home, "sql", broker)
        duck, connection, failures = load(server, broker, seed), server.connect_standard(), 0
        harness.until("the table", lambda: connection.execute("SELECT count(*) FROM t").fetchone() == (ROWS["t"],))
        for number in range(count):
            sql = Generator(f"{seed} {number}").query()
            expected = duck.execute(sql).fetchall()
            try:
                found = connection.execute(sql).fetchall()
            except psycopg.Error as error:
                found = [(str(error),)]
            if not same_rows(found, expected, sql.endswith("ONLY")):
                failures += 1
                print(f"{number}: {sql}\n  {len(found)} rows, only here: {list(set(found) - set(expected))[:4]}\n"
                      f"  {len(expected)} rows, only in DuckDB: {list(set(expected) - set(found))[:4]}", flush=True)
        print(f"{count - failures} of {count} queries equal DuckDB {duckdb.__version__}")
        return failures > 0


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))

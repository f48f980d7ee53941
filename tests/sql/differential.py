"""Runs seeded random queries over random data in Ottla and DuckDB, and compares the results.

Each query is generated in both dialects. DuckDB's text differs only in the ways that docs/reference/sql-semantics.md lists, each marked DIALECT here.
"""
import json
import random
import sys
import time
from collections import Counter
from contextlib import suppress
from decimal import Decimal

import duckdb
import harness

COLUMNS = {
    "a": {"id": "INT", "k": "INT", "n": "BIGINT", "d": "DOUBLE", "m": "DECIMAL(8,2)", "s": "STRING", "f": "BOOLEAN"},
    "b": {"id": "INT", "k": "BIGINT", "s": "STRING", "n": "INT"},
    "t": {"id": "INT", "s": "STRING", "m": "DECIMAL(6,1)"},
}
WORDS = ["", "a", "A", "ab", "b", "it's", "größe", "a%b", "zz top", 'q"q']
START = int(time.time() - 86_400) // 3600 * 3_600_000


def both(template, *parts, duck=None):
    """A pair of texts: Ottla's and DuckDB's."""
    return template.format(*[part[0] for part in parts]), (duck or template).format(*[part[1] for part in parts])


def same(text):
    return text, text


def listed(parts):
    return both(", ".join(["{}"] * len(parts)), *parts)


class Generator:
    def __init__(self, seed):
        self.r = random.Random(seed)

    def column(self, scope, *kinds):
        names = [name for name, kind in scope.items() if kind.startswith(kinds)]
        return same(self.r.choice(names)) if names else None

    def integer(self, scope, depth=2):
        pick = self.r.randrange(9) if depth else 0
        if pick < 3:
            return self.column(scope, "INT", "BIGINT") or same("1")
        one, small = self.integer(scope, depth - 1), same(str(self.r.randint(1, 7)))
        if pick == 3:
            return both(f"({{}} {self.r.choice('+-')} {{}})", one, self.integer(scope, depth - 1))
        if pick == 4:
            # DIALECT: / truncates integers.
            return self.r.choice([both("({} * {})", one, small), both("({} % {})", one, small), both("({} / {})", one, small, duck="({} // {})")])
        if pick == 5:
            return both("CASE WHEN {} THEN {} ELSE {} END", self.condition(scope, depth - 1), one, small)
        if pick == 6:
            return both("COALESCE(CAST({} AS BIGINT), CAST({} AS BIGINT))", one, small)
        return both("ABS({})", one) if pick == 7 else both("LEN({})", self.text(scope, depth - 1))

    def number(self, scope, depth=2):
        other = self.column(scope, "DOUBLE", "DECIMAL")
        if not other or self.r.random() < 0.5:
            return self.integer(scope, depth)
        return other if self.r.random() < 0.6 else both(f"({{}} {self.r.choice('+-*')} {{}})", other, self.integer(scope, 0))

    def literal(self):
        return same("'" + self.r.choice(WORDS).replace("'", "''") + "'")

    def text(self, scope, depth=2):
        pick = self.r.randrange(7) if depth else 0
        if pick < 4:
            return self.column(scope, "STRING") or self.literal()
        one = self.text(scope, depth - 1)
        if pick == 4:
            return both("LCASE({})", one)
        return both("SUBSTRING({}, 1, 2)", one) if pick == 5 else both("COALESCE({}, {})", one, self.literal())

    def condition(self, scope, depth=2):
        pick, operator = self.r.randrange(11 if depth else 8), self.r.choice(["=", "<>", "<", "<=", ">", ">="])

        def test(template, *parts):
            return both(f"({template})", *parts)
        low = self.r.randint(-10, 20)
        if pick < 2:
            return test(f"{{}} {operator} {{}}", self.number(scope, depth), self.r.choice([same(str(low)), self.number(scope, 0)]))
        if pick == 2:
            return test(f"{{}} {operator} {{}}", self.text(scope, depth), self.literal())
        if pick == 3:
            return test(f"{{}} BETWEEN {low} AND {low + 15}", self.number(scope, depth))
        if pick == 4:
            return test(f"{{}} IN ({low}, 3, 4, NULL)", self.integer(scope, 0))
        if pick == 5:
            return test(f"{{}} LIKE '{self.r.choice(['a%', '%b', '_', '%z%'])}'", self.text(scope, depth))
        if pick == 6:
            return both(f"({{}} IS {self.r.choice(['', 'NOT '])}NULL)", same(self.r.choice(list(scope))))
        if pick == 7:
            return self.column(scope, "BOOLEAN") or both("({} IS DISTINCT FROM {})", self.integer(scope, 0), self.integer(scope, 0))
        one = self.condition(scope, depth - 1)
        return both("(NOT {})", one) if pick == 8 else both(f"({{}} {self.r.choice(['AND', 'OR'])} {{}})", one, self.condition(scope, depth - 1))

    def value(self, scope):
        make, kind = self.r.choice([(self.integer, "BIGINT"), (self.integer, "BIGINT"), (self.text, "STRING"), (self.number, "DOUBLE")])
        return make(scope), kind

    def aggregate(self, scope, over=("", "")):
        pick = self.r.randrange(7)
        if pick == 0:
            return both("COUNT(*){}", over), "BIGINT"
        if pick in (1, 2):
            return both("COUNT(DISTINCT {}){}" if pick == 1 else "COUNT({}){}", self.value(scope)[0], over), "BIGINT"
        if pick in (3, 4):
            # DIALECT: SUM of no values is 0.
            call = "SUM({}){}" if pick == 3 else "AVG({}){}"
            return both(call, self.number(scope, 1), over, duck=f"COALESCE({call}, 0)" if pick == 3 else call), "DOUBLE" if pick == 3 else "INEXACT"
        value, kind = self.value(scope)
        return both(self.r.choice(["MIN({}){}", "MAX({}){}"]), value, over), kind

    def order(self, value):
        direction, nulls = self.r.choice(["", " DESC"]), self.r.choice(["", " NULLS FIRST", " NULLS LAST"])
        # DIALECT: nulls are the largest values, as in PostgreSQL.
        return both(f"{{}}{direction}{nulls}", value, duck=f"{{}}{direction}{nulls or (' NULLS FIRST' if direction else '')}")

    def relation(self, alias, depth, names):
        if depth and self.r.random() < 0.25:
            query, kinds, _ = self.query(depth - 1)
            return both(f"({{}}) {alias}", query), {f"{alias}.c{index}": kind for index, kind in enumerate(kinds) if kind != "INEXACT"}
        name = self.r.choice(names)
        return same(f"{name} {alias}"), {f"{alias}.{column}": kind for column, kind in COLUMNS[name].items()}

    def source(self, depth):
        source, scope = self.relation("x", depth, "aabt")
        for alias in "yz"[: self.r.choice([0, 0, 0, 1, 1, 2]) if depth else 0]:
            right, more = self.relation(alias, 0, "bt")
            key = self.column(scope, "INT", "BIGINT", "DOUBLE", "DECIMAL") or same("1")
            on = both("{} = {}", key, same(f"{alias}.k" if alias == "y" and "y.k" in more else f"{alias}.id"))
            scope = scope | more
            if self.r.random() < 0.4:
                on = both("{} AND {}", on, self.condition(scope, 1))
            source = both(f"{{}} {self.r.choice(['JOIN', 'LEFT JOIN', 'RIGHT JOIN', 'FULL JOIN'])} {{}} ON {{}}", source, right, on)
        return source, scope

    def window_function(self, scope):
        """Ties are broken by x.id, except where peers get equal values."""
        partition = both("PARTITION BY {} ", self.integer(scope, 1)) if self.r.random() < 0.7 else same("")
        order, pick = self.order(self.value(scope)[0]), self.r.randrange(5)
        with_ties, total = both(" OVER ({}ORDER BY {})", partition, order), both(" OVER ({}ORDER BY {}, x.id", partition, order)
        if pick == 0:
            return both(self.r.choice(["RANK(){}", "DENSE_RANK(){}"]), with_ties), "BIGINT"
        if pick == 1:
            return self.aggregate(scope, with_ties)
        if pick == 2:
            return both("ROW_NUMBER(){})", total), "BIGINT"
        if pick == 3:
            frame = self.r.choice(["0 PRECEDING AND 1 FOLLOWING", "2 PRECEDING AND 1 PRECEDING", "UNBOUNDED PRECEDING AND 1 FOLLOWING", "1 FOLLOWING AND 3 FOLLOWING"])
            return self.aggregate(scope, both(f"{{}} ROWS BETWEEN {frame})", total))
        value, kind = self.value(scope)
        return both(self.r.choice(["LAG({}){})", "LEAD({}, 2){})", "FIRST_VALUE({}){})"]), value, total), kind

    def grouped(self, scope):
        groups = [self.value(scope) for _ in range(self.r.choice([0, 1, 1, 2]))]
        groups = list({text: (text, kind) for text, kind in groups if "." in text[0]}.values())
        tail = both(" GROUP BY {}", listed([text for text, _ in groups])) if groups else same("")
        if self.r.random() < 0.3:
            tail = both(f"{{}} HAVING COUNT(*) > {self.r.randrange(6)}", tail)
        return groups + [self.aggregate(scope) for _ in range(self.r.randint(1, 3))], tail

    def query(self, depth=2):
        """Returns the query, the types of its columns, and whether its rows are ordered."""
        source, scope = self.source(depth)
        while not scope:
            source, scope = self.source(depth)
        where = both(" WHERE {}", self.condition(scope)) if self.r.random() < 0.6 else same("")
        pick, tail, distinct = self.r.random(), same(""), ""
        if pick < 0.1 and source[0] == "a x":
            size = self.r.choice([60_000, 600_000])
            items, _ = self.grouped(scope)
            start = f"x.rowtime // {size} * {size}"
            items = [(("WINDOWSTART", start), "BIGINT"), (same("x.k"), "INT"), items[-1]]
            source, tail = (f"a x WINDOW TUMBLING (SIZE {size} MILLISECONDS)", "a x"), (" GROUP BY x.k", f" GROUP BY x.k, {start}")
        elif pick < 0.5:
            items, tail = self.grouped(scope)
        else:
            items = [self.value(scope) for _ in range(self.r.randint(1, 3))]
            if pick > 0.8 and "x.id" in scope and " JOIN " not in source[0]:
                items.append(self.window_function(scope))
            distinct = "DISTINCT " if self.r.random() < 0.3 else ""
        kinds = [kind for _, kind in items]
        columns = listed([both(f"{{}} AS c{index}", text) for index, (text, _) in enumerate(items)])
        query = both(f"SELECT {distinct if 'INEXACT' not in kinds else ''}{{}} FROM {{}}{{}}{{}}", columns, source, where, tail)
        is_ordered = "INEXACT" not in kinds and self.r.random() < 0.5
        if is_ordered:
            keys = [self.order(same(self.r.choice([f"c{index}", str(index + 1)]))) for index in self.r.sample(range(len(kinds)), len(kinds))]
            limit = self.r.choice(["", f" LIMIT {self.r.randrange(40)}", f" LIMIT 25 OFFSET {self.r.randrange(30)}"])
            query = both(f"{{}} ORDER BY {{}}{limit}", query, listed(keys))
        return query, kinds, is_ordered


def load(server, duck, seed):
    r = random.Random(seed)

    def value(kind):
        if r.random() < 0.15:
            return None
        # Quarters keep the sums of doubles exact in any order.
        return {"I": r.randint(-5, 30), "B": r.randint(-9, 40), "D": r.randint(-40, 80) / 4, "S": r.choice(WORDS)}[kind[0]] if kind != "BOOLEAN" else r.random() < 0.5

    for name, count in [("a", 600), ("b", 60), ("t", 120)]:
        columns, is_table = COLUMNS[name], name == "t"
        declared = ", ".join(f"{column} {kind}{' PRIMARY KEY' if is_table and column == 'id' else ''}" for column, kind in columns.items())
        server.execute(f"CREATE {'SOURCE TABLE' if is_table else 'STREAM'} {name} ({declared}) WITH (KAFKA_TOPIC='{name}', FORMAT='JSON', PARTITIONS=4);")
        rows, records = {}, []
        for number in range(count):
            row = {column: value(kind) for column, kind in columns.items()} | {"id": r.randrange(40) if is_table else number}
            if is_table and row["m"] is not None:
                row["m"] = int(row["m"] * 2) / 2
            timestamp, is_deleted = START + number * 3000, is_table and r.random() < 0.15
            rows[row["id"]] = None if is_deleted else [*row.values(), timestamp]
            written = {column: one for column, one in row.items() if one is not None or r.random() < 0.5}
            records.append((str(row["id"]), None if is_deleted else json.dumps(written), timestamp))
        harness.produce(server.broker, name, records)
        duck.execute(f"CREATE TABLE {name} ({declared}, rowtime BIGINT)")
        duck.executemany(f"INSERT INTO {name} VALUES ({', '.join('?' * (len(columns) + 1))})", [row for row in rows.values() if row])
    expected = duck.execute("SELECT id, s, m FROM t ORDER BY id").fetchall()
    with server.connect() as connection:
        harness.until("the table", lambda: connection.execute("SELECT id, s, m FROM t ORDER BY id").fetchall() == expected)


def normal(rows, is_ordered):
    def cell(value):
        return round(float(value) + 1e-9, 6) if isinstance(value, (float, Decimal, int)) and not isinstance(value, bool) else value
    rows = [tuple(map(cell, row)) for row in rows]
    return rows if is_ordered else Counter(rows)


def compare_with_duckdb(server, duck, count, seed):
    roomy, tight = server.connect(), server.connect()
    tight.execute("SET 'ksql.query.pull.memory.bytes' = '65536'")
    outcomes = Counter()
    for number in range(count):
        (ours, theirs), _, is_ordered = Generator(seed * 1_000_000 + number).query()
        expected = normal(duck.execute(theirs).fetchall(), is_ordered)
        for connection in [tight, roomy][number % 2:]:
            try:
                found = normal(connection.execute(ours).fetchall(), is_ordered)
            except harness.psycopg.Error as error:
                found = error
            if "raise ksql.query.pull.memory.bytes" not in str(found):
                break
            outcomes["repeated with the default memory"] += 1
        outcomes["equal" if found == expected else "DIFFERENT"] += 1
        outcomes["empty"] += not expected
        if found != expected and outcomes["DIFFERENT"] <= 8:
            print(f"query {number}: {ours}\n  expected {str(expected)[:300]}\n  found    {str(found)[:300]}")
    print(f"{count} queries: {dict(outcomes)}; {server.metric('ksql_pull_query_spilled_bytes'):,.0f} bytes spilled")
    return outcomes["DIFFERENT"]


def compare_with_persistent(server, count, seed):
    """A persistent query drops rows whose group is null, so these queries do too."""
    connection, queries = server.connect(), []
    for number in range(count):
        generator = Generator(-seed * 1_000_000 - number - 1)
        scope = {f"x.{column}": kind for column, kind in COLUMNS["a"].items()}
        group = generator.r.choice(["x.k", "x.s", "x.n % 5", "LCASE(x.s)"])
        window = generator.r.choice(["", "", " WINDOW TUMBLING (SIZE 5 MINUTES)", " WINDOW HOPPING (SIZE 10 MINUTES, ADVANCE BY 4 MINUTES)", " WINDOW SESSION (1 MINUTE)"])
        aggregates = ", ".join(f"{generator.aggregate(scope)[0][0]} AS c{index}" for index in range(2))
        rest = f"{aggregates} FROM a x{window} WHERE {group} IS NOT NULL AND {generator.condition(scope)[0]} GROUP BY {group}"
        server.execute(f"CREATE TABLE p{number} WITH (FORMAT='JSON') AS SELECT {group} AS g, {rest};")
        queries.append((f"SELECT * FROM p{number}", f"SELECT {group} AS g, {'WINDOWSTART, WINDOWEND, ' if window else ''}{rest}"))
    different = 0
    for table, batch in queries:
        expected = normal(connection.execute(batch).fetchall(), False)

        def read(table=table):
            return normal(connection.execute(table).fetchall(), False)

        with suppress(harness.cluster.Wrong):
            harness.until(table, lambda read=read, expected=expected: read() == expected, 0 if different else 300, 0.2)
        found = read()
        if found != expected:
            different += 1
            print(f"{batch}\n  only in the batch {str(expected - found)[:300]}\n  only in the table {str(found - expected)[:300]}")
    print(f"{count} persistent queries: {count - different} equal their batch result")
    return different


def main():
    count, seed = [int(word) for word in sys.argv[1:]] + [2000, 1][len(sys.argv) - 1:]
    with harness.node() as (home, broker, _):
        server, duck = harness.Server(home, "sql", broker), duckdb.connect(config={"threads": 1})
        # DuckDB 2.0.1 drops one of two IN lists of a column if they have nulls.
        duck.execute("PRAGMA disable_optimizer")
        load(server, duck, seed)
        sys.exit(1 if compare_with_duckdb(server, duck, count, seed) + compare_with_persistent(server, max(count // 50, 1), seed) else 0)


main()

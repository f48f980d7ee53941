//! The page about views, and `ottla connector capture` on a secured node, each beside a PostgreSQL server of its own.

use testkit::Area;

use super::{check_script, script_of};

/// PostgreSQL refuses to run as root, which the script is in its namespace. Only the user `app` needs a password.
const START_POSTGRES: &str = r#"PATH=$PATH:$(printf '%s:' /usr/lib/postgresql/*/bin)
unshare --map-user=1000 --map-group=1000 sh -c 'initdb --no-sync -E UTF8 -A trust -U postgres database &&
    sed -i "1i host all app 127.0.0.1/32 scram-sha-256" database/pg_hba.conf &&
    pg_ctl start -D database -l database.log -o "-c wal_level=logical -c unix_socket_directories= -c fsync=off"'
"#;

/// As much of an Iceberg REST catalog and of S3 as one sink needs. `tests/connectors/topic_iceberg.py` has a real one.
const START_CATALOG: &str = r#"python3 - <<'END' >catalog.log 2>&1 &
import http.server, json
tables, objects = {}, {}
storage = {"s3.endpoint": "http://127.0.0.1:8181", "s3.access-key-id": "test", "s3.secret-access-key": "test", "s3.path-style-access": "true"}
class Catalog(http.server.BaseHTTPRequestHandler):
    def respond(self, content):
        self.send_response(404 if content is None else 200)
        self.send_header("ETag", "1")
        self.send_header("Content-Length", len(content or b""))
        self.end_headers()
        self.wfile.write(content or b"")
    def do_PUT(self):
        objects[self.path] = self.rfile.read(int(self.headers["Content-Length"]))
        self.respond(b"")
    def do_GET(self):
        if self.path.startswith("/lake/"):
            return self.respond(objects.get(self.path))
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        name = body.get("name") or self.path.split("/")[-1]
        if "schema" in body:
            tables[name] = {
                "format-version": 2, "table-uuid": name, "location": f"s3://lake/{name}", "last-sequence-number": 0, "last-column-id": 100,
                "current-schema-id": 0, "schemas": [body["schema"]], "default-spec-id": 0, "partition-specs": [body["partition-spec"]],
                "snapshots": [], "properties": body["properties"],
            }
        for update in body.get("updates", []):
            if snapshot := update.get("snapshot"):
                tables[name]["snapshots"].append(snapshot)
                tables[name] |= {"last-sequence-number": snapshot["sequence-number"], "current-snapshot-id": snapshot["snapshot-id"]}
        is_known = name in tables or "/tables" not in self.path
        self.respond(json.dumps({"metadata": tables.get(name), "config": storage}).encode() if is_known else None)
    do_POST = do_GET
http.server.HTTPServer(("127.0.0.1", 8181), Catalog).serve_forever()
END
"#;

#[test]
fn views() {
    testkit::long_test!(Sql);
    if testkit::servers::postgres().is_none() {
        return;
    }
    for script in testkit::in_each_manual(Area::Sql, "docs/views.md", script_of) {
        check_script(&format!("{START_POSTGRES}{START_CATALOG}{script}"));
    }
}

#[test]
fn a_terminal_is_asked_for_the_password_and_the_acls_of_a_topic_apply_to_its_table() {
    testkit::long_test!(Connect);
    if testkit::servers::postgres().is_none() || testkit::require_program("script").is_none() {
        return;
    }
    let script = script_of(
        r#"```sh
psql -h 127.0.0.1 -U postgres -c "CREATE ROLE app LOGIN SUPERUSER PASSWORD 'hidden-word'" -c 'CREATE DATABASE shop'
psql -h 127.0.0.1 -U postgres shop -c "CREATE TABLE open (id int PRIMARY KEY); INSERT INTO open VALUES (41);
  CREATE TABLE listed (id int PRIMARY KEY, salary int); CREATE TABLE unseen (id int PRIMARY KEY)"
ottla security init --dir keys
printf '%s\n' ottla.services=all ottla.sql.postgres.listener=127.0.0.1:8432 >> keys/node-1.properties
ottla storage format --cluster-id "$(cat keys/cluster.id)" --config keys/node-1.properties
ottla server keys/node-1.properties &
admin="--command-config keys/admin.properties"
```
<!-- wait: ottla connector list $admin -->
```sh
capture="ottla connector capture postgres://app@127.0.0.1/shop $admin"
$capture </dev/null # fails
```
<!-- match: password -->
```sh
: >terminal
{ until grep -q Password: terminal; do sleep 0.1; done; sleep 1; echo hidden-word; } | script -qefc "$capture" terminal
grep hidden-word terminal # fails
```
```text
Created connector shop.
```
```sh
echo secret | ottla user set alice $admin
ottla acl create alice read --topic shop.public.open $admin
ottla acl create alice describe --topic shop.public.listed $admin
ottla acl create alice create,read,write --topic view.public.v $admin
ask() { PGPASSWORD=secret psql -h 127.0.0.1 -p 8432 -U alice -Atc "$1"; }
tables="SELECT string_agg(table_name, ' ' ORDER BY table_name) FROM information_schema.tables WHERE table_schema = 'shop_public'"
```
<!-- wait: ask 'SELECT id + 1 FROM shop_public.open' | grep -x 42 && ask "$tables" | grep -x 'listed open' -->
```sh
ask 'SELECT * FROM shop_public.listed' # fails
```
<!-- match: ERROR.*shop\.public\.listed -->
```sh
ask 'CREATE MATERIALIZED VIEW v AS SELECT salary FROM shop_public.listed' # fails
```
<!-- match: ERROR.*shop\.public\.listed -->
```sh
ask 'SELECT * FROM shop_public.unseen' # fails
ask "SELECT 'columns ' || count(*) FROM information_schema.columns WHERE table_name = 'listed'"
```
```text
does not exist
columns 0
```"#,
    );
    check_script(&format!("{START_POSTGRES}{script}"));
}

// The persistent queries and the materialized views of SQL.

import { call } from "../lib/api.js";
import { badge, card, empty, h, heading, href, linked, state, toast } from "../lib/dom.js";
import { code, count, lag } from "../lib/format.js";
import { action, button, destructive, modal } from "../lib/forms.js";
import { numeric, table } from "../lib/table.js";

export function queries() {
  const buttons = (_, { kind, name, state: current }) => {
    if (kind === "view") return h("a", { href: href("/sql", { text: `SELECT * FROM ${name} LIMIT 100;`, dialect: "standard" }) }, "Query in SQL");
    const control = (verb) => call("queries.control", { name, action: verb.toLowerCase() });
    const verb = current === "PAUSED" ? "Resume" : "Pause";
    const apply = () => control(verb).then(() => (toast(`${verb}d ${name}.`), list.update()));
    return [action(verb, apply), " ", destructive("Terminate", `the query ${name}`, "It cannot be resumed. The records that it has written stay.", () => control("terminate"))];
  };
  const show = ({ name, statement }) => modal(name, (close) => [code(statement), h("footer.row", {}, button("Close", close))], "wide");
  const columns = [
    { title: "Query", key: "name", show: (name, row) => [button(name, () => show(row), "plain"), row.kind === "view" && [" ", badge("view")], h("small", {}, `${row.sources.join(", ")} → ${row.sinks.join(", ")}`)] },
    { title: "State", key: "state", show: (name, { kind }) => (kind === "view" && name === "STOPPED" ? badge("Stopped", "bad") : state(name)) },
    { title: "Owner", key: "owner" },
    numeric("Lag", "lag", (value, row) => (value == null ? "–" : h("a", { href: href("/group", { name: row.group }) }, lag(value, row)))),
    { title: "Error", key: "error", style: "prose", show: (error, row) => [linked(error ?? "–"), row.left_out > 0 && h("small", {}, `Records or values left out: ${count(row.left_out)}`)] },
    { title: "Actions", show: buttons, style: "number" },
  ];
  const none = empty("No persistent queries", "CREATE MATERIALIZED VIEW or CREATE STREAM … AS SELECT starts one.");
  const list = table({ name: "Queries", search: true, columns, load: (_, signal) => call("queries.list", {}, signal), empty: none, refreshSeconds: 3 });
  return [heading("Queries"), card(null, list)];
}

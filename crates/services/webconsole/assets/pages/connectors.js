// The list of connectors, and one connector.

import { call, session } from "../lib/api.js";
import { card, empty, go, h, heading, href, link, notice, panel, state, stats, toast } from "../lib/dom.js";
import { code } from "../lib/format.js";
import { action, destructive } from "../lib/forms.js";
import { numeric, table } from "../lib/table.js";

/** @param {string} [name] */
export const shortClass = (name) => name?.split(".").at(-1);

export function connectors() {
  const columns = [
    { title: "Name", key: "name", show: (name) => link("connector", name) },
    { title: "State", key: "state", show: state },
    { title: "Type", key: "type" },
    { title: "Class", key: "class", show: shortClass },
    { title: "Owner", key: "owner" },
    numeric("Running tasks", "running_tasks", (running, row) => `${running} of ${row.tasks}`),
    { title: "Error", key: "error" },
  ];
  const none = empty("No connectors yet", "A connector moves records between topics and databases, files, S3 or HTTP.");
  const create = !session.read_only && h("a.button.primary", { href: "/connector-form" }, "Create connector");
  return [heading("Connectors", create), card(null, table({ name: "Connectors", search: true, columns, load: (_, signal) => call("connectors.list", {}, signal), empty: none, refreshSeconds: 3 }))];
}

/** @param {Record<string, string>} params */
export function connector({ name }) {
  const control = (verb) => call("connectors.control", { name, action: verb });
  const apply = (label) => action(label, () => control(label.toLowerCase()).then(() => (toast(`Requested: ${label.toLowerCase()} ${name}.`), go())));
  const actions = [
    ["Pause", "Resume", "Restart"].map(apply),
    !session.read_only && h("a.button", { href: href("/connector-form", { name }) }, "Edit"),
    destructive("Delete", `the connector ${name}`, "Its tasks stop. Its topics and offsets stay.", () => control("delete"), "/connectors"),
  ];
  const tasks = [numeric("Task", "id"), { title: "State", key: "state", show: state }, { title: "Worker", key: "worker_id" }, { title: "Error", key: "trace", show: (trace) => trace?.replace(/^org\.apache\.kafka\.[\w.]+Exception: /, "") ?? "–" }];
  const isSecret = (key) => /password|secret|token|jaas|credentials|user\.info|api\.key|keystore\.key|headers$/i.test(key);
  const withoutPassword = (url) => url.replace(/(:\/\/[^/:@\s]*:)[^/\s]*@/g, "$1••••••@").replace(/([?&;]\w*(?:password|secret|token)\w*=)[^&;]*/gi, "$1••••••");
  const draw = (found) => {
    const settings = Object.entries(found.config).map(([key, value]) => ({ key, value: isSecret(key) ? "••••••" : withoutPassword(value) }));
    const topics = found.topics.length ? h("div.row", {}, found.topics.map((topic) => link("topic", topic))) : h("p.muted", {}, "It has not used a topic yet.");
    return [
      stats({ State: state(found.state), Type: found.type ?? "–", Owner: found.owner ?? "–", "Running tasks": `${found.running_tasks} of ${found.tasks}` }),
      found.error && card("Error", notice("bad", found.error.split("\n")[0]), found.error.includes("\n") && code(found.error)),
      card("Tasks", table({ name: "Tasks", columns: tasks, rows: found.task_details })),
      card("Topics", topics),
      card("Configuration", table({ name: "Settings", columns: [{ title: "Name", key: "key", style: "mono" }, { title: "Value", key: "value", style: "mono.wrap" }], rows: settings })),
    ];
  };
  return [heading(name ?? "Connector", actions, ["Connectors", "/connectors"]), panel((signal) => call("connectors.describe", { name }, signal), draw, 2)];
}

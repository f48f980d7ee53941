// The list of topics, and one topic.

import { call } from "../lib/api.js";
import { charts } from "../lib/chart.js";
import { badge, card, empty, h, heading, href, link, panel, params, remember, stats, tabs } from "../lib/dom.js";
import { bytes, count, rate } from "../lib/format.js";
import { action, destructive, dialog, field, pairs } from "../lib/forms.js";
import { numeric, table } from "../lib/table.js";
import { importFile, produce } from "./record-dialogs.js";
import { records } from "./records.js";

/** The span of offsets also counts compacted records and transaction markers. @param {any} value */
const estimate = (value) => (value ? `≈ ${count(value)}` : count(value));

function create() {
  const content = [
    field("Name", "name", { required: true }),
    h("div.row", {}, field("Partitions", "partitions", { placeholder: "cluster default", size: "grow" }), field("Replication factor", "replication_factor", { placeholder: "cluster default", size: "grow" })),
    field("Configs", "configs", { rows: 3, placeholder: "cleanup.policy=compact", hint: "One name=value on each line." }),
  ];
  const submit = (values) => call("topics.create", { ...values, configs: Object.fromEntries(pairs(values.configs)) }).then(() => `Created ${values.name}.`);
  dialog({ title: "Create a topic", content, verb: "Create", submit, next: ({ name }) => href("/topic", { name }) });
}

export function topics() {
  const onchange = (event) => {
    remember({ internal: event.target.checked });
    list.update();
  };
  const list = table({
    name: "Topics",
    search: true,
    tools: field("Show internal topics", "internal", { type: "checkbox", value: params().internal, onchange }),
    columns: [
      { title: "Name", key: "name", show: (name, row) => [link("topic", name), " ", row.under_replicated > 0 && badge(`${row.under_replicated} under-replicated`, "bad")] },
      numeric("Partitions", "partitions"),
      numeric("Replicas", "replication_factor"),
      numeric("Records (estimate)", "records_estimate", estimate),
      numeric("Size", "size", bytes),
      numeric("Rate", "rate", rate),
      numeric("Groups", "groups"),
      numeric("Largest lag", "lag"),
    ],
    load: (query, signal) => call("topics.list", { ...query, internal: params().internal }, signal),
    empty: empty("No topics yet", "Create one, or run ", h("code", {}, "ottla topic create orders"), "."),
    refreshSeconds: 5,
  });
  return [heading("Topics", action("Create topic", create, "primary")), card(null, list)];
}

/** @param {string} name @param {(signal: AbortSignal) => Promise<any>} describe */
function partitions(name, describe) {
  const add = () => {
    const content = field("New number of partitions", "count", { required: true, hint: "This cannot be undone, and keys then go to other partitions." });
    dialog({ title: "Add partitions", content, verb: "Add", isDestructive: true, submit: (values) => call("topics.set_partitions", { name, ...values }).then(() => `${name} has ${values.count} partitions.`) });
  };
  const replicas = (ids, row) => ids.map((id) => [badge(row.isr.includes(id) ? String(id) : `${id} out of sync`, row.isr.includes(id) ? "" : "bad"), " "]);
  const columns = [
    numeric("Partition", "partition"),
    numeric("Leader", "leader", (id) => id ?? badge("offline", "bad")),
    { title: "Replicas", key: "replicas", show: replicas },
    numeric("Start offset", "start"),
    numeric("End offset", "end"),
    numeric("Size", "size", bytes),
  ];
  return card(null, table({ name: "Partitions", columns, tools: action("Add partitions", add), load: async (_, signal) => (await describe(signal)).partition_details, refreshSeconds: 5 }));
}

/** @param {string} name */
function configs(name) {
  const change = (config, value) => call("topics.configure", { name, configs: { [config]: value } });
  const edit = (row) => {
    const content = field("Value", "value", { value: row.value, hint: /^(retention|cleanup)/.test(row.name) && "A change can make the broker delete records." });
    dialog({ title: `Set ${row.name}`, content, verb: "Save", submit: ({ value }) => change(row.name, value).then(() => `Set ${row.name}.`) });
  };
  const buttons = (_, row) => [row.source === "topic" && destructive("Reset", row.name, "The cluster's default applies again.", () => change(row.name, null)), " ", action("Edit", () => edit(row))];
  const columns = [
    { title: "Name", key: "name", style: "mono" },
    { title: "Value", key: "value", style: "mono" },
    { title: "Source", key: "source", show: (source) => badge(source, source === "topic" ? "good" : "") },
    { title: "Actions", show: buttons, style: "number" },
  ];
  return card(null, table({ name: "Configs", search: true, columns, load: (_, signal) => call("topics.configs", { name }, signal) }));
}

/** @param {Record<string, string>} params */
export function topic({ name }) {
  const describe = (signal) => call("topics.describe", { name }, signal);
  const summary = (found) => stats({ Partitions: count(found.partitions), Replicas: count(found.replication_factor), "Records (estimate)": estimate(found.records_estimate), Size: bytes(found.size) });
  const readers = [{ title: "Group", key: "name", show: (group) => link("group", group) }, numeric("Lag", "lag")];
  const actions = [
    action("Produce", () => produce(name), "primary"),
    action("Import", () => importFile(name)),
    destructive("Delete", `the topic ${name}`, "All its records are lost.", () => call("topics.delete", { name }), "/topics"),
  ];
  const views = {
    Records: () => records(name),
    Partitions: () => partitions(name, describe),
    Configs: () => configs(name),
    Activity: () => [charts({ topic: name }), card("Groups", table({ name: "Groups", columns: readers, load: async (_, signal) => (await describe(signal)).groups, refreshSeconds: 5 }))],
  };
  return [heading(name ?? "Topic", actions, ["Topics", "/topics"]), panel(describe, summary, 5), tabs(views)];
}

// Subjects, their versions, and the differences between them.

import { call } from "../lib/api.js";
import { diff } from "../lib/diff.js";
import { card, empty, go, h, heading, href, link, panel, stats } from "../lib/dom.js";
import { code, indented } from "../lib/format.js";
import { action, destructive, dialog, field } from "../lib/forms.js";
import { numeric, table } from "../lib/table.js";

const TYPES = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };
const LEVELS = ["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];

/** @param {any} version */
const textOf = ({ type, schema }) => (type === "PROTOBUF" ? schema.trimEnd() : indented(schema).join(""));

/** @param {any} [previous] */
function register(previous) {
  const content = [
    h("div.row", {}, field("Subject", "name", { required: true, value: previous?.name, placeholder: "orders-value", size: "grow" }), field("Type", "type", { choices: TYPES, value: previous?.type })),
    field("Schema", "schema", { rows: 16, required: true, value: previous && textOf(previous), hint: "The registry refuses a version that is not compatible." }),
  ];
  const submit = async (values) => `Registered the schema with id ${(await call("schemas.register", { ...values, references: previous?.references })).id}.`;
  dialog({ title: previous ? "Register a new version" : "Register a schema", content, verb: "Register", submit, next: ({ name }) => href("/schema", { name }), style: "wide" });
}

export function schemas() {
  const columns = [{ title: "Subject", key: "name", show: (name) => link("schema", name) }, { title: "Type", key: "type", show: (type) => TYPES[type] }, numeric("Latest version", "version"), numeric("Id", "id", String)];
  const none = empty("No schemas yet", "Register one, or produce with an Avro, Protobuf or JSON Schema serializer.");
  const list = table({ name: "Schemas", search: true, columns, load: (query, signal) => call("schemas.list", query, signal), empty: none });
  return [heading("Schemas", action("Register schema", () => register(), "primary")), card(null, list)];
}

/** @param {Record<string, string>} params */
export function schema({ name, version, compare }) {
  const load = async (signal) => {
    const found = await call("schemas.get", { name, version }, signal);
    const other = compare ?? found.versions.findLast((number) => number < found.version);
    return { found, other: other && (await call("schemas.get", { name, version: other }, signal)) };
  };
  const draw = ({ found, other }) => {
    const versions = found.versions.map(String);
    const choose = (label, key, value, kept) => field(label, key, { choices: versions, value, size: "narrow", onchange: (event) => go(href("/schema", { name, ...kept, [key]: event.target.value })) });
    const setLevel = () => {
      const submit = ({ level }) => call("schemas.set_compatibility", { name, level }).then(() => `The level of ${name} is ${level}.`);
      dialog({ title: "Set the compatibility level", content: field("Level", "level", { choices: LEVELS, value: found.compatibility }), verb: "Save", submit });
    };
    const references = found.references.map((reference) => h("p", {}, `Refers to ${reference.name}: `, link("schema", reference.subject), `, version ${reference.version}`));
    const tools = h("div.row.fields", {}, choose("Version", "version", found.version), other && choose("Compare with", "compare", other.version, { version }), h("span.grow"), action("Compatibility", setLevel), action("New version", () => register(found), "primary"));
    const changes = other && card(`Changes from version ${other.version} to ${found.version}`, diff(textOf(other), textOf(found)));
    return [
      stats({ Type: TYPES[found.type], Versions: String(versions.length), Id: String(found.id), Compatibility: found.compatibility?.toLowerCase().replace("_", " ") ?? "–" }),
      tools,
      h("div.columns", {}, card(`Version ${found.version}`, code(found.schema, found.type !== "PROTOBUF"), references), changes),
    ];
  };
  const remove = destructive("Delete", `the subject ${name}`, "All its versions are soft-deleted. Records that use them stay readable.", () => call("schemas.delete", { name }), "/schemas");
  return [heading(name ?? "Schema", remove, ["Schemas", "/schemas"]), panel(load, draw)];
}

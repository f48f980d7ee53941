// Creates or edits a connector, with a form that is built from the definitions of its settings.

import { call, parse } from "../lib/api.js";
import { card, empty, fill, go, h, heading, href, notice, panel, toast } from "../lib/dom.js";
import { code, plural } from "../lib/format.js";
import { action, dialog, field, form, pairs } from "../lib/forms.js";
import { table } from "../lib/table.js";
import { describeClass } from "./connector-classes.js";

/** The name of the text area for settings without a definition. No setting has a space in its name. */
const OTHERS = "other settings";

function chooseClass() {
  const columns = [
    { title: "Connector", key: "title", show: (title, row) => h("a", { href: href("/connector-form", { class: row.class }) }, title) },
    { title: "Type", key: "type" },
    { title: "What it does", key: "about", style: "prose" },
    { title: "Class", key: "class", style: "mono", show: (name) => name.split(".").at(-1) },
  ];
  const load = async (_, signal) => (await call("connectors.plugins", {}, signal)).map((one) => ({ ...one, ...describeClass(one.class) })).sort((a, b) => a.rank - b.rank);
  return card(null, table({ name: "Connectors", search: true, columns, load }));
}

/** Creates or replaces a connector from the JSON that Connect's REST API takes. @param {string} [existing] */
async function editJson(existing) {
  const value = existing && JSON.stringify(await call("connectors.config", { name: existing }), null, 2);
  let name = existing;
  const submit = async ({ json }) => {
    const given = parse(json.trim(), true);
    if (given.initial_state) throw new Error("initial_state is not supported here.");
    const config = Object.fromEntries(Object.entries(given.config ?? given).map(([key, setting]) => [key, typeof setting === "boolean" ? String(setting) : setting]));
    name = existing ?? given.name ?? config.name;
    await call("connectors.save", { name, config, replace: Boolean(existing) });
    return `Saved ${name}.`;
  };
  const content = field("JSON", "json", { rows: 16, required: true, value, placeholder: '{"name": "…", "config": {"connector.class": "…"}}' });
  dialog({ title: existing ? `Edit ${existing}` : "Create a connector", content, verb: "Save", submit, next: () => href("/connector", { name }), style: "wide" });
}

/** @param {any} setting @param {string | undefined} value @param {boolean} showsErrors */
function control({ name, type, required, choices, errors, documentation, default: preset }, value, showsErrors) {
  const allowed = type === "BOOLEAN" ? ["true", "false"] : type === "LIST" ? [] : choices;
  const options = { value: value ?? "", hint: documentation, error: showsErrors && errors.join(" "), placeholder: preset };
  if (type === "PASSWORD") Object.assign(options, { type: "password", autocomplete: "new-password" });
  // An input would drop the line breaks of a key or a query.
  if (value?.includes("\n")) Object.assign(options, { rows: 4, type: null });
  if (allowed.length) Object.assign(options, { choices: { "": preset ? `default (${preset})` : "", ...Object.fromEntries([...allowed, ...(value ? [value] : [])].map((one) => [one, one])) } });
  return field(required ? `${name} (required)` : name, name, options);
}

/** @param {Record<string, string>} initial @param {any[]} definitions @param {string} [existing] */
function editor(initial, definitions, existing) {
  const [fields, result] = [h("div.stack"), h("div.stack")];
  const fixed = { "connector.class": initial["connector.class"], ...(existing && { name: existing }) };
  const draw = (config, settings, showsErrors) => {
    const shown = [...new Map(settings.filter(({ name, type }) => type && !(name in fixed)).map((one) => [one.name, one])).values()];
    const isMain = ({ name, required, importance, errors }) => required || importance === "HIGH" || /^(key|value)\.converter$/.test(name) || name in config || errors.length > 0;
    const section = (chosen) => h("div.columns", {}, chosen.map((setting) => control(setting, config[setting.name], showsErrors)));
    const others = Object.entries(config).filter(([name]) => !(name in fixed) && !shown.some((setting) => setting.name === name));
    const [multiline, simple] = [true, false].map((wanted) => others.filter(([, value]) => value.includes("\n") === wanted));
    fill(
      fields,
      section(shown.filter(isMain)),
      multiline.map(([name, value]) => field(name, name, { rows: 4, value })),
      h("details", {}, h("summary", {}, "More settings"), section(shown.filter((setting) => !isMain(setting)))),
      field("Other settings", OTHERS, { rows: 3, value: simple.map((pair) => pair.join("=")).join("\n"), hint: "One name=value on each line, such as those of transforms and converters." }),
    );
  };
  const submit = async ({ [OTHERS]: others, ...values }, verb) => {
    // An empty value means the default, unless the connector already has it.
    const given = Object.entries(values).filter(([name, value]) => value !== "" || initial[name] === "");
    const config = { ...Object.fromEntries([...given, ...pairs(others)]), ...fixed };
    fill(result);
    const settings = await call("connectors.validate", { config });
    draw(config, settings, true);
    const invalid = settings.filter(({ errors }) => errors.length);
    if (invalid.length) throw new Error([`${plural(invalid.length, "setting")} to correct:`, ...invalid.map(({ name, errors }) => `${name}: ${errors.join(" ")}`)].join("\n"));
    if (verb === "validate") fill(result, notice("good", "The configuration is valid."));
    if (verb === "preview") {
      fill(result, notice("", "Reading the first records…"));
      const records = await call("connectors.preview", { config }).finally(() => fill(result));
      fill(result, h("h2", {}, "Preview"), records.length ? records.map((record) => code(record, true)) : empty("There was nothing to read"));
    }
    if (verb === "save") {
      await call("connectors.save", { name: config.name, config, replace: Boolean(existing) });
      toast(`Saved ${config.name}.`);
      go(href("/connector", { name: config.name }));
    }
  };
  draw(initial, definitions, false);
  const buttons = [h("button", { value: "validate" }, "Validate"), h("button", { value: "preview" }, "Preview"), h("button.primary", { value: "save" }, existing ? "Save" : "Create")];
  return card(describeClass(fixed["connector.class"]).title, form(fields, buttons, submit), result);
}

/** @param {Record<string, string>} params */
export function connectorForm({ name, class: plugin }) {
  const load = async (signal) => {
    const config = name ? await call("connectors.config", { name }, signal) : { "connector.class": plugin };
    return { config, settings: await call("connectors.validate", { config }, signal) };
  };
  const content = name || plugin ? panel(load, ({ config, settings }) => editor(config, settings, name)) : chooseClass();
  return [heading(name ? `Edit ${name}` : "Create a connector", action(name ? "Edit as JSON" : "Paste JSON", () => editJson(name)), ["Connectors", "/connectors"]), content];
}

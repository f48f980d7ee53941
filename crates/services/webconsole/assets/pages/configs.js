// The configs of a topic or broker.

import { call } from "../lib/api.js";
import { badge, card, fill, h, notice } from "../lib/dom.js";
import { action, dialog, field } from "../lib/forms.js";
import { table } from "../lib/table.js";

const DOUBLE_CLICK_MS = 500;
const UNITS = { ms: "Milliseconds, or a time such as 7d, 12h or 30min.", bytes: "Bytes, or a size such as 500MB or 1GiB." };

/**
 * Opens the dialog that sets or resets a config. A change that deletes records needs a second click, after it has said how many.
 * @param {"topic" | "broker"} kind @param {string} name @param {any} row
 */
export function editConfig(kind, name, row, isReset = false) {
  const warning = h("div", { hidden: true });
  const input = isReset ? h("p", {}, "The default applies again.") : field("Value", "value", { value: row.value, type: row.sensitive && "password", hint: UNITS[row.name.split(".").at(-1)], onfocus: (event) => event.target.select() });
  const verb = isReset ? "Reset" : "Save";
  let warnedOf;
  let warnedAt = 0;
  const submit = async ({ value = null }) => {
    const change = { name, configs: { [row.name]: value } };
    const { changes, deletes } = await call(`${kind}s.config_effect`, change);
    if (deletes && (warnedOf !== changes || Date.now() - warnedAt < DOUBLE_CLICK_MS)) {
      [warnedOf, warnedAt, warning.hidden] = [changes, Date.now(), false];
      fill(warning, notice("bad", `This sets ${changes}. `, h("strong", {}, deletes), ` Press ${verb} again to confirm.`));
      return null;
    }
    await call(`${kind}s.configure`, change);
    return `Set ${changes}.`;
  };
  dialog({ title: `${isReset ? "Reset" : "Set"} ${row.name}`, content: [row.documentation && h("p.muted", {}, row.documentation), input, warning], verb, submit });
}

/** @param {"topic" | "broker"} kind @param {string} name */
export function configs(kind, name) {
  const buttons = (_, row) => !row.read_only && [row.source === kind && action("Reset", () => editConfig(kind, name, row, true), "danger"), " ", action("Edit", () => editConfig(kind, name, row))];
  const columns = [
    { title: "Name", key: "name", style: "prose", show: (config, row) => [h("code", {}, config), h("small", {}, row.documentation)] },
    { title: "Value", key: "value", style: "wrap", show: (value, row) => (row.meaning ? [row.meaning, h("small", {}, value)] : row.sensitive ? "••••••" : value || "–") },
    { title: "Source", key: "source", show: (source) => badge(source, source === kind ? "good" : "") },
    { title: "Actions", show: buttons, style: "number" },
  ];
  return card(null, table({ name: "Configs", search: true, columns, load: (_, signal) => call(`${kind}s.configs`, { name }, signal) }));
}

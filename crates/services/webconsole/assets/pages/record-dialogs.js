// The dialogs of records: details, produce, import and replay.

import { call, session, upload, urlOf } from "../lib/api.js";
import { badge, fill, h, notice, panel, remember, toast } from "../lib/dom.js";
import { bytes, code, plural, time } from "../lib/format.js";
import { action, button, dialog, field, modal, pairs } from "../lib/forms.js";

export const DECODERS = { auto: "Automatic", text: "Text", json: "JSON", registry: "Registered schema", integer: "Integer", hex: "Hex", base64: "Base64" };

/** Shows one record. @param {any} query @param {{partition: any, offset: any}} at */
export function showRecord({ topic, key_format, value_format }, { partition, offset }) {
  const one = { topic, uncommitted: true, spans: [[partition, offset, String(BigInt(offset) + 1n)]] };
  const formats = { key_format, value_format };
  const body = h("div");
  const part = (title, name, found) => {
    if (!found) return h("p", {}, h("strong", {}, title), " is null.");
    const onchange = (event) => {
      formats[`${name}_format`] = event.target.value;
      load();
    };
    const download = session.export && h("a.button", { href: urlOf("records.raw", { ...one, part: name }), download: true }, `Download ${name}`);
    const facts = h("div.grow", {}, h("strong", {}, title), " ", badge(found.decoder), " ", h("span.muted", {}, bytes(found.size), found.schema_id != null && ` · schema id ${found.schema_id}`));
    return [
      h("div.row.fields", {}, facts, field(`Show ${name} as`, name, { choices: DECODERS, value: formats[`${name}_format`], onchange }), download),
      found.error && notice("warn", found.error),
      code(found.decoder === "hex" ? found.text.replace(/../g, "$& ") : found.text, found.json && !found.truncated),
      found.truncated && notice("", `Only the beginning of the ${name} is shown.`),
    ];
  };
  const draw = (record) => [
    h("p.muted", {}, `${time(record.timestamp)} (${record.timestamp})`),
    part("Key", "key", record.key),
    part("Value", "value", record.value),
    record.header_count > 0 && [h("strong", {}, plural(record.header_count, "header")), code(record.headers.map(({ key, value }) => `${key}: ${value}`).join("\n"))],
  ];
  const load = () => fill(body, panel((signal) => call("records.get", { ...one, ...formats }, signal), draw));
  load();
  const [here, content] = [location.pathname, (close) => [body, h("footer.row", {}, action("Send again", () => (close(), replay(one))), button("Close", close))]];
  remember({ record: `${partition}@${offset}` });
  modal(`Partition ${partition}, offset ${offset}`, content, "wide").addEventListener("close", () => location.pathname === here && remember({ record: null }));
}

/** @param {string} topic */
export function produce(topic) {
  const formats = { ...DECODERS, auto: "The topic's schema, or text" };
  const content = [
    h("div.row", {}, field("Key", "key", { size: "grow", placeholder: "null" }), field("Key format", "key_format", { choices: formats })),
    field("Value", "value", { rows: 7 }),
    h("div.row.fields", {}, field("Value format", "value_format", { choices: formats, size: "grow" }), field("Partition", "partition", { size: "narrow", placeholder: "by key" }), field("Null value (tombstone)", "tombstone", { type: "checkbox" })),
    field("Headers", "headers", { rows: 2, hint: "One name=value on each line." }),
  ];
  const submit = async (values) => {
    const at = await call("records.produce", { ...values, topic, key: values.key || null, value: values.tombstone ? null : values.value, headers: pairs(values.headers) });
    return `Wrote the record to partition ${at.partition}, offset ${at.offset}.`;
  };
  dialog({ title: `Produce to ${topic}`, content, verb: "Produce", submit });
}

/** @param {string} topic */
export function importFile(topic) {
  const content = [
    field("File", "file", { type: "file", required: true, hint: "An export, CSV, Excel, JSON, or lines of text. Nothing is written unless the whole file is valid." }),
    h("div.row", {}, field("Key column or field", "key_field", { size: "grow", placeholder: "none" }), field("Sheet", "sheet", { size: "grow", placeholder: "the only one" })),
    field("Encoding", "encoding", { placeholder: "Unicode or Western European", hint: "For other text, such as windows-1251 or shift_jis." }),
  ];
  const submit = async ({ file, ...options }) => {
    const { records, notes } = await upload("records.import", { topic, file: file.name, ...options }, file);
    for (const note of notes) toast(note, "warn");
    return `Imported ${plural(records, "record")}.`;
  };
  dialog({ title: `Import into ${topic}`, content, verb: "Import", submit });
}

/** Sends the records of a query again. @param {any} query */
export function replay(query) {
  const which = query.spans ? "This record is" : query.filter || query.key ? "All records that match the search are" : "All records from the chosen start are";
  const content = [
    h("p", {}, `${which} sent again, with keys, values and headers unchanged. Nothing is removed from ${query.topic}.`),
    field("Target topic", "target", { placeholder: "the topic in each dead letter's header" }),
  ];
  const submit = async ({ target }) => {
    const { records, warnings } = await call("records.replay", { ...query, target });
    for (const warning of warnings) toast(warning, "warn");
    return `Sent ${plural(records, "record")} again.`;
  };
  dialog({ title: "Replay records", content, verb: "Replay", submit, isDestructive: true });
}

// The dialogs that write records: produce, edit, import and replay.

import { call, upload } from "../lib/api.js";
import { h, notice, panel } from "../lib/dom.js";
import { code, indented, plural } from "../lib/format.js";
import { dialog, field, pairs, previewed } from "../lib/forms.js";
import { numeric, table } from "../lib/table.js";

export const DECODERS = { auto: "Automatic", text: "Text", json: "JSON", registry: "Registered schema", integer: "Integer", int16: "16-bit integer", int32: "32-bit integer", int64: "64-bit integer", float: "Float", double: "Double", hex: "Hex", base64: "Base64" };
const ENCODERS = { ...DECODERS, auto: "Like the topic's records" };
const FILE_ENCODINGS = {
  "": "Unicode (UTF-8 or UTF-16)",
  "windows-1252": "Western (Windows-1252, Latin-1)",
  "iso-8859-15": "Western (ISO 8859-15)",
  macintosh: "Western (Mac OS)",
  "windows-1250": "Central European (Windows-1250)",
  "iso-8859-2": "Central European (ISO 8859-2)",
  "windows-1251": "Cyrillic (Windows-1251)",
  "koi8-r": "Cyrillic (KOI8-R)",
  "windows-1253": "Greek (Windows-1253)",
  "windows-1254": "Turkish (Windows-1254)",
  "windows-1255": "Hebrew (Windows-1255)",
  "windows-1256": "Arabic (Windows-1256)",
  "windows-1257": "Baltic (Windows-1257)",
  "windows-1258": "Vietnamese (Windows-1258)",
  "windows-874": "Thai (Windows-874)",
  shift_jis: "Japanese (Shift JIS)",
  "euc-jp": "Japanese (EUC-JP)",
  "iso-2022-jp": "Japanese (ISO-2022-JP)",
  gb18030: "Simplified Chinese (GBK, GB 18030)",
  big5: "Traditional Chinese (Big5)",
  "euc-kr": "Korean (EUC-KR)",
  "utf-16le": "UTF-16LE without a byte-order mark",
  "utf-16be": "UTF-16BE without a byte-order mark",
};
const PARTITIONERS = { "": "Like the topic's keys", murmur2: "murmur2 (Java)", crc32: "crc32 (librdkafka)", fnv1a: "fnv1a (Sarama)" };

/** The `.proto` file and message that this browser has for a topic. @param {string} topic @returns {{proto?: string, message?: string}} */
export const protoOf = (topic) => JSON.parse(localStorage.getItem(`proto:${topic}`) ?? "{}");

/** @param {string} topic */
export function chooseProto(topic) {
  const content = [
    field("File", "file", { type: "file", accept: ".proto", hint: "For values that have no schema id. It stays in this browser; save without a file to remove it." }),
    field("Message", "message", { value: protoOf(topic).message, placeholder: "the only one" }),
  ];
  const submit = async ({ file, message }) => {
    localStorage.setItem(`proto:${topic}`, JSON.stringify(file ? { proto: await file.text(), message } : {}));
    return file ? `Values are decoded with ${file.name}.` : "No file is used.";
  };
  dialog({ title: "Decode with a .proto file", content, verb: "Save", submit });
}

/** The server's messages name flags of the command line. The fields have the same names. @param {string} message */
function withFieldNames(message) {
  const label = (_, flag) => `“${flag === "to" ? "Target topic" : flag[0].toUpperCase() + flag.slice(1).replaceAll("-", " ")}”`;
  return message.replace(/--((?:key-|value-)?(?:format|subject|message|schema-id)|partition(?:er)?|timestamps|raw|file-type|separator|header-row|add-versions|column-type|to)\b/g, label);
}

/** @param {Error} error @returns {never} */
function inFormTerms(error) {
  throw new Error(withFieldNames(error.message));
}

const grown = (label, name, options = {}) => field(label, name, { size: "grow", ...options });
const partitioner = () => grown("Partitioner", "partitioner", { choices: PARTITIONERS });
const raw = () => field("Raw: keep the bytes, whatever format the topic has", "raw", { type: "checkbox" });

/** The fields that decide where the topic's records do not. @param {Record<string, any>} values @param {...any} more */
function encodingOptions(values, ...more) {
  const rows = [
    [grown("Key format", "key_format", { choices: ENCODERS, value: values.key_format }), grown("Value format", "value_format", { choices: ENCODERS, value: values.value_format })],
    [grown("Key subject", "key_subject"), grown("Subject", "subject")],
    [grown("Key schema id", "key_schema_id"), grown("Schema id", "schema_id")],
    [grown("Key message", "key_message"), grown("Message", "message", { value: values.message })],
    [partitioner(), grown("Partition", "partition", { placeholder: "by key" })],
  ];
  return h("details", {}, h("summary", {}, "Encoding and partition"), h("div.stack", {}, rows.map((row) => h("div.row", {}, row)), more));
}

/** Writes a record. With a warning it asks first, because a record cannot be taken back. @param {Record<string, any>} record */
async function send(record) {
  const write = (ask) => call("records.produce", { ...record, ask }).catch(inFormTerms);
  const success = ({ partition, offset }) => `Wrote the record to ${record.topic}, partition ${partition}, offset ${offset}.`;
  const result = await write(true);
  if (!result.notes.length) return success(result);
  const content = [result.notes.map((note) => notice("warn", withFieldNames(note))), h("p", {}, "A record cannot be taken back.")];
  dialog({ title: "Write this record?", content, verb: "Write anyway", isDestructive: true, submit: async () => success(await write(false)) });
  return "";
}

/** @param {{name: string, value: string}[]} configs */
export const isCompacted = (configs) => configs.some(({ name, value }) => name === "cleanup.policy" && value.includes("compact"));

/** @param {string} topic */
export async function produce(topic) {
  const [{ key, value }, file] = [await call("topics.encoding", { name: topic }), protoOf(topic)];
  const hint = (part) => (part.error ? "The topic's records leave its encoding unclear." : `Written as ${part.title}.`);
  const content = [
    field("Key", "key", { placeholder: key.example ?? "null", hint: hint(key) }),
    field("Value", "value", { rows: 8, value: value.example && indented(value.example).join(""), hint: file.proto ? "Written with the .proto file." : hint(value) }),
    field("Null value (tombstone)", "tombstone", { type: "checkbox" }),
    field("Headers", "headers", { rows: 2, hint: "One name=value on each line." }),
    encodingOptions(file),
  ];
  const submit = async (values) => send({ ...file, ...values, topic, key: values.key || null, value: values.tombstone ? null : values.value, headers: pairs(values.headers) });
  dialog({ title: `Produce to ${topic}`, content, verb: "Produce", submit });
}

/** Sends a changed copy of a record. What is not changed keeps its bytes. @param {any} source @param {any} record @param {any} formats */
export function edit(source, record, formats) {
  const part = (label, name, rows) => field(label, name, { rows, value: record[name]?.text, placeholder: !record[name] && "null", readonly: record[name]?.truncated, hint: record[name]?.truncated && "It is too long to be edited." });
  const home = record.origin ?? { topic: source.topic, partition: record.partition };
  const content = [field("Topic", "topic", { required: true, value: home.topic }), part("Key", "key", 1), part("Value", "value", 10), h("p.muted", {}, "The headers are kept, and the original record stays."), encodingOptions(formats)];
  const submit = (values) => {
    // A text area turns every line break into a line feed.
    const [key, value] = ["key", "value"].map((name) => (values[name] === (record[name]?.text ?? "").replace(/\r\n?/g, "\n") ? undefined : values[name]));
    const staysHome = key === undefined && values.topic === home.topic && !values.partitioner;
    return send({ ...values, proto: formats.proto, source, key: key === "" ? null : key, value, partition: values.partition || (staysHome ? home.partition : null) });
  };
  dialog({ title: "Edit and resend", content, verb: "Send", submit, style: "wide" });
}

/** Writes a tombstone with the bytes of a record's key, to its partition. @param {any} source @param {any} record */
export function deleteKey(source, { key, partition }) {
  const { topic } = source;
  const effect = (configs) => (isCompacted(configs) ? h("p", {}, "Compaction then deletes the key's earlier records there.") : notice("warn", "The topic is not compacted, so the key's earlier records stay."));
  const content = [code(key.text), h("p", {}, `A tombstone is written to partition ${partition}.`), panel((signal) => call("topics.configs", { name: topic }, signal), effect)];
  dialog({ title: "Delete this key?", content, verb: "Delete", isDestructive: true, submit: () => send({ topic, source, partition, value: null }) });
}

/** The first records of an import or replay. @param {any[]} rows @param {string[]} warnings */
function firstRecords(rows, warnings) {
  const columns = [{ title: "Topic", key: "topic" }, numeric("Partition", "partition"), { title: "Key", key: "key", style: "mono" }, { title: "Format", key: "value_format" }, { title: "Value", key: "value", style: "mono.wide" }];
  return [warnings.map((warning) => notice("warn", withFieldNames(warning))), rows.length > 0 && [h("p.muted", {}, "The first records:"), table({ name: "First records", columns, rows })]];
}

/** @param {string} topic */
export function importFile(topic) {
  const types = { "": "By name and content", csv: "CSV", json: "JSON", text: "Lines of text", binary: "The whole file as one record" };
  const content = [
    field("File", "file", { type: "file", required: true, hint: "An export, CSV, Excel, JSON, or lines of text. Nothing is written unless the whole file is valid." }),
    h("div.row", {}, grown("Key column or field", "key_field", { placeholder: "none, or such as customer.id" }), grown("Sheet", "sheet", { placeholder: "the only one" })),
    h("div.row", {}, grown("File type", "file_type", { choices: types }), grown("Timestamps", "timestamps", { choices: { "": "Keep", now: "Now" } })),
    h("div.row", {}, grown("Encoding", "encoding", { choices: FILE_ENCODINGS }), grown("Separator", "separator", { placeholder: "detected" }), grown("Header row", "header_row", { placeholder: "detected" })),
    field("Column types", "column_types", { rows: 2, placeholder: "zip=text", hint: "text, number or boolean. By default the topic's schema or the cells decide." }),
    encodingOptions({}, raw(), field("Add versions: an export's schemas may become the latest of their subjects", "add_versions", { type: "checkbox" })),
  ];
  previewed(`Import into ${topic}`, content, async ({ file, ...values }) => {
    const run = (dry_run) => upload("records.import", { ...values, topic, file: file.name, column_types: Object.fromEntries(pairs(values.column_types)), dry_run }, file).catch(inFormTerms);
    const { records, first, notes } = await run(true);
    return { title: `Import ${plural(records, "record")}?`, content: firstRecords(first, notes), verb: "Import", isDestructive: false, submit: async () => `Imported ${plural((await run(false)).records, "record")}.` };
  });
}

/** Sends the records of a query again. @param {any} query */
export function replay(query, target = "") {
  const content = [
    h("p", {}, `Keys, values and headers are sent unchanged, and nothing is removed from ${query.topic}. The preview counts the records.`),
    h("div.row", {}, grown("Target topic", "target", { value: target, placeholder: "each dead letter's origin" }), partitioner()),
  ];
  previewed("Replay records", content, async (values) => {
    const { records, first, warnings, spans, topics } = await call("records.replay", { ...query, ...values, dry_run: true }).catch(inFormTerms);
    const submit = async () => `Sent ${plural((await call("records.replay", { ...query, ...values, spans })).records, "record")} again.`;
    return { title: `Send ${plural(records, "record")}${topics.length ? ` to ${topics.join(", ")}` : ""}?`, content: firstRecords(first, warnings), verb: "Replay", submit };
  });
}

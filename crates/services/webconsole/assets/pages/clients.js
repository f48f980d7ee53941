// The busiest clients and topics.

import { call } from "../lib/api.js";
import { card, empty, fill, h, heading, link, notice, tabs } from "../lib/dom.js";
import { bytes, rate } from "../lib/format.js";
import { action } from "../lib/forms.js";
import { numeric, table } from "../lib/table.js";
import { setQuota } from "./access.js";

/** @param {number} value */
const byteRate = (value) => `${bytes(value)}/s`;
const TRAFFIC = [numeric("In", "bytes_in", byteRate), numeric("Out", "bytes_out", byteRate)];
const REQUESTS = [numeric("Requests", "requests", rate), numeric("Errors", "errors", rate)];

const SEVERAL = "This row stands for several client ids. With <default>, every client of this user gets the limit for itself. Without a client id, they all share it.";

/** @param {any} _ @param {any} row */
function offerQuota(_, { user, client_id, bytes_in, bytes_out }) {
  const quota = bytes_out > bytes_in ? "consumer_byte_rate" : "producer_byte_rate";
  const isOne = client_id && !client_id.endsWith("*");
  return user !== "*" && action("Quota", () => setQuota({ user, client_id: isOne ? client_id : "<default>", quota }, isOne ? undefined : SEVERAL));
}

const ADDRESS_COLUMNS = [
  { title: "User", key: "user", show: (user, { address }) => [user, h("small", {}, address)] },
  { title: "Actions", show: offerQuota },
  ...TRAFFIC,
  ...REQUESTS,
  numeric("Throttled", "throttle_ms", (ms) => `${Math.round(ms)} ms/s`),
  numeric("Connections", "connections"),
  numeric("New producers", "producer_ids", rate),
];
const CLIENT_COLUMNS = [{ title: "Client id", key: "client_id", style: "wide", show: (id, { library }) => [id || "–", h("small", { title: library }, library)] }, ...ADDRESS_COLUMNS];
const TOPIC_COLUMNS = [{ title: "Topic", key: "topic", show: (name) => link("topic", name) }, ...TRAFFIC, numeric("Records in", "records_in", rate), ...REQUESTS];

/** @param {string} name @param {import("../lib/table.js").Column[]} columns */
function busiest(name, columns) {
  const missing = h("div.stack");
  const load = async (_, signal) => {
    const activity = await call("cluster.activity", {}, signal);
    fill(missing, activity.not_measured.map(({ broker, reason }) => notice("warn", `Broker ${broker} is not measured: ${reason}.`)));
    return activity[name.toLowerCase()];
  };
  const none = empty(`No ${name.toLowerCase()} are active`);
  return card(null, missing, table({ name, columns, load, search: true, empty: none, refreshSeconds: 2 }), h("p.muted", {}, "Rates cover the last five to ten seconds."));
}

export function clients() {
  const views = { Clients: () => busiest("Clients", CLIENT_COLUMNS), Addresses: () => busiest("Addresses", ADDRESS_COLUMNS), Topics: () => busiest("Topics", TOPIC_COLUMNS) };
  return [heading("Clients"), tabs(views)];
}

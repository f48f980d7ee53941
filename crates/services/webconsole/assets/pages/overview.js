// The cluster: health first, then charts, brokers, quorum and disks.

import { call } from "../lib/api.js";
import { charts } from "../lib/chart.js";
import { badge, card, h, heading, notice, panel, stats } from "../lib/dom.js";
import { bytes, count } from "../lib/format.js";
import { numeric, table } from "../lib/table.js";

/** @param {any} cluster */
function health({ troubles, notices }) {
  const others = notices.map((text) => notice("warn", text));
  if (!troubles) return notice("", "The cluster's health is not shown, because it needs the Describe permission on the cluster.");
  if (troubles.length) return [notice("bad", h("strong", {}, "Not healthy"), troubles.map((text) => `\n${text}`)), others];
  return [notice("good", h("strong", {}, "Healthy."), " All replicas are in sync, all controllers follow the leader, and no broker reports a problem."), others];
}

const BROKERS = [numeric("Id", "id"), { title: "Address", key: "address" }, { title: "Rack", key: "rack" }, numeric("Leaders", "leaders"), numeric("Replicas", "replicas"), numeric("Size", "size", bytes)];
const QUORUM = [numeric("Id", "id"), { title: "Role", key: "role", show: (role) => badge(role, role === "leader" ? "good" : "") }, numeric("Log end", "log_end"), numeric("Lag", "lag")];

/** @param {any} mirror */
function mirrorCard({ mirror, source, state, topic_count, failed_partitions, lag, lag_seconds, fetch_age_seconds }) {
  const seconds = (value) => (value === null ? "unknown" : `${value} s`);
  const progress = state === "stopped" ? {} : { "Lag in records": lag === null ? "unknown" : count(lag), "Lag in time": seconds(lag_seconds), "Since the last fetch": seconds(fetch_age_seconds) };
  return card(`Mirror ${mirror} of ${source}: ${state}`, stats({ Topics: count(topic_count), "Failed partitions": count(failed_partitions), ...progress }));
}

/** @param {any} _ @param {any} disk */
function usage(_, { total, free, error }) {
  if (error) return badge(error, "bad");
  const percent = total && Math.round((100 * (total - free)) / total);
  return total && h("span.row", {}, h("progress", { max: 100, value: percent, "aria-label": "Used space" }), `${percent} % used`);
}

export function overview() {
  let pending;
  // The panels refresh together, and share one request.
  const load = (signal) => {
    pending ??= call("cluster.overview", {}, signal).finally(() => setTimeout(() => (pending = undefined), 500));
    return pending;
  };
  const summary = (cluster) => {
    const size = cluster.troubles && cluster.brokers.reduce((sum, broker) => sum + Number(broker.size), 0);
    return [health(cluster), stats({ Brokers: count(cluster.brokers.length), Topics: count(cluster.topics), Partitions: count(cluster.partitions), "Stored data": bytes(size) }), cluster.mirrors.map(mirrorCard)];
  };
  const list = (name, columns, key) => card(name, table({ name, columns, load: async (_, signal) => (await load(signal))[key], refreshSeconds: 5 }));
  const disks = [numeric("Broker", "broker"), { title: "Log directory", key: "path" }, numeric("Free", "free", bytes), numeric("Total", "total", bytes), { title: "State", key: "error", show: usage }];
  return [
    heading("Overview"),
    panel(load, summary, 5),
    charts({}),
    h("div.columns", {}, list("Brokers", BROKERS, "brokers"), list("Controllers", QUORUM, "quorum")),
    card("Disks", table({ name: "Disks", columns: disks, load: (_, signal) => call("cluster.disks", {}, signal), refreshSeconds: 30 })),
  ];
}

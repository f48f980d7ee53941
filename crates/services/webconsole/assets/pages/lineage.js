// The graph of where records flow, with rates and lag.

import { call } from "../lib/api.js";
import { card, empty, fill, h, heading, href, notice, panel, remember, toneOf } from "../lib/dom.js";
import { count, plural, rate } from "../lib/format.js";
import { layout } from "../lib/layout.js";
import { pageOf } from "./search.js";

const [WIDTH, HEIGHT, COLUMN, ROW, MARGIN] = [168, 62, 206, 80, 4];
const [NAME_MAX, CAPITALS_MAX] = [21, 17];
/** A larger graph cannot be read. The search narrows it. */
const NODES_MAX = 400;

/** Keeps the nodes whose names match, and all that is upstream or downstream of them. @param {any} graph @param {string} search */
function narrow({ nodes, edges }, search) {
  const matches = nodes.filter(({ name }) => name.toLowerCase().includes(search.toLowerCase())).map(({ id }) => id);
  const reach = (near, far) => {
    const [found, next] = [new Set(matches), Map.groupBy(edges, (edge) => edge[near])];
    for (const id of found) for (const edge of next.get(id) ?? []) found.add(edge[far]);
    return [...found];
  };
  const kept = new Set([...reach("from", "to"), ...reach("to", "from")]);
  return { nodes: nodes.filter(({ id }) => kept.has(id)), edges: edges.filter(({ from, to }) => kept.has(from) && kept.has(to)) };
}

/** @param {{nodes: any[], edges: any[]}} graph */
function drawing({ nodes, edges }) {
  const places = layout(nodes, edges);
  const at = (id) => ({ x: MARGIN + places.get(id).column * COLUMN, y: MARGIN + places.get(id).row * ROW });
  const flowing = new Set(nodes.filter((node) => node.rate > 0).map(({ id }) => id));
  const edge = ({ from, to }) => {
    const [x1, y1, x2, y2] = [at(from).x + WIDTH, at(from).y + HEIGHT / 2, at(to).x - 2, at(to).y + HEIGHT / 2];
    const bend = Math.max(20, Math.abs(x2 - x1) / 2);
    return h(`path.${flowing.has(from) || flowing.has(to) ? "flowing" : ""}`, { d: `M${x1} ${y1}C${x1 + bend} ${y1} ${x2 - bend} ${y2} ${x2} ${y2}`, "marker-end": "url(#arrow)" });
  };
  const node = ({ id, kind, name, state, ...rest }) => {
    const reads = edges.filter(({ to, lag }) => to === id && lag != null);
    const [lags, bound] = [reads.map(({ lag }) => BigInt(lag)), reads.some((edge) => edge.lag !== edge.lag_at_most) ? "≥ " : ""];
    const facts = kind === "topic" ? rate(rest.rate) : [state?.toLowerCase(), lags.length && `lag ${bound}${count(String(lags.reduce((a, b) => a + b)))}`].filter(Boolean).join(" · ");
    const target = kind === "query" ? href("/sql", { text: `EXPLAIN ${name};` }) : pageOf(kind, name);
    const most = name === name.toUpperCase() ? CAPITALS_MAX : NAME_MAX;
    const shown = name.length > most ? `${name.slice(0, most - 8)}…${name.slice(-7)}` : name;
    // A title replaces its parent's text in the link's accessible name, so it must not stand above the kind and the facts.
    const texts = [h("text.kind", { x: 10, y: 16 }, kind), h("text.name", { x: 10, y: 34 }, shown, h("title", {}, name)), h("text", { x: 10, y: 52 }, facts)];
    const box = h("g", { transform: `translate(${at(id).x} ${at(id).y})` }, h("rect", { width: WIDTH, height: HEIGHT, rx: 8 }), texts);
    return h(`svg:a.${kind}.${toneOf(state) === "bad" || (kind === "view" && state === "STOPPED") ? "bad" : ""}`, { href: target }, box);
  };
  const [width, height] = [["x", WIDTH], ["y", HEIGHT]].map(([axis, size]) => Math.max(...nodes.map(({ id }) => at(id)[axis])) + Number(size) + MARGIN);
  const arrow = h("marker", { id: "arrow", viewBox: "0 0 8 8", refX: 7, refY: 4, markerWidth: 5, markerHeight: 5, orient: "auto" }, h("path", { d: "M0 0L8 4L0 8z" }));
  const svg = h("svg.graph", { viewBox: `0 0 ${width} ${height}`, role: "group", "aria-label": "Lineage graph" }, arrow, edges.map(edge), nodes.map(node));
  // It shrinks a little to fit, and scrolls beyond that.
  Object.assign(svg.style, { width: "100%", maxWidth: `${width}px`, minWidth: `${0.75 * width}px` });
  return svg;
}

/** @param {Record<string, string>} params */
export function lineage({ search = "" }) {
  const [canvas, notes] = [h("div.scroll"), h("div.stack")];
  let graph;
  const redraw = () => {
    const shown = narrow(graph, box.value);
    if (!graph.nodes.length) fill(canvas, empty("Nothing flows yet", "Connectors, queries, views and groups appear here with the topics between them."));
    else if (!shown.nodes.length) fill(canvas, empty("Nothing matches", "Change the search."));
    else fill(canvas, shown.nodes.length > NODES_MAX ? empty(`The graph has ${plural(shown.nodes.length, "node")}`, "Search for a name to see its part.") : drawing(shown));
    fill(notes, graph.problems.map((text) => notice("warn", text)), graph.unconnected_topics > 0 && h("p.muted", {}, `Not shown: ${plural(graph.unconnected_topics, "topic")} that no connector, query, view or group uses.`));
  };
  const oninput = () => {
    remember({ search: box.value });
    if (graph) redraw();
  };
  const box = h("input", { type: "search", placeholder: "Show what is upstream and downstream of a name  ( / )", "aria-label": "Search the graph", value: search, oninput });
  const draw = (loaded) => {
    const scrolled = canvas.scrollLeft;
    graph = loaded;
    redraw();
    queueMicrotask(() => (canvas.scrollLeft = scrolled));
    return [canvas, notes];
  };
  return [heading("Lineage"), card(null, box, panel((signal) => call("lineage", {}, signal), draw, 3))];
}

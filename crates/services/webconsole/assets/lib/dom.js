// Builds elements. Strings always become text nodes, never markup.

/** @typedef {any} Content A node, a text, a list of them, or nothing. */

const SVG_TAGS = new Set(["svg", "g", "path", "rect", "text", "title", "marker"]);

/** @param {Content[]} children */
function nodes(children) {
  return children.flat(Infinity).filter((child) => child != null && child !== false && child !== "");
}

/**
 * Creates an element from `tag.class.class`; `svg:a` is a link in a drawing. Attributes that begin with `on` are listeners.
 * @param {string} name @param {Record<string, any>} [attributes] @param {...Content} children @returns {any}
 */
export function h(name, attributes = {}, ...children) {
  const [tag, ...classes] = name.split(".");
  const isDrawing = SVG_TAGS.has(tag) || tag === "svg:a";
  const element = isDrawing ? document.createElementNS("http://www.w3.org/2000/svg", tag.replace("svg:", "")) : document.createElement(tag);
  if (classes.some(Boolean)) element.classList.add(...classes.filter(Boolean));
  for (const [key, value] of Object.entries(attributes)) {
    if (key.startsWith("on")) element.addEventListener(key.slice(2), value);
    else if (value != null && value !== false) element.setAttribute(key, value === true ? "" : value);
  }
  element.append(...nodes(children));
  return element;
}

/** Replaces the children of an element. @param {Element} element @param {...Content} children */
export function fill(element, ...children) {
  element.replaceChildren(...nodes(children));
}

let leaving = new AbortController();

/** The signal that is aborted when the user leaves the current view. */
export function viewSignal() {
  return leaving.signal;
}

/** Ends the requests, timers and dialogs of the current view. */
export function leaveView() {
  leaving.abort();
  leaving = new AbortController();
}

/** @param {string} path @param {Record<string, any>} [params] */
export function href(path, params = {}) {
  const query = new URLSearchParams(Object.entries(params).filter(([, value]) => value != null && value !== "" && value !== false));
  return query.size ? `${path}?${query}` : path;
}

/** The parameters of the current view. @returns {Record<string, string>} */
export function params() {
  return Object.fromEntries(new URLSearchParams(location.search));
}

/** Stores parameters in the URL without drawing the view again. @param {Record<string, any>} changes */
export function remember(changes) {
  history.replaceState(null, "", href(location.pathname, { ...params(), ...changes }));
}

/** Shows another view, or draws the current one again. @param {string} [url] */
export function go(url) {
  if (url) history.pushState(null, "", url);
  dispatchEvent(new Event("popstate"));
}

/** A link to a topic, group, schema or connector. @param {string} kind @param {string} name */
export function link(kind, name) {
  return h("a", { href: href(`/${kind}`, { name }) }, name);
}

/** A link to the first record at or after an offset. @param {string} name @param {any} partition @param {any} offset @param {Content} label */
export function recordLink(name, partition, offset, label) {
  return h("a", { href: href("/topic", { name, start: "offset", offset, partitions: partition, record: `${partition}@${offset}` }) }, label);
}

/** Matches the place of a record in a message: `orders-0@7` or `orders-0 offset 7`. */
export const RECORD_PLACE = /([\w.-]{1,249})-(\d+)(?:@|,? offset )(\d+)/;

/** A message in which the place of a record is a link. @param {string} text @returns {Content} */
export function linked(text) {
  const found = RECORD_PLACE.exec(text);
  return found ? [text.slice(0, found.index), recordLink(found[1], found[2], found[3], found[0]), text.slice(found.index + found[0].length)] : text;
}

/** @param {string} text @param {string} [tone] */
export function badge(text, tone = "") {
  return h(`span.badge.${tone}`, {}, text);
}

/** The tone of a group's, connector's or query's state. @param {string} name */
export function toneOf(name) {
  if (/^(running|stable)$/i.test(name)) return "good";
  if (/^(failed|error|dead)$/i.test(name)) return "bad";
  return /^(empty|paused|stopped)$/i.test(name) ? "" : "warn";
}

/** @param {string} [name] */
export function state(name) {
  return name && badge(name === name.toUpperCase() ? name[0] + name.slice(1).toLowerCase() : name, toneOf(name));
}

/** @param {string} tone @param {...Content} content */
export function notice(tone, ...content) {
  return h(`div.notice.${tone}`, { role: tone === "bad" ? "alert" : null }, content);
}

/** @param {string} title @param {...Content} advice */
export function empty(title, ...advice) {
  return h("div.empty", {}, h("strong", {}, title), advice);
}

/** @param {string} text @param {string} [tone] */
export function toast(text, tone = "good") {
  const element = notice(tone, text);
  document.querySelector(".toasts").append(element);
  setTimeout(() => element.remove(), tone === "good" ? 6000 : 20000);
}

/** @param {Content} title @param {...Content} content */
export function card(title, ...content) {
  return h("section.card.stack", {}, title && h("h2", {}, title), content);
}

/** The heading of a view, with a link to the list above it. @param {string} title @param {Content} [actions] @param {[string, string]} [parent] */
export function heading(title, actions = null, parent = undefined) {
  document.title = `${title} · Ottla`;
  return h("header.row", {}, h("div.grow", {}, parent && h("a", { href: parent[1] }, parent[0]), h("h1", { tabindex: -1 }, title)), actions);
}

/** @param {Record<string, Content>} figures */
export function stats(figures) {
  return h("dl.stats", {}, Object.entries(figures).map(([name, value]) => h("div.card", {}, h("dt", {}, name), h("dd", {}, value))));
}

/** Shows the tab that the URL names, by default the first. @param {Record<string, () => Content>} views */
export function tabs(views) {
  const { tab, name } = params();
  const titles = Object.keys(views);
  const current = titles.find((title) => title.toLowerCase() === tab) ?? titles[0];
  const item = (title) => h("a", { href: href(location.pathname, { name, tab: title.toLowerCase() }), "aria-current": title === current && "page" }, title);
  return [h("nav.tabs", { "aria-label": "Sections" }, titles.map(item)), views[current]()];
}

/** Repeats a task while the view is shown and the tab is visible. @param {number} seconds @param {() => Promise<unknown>} task */
export async function every(seconds, task) {
  const signal = viewSignal();
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, seconds * 1000));
    if (signal.aborted) return;
    if (!document.hidden) await task();
  }
}

const SLOW_MS = 5000;

/**
 * A part of a view that loads by itself, so that its failure leaves the others standing.
 * @param {(signal: AbortSignal) => Promise<any>} load @param {(data: any) => Content} draw @param {number} [refreshSeconds]
 */
export function panel(load, draw, refreshSeconds = 0) {
  const element = h("div.stack", { "aria-busy": "true" }, h("div.empty", {}, "Loading…"));
  const signal = viewSignal();
  let shown;
  const update = async () => {
    const timer = setTimeout(() => {
      if (shown) element.prepend(notice("warn", "There has been no response for a while, so this may be out of date."));
      shown = undefined;
    }, SLOW_MS);
    try {
      const data = await load(signal).finally(() => clearTimeout(timer));
      const text = JSON.stringify(data);
      if (text !== shown) fill(element, draw(data));
      shown = text;
    } catch (error) {
      if (signal.aborted) return;
      shown = undefined;
      fill(element, notice("bad", error.message), h("div", {}, h("button", { type: "button", onclick: update }, "Try again")));
    }
    element.removeAttribute("aria-busy");
  };
  update();
  // Drawing again would take the focus from a keyboard user.
  if (refreshSeconds) every(refreshSeconds, async () => element.contains(document.activeElement) || update());
  return element;
}

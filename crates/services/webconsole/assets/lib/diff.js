// Shows the difference between two texts.

import { diffLines } from "../vendor/diff.js";
import { h, notice } from "./dom.js";

/** The unchanged lines that are shown on each side of a change. */
const CONTEXT = 3;

/** @param {string} before @param {string} after */
export function diff(before, after) {
  const parts = diffLines(`${before}\n`, `${after}\n`, { timeout: 2000 });
  if (!parts) return notice("warn", "The versions differ too much to be compared.");
  const lines = ({ value, added, removed }, index) => {
    const [sign, tone] = added ? ["+", "good"] : removed ? ["-", "bad"] : [" ", ""];
    const all = value.slice(0, -1).split("\n").map((line) => h(`span.${tone}`, {}, `${sign} ${line}`));
    const [from, to] = [index ? CONTEXT : 0, all.length - (index < parts.length - 1 ? CONTEXT : 0)];
    if (tone || to - from < 2) return all;
    return [all.slice(0, from), h("details", {}, h("summary", {}, `${to - from} unchanged lines`), all.slice(from, to)), all.slice(to)];
  };
  return h("pre.diff", { tabindex: 0 }, parts.map(lines));
}

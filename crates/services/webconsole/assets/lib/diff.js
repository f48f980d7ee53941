// Shows the difference between two texts.

import { diffLines } from "../vendor/diff.js";
import { h, notice } from "./dom.js";

/** @param {string} before @param {string} after */
export function diff(before, after) {
  const parts = diffLines(`${before}\n`, `${after}\n`, { timeout: 2000 });
  if (!parts) return notice("warn", "The versions differ too much to be compared.");
  const lines = ({ value, added, removed }) => {
    const [sign, tone] = added ? ["+", "good"] : removed ? ["-", "bad"] : [" ", ""];
    return value.slice(0, -1).split("\n").map((line) => h(`span.${tone}`, {}, `${sign} ${line}`));
  };
  return h("pre.diff", { tabindex: 0 }, parts.map(lines));
}

// Visits every page of a running console, such as that of `ottla demo NAME --keep`. A detail page shows the first item of its list.

const { run } = require("./browser.js");

const LISTS = { brokers: "broker", topics: "topic", groups: "group", schemas: "schema", connectors: "connector" };
const PAGES = ["", "clients", "transactions", "connector-form", "sql", "queries", "lineage", "access"];

/** Audits a page and each of its tabs. @param {any} user @param {string} path @param {string} name */
async function visit(user, path, name) {
  await user.open(path);
  await user.audit(name);
  const tabs = await user.page.locator("main a[href*='tab=']:not([aria-current])").evaluateAll((links) => links.map((link) => link.getAttribute("href")));
  for (const tab of new Set(tabs)) {
    await user.open(tab);
    await user.audit(`${name}-${/tab=(\w+)/.exec(tab)[1]}`);
  }
}

run({
  async pages(user) {
    for (const page of PAGES) await visit(user, `/${page}`, page || "overview");
  },

  async lists(user) {
    for (const [list, detail] of Object.entries(LISTS)) {
      await visit(user, `/${list}`, list);
      await user.open(`/${list}`);
      const first = user.page.locator(`main a[href^='/${detail}?']`).first();
      await first.waitFor({ timeout: 5000 }).catch(() => {});
      if (await first.count()) await visit(user, await first.getAttribute("href"), detail);
      else console.log(`SKIPPED: /${list} has no item`);
    }
  },
});

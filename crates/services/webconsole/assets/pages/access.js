// Users, ACLs and quotas.

import { call } from "../lib/api.js";
import { badge, card, empty, fill, h, heading, href, link, notice, tabs } from "../lib/dom.js";
import { action, destructive, dialog, field } from "../lib/forms.js";
import { numeric, table } from "../lib/table.js";

const RESOURCES = ["TOPIC", "GROUP", "CLUSTER", "TRANSACTIONAL_ID", "DELEGATION_TOKEN", "USER"];
const OPERATIONS = ["READ", "WRITE", "DESCRIBE", "CREATE", "DELETE", "ALTER", "DESCRIBE_CONFIGS", "ALTER_CONFIGS", "CLUSTER_ACTION", "IDEMPOTENT_WRITE", "CREATE_TOKENS", "DESCRIBE_TOKENS", "ALL"];
const QUOTAS = ["producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate", "connection_creation_rate"];

/** @param {string} name @param {import("../lib/table.js").Column[]} columns @param {(row: any) => any} buttons @param {any} tools @param {any} none @param {(row: any) => boolean} [isShown] */
function list(name, columns, buttons, tools, none, isShown) {
  const withoutAuthorizer = (error) => {
    if (!error.message.includes("No Authorizer")) throw error;
    fill(none, empty("ACLs are off", "The cluster has no authorizer, so every client may do everything. Set authorizer.class.name on the nodes to use ACLs."));
    return [];
  };
  const load = (_, signal) => call(`${name.toLowerCase()}.list`, {}, signal).then((rows) => rows.filter(isShown ?? Boolean), withoutAuthorizer);
  return card(isShown && name, table({ name, search: !isShown, columns: [...columns, { title: "Actions", show: (_, row) => buttons(row), style: "number" }], load, tools, empty: none, refreshSeconds: 3 }));
}

/** @param {string} [name] */
function setPassword(name) {
  const content = [!name && field("Name", "name", { required: true }), field("Password", "password", { type: "password", required: true, autocomplete: "new-password" })];
  const submit = (values) => call("users.set_password", { name, ...values }).then(() => `Set the password of ${name ?? values.name}.`);
  dialog({ title: name ? `Change the password of ${name}` : "Create a user", content, verb: "Save", submit });
}

/** What each role needs: a resource's label, type and operations, and whether it must be named. @type {Record<string, [string, string, string[], boolean][]>} */
const ROLES = {
  consume: [["Topic", "topic", ["READ", "DESCRIBE"], true], ["Group", "group", ["READ"], true]],
  produce: [["Topic", "topic", ["WRITE", "DESCRIBE"], true], ["Transactional id", "transactional_id", ["WRITE", "DESCRIBE"], false]],
};

/** The buttons that give a user all the rights of a role. @param {string} [name] */
function presets(name) {
  const grant = (role) => {
    const resources = ROLES[role].map(([label, type, operations, required]) => field(label, type, { required, hint: `Allows ${operations.join(" and ")}. A final * stands for any text.` }));
    const submit = async ({ principal = name, ...names }) => {
      const rules = ROLES[role].flatMap(([, type, operations]) => {
        const [given, isPrefix] = [names[type].trim(), /\S\*\s*$/.test(names[type])];
        const resource = { resource_type: type, name: isPrefix ? given.slice(0, -1) : given, pattern: isPrefix ? "PREFIXED" : "LITERAL" };
        return given ? operations.map((operation) => ({ principal: `User:${principal.trim().replace(/^User:/, "")}`, operation, ...resource })) : [];
      });
      const warnings = await call("acls.create", { acls: rules });
      return [`Added the rights of ${principal} to ${role} ${names.topic}.`, ...warnings].join(" ");
    };
    dialog({ title: `Allow ${name ?? "a user"} to ${role}`, content: [!name && field("User", "principal", { required: true }), resources], verb: "Allow", submit });
  };
  return Object.keys(ROLES).map((role) => action(`Allow to ${role}`, () => grant(role)));
}

function users() {
  const buttons = ({ name }) => [action("Change password", () => setPassword(name)), " ", destructive("Delete", `the user ${name}`, "The user can no longer log in. The ACLs stay.", () => call("users.delete", { name }))];
  const columns = [{ title: "Name", key: "name", show: (name) => link("user", name) }, { title: "Mechanisms", key: "mechanisms" }];
  return list("Users", columns, buttons, action("Create user", () => setPassword(), "primary"), empty("No SCRAM users", "Users of PLAIN, OAuth, Kerberos or certificates are not listed."));
}

/** All ACLs, or those that apply to one user. @param {string} [owner] */
function acls(owner) {
  const choice = (label, name, choices) => field(label, name, { choices, size: "grow" });
  const create = () => {
    const content = [
      h("div.row", {}, field("Principal", "principal", { required: true, placeholder: "User:alice", value: owner && `User:${owner}`, size: "grow" }), field("Host", "host", { value: "*", size: "grow" })),
      h("div.row", {}, choice("Permission", "permission", ["ALLOW", "DENY"]), choice("Operation", "operation", OPERATIONS)),
      h("div.row", {}, choice("Resource type", "resource_type", RESOURCES), choice("Pattern", "pattern", ["LITERAL", "PREFIXED"])),
      field("Resource name", "name", { hint: "* means all. The cluster needs no name." }),
    ];
    dialog({ title: "Create an ACL", content, verb: "Create", submit: (acl) => call("acls.create", { acls: [acl] }).then((warnings) => ["Created the ACL.", ...warnings].join(" ")) });
  };
  const columns = [
    { title: "Principal", key: "principal", show: (principal) => (principal.startsWith("User:") ? h("a", { href: href("/user", { name: principal.slice(5) }) }, principal) : principal) },
    { title: "Permission", key: "permission", show: (permission) => badge(permission, permission === "ALLOW" ? "good" : "bad") },
    ...Object.entries({ operation: "Operation", resource_type: "Resource", name: "Name", pattern: "Pattern", host: "Host" }).map(([key, title]) => ({ title, key })),
  ];
  const buttons = (acl) => destructive("Delete", "the ACL", `${acl.principal}: ${acl.permission} ${acl.operation} on ${acl.resource_type} ${acl.name}.`, () => call("acls.delete", { acls: [acl] }));
  return list("ACLs", columns, buttons, [presets(owner), action("Create ACL", create, "primary")], h("div", {}, empty("No ACLs")), owner ? ({ principal }) => [`User:${owner}`, "User:*"].includes(principal) : undefined);
}

/** Asks for a quota, with these values filled in. @param {Record<string, any>} row @param {string} [warning] */
export function setQuota(row, warning = undefined) {
  const entity = Object.entries({ user: "User", client_id: "Client id", ip: "IP address" }).map(([name, label]) => field(label, name, { value: row[name], size: "grow" }));
  const content = [
    warning && notice("warn", warning),
    h("div.row", {}, entity),
    h("p.muted", {}, "The name <default> means all that have no quota of their own."),
    h("div.row", {}, field("Quota", "quota", { choices: QUOTAS, value: row.quota, size: "grow" }), field("Limit", "value", { required: true, value: row.value, size: "grow" })),
  ];
  dialog({ title: "Set a quota", content, verb: "Save", submit: (values) => call("quotas.set", values).then(() => `Set ${values.quota}.`) });
}

/** @param {string} [owner] */
function quotas(owner) {
  const columns = [{ title: "User", key: "user" }, { title: "Client id", key: "client_id" }, { title: "IP address", key: "ip" }, { title: "Quota", key: "quota" }, numeric("Limit", "value", (value) => value.toLocaleString("en-US"))];
  const buttons = (row) => [action("Edit", () => setQuota(row)), " ", destructive("Delete", `the quota ${row.quota}`, "The limit no longer applies.", () => call("quotas.set", { ...row, value: null }))];
  return list("Quotas", columns, buttons, action("Set quota", () => setQuota({ user: owner }), "primary"), empty("No quotas", !owner && "Clients are not throttled."), owner ? (row) => [owner, "<default>"].includes(row.user) : undefined);
}

export function access() {
  return [heading("Access"), tabs({ Users: users, ACLs: acls, Quotas: quotas })];
}

/** @param {Record<string, string>} params */
export function user({ name }) {
  return [heading(name ?? "User", action("Change password", () => setPassword(name)), ["Access", "/access"]), acls(name), quotas(name)];
}

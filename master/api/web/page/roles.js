// The tree of roles: how much of the cluster each uses, beside what operators have set for it.

import { h } from "./dom.js";
import { inCluster } from "./operations.js";
import { can, command, loaded, pages, panel, table, usage } from "./components.js";
import { amount, amountsIn, number } from "./format.js";

/** @type {Record<string, string>} */
const TITLES = { cpus: "Cores", mem: "Memory", disk: "Disk", gpus: "GPUs" };
const ALWAYS_SHOWN = ["cpus", "mem"];
const CLUSTER = "/";
const RULES = /** @type {const} */ ([["default", "default"], ["job_max", "job max"], ["user_limit", "user limit"]]);
const NO_BREAK = "\u00a0";

/** @param {State} state */
export function roles(state) {
  const { data } = state.responses.roles ?? {};
  const cluster = data?.items.find(({ name }) => name === CLUSTER);
  const rows = (data?.items ?? []).filter((row) => row !== cluster).map((row) => ({
    ...row, used: amountsIn(row.consumed), offered: amountsIn(row.offered), limit: amountsIn(row.limit), guarantee: amountsIn(row.guarantee),
  }));
  const names = Object.keys(TITLES).filter((name) => ALWAYS_SHOWN.includes(name) || rows.some((row) => name in row.used || name in row.limit || name in row.guarantee));
  /** @param {string} name @returns {Column<(typeof rows)[number]>} */
  const column = (name) => [TITLES[name], (row) => share(name, row)];
  return panel("Roles", { wide: true, aside: "requested resources, including the roles below each" },
    loaded(state.responses.roles, () => table([
      ["Role", ({ name }) => NO_BREAK.repeat(4 * (name.split("/").length - 1)) + name],
      ["Weight", ({ weight }) => weight.toLocaleString("en"), true],
      ...names.map(column),
      ["Frameworks", ({ frameworks }) => number(frameworks), true],
      ["Waiting jobs", ({ waiting_jobs: waiting }) => number(waiting), true],
      ["Rules", rules],
      ["Set by", ({ set_by: name }) => name],
    ], rows, { key: ({ name }) => name, label: "roles", empty: "No role is set up or in use." })), pages(state, data),
    cluster && h("p", { class: "sum" }, "The rules of the whole cluster: ", rules(cluster)),
    can(state, "admin") && h("p", { class: "sum" }, "Change the share of a role: ", command(inCluster(state, "trimast role set eng --weight 2 --limit 'cpus:8;mem:16GB'"))));
}

/** @param {Pick<Api.Role, "default" | "job_max" | "user_limit">} role */
function rules(role) {
  return RULES.filter(([key]) => role[key] && role[key] !== "none").map(([key, title]) => `${title} ${role[key]}`).join(", ");
}

/** A bar needs a limit.
 * @param {string} name @param {Record<"used" | "offered" | "limit" | "guarantee", Amounts>} role */
function share(name, { used, offered, limit, guarantee }) {
  return [
    name in limit ? usage("", name, { total: limit, used, offered }) : amount(name, used[name] ?? 0),
    name in guarantee && h("span", { class: "quiet" }, `, ${amount(name, guarantee[name])} guaranteed`),
  ];
}

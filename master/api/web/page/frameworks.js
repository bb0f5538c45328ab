// The list of frameworks, and one framework: its share, its offers, and why it gets no more.

import { h } from "./dom.js";
import { badge, errorMessage, facts, link, loaded, pages, panel, placeholder, table } from "./components.js";
import { describeAmounts, number, short } from "./format.js";

/** @param {State} state */
export function frameworks(state) {
  return panel("Frameworks", { wide: true }, loaded(state.responses.frameworks, (data) => [
    table([
      ["Framework", (row) => link(row.name || row.id, "framework", row.id)],
      ["Id", (row) => row.id],
      ["State", (row) => badge(row.state)],
      data.items.some((row) => row.user) && ["User", (row) => row.user],
      ["Tasks", (row) => link(number(row.tasks), "tasks", "", { framework: row.id }), true],
      ["Requested", (row) => describeAmounts(row.used)],
    ], data.items, { key: (row) => row.id, label: "frameworks", empty: "No framework has subscribed. Jobs need none." }), pages(state, data)]));
}

/** @param {State} state */
export function framework(state) {
  const { data, error } = state.responses.framework ?? {};
  if (!data) return placeholder(state.route.id || "Framework", state.responses.framework, "frameworks");
  const { framework: row, roles, share_milli, offers, offers_count, filters, filters_count } = data;
  const explanation = state.responses.explanation?.data?.lines ?? [];
  const entries = [
    ["id", row.id],
    ["user", row.user],
    ["roles", roles.join(", ")],
    ["share of the cluster", `${number(share_milli / 10)} %`],
    ["tasks", link(number(row.tasks), "tasks", "", { framework: row.id })],
    ["requested by its tasks", describeAmounts(row.used)],
  ];
  return [
    panel(row.name || row.id, { wide: true, aside: badge(row.state) }, errorMessage(error),
      facts(entries),
      h("h3", {}, "Offers to it"),
      h("ul", { class: "explanation" }, explanation.map((line) => h("li", { key: line }, line)))),
    panel("Outstanding offers", { aside: shownOf(offers, offers_count) },
      resourceTable(offers, "Rescinded in", "It has no outstanding offers.")),
    panel("Declined resources", { aside: shownOf(filters, filters_count) },
      resourceTable(filters, "Offered again in", "It has no offer filters.")),
  ];
}

/** @param {Api.HeldOffer[]} rows @param {string} until @param {string} empty */
function resourceTable(rows, until, empty) {
  return table([
    ["Agent", ({ agent_id }) => link(short(agent_id), "agent", agent_id)],
    ["Resources", ({ resources }) => resources],
    [until, ({ left_ms }) => `${number(Math.round(left_ms / 1000))} s`, true],
  ], rows, { key: ({ agent_id, resources }) => `${agent_id} ${resources}`, empty, label: until });
}

/** @param {Api.HeldOffer[]} rows @param {number} total */
function shownOf(rows, total) {
  return rows.length < total ? `the first ${rows.length} of ${number(total)}` : number(total);
}

// The list of frameworks, and one framework: its share, its offers, and why it gets no more.

import { h } from "./dom.js";
import { failed } from "./jobs.js";
import { badge, link, number, pages, panel, short, table } from "./parts.js";

export function frameworks(state) {
  const { answer, error } = state.answers.frameworks ?? {};
  return panel("Frameworks", { wide: true }, failed(error),
    table([
      ["Framework", (row) => link(row.name || row.id, "framework", row.id)],
      ["Id", (row) => row.id],
      ["State", (row) => badge(row.state)],
      ["User", (row) => row.user],
      ["Tasks", (row) => link(number(row.tasks), "tasks", "", { framework: row.id }), true],
      ["Uses", (row) => row.used],
    ], answer?.items ?? [], { key: (row) => row.id, empty: answer ? "No framework has subscribed. Jobs need none." : "Loading" }), pages(state, answer));
}

export function framework(state) {
  const { answer, error } = state.answers.framework ?? {};
  if (!answer) return panel(state.route.id || "Framework", { wide: true }, failed(error) || "Loading");
  const { framework: row, roles, share_milli, offers, offers_count, filters, filters_count } = answer;
  const explanation = state.answers.explanation?.answer?.lines ?? [];
  const facts = [
    ["id", row.id],
    ["user", row.user],
    ["roles", roles.join(", ")],
    ["share of the cluster", `${number(share_milli / 10)} %`],
    ["tasks", link(number(row.tasks), "tasks", "", { framework: row.id })],
    ["tasks use", row.used],
  ];
  return [
    panel(row.name || row.id, { wide: true, aside: badge(row.state) }, failed(error),
      h("dl", { class: "facts" }, facts.filter(([, value]) => value).map(([name, value]) => h("div", { key: name }, h("dt", {}, name), h("dd", {}, value)))),
      h("h3", {}, "Offers to it"),
      h("ul", { class: "explanation" }, explanation.map((line) => h("li", { key: line }, line)))),
    panel("Outstanding offers", { aside: number(offers_count) },
      resourceTable(offers, "Rescinded in", "It has no outstanding offers.")),
    panel("Declined resources", { aside: number(filters_count) },
      resourceTable(filters, "Offered again in", "It has no offer filters.")),
  ];
}

function resourceTable(rows, until, empty) {
  return table([
    ["Agent", ({ agent_id }) => link(short(agent_id), "agent", agent_id)],
    ["Resources", ({ resources }) => resources],
    [until, ({ left_ms }) => `${number(Math.round(left_ms / 1000))} s`, true],
  ], rows, { key: ({ agent_id, resources }) => `${agent_id} ${resources}`, empty, label: until });
}

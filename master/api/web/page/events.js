// The list of events, in which those of one job are folded into one line.

import { badge, filters, link, loaded, pages, panel, searchField, selectField } from "./components.js";
import { clock, count, number, short } from "./format.js";
import { h } from "./dom.js";

const VIEWS = new Set(["agent", "framework", "job"]);
const UNFOLDED_MAX = 20;

/** The requests for `eventList`. A search shows each event.
 * @param {Query} query @param {number} limit @returns {Requests} */
export function eventRequests({ text = "", subject = "", group = "", after = "", open }, limit) {
  /** @param {QueryValues} query */
  const list = (query) => ({ path: "/v1/events", query: { reverse: true, search: text, subject, ...query } });
  return { events: list({ limit, after, group, fold: !text && !group }), unfolded: open && list({ limit: UNFOLDED_MAX, group: open }) };
}

/** @param {State} state @param {Actions} actions */
export function events(state, actions) {
  const { group } = state.route.query;
  return panel("Events", { wide: true, aside: "the last 10,000, newest first" },
    filters(
      searchField("Search", "text", state, actions, { hint: "id, state or message" }),
      selectField("About", "subject", [["", "everything"], "leader", "autopilot", "agent", "framework", "job", "task"], state, actions),
      group && h("p", {}, `Only ${group.replace("/", " ")}; `, link("show all", "events"))),
    eventList(state, actions), pages(state, state.responses.events?.data));
}

/** @param {State} state @param {Actions} actions */
export function eventList(state, actions) {
  const { text, subject, group } = state.route.query;
  return loaded(state.responses.events, ({ items }) => {
    if (items.length > 0) return h("ol", { class: "events" }, items.map((row) => (row.count > 1 ? foldedLine(row, state, actions) : line(row))));
    return h("p", { class: "empty" }, text || subject || group ? "None of the events that the masters keep matches." : "Nothing has happened yet.");
  });
}

/** @param {Api.EventRow} row */
function line(row) {
  const { event, position } = row;
  // A master that leads is healthy, but a list of elections must not look like good news.
  const shown = event.state === "leading" ? "elected" : event.state;
  return h("li", { class: event.subject === "leader" ? "event heading" : "event", key: `${event.index} ${position}` },
    h("time", { title: `log index ${number(event.index)}` }, clock(event.at_ms)),
    h("span", { class: "subject" }, h("span", { class: "quiet" }, event.subject), " ", subjectLink(row)),
    h("span", { class: "detail" }, badge(shown, event.state), event.detail && h("span", {}, event.detail)));
}

/** @param {Api.EventRow} row @param {State} state @param {Actions} actions */
function foldedLine({ event, group, count: total, tasks, job_state }, { route, responses }, actions) {
  const [kind, id] = [group.split("/")[0], group.slice(group.indexOf("/") + 1)];
  const is_open = route.query.open === group;
  const toggle = () => actions.search({ open: is_open ? "" : group });
  return h("li", { key: group },
    h("div", { class: "event" },
      h("time", {}, clock(event.at_ms)),
      h("span", { class: "subject" }, h("span", { class: "quiet" }, kind), " ", link(short(id), kind, id)),
      h("span", { class: "detail" },
        job_state && h("span", {}, { cancel: "cancelled", hold: "held", release: "released", retry: "retried", restart: "restarted", forget: "forgotten" }[job_state] ?? job_state),
        // A job drops the prefetched tasks that it revokes, which is no failure.
        Object.entries(tasks).filter(([name]) => kind !== "job" || name !== "dropped").map(([name, value]) => badge(name, `${number(value)} ${name}`)),
        h("button", { class: "small fold", "aria-expanded": String(is_open), on: { click: toggle } }, count(total, "event")))),
    is_open && h("div", { class: "unfolded" }, loaded(responses.unfolded?.query.group === group && responses.unfolded, ({ items, next }) => [
      h("ol", {}, items.map(line)),
      next && h("p", { class: "sum" }, link(`All ${count(total, "event")}`, "events", "", { group })),
    ])));
}

/** @param {Api.EventRow} row */
function subjectLink({ event: { subject, id, framework_id, agent_id }, fence }) {
  if (subject === "task") return link(id, "task", id, { framework: framework_id, agent: agent_id, fence });
  return VIEWS.has(subject) ? link(short(id), subject, id) : short(id);
}

// The list of events.

import { h } from "./dom.js";
import { badge, clock, link, number, panel, short } from "./components.js";

const VIEWS = { agent: "agent", framework: "framework", job: "job" };

export function events(state, actions) {
  const { text = "", subject = "" } = state.route.query;
  const wanted = text.toLowerCase();
  const found = state.events.filter((event) => (!subject || event.subject === subject)
    && (!wanted || `${event.id} ${event.state} ${event.detail}`.toLowerCase().includes(wanted)));
  return [panel("Events", { wide: true, aside: `${number(found.length)} of the newest ${number(state.events.length)}` },
    h("form", { class: "filters", on: { submit: (event) => event.preventDefault() } },
      h("label", {}, "Search ", h("input", { type: "search", value: text, on: { input: (event) => actions.search({ text: event.target.value }) } })),
      h("label", {}, "About ", h("select", { value: subject, on: { change: (event) => actions.search({ subject: event.target.value }) } },
        ["", "leader", "agent", "framework", "job", "task"].map((each) => h("option", { value: each, key: each }, each || "everything"))))),
    state.gap && h("p", { class: "quiet" }, "Some events are missing here: there were too many at a time. trimast events prints all."),
    eventList(found.slice(0, 200), state.events))];
}

/** `all`: among them are the launches of the tasks in `found`. */
export function eventList(found, all) {
  if (found.length === 0) return h("p", { class: "empty" }, "Nothing has happened yet.");
  return h("ol", { class: "events" }, found.map((event) => h("li", { class: event.subject === "leader" ? "heading" : "", key: keyOf(event) },
    h("time", {}, clock(event.at_ms)),
    h("span", { class: "index", title: "index in the log" }, number(event.index)),
    badge(event.state),
    h("span", { class: "quiet" }, event.subject),
    subjectOf(event, all),
    h("span", { class: "detail" }, event.detail))));
}

function keyOf(event) {
  return `${event.index} ${event.subject} ${event.framework_id} ${event.id} ${event.state}`;
}

function subjectOf(event, all) {
  if (event.subject === "task") return link(event.id, "task", event.id, { framework: event.framework_id, agent: event.agent_id, fence: fenceOf(event, all) });
  return VIEWS[event.subject] ? link(short(event.id), VIEWS[event.subject], event.id) : h("span", {}, short(event.id));
}

/** Ids of tasks are used again. The index of a launch in the log, its fence, tells which one it is. "": not among these events. */
function fenceOf({ id, framework_id, index }, newestFirst) {
  const isLaunch = (event) => event.state === "staging" && event.id === id && event.framework_id === framework_id;
  return newestFirst.find((event) => event.index <= index && isLaunch(event))?.index ?? "";
}

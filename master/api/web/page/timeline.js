// Shows what ran where and when: the chart with its buttons, its legend and the same as a table.

import { agentName } from "./chart.js";
import { h } from "./dom.js";
import { link, table } from "./components.js";
import { clock, count, number } from "./format.js";
import { describeMarker, kindOf } from "./timeline-drawing.js";
import "./timeline-chart.js";

const BUTTONS = [["+", "+", "Zoom in"], ["−", "-", "Zoom out"], ["←", "ArrowLeft", "Earlier"], ["→", "ArrowRight", "Later"]];

/** Returns the query of a timeline request for the range in the address.
 * @param {Query} query */
export function timelineQuery({ from, to }) {
  const isValid = /^\d{1,15}$/.test(from) && /^\d{1,15}$/.test(to) && Number(from) < Number(to);
  return isValid ? { from_ms: from, to_ms: to } : {};
}

/**
 * `data` is the response of a timeline route, and `query` that of the address. `setQuery` gets the
 * new `from` and `to`. The range stays within `first_ms` and `last_ms`, which defaults to the present.
 * `slow` has the task ids of stragglers.
 * @param {Api.Timeline} data @param {Query} query @param {Actions["search"]} setQuery @param {TimelineOptions} options
 */
export function timeline(data, query, setQuery, { first_ms = 0, last_ms = null, slow = [] } = {}) {
  const isZoomed = "from_ms" in timelineQuery(query);
  if (data.count === 0 && !isZoomed) return h("p", { class: "empty" }, "Nothing has run in this time.");
  /** @type {(key: string) => (event: ControlEvent) => void} */
  const press = (key) => (event) => event.target.closest(".timeline").querySelector("timeline-chart").press(key);
  const isLoad = data.lanes.some((lane) => lane.load.length > 0);
  /** @type {Set<string>} */
  const results = new Set(data.lanes.flatMap((lane) => lane.bars.map((each) => kindOf(each, slow))));
  const legend = isLoad ? [["done", "running attempts"], ["failed", "failures"]] : ["done", "running", "slow", "failed", "stopped"].filter((each) => results.has(each)).map((each) => [each, each]);
  const summary = `${count(data.count, "attempt")} on ${count(data.agent_count, "agent")}`;
  return h("div", { class: "timeline", key: "timeline" },
    h("div", { class: "toolbar" },
      h("ul", { class: "swatches" }, legend.map(([kind, text]) => h("li", { key: kind, class: kind }, text))),
      h("div", { class: "zoom", role: "group", "aria-label": "Range of the timeline" },
        BUTTONS.map(([text, key, title]) => h("button", { title, "aria-label": title, on: { click: press(key) } }, text)),
        h("button", { on: { click: press("0") } }, "Reset"))),
    h("timeline-chart", {
      value: { data, setQuery, first_ms, last_ms, slow, version: slow.join() }, tabindex: 0, role: "img",
      "aria-label": `Timeline of ${summary}. Plus and minus zoom, the arrow keys pan, and 0 resets.`,
    }),
    h("details", {},
      h("summary", {}, `${summary}, ${clock(data.from_ms)} to ${clock(data.to_ms)}`,
        data.lanes.length < data.agent_count && `; the ${data.lanes.length} busiest agents are shown`,
        isLoad && "; zoom in to see each attempt"),
      h("p", { class: "quiet" }, "Drag to select a range, Shift-drag to pan, and Ctrl-scroll or pinch to zoom. The keys are + − ← → 0. A bar opens its attempt."),
      table([
        ["Agent", (lane) => link(agentName(lane), "agent", lane.agent_id)],
        isLoad ? ["Highest load", (lane) => number(Math.max(...lane.load)), true] : ["Attempts", (lane) => number(lane.bars.length), true],
        ["Failed", (lane) => number(lane.failures.reduce((a, b) => a + b, lane.bars.filter((each) => each.result === "failed").length)), true],
      ], data.lanes, { key: (lane) => lane.agent_id, label: "agents in the timeline", empty: "Nothing has run in this time." }),
      data.markers.length > 0 && h("ul", {}, data.markers.map((each) => h("li", {}, `${clock(each.at_ms)} ${describeMarker(each, data)}`)))));
}

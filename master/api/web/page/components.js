// Small pieces that several views share. All of them return descriptions for `dom.js`.

import { h } from "./dom.js";
import { hashOf } from "./state.js";

const GOOD = new Set(["running", "active", "leading", "following", "subscribed", "done", "finished", "activated", "kept", "healthy", "current"]);
const BAD = new Set(["failed", "killed", "lost", "gone", "dropped", "error", "unhealthy", "degraded", "unreachable", "stalled", "disconnected", "unresponsive", "no connection", "no leader"]);
const ENDED = new Set(["done", "finished"]);
const STOPPED = new Set(["cancelled", "removed", "stopped", "replaced"]);

/** The shape tells the same as the colour: a disc is healthy, a triangle has failed, a ring is pending, a square was stopped. */
const SHAPES = {
  good: h("circle", { cx: 6, cy: 6, r: 4.2 }),
  ended: h("path", { d: "M2 6.5 5 9.5 10.5 3", class: "stroke" }),
  stopped: h("rect", { x: 2, y: 2, width: 8, height: 8, rx: 1 }),
  bad: h("path", { d: "M6 1.2 11.2 10.6H.8Z" }),
  busy: h("circle", { cx: 6, cy: 6, r: 3.6, class: "stroke" }),
};

const NO_BREAK = "\u00a0";

export const RESOURCES = { cpus: "cores", mem: "memory", disk: "disk", gpus: "GPUs" };

export function badge(state, text = state) {
  const kind = ENDED.has(state) ? "ended" : STOPPED.has(state) ? "stopped" : GOOD.has(state) ? "good" : BAD.has(state) ? "bad" : "busy";
  return h("span", { class: `badge ${kind}` },
    h("svg", { viewBox: "0 0 12 12", "aria-hidden": "true" }, SHAPES[kind]), text);
}

export function panel(title, { aside, key, wide } = {}, ...content) {
  return h("section", { class: wide ? "panel wide" : "panel", key: key ?? title },
    h("header", {}, h("h2", {}, title), aside && h("div", { class: "aside" }, aside)), content);
}

/** An error of the API is a clause, and is shown as a sentence. */
export function errorMessage(error) {
  return error && h("p", { class: "error", role: "alert" }, error.replace(/^(there|no|the|this|only|you)\b/, (word) => word[0].toUpperCase() + word.slice(1)));
}

/** Shows `show(data)` once a response has data, below its error if it has one; else that it is loading. */
export function loaded(response, show) {
  const { data, error } = response || {};
  return [errorMessage(error), data ? show(data) : !error && h("p", { class: "empty" }, "Loading")];
}

/** The whole view of a subject without data: it is loading, unknown or forbidden, or no master responds. `list`: a view such as "jobs". */
export function placeholder(title, response, list) {
  const { error, status } = response ?? {};
  const verdict = { 403: "not permitted", 404: "not found" }[status];
  return panel(title, { wide: true, aside: verdict && badge("error", verdict) }, loaded(response, () => null),
    error && h("p", {}, status === 404 && "It may have been forgotten, or the address is mistyped. ",
      !(status < 500) && "The page keeps trying. ", link(`Show all ${list}`, list)));
}

/** A list of `[name, value, is_wide]`. Entries that are false or have no value are left out. */
export function facts(entries) {
  return h("dl", { class: "facts" }, entries.filter((entry) => entry && (entry[1] || entry[1] === 0)).map(([name, value, is_wide]) =>
    h("div", { key: name, class: is_wide && "wide" }, h("dt", {}, name), h("dd", {}, value))));
}

/** A form of `searchField` and `selectField`, which keep their values in the address. */
export function filters(...fields) {
  return h("form", { class: "filters", on: { submit: (event) => event.preventDefault() } }, fields);
}

/** `reset`: the other parameters that a change resets, such as the page. */
export function searchField(label, name, { route }, actions, { hint, reset = { after: "" } } = {}) {
  const input = (event) => actions.search({ ...reset, [name]: event.target.value });
  return h("label", { key: name }, h("span", {}, label), h("input", { type: "search", placeholder: hint, maxlength: 200, value: route.query[name] ?? "", on: { input } }));
}

/** `options`: values, or `[value, text]`. The value "" is shown as "all". */
export function selectField(label, name, options, { route }, actions, { reset = { after: "" } } = {}) {
  const change = (event) => actions.search({ ...reset, [name]: event.target.value });
  return h("label", { key: name }, h("span", {}, label), h("select", { value: route.query[name] ?? "", on: { change } },
    options.map((each) => [each].flat()).map(([value, text]) => h("option", { value, key: value }, text ?? (value || "all")))));
}

/**
 * `columns`: title, a function that shows a row, and whether it is a number; false ones are left out. `label` tells it from others.
 * On a phone, each row is a card with the first column as its heading, and without its empty cells.
 */
export function table(all, rows, { empty, key, label = "table" }) {
  const columns = all.filter(Boolean);
  if (rows.length === 0) return h("p", { class: "empty" }, empty);
  return h("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": label }, h("table", {},
    h("thead", {}, h("tr", {}, columns.map(([title, , number]) => h("th", { scope: "col", class: number && "number" }, title)))),
    h("tbody", {}, rows.map((row) => h("tr", { key: key(row) },
      columns.map(([title, show, number]) => h("td", { class: number && "number", "data-label": title }, show(row))))))));
}

/** Parts of a whole, as one bar. */
export function bar(parts, total, label) {
  let x = 0;
  const shown = parts.map(([kind, value]) => {
    const width = total > 0 ? (100 * value) / total : 0;
    const part = h("rect", { class: kind, x, y: 0, width, height: 8 });
    x += width;
    return part;
  });
  return h("svg", { class: "bar", viewBox: "0 0 100 8", preserveAspectRatio: "none", role: "img", "aria-label": label },
    h("rect", { class: "rest", x: 0, y: 0, width: 100, height: 8 }), shown);
}

/** How much of one resource is taken, with a bar. */
export function usage(title, name, { total, used, offered }) {
  const [all, taken, open] = [total[name] ?? 0, used[name] ?? 0, offered?.[name] ?? 0];
  const text = `${amount(name, taken)} of ${amount(name, all)}`;
  return h("div", { class: "resource", key: name }, title && h("span", {}, title),
    bar([["used", taken], ["offered", open]], all, `${title || name}: ${text}`), h("span", { class: "number" }, text));
}

export function command(text) {
  const copy = () => navigator.clipboard?.writeText(text);
  return h("span", { class: "command" }, h("code", {}, text),
    h("button", { class: "small", on: { click: copy }, "aria-label": `Copy ${text}` }, "copy"));
}

/** Ids of tasks may contain anything, also what a shell would run. */
export function quoted(word) {
  return /^[\w.:@%+=,/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

export function link(text, ...place) {
  return h("a", { href: hashOf(...place) }, text);
}

/** The address of the same view with a changed query. */
export function hashWith({ view, id, query }, changes) {
  return hashOf(view, id, { ...query, ...changes });
}

/** Whether the user has a permission for everything. The view must request `permissions`. */
export function can({ responses }, verb) {
  return responses.permissions?.data?.all.includes(verb) ?? false;
}

/** Links to the first and the next page of a listing. */
export function pages({ route }, listing) {
  const page = (text, after) => h("a", { href: hashWith(route, { after }), key: text }, text);
  return (route.query.after || listing?.next) && h("nav", { class: "pages", "aria-label": "pages" },
    route.query.after && page("first page", ""), listing?.next && page("next page", listing.next));
}

/** The scalars of resources such as `cpus(eng):2;mem:128;ports:[1-2]`, in thousandths by name. */
export function amountsIn(resources) {
  const amounts = {};
  for (const [, name, value] of resources.matchAll(/(?:^|;)([^:;([]+)[^;]*:([\d.]+)(?=;|$)/g)) amounts[name] = (amounts[name] ?? 0) + Math.round(1000 * value);
  return amounts;
}

/** The scalars of resources, such as "cores: 2, memory: 128 MiB". */
export function describeAmounts(resources) {
  return Object.entries(amountsIn(resources)).map(([name, milli]) => `${RESOURCES[name] ?? name}: ${amount(name, milli)}`).join(", ");
}

/** Amounts are in thousandths. Memory and disk are in MiB. */
export function amount(name, milli) {
  const value = milli / 1000;
  if (value === 0) return "0";
  if (name !== "mem" && name !== "disk") return value.toLocaleString("en", { maximumFractionDigits: value < 10 ? 2 : 1 });
  if (value >= 1024 * 1024) return `${number(value / 1024 / 1024)} TiB`;
  return value >= 1024 ? `${number(value / 1024)} GiB` : `${number(value)} MiB`;
}

export function number(value) {
  return value.toLocaleString("en", { maximumFractionDigits: value < 100 ? 1 : 0 });
}

export function size(bytes) {
  const steps = ["bytes", "KiB", "MiB", "GiB", "TiB"];
  const step = Math.min(steps.length - 1, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${number(bytes / 1024 ** step)} ${steps[step]}`;
}

export function count(value, one, many = `${one}s`) {
  return `${number(value)} ${value === 1 ? one : many}`;
}

export function clock(at_ms) {
  return new Date(at_ms).toLocaleTimeString("en-GB");
}

export function ago(at_ms, now) {
  const s = Math.max(0, Math.round((now - at_ms) / 1000));
  const [unit, length] = [["d", 86400], ["h", 3600], ["min", 60], ["s", 1]].find(([, each]) => s >= each) ?? ["s", 1];
  return `${Math.floor(s / length)} ${unit} ago`.replaceAll(" ", NO_BREAK);
}

/** Long ids of agents and frameworks differ at their end. */
export function short(id) {
  return id.length > 24 ? `…${id.slice(-20)}` : id;
}

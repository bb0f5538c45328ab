// The sandbox of a task: its directories, and a part of a text file at a time.

import { h } from "./dom.js";
import { ago, count, errorMessage, number, panel, table } from "./components.js";
import { sandboxOf } from "./requests.js";
import { fileOf, hashOf, PART_BYTES } from "./state.js";

const OUTPUTS = ["stdout", "stderr"];
const KINDS = { l: "link", p: "pipe", s: "socket" };

/** The chosen file. A long one is shown in parts, the end of it first, and live. */
export function output(state) {
  const { route, responses } = state;
  const { data, error } = responses.file ?? {};
  const file = fileOf(route);
  const names = OUTPUTS.includes(file) ? OUTPUTS : [...OUTPUTS, file];
  return panel("Output", { wide: true, aside: h("nav", { class: "tabs", "aria-label": "files" },
    names.map((name) => h("a", { key: name, href: place(route, { file: name, at: "" }), "aria-current": name === file && "page" }, name))) },
  errorMessage(error),
  !data && !error && "Loading",
  data && !error && [
    isRotated(state, file) && h("p", { class: "quiet sum" }, `This is only the newest part of ${file}. trimast task logs prints the older parts, too.`),
    parts(route, data),
    h("div", { class: route.query.at ? "output" : "output live", tabindex: 0, role: "region", "aria-label": file },
      h("pre", {}, data.text || (data.bytes ? "Nothing more." : "Nothing written yet."))),
    data.bytes > 0 && h("p", { class: "pages" }, download(state, file, `download all ${size(data.bytes)}`)),
  ]);
}

function isRotated({ responses }, file) {
  return responses.directory?.data?.entries.some(({ name }) => name === `${file}.rotated.1`) ?? false;
}

function parts(route, { begin, bytes }) {
  if (bytes <= PART_BYTES) return null;
  const end = Math.min(bytes, begin + PART_BYTES);
  const part = (text, at) => h("a", { key: text, href: place(route, { at }) }, text);
  return h("nav", { class: "pages parts", "aria-label": "parts of the file" },
    h("span", { class: "quiet" }, `${number(begin)} to ${number(end)} of ${number(bytes)} bytes`),
    begin > 0 && [part("start", "0"), part("earlier", String(Math.max(0, begin - PART_BYTES)))],
    end < bytes && part("later", String(end)),
    route.query.at && part("end, live", ""));
}

export function files(state) {
  const { route, responses, now } = state;
  const { data, error } = responses.directory ?? {};
  const directory = route.query.directory ?? "";
  const inside = (name) => (directory ? `${directory}/${name}` : name);
  return panel("Files", { wide: true, aside: path(route, directory) }, errorMessage(error), !data && !error && "Loading", data && !error && [
    table([
      ["Name", ({ name, kind }) => {
        if (kind === "d") return h("a", { href: place(route, { directory: inside(name) }) }, `${name}/`);
        return kind === "-" ? h("a", { href: place(route, { file: inside(name), at: "" }) }, name) : `${name} (${KINDS[kind] ?? "device"})`;
      }],
      ["Size", ({ kind, bytes }) => (kind === "-" ? size(bytes) : ""), true],
      ["Changed", ({ changed_at_ms }) => (changed_at_ms ? ago(changed_at_ms, now) : "")],
      ["Whole file", ({ name, kind }) => kind === "-" && download(state, inside(name), "download", `Download ${name}`)],
    ], data.entries, { key: ({ name }) => name, empty: "This directory is empty." }),
    data.omitted > 0 && h("p", { class: "quiet sum" }, `${count(data.omitted, "more entry", "more entries")}: trimast task files lists all.`),
  ]);
}

function path(route, directory) {
  const names = directory ? directory.split("/") : [];
  const steps = ["sandbox", ...names].map((name, depth) => [name, names.slice(0, depth).join("/")]);
  return h("nav", { class: "path", "aria-label": "directory" }, steps.map(([name, to]) =>
    h("a", { key: to, href: place(route, { directory: to }), "aria-current": to === directory && "page" }, name)));
}

function place({ view, id, query }, changes) {
  return hashOf(view, id, { ...query, ...changes });
}

/** From the master that serves the events, which gets it from the agent. */
function download(state, path, text, label) {
  const query = new URLSearchParams({ fence: state.route.query.fence || 0, path });
  return h("a", { href: `//${state.address}${sandboxOf(state)}/download?${query}`, target: "_blank", rel: "noopener", "aria-label": label }, text);
}

export function size(bytes) {
  const steps = ["bytes", "KiB", "MiB", "GiB", "TiB"];
  const step = Math.min(steps.length - 1, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${number(bytes / 1024 ** step)} ${steps[step]}`;
}

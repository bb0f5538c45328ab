// The directories in the sandbox of a task.

import { hashWith, loaded, panel, table } from "./components.js";
import { ago, count, size } from "./format.js";
import { h } from "./dom.js";
import { downloadLink } from "./logs.js";

/** @type {Record<string, string>} */
const KINDS = { l: "link", p: "pipe", s: "socket" };

/** `source`: as for the log viewer, which shows the chosen file.
 * @param {State} state @param {LogSource} source */
export function files(state, source) {
  const { route, responses, now } = state;
  const directory = route.query.directory ?? "";
  /** @param {string} name */
  const inside = (name) => (directory ? `${directory}/${name}` : name);
  return panel("Files", { wide: true, aside: breadcrumbs(route, directory) }, loaded(responses.directory, ({ entries, omitted }) => [
    table([
      ["Name", ({ name, kind }) => {
        if (kind === "d") return h("a", { href: hashWith(route, { directory: inside(name) }) }, `${name}/`);
        return kind === "-" ? h("a", { href: hashWith(route, { file: inside(name), at: "" }) }, name) : `${name} (${KINDS[kind] ?? "device"})`;
      }],
      ["Size", ({ kind, bytes }) => (kind === "-" ? size(bytes) : ""), true],
      ["Changed", ({ changed_at_ms }) => (changed_at_ms ? ago(changed_at_ms, now) : "")],
      ["Whole file", ({ name, kind }) => kind === "-" && downloadLink(state, source, inside(name), "download", `Download ${name}`)],
    ], entries, { key: ({ name }) => name, empty: "This directory is empty.", label: "files" }),
    omitted > 0 && h("p", { class: "quiet sum" }, `${count(omitted, "more entry", "more entries")}: trimast task files lists all.`),
  ]));
}

/** @param {Route} route @param {string} directory */
function breadcrumbs(route, directory) {
  const names = directory ? directory.split("/") : [];
  const steps = ["sandbox", ...names].map((name, depth) => [name, names.slice(0, depth).join("/")]);
  return h("nav", { class: "path", "aria-label": "directory" }, steps.map(([name, to]) =>
    h("a", { key: to, href: hashWith(route, { directory: to }), "aria-current": to === directory && "page" }, name)));
}

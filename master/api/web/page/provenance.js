// What a job remembers of its code: the commit, the files, the packages and the Python.

import { facts, panel } from "./components.js";
import { h } from "./dom.js";
import { count } from "./format.js";

/** @param {Record<string, any>} fields */
export function commitOf({ provenance }) {
  if (!provenance?.commit) return "";
  const known = provenance.is_dirty ? "dirty" : "clean";
  return `${provenance.commit.slice(0, 12)} (${provenance.is_dirty === null ? "possibly dirty" : known})`;
}

/** @param {Record<string, any>} fields */
export function provenancePanel(fields) {
  if (!fields?.provenance) return null;
  const { program, python, files, file_count, packages, is_truncated } = fields.provenance;
  /** @param {string} title @param {string[]} lines */
  const list = (title, lines) => lines.length > 0 && h("details", { class: "cause" }, h("summary", {}, title), h("pre", {}, lines.join("\n")));
  return panel("Provenance", { wide: true }, [
    facts([["program", program], ["commit", commitOf(fields)], ["python", python]]),
    list(count(file_count, "file"), Object.entries(files).map(([path, size]) => `${path}  ${count(size, "byte")}`)),
    list(count(packages.length, "package"), packages),
    is_truncated && h("p", { class: "quiet" }, "These lists were too long to keep completely."),
  ]);
}

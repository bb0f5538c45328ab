// The latest drills, and the last proof that failover works.

import { badge, command, panel, table } from "./components.js";
import { h } from "./dom.js";
import { ago, number } from "./format.js";

const ROWS_SHOWN = 10;

/** @param {Api.DrillListing} listing @param {number} now */
export function drills(listing, now) {
  if (!listing || listing.drills.length === 0) return null;
  const { proven, failed, is_overdue } = listing.summary;
  return panel("Drills", { wide: true, aside: `last proven failover: ${proven ? ago(proven.began_at_ms, now) : "never"}` },
    failed && h("p", { class: "hint scope" }, "A drill has failed, which stops the schedule. To resume it: ", command("trimast drill acknowledge")),
    is_overdue && h("p", { class: "hint scope" }, "A scheduled drill is overdue."),
    table([
      ["Began", (drill) => ago(drill.began_at_ms, now)],
      ["Kind", (drill) => drill.kind],
      ["Outcome", (drill) => badge(drill.stage === "passed" ? "done" : drill.stage, drill.stage)],
      ["Leader", (drill) => drill.target],
      ["Failover", (drill) => (drill.committed_ms ? `${number(drill.committed_ms)} ms` : ""), true],
      ["Detail", (drill) => drill.detail],
    ], listing.drills.slice(0, ROWS_SHOWN), { key: (drill) => drill.id, label: "drills", empty: "No drills." }));
}

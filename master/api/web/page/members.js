// Follows the replacement of masters. The page may reach only the masters that it was loaded with,
// and they accept it only while the master that served it is one of them.

import { moveTo } from "./session.js";

/** A swap first adds a master, and then removes one, from which the page must not be loading. */
const SETTLE_MS = 2000;

/** The addresses of the masters when the page was loaded. It stays null behind a proxy, where the page needs no others.
 * @type {string[] | null} */
let allowed = null;
let is_leaving = false;
let latest = { members: "", since_ms: 0 };

/** Load the page again, from its own master or from another one, if the voters have changed.
 * @param {string} home @param {{ address: string, members: string[] | null }[]} connected The leader comes first. */
export function followMembers(home, connected) {
  const members = connected[0]?.members;
  if (!members || is_leaving) return;
  if (latest.members !== members.join()) latest = { members: members.join(), since_ms: performance.now() };
  if (allowed === null && members.includes(home)) allowed = members;
  if (allowed === null || (members.includes(home) && members.every((address) => allowed.includes(address)))) return;
  if (performance.now() - latest.since_ms < SETTLE_MS) return;
  const serving = connected.map(({ address }) => address).filter((address) => members.includes(address));
  is_leaving = serving.length > 0;
  if (serving.includes(home)) location.reload();
  else if (is_leaving) moveTo(serving[0]);
}

// Formats amounts, numbers, times and ids as text.

/** @type {[string, number][]} */
const UNITS_S = [["d", 86400], ["h", 3600], ["min", 60], ["s", 1]];
const NO_BREAK = "\u00a0";

/** @type {Record<string, string>} */
export const RESOURCES = { cpus: "cores", mem: "memory", disk: "disk", gpus: "GPUs" };

/** The scalars of resources such as `cpus(eng):2;mem:128;ports:[1-2]`, in thousandths by name.
 * @param {string} resources */
export function amountsIn(resources) {
  /** @type {Amounts} */
  const amounts = {};
  for (const [, name, value] of resources.matchAll(/(?:^|;)([^:;([]+)[^;]*:([\d.]+)(?=;|$)/g)) amounts[name] = (amounts[name] ?? 0) + Math.round(1000 * Number(value));
  return amounts;
}

/** The scalars of resources, such as "cores: 2, memory: 128 MiB".
 * @param {string} resources */
export function describeAmounts(resources) {
  return Object.entries(amountsIn(resources)).map(([name, milli]) => `${RESOURCES[name] ?? name}: ${amount(name, milli)}`).join(", ");
}

/** Amounts are in thousandths. Memory and disk are in MiB.
 * @param {string} name @param {number} milli */
export function amount(name, milli) {
  const value = milli / 1000;
  if (value === 0) return "0";
  if (name !== "mem" && name !== "disk") return value.toLocaleString("en", { maximumFractionDigits: value < 10 ? 2 : 1 });
  if (value >= 1024 * 1024) return `${number(value / 1024 / 1024)} TiB`;
  return value >= 1024 ? `${number(value / 1024)} GiB` : `${number(value)} MiB`;
}

/** @param {number} value */
export function number(value) {
  return value.toLocaleString("en", { maximumFractionDigits: value < 100 ? 1 : 0 });
}

/** @param {number} bytes */
export function size(bytes) {
  const steps = ["bytes", "KiB", "MiB", "GiB", "TiB"];
  const step = Math.min(steps.length - 1, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${number(bytes / 1024 ** step)} ${steps[step]}`;
}

/** @param {number} value @param {string} one @param {string} many */
export function count(value, one, many = `${one}s`) {
  return `${number(value)} ${value === 1 ? one : many}`;
}

/** @param {number} at_ms */
export function clock(at_ms) {
  return new Date(at_ms).toLocaleTimeString("en-GB");
}

/** @param {number} at_ms @param {number} now */
export function ago(at_ms, now) {
  const s = Math.max(0, Math.round((now - at_ms) / 1000));
  const [unit, length] = UNITS_S.find(([, each]) => s >= each) ?? ["s", 1];
  return `${Math.floor(s / length)} ${unit} ago`.replaceAll(" ", NO_BREAK);
}

/** Long ids of agents and frameworks differ at their end.
 * @param {string} id */
export function short(id) {
  return id.length > 24 ? `…${id.slice(-20)}` : id;
}

/** Returns the address of an attempt, given the name of its job. A task id has the job's key instead.
 * @param {string} name @param {string} task_id */
export function attemptAddress(name, task_id) {
  return `${name}${task_id.slice(task_id.indexOf("."))}`;
}

/** Returns a name for the job of a task that means the same job to every user.
 * @param {string} task_id */
export function exactJobName(task_id) {
  const [key] = task_id.split(".");
  return key.includes("~") ? key : `${key}~1`;
}

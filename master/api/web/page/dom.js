// Turns descriptions of the page into DOM nodes. Data becomes text or attribute values, never markup.

const SVG = "http://www.w3.org/2000/svg";
const SVG_TAGS = new Set(["svg", "g", "rect", "circle", "line", "path", "text"]);
const PROPERTIES = new Set(["value", "checked", "disabled"]);
/** Links lead to views, or download a file from a master. */
const LINKS = /^(#|\/\/[\w.:[\]-]+\/v1\/(agents|jobs)\/[^?]*\/download\?)/;

/** Describes an element. `props.on` has event handlers, `props.key` identifies it among its siblings.
 * @param {string} tag @param {Props} props @param {...Content} children @returns {Description} */
export function h(tag, props, ...children) {
  const flattened = /** @type {unknown[]} */ (children).flat(Infinity);
  const shown = flattened.filter((child) => child !== null && child !== undefined && child !== false && child !== "");
  return { tag, props: props ?? {}, children: /** @type {Child[]} */ (shown) };
}

/** Changes the children of `parent` to match the descriptions, and keeps the nodes that still fit.
 * @param {PageNode} parent @param {Child[]} children */
export function render(parent, children) {
  const keyed = new Map();
  const unkeyed = [];
  for (const node of /** @type {NodeListOf<PageNode>} */ (parent.childNodes)) {
    if (node.trimastKey === undefined) unkeyed.push(node);
    else keyed.set(node.trimastKey, node);
  }
  let place = parent.firstChild;
  for (const child of children) {
    const node = reusable(child, keyed, unkeyed) ?? create(child);
    patch(node, child);
    if (node === place) place = place.nextSibling;
    else parent.insertBefore(node, place);
  }
  while (place) {
    const next = place.nextSibling;
    place.remove();
    place = next;
  }
}

/** @param {Child} child @param {Map<unknown, PageNode>} keyed @param {PageNode[]} unkeyed */
function reusable(child, keyed, unkeyed) {
  const name = typeof child === "object" ? child.tag : "#text";
  const key = typeof child === "object" ? child.props.key : undefined;
  if (key !== undefined) {
    const node = keyed.get(key);
    keyed.delete(key);
    return node?.localName === name ? node : undefined;
  }
  const at = unkeyed.findIndex((node) => (node.localName ?? "#text") === name);
  return at < 0 ? undefined : unkeyed.splice(at, 1)[0];
}

/** @param {Child} child @returns {PageNode} */
function create(child) {
  if (typeof child !== "object") return document.createTextNode("");
  /** @type {PageNode} */
  const node = SVG_TAGS.has(child.tag)
    ? document.createElementNS(SVG, child.tag)
    : document.createElement(child.tag);
  node.trimastKey = child.props.key;
  node.trimastProps = {};
  return node;
}

/** @param {PageNode} node @param {Child} child */
function patch(node, child) {
  if (typeof child !== "object") {
    const text = String(child);
    if (node.data !== text) node.data = text;
    return;
  }
  const before = node.trimastProps;
  node.trimastProps = child.props;
  for (const name of Object.keys(before)) {
    if (!(name in child.props)) set(node, name, null);
  }
  if (!child.tag.includes("-")) render(node, child.children); // A custom element manages its own.
  // After the children: the value of a select is one of its options.
  for (const [name, value] of Object.entries(child.props)) {
    if (name === "on") listen(node, child.props.on);
    else if (name !== "key" && (value !== before[name] || PROPERTIES.has(name))) set(node, name, value);
  }
}

/** @param {PageNode & Record<string, any>} node @param {string} name @param {any} value */
function set(node, name, value) {
  if (name === "on" || name === "key") return;
  if (/^(on|style|src)/.test(name)) throw new Error(`${name} is not allowed`);
  if (name === "href" && value !== null && !LINKS.test(value)) throw new Error("links stay on this page");
  if (PROPERTIES.has(name)) {
    const is_incomplete = node.type === "date" && node === document.activeElement; // The user is typing it.
    if (node[name] !== value && !is_incomplete) node[name] = value ?? "";
  } else if (value === null || value === undefined || value === false) {
    node.removeAttribute(name);
  } else {
    node.setAttribute(name, value === true ? "" : value);
  }
}

/** One listener for each kind of event. It calls the newest handler.
 * @param {PageNode} node @param {Props["on"]} handlers */
function listen(node, handlers) {
  node.trimastListens ??= new Set();
  for (const kind of Object.keys(handlers)) {
    if (node.trimastListens.has(kind)) continue;
    node.trimastListens.add(kind);
    node.addEventListener(kind, (event) => node.trimastProps.on?.[kind]?.(/** @type {ControlEvent} */ (event)));
  }
}

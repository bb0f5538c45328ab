// Paths of the HTTP API.

/** Builds a path from a template literal, and quotes the values in it.
 * @param {TemplateStringsArray} texts @param {...string} values */
export function api(texts, ...values) {
  return String.raw(texts, ...values.map(encodeURIComponent));
}

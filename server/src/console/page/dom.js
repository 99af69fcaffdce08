// Elements. Every text enters the page as a text node, because keys and labels come from users.

/** @typedef {Node | string | number | ContentList} Content */
/** @typedef {Content[]} ContentList */

/** The most rows that a table shows. */
const ROWS_MAX = 500;

/** @param {Content} content @returns {(Node | string)[]} */
function flattened(content) {
  if (Array.isArray(content)) return content.flatMap(flattened);
  return [typeof content === "number" ? String(content) : content];
}

/**
 * @template {Element} E
 * @param {E} element @param {Record<string, string | number>} attributes @param {Content} [content]
 */
function fill(element, attributes, content = []) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  element.append(...flattened(content));
  return element;
}

/** @param {string} tag @param {string} kind @param {Content[]} content */
function html(tag, kind, ...content) {
  return fill(document.createElement(tag), kind ? { class: kind } : {}, content);
}

/** @param {string} tag @param {Record<string, string | number>} attributes @param {Content[]} content */
function svg(tag, attributes, ...content) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, content);
}

/**
 * Sets a style. The page's policy forbids the attribute.
 * @template {ElementCSSInlineStyle} E
 * @param {E} element @param {string} name @param {string} value
 */
function styled(element, name, value) {
  element.style.setProperty(name, value);
  return element;
}

/** @param {string} id */
function byId(id) {
  const element = document.getElementById(id);
  if (!element) throw new Error(`the page has no element ${id}`);
  return element;
}

/** @param {string} href @param {Content} text */
function link(href, text) {
  return fill(document.createElement("a"), { href }, text);
}

/** @param {Content[]} content */
function note(...content) {
  return html("p", "", html("small", "", content));
}

/** @param {string} tone @param {Content[]} cells */
function row(tone, cells) {
  return html("tr", tone, cells.map((cell) => html("td", "", cell)));
}

/** @param {string} kind @param {string[]} heads @param {HTMLElement[]} rows @param {string} otherwise */
function table(kind, heads, rows, otherwise) {
  if (!rows.length) return note(otherwise);
  const shown = html("table", kind, html("tr", "", heads.map((head) => html("th", "", head))), rows.slice(0, ROWS_MAX));
  const cut = rows.length > ROWS_MAX ? html("p", "gap", `${counted(rows.length - ROWS_MAX, "more row")} left out: the command lists all.`) : [];
  return [html("div", "table", shown), cut];
}

/**
 * Returns names with their values. It leaves out those without one.
 * @param {[name: string, value: Content | null, tone?: string][]} entries
 */
function facts(entries) {
  const pairs = entries.map(([name, value, tone]) => (value === null || value === "" ? [] : [html("dt", "", name), html("dd", tone ?? "", value)]));
  return html("dl", "", pairs);
}

/**
 * Gives an element this content. Nodes that stay the same keep a selection, a pressed button, and the place in a table.
 * @param {HTMLElement} place @param {Content} content
 */
function draw(place, content) {
  /** @type {(element: Element) => string} */
  const nameOf = (element) => element.id || `${element.tagName} ${element.hasAttribute("href") ? element.textContent : ""}`;
  const focused = document.activeElement;
  const focus = focused && place.contains(focused) ? nameOf(focused) : null;
  patchChildren(place, html("div", "", content));
  if (!focus || (focused?.isConnected && nameOf(focused) === focus)) return;
  // The link has moved to another row.
  const again = [...place.querySelectorAll("a")].find((element) => nameOf(element) === focus);
  again?.focus({ preventScroll: true });
}

/** @param {Node} parent @param {Node} model Its children may move to `parent`. */
function patchChildren(parent, model) {
  const [olds, nexts] = [[...parent.childNodes], [...model.childNodes]];
  olds.slice(nexts.length).forEach((old) => old.remove());
  nexts.forEach((next, at) => {
    const old = olds[at];
    if (!old) parent.appendChild(next);
    else if (old.isEqualNode(next)) return;
    else if (isStylable(old) && isStylable(next) && old.nodeName === next.nodeName && old.id === next.id) patch(old, next);
    else old.replaceWith(next);
  });
}

/** @param {HTMLElement | SVGElement} old @param {HTMLElement | SVGElement} next */
function patch(old, next) {
  for (const name of new Set([...old.getAttributeNames(), ...next.getAttributeNames()])) {
    const value = next.getAttribute(name);
    if (value === null) old.removeAttribute(name);
    else if (name === "style") old.style.cssText = value;
    else if (value !== old.getAttribute(name)) old.setAttribute(name, value);
  }
  patchChildren(old, next);
}

/** @param {Node} node @returns {node is HTMLElement | SVGElement} */
function isStylable(node) {
  return node instanceof HTMLElement || node instanceof SVGElement;
}

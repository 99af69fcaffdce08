// Elements. Every text enters the page as a text node, because keys and labels come from users.

/** @typedef {Node | string | number | ContentList} Content */
/** @typedef {Content[]} ContentList */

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
  return html("div", "table", html("table", kind, html("tr", "", heads.map((head) => html("th", "", head))), rows));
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
 * Replaces the content of an element. The reader keeps a selection, the focus, and the place in a table.
 * @param {HTMLElement} place @param {Content} content
 */
function draw(place, content) {
  const [next, selection, focused] = [html("div", "", content), getSelection(), document.activeElement];
  const isSelected = selection?.isCollapsed === false && place.contains(selection.anchorNode);
  // A grid shows the state of the cluster, which a selection must not freeze.
  if ((isSelected && !next.querySelector(".cells")) || next.isEqualNode(place.firstChild)) return;
  /** @type {(element: Element) => string} */
  const nameOf = (element) => element.id || `${element.tagName} ${element.hasAttribute("href") ? element.textContent : ""}`;
  const focus = focused && place.contains(focused) ? nameOf(focused) : null;
  const { scrollTop, scrollLeft } = place.querySelector(".table") ?? { scrollTop: 0, scrollLeft: 0 };
  place.replaceChildren(next);
  place.querySelector(".table")?.scrollTo(scrollLeft, scrollTop);
  const again = [...place.querySelectorAll("a, .cells, .table")].find((element) => nameOf(element) === focus);
  if (again instanceof HTMLElement || again instanceof SVGElement) again.focus({ preventScroll: true });
}

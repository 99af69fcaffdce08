// The address holds all that a reader has chosen, as in #/store/3?since=1h. So a link shows the same page to a colleague.

function address() {
  const [path = "", ...query] = location.hash.replace(/^#\/?/, "").split("?");
  return { path, query: new URLSearchParams(query.join("?")) };
}

/**
 * Returns the address of this page with other parameters. An empty one is left out.
 * @param {Record<string, string>} changes
 */
function addressWith(changes) {
  const { path, query } = address();
  for (const [name, value] of Object.entries(changes)) {
    if (value) query.set(name, value);
    else query.delete(name);
  }
  return `#/${path}${query.size ? `?${query}` : ""}`;
}

/** The values of the parameters that a reader can choose. The first one is the default. */
const CHOICES = {
  colour: ["state", "leader", "size", "load"],
  by: ["writes", "reads"],
  since: ["5min", "1h", "6h", "1d"],
};

/** @param {keyof typeof CHOICES} name */
function chosen(name) {
  return CHOICES[name].find((value) => value === address().query.get(name)) ?? CHOICES[name][0] ?? "";
}

/** @param {keyof typeof CHOICES} name */
function choices(name) {
  const links = CHOICES[name].map((value) =>
    fill(link(addressWith({ [name]: value }), value), value === chosen(name) ? { "aria-current": "true" } : {}));
  return fill(html("span", "choices", links), { role: "group", "aria-label": name });
}

/** @param {"store" | "region" | "op"} noun @param {number} id @param {string} [text] */
function linkTo(noun, id, text = `${noun} ${id}`) {
  return link(`#/${noun}/${id}`, text);
}

/**
 * Returns a text in which the stores and regions are links.
 * @param {string} text
 */
function linked(text) {
  return text.split(/\b((?:store|region) \d+)\b/).map((part, at) => (at % 2 ? link(`#/${part.replace(" ", "/")}`, part) : part));
}

// Shows the page of the address, and asks for its answers again and again.

const ANSWER_TIMEOUT_MS = 15_000;

/** This answer is no work for the store. If it is late, the store hangs, and the page must not go on looking healthy. */
const SUSPECTS_URL = "console/suspects";
const SUSPECTS_TIMEOUT_MS = 3_000;

/** The time from one question of a view to the next. Figures over time change only every five seconds. @type {Record<string, number>} */
const INTERVALS_MS = { heat: 5_000, history: 5_000, upgrade: 15_000, events: 2_000, slow: 5_000 };
const INTERVAL_MS = 1_000;
const SUSPECTS_INTERVAL_MS = 400;
/** The least pause after a slow answer. */
const PAUSE_MIN_MS = 250;

/** The subject on the screen, and the end of its questions. @type {{ subject: string | null, end: AbortController }} */
const shown = { subject: null, end: new AbortController() };

/** The last pages as the reader left them, by their subjects. @type {Map<string, { nodes: Element[], top: number, focused: Element | null }>} */
const left = new Map();
const LEFT_MAX = 10;

/** The time at which the page learned that each suspected store is silent. @type {Map<number, number>} */
let suspects = new Map();

/** @typedef {{ answer: unknown, askedAt: number } | { failure: string, isAboutQuestion: boolean }} Outcome */

/** @param {string} view @param {Record<string, string>} [query] */
function urlOf(view, query) {
  return `console/answer?${new URLSearchParams({ view, ...query })}`;
}

/** @param {string} url @param {AbortSignal} end @returns {Promise<Outcome>} */
async function ask(url, end) {
  const [askedAt, timeoutMs] = [performance.now(), url === SUSPECTS_URL ? SUSPECTS_TIMEOUT_MS : ANSWER_TIMEOUT_MS];
  try {
    const response = await fetch(url, { signal: AbortSignal.any([end, AbortSignal.timeout(timeoutMs)]) });
    if (response.ok) return { answer: await response.json(), askedAt };
    return { failure: await response.text(), isAboutQuestion: response.status < 500 };
  } catch (error) {
    const isLate = error instanceof DOMException && error.name === "TimeoutError";
    return { failure: isLate ? `The store has not answered within ${timeoutMs / 1e3} s.` : "The store cannot be reached.", isAboutQuestion: false };
  }
}

/** @param {string} url @param {number} intervalMs @param {AbortSignal} end @param {(outcome: Outcome) => void} take */
async function follow(url, intervalMs, end, take) {
  while (!end.aborted) {
    const due = performance.now() + intervalMs;
    const outcome = await ask(url, end);
    if (!end.aborted) take(outcome);
    // A hidden page gets no frames, and so asks nothing.
    await new Promise((resume) => setTimeout(() => requestAnimationFrame(resume), Math.max(PAUSE_MIN_MS, due - performance.now())));
  }
}

/** @param {Outcome} outcome */
function showVerdict(outcome) {
  const header = byId("verdict");
  let sentence = "This store does not answer. Every other store serves this page, too.";
  if ("answer" in outcome) {
    const { status } = /** @type {Views["cluster"]} */ (outcome.answer);
    [header.className, sentence] = [status.verdict, status.summary.split("\n")[0] ?? ""];
    draw(byId("advice"), drawAdvice(status));
  } else {
    header.className = "stale";
    if (outcome.isAboutQuestion) sentence = "The address of this page is wrong.";
    draw(byId("advice"), note(outcome.failure));
  }
  // A screen reader announces every change of the headline.
  const headline = header.querySelector("h1");
  if (headline && headline.textContent !== sentence) headline.textContent = sentence;
}

/** @param {Section} section @param {Outcome} outcome */
function showSection(section, outcome) {
  const { id } = section;
  byId(id).classList.toggle("stale", "failure" in outcome);
  if ("failure" in outcome) {
    draw(byId(`${id}-remarks`), html("p", "failure", outcome.failure));
    if (outcome.isAboutQuestion) draw(byId(`${id}-content`), []);
    return;
  }
  const [{ command, gaps }, content] = section.show(/** @type {never} */ (outcome.answer));
  draw(byId(`${id}-command`), command);
  draw(byId(`${id}-remarks`), gaps.map((gap) => html("p", "gap", gap)));
  draw(byId(`${id}-content`), content);
}

/** @param {Section} section */
function frameOf({ id, isHalf }) {
  /** @type {(tag: string, name: string) => HTMLElement} */
  const part = (tag, name) => fill(html(tag, name), { id: `${id}-${name}` });
  const title = html("div", "title", part("h2", "heading"), part("div", "choice"), part("code", "command"));
  const frame = html("section", isHalf ? "half" : "", title, part("div", "remarks"), part("div", "content"));
  return fill(frame, { id, "aria-labelledby": `${id}-heading` });
}

/**
 * Shows the verdict, and the sections that share its answer. In a large cluster that answer takes seconds after a kill, so the map
 * also follows the suspicions of this store.
 * @param {string} url @param {Section[]} sections @param {AbortSignal} end
 */
function followCluster(url, sections, end) {
  /** @type {Outcome | null} */
  let last = null;
  /** @type {(outcome: Outcome) => void} */
  const show = (outcome) => {
    last = outcome;
    showVerdict(outcome);
    let corrected = outcome;
    if ("answer" in outcome) {
      const { status, map } = /** @type {Views["cluster"]} */ (outcome.answer);
      const silent = [...suspects].filter(([, since]) => since > outcome.askedAt).map(([id]) => id);
      corrected = { ...outcome, answer: { status, map: withSilent(map, silent) } };
    }
    for (const section of sections) showSection(section, corrected);
  };
  follow(url, INTERVAL_MS, end, show);
  follow(SUSPECTS_URL, SUSPECTS_INTERVAL_MS, end, (outcome) => {
    if (!("answer" in outcome)) return show(outcome);
    const ids = /** @type {number[]} */ (outcome.answer);
    const hasNews = ids.some((id) => !suspects.has(id));
    suspects = new Map(ids.map((id) => [id, suspects.get(id) ?? performance.now()]));
    if (hasNews && last) show(last);
  });
}

/**
 * Exchanges the page. Back and Forward find it as it was, and grey until its answers have come.
 * @param {string} subject @param {Section[]} sections
 */
function turnTo(subject, sections) {
  const [page, known] = [byId("page"), history.state ? left.get(subject) : undefined];
  left.delete(subject);
  if (shown.subject !== null) left.set(shown.subject, { nodes: [...page.children], top: scrollY, focused: document.activeElement });
  [...left.keys()].slice(0, -LEFT_MAX).forEach((oldest) => left.delete(oldest));
  known?.nodes.forEach((section) => section.classList.add("stale"));
  page.replaceChildren(...(known?.nodes ?? (sections.length ? sections.map(frameOf) : [html("section", "", "There is no such page.")])));
  if (shown.subject !== null) (known?.focused && isStylable(known.focused) ? known.focused : page).focus({ preventScroll: true });
  cursors.clear();
  scrollTo(0, known?.top ?? 0);
}

function showPage() {
  const { path, query } = address();
  const [name = "", id = ""] = path.split("/");
  const sections = (/^\d*$/.test(id) ? PAGES.get(name)?.(id) : null) ?? [];
  const subject = `${path}?${query.get("key") ?? ""}`;
  if (subject !== shown.subject) turnTo(subject, sections);
  // The mark tells a return to this address from a new visit.
  history.replaceState(true, "");
  document.title = path ? `${sections[0]?.title ?? "No page"} · Sheaf` : "Sheaf";
  shown.end.abort();
  [shown.subject, shown.end] = [subject, new AbortController()];

  const verdictUrl = urlOf("cluster", zoomQuery());
  /** @type {Map<string, Section[]>} */
  const readers = new Map([[verdictUrl, []]]);
  for (const section of sections) {
    draw(byId(`${section.id}-heading`), section.title);
    draw(byId(`${section.id}-choice`), (section.choices ?? []).map((choice) => [choices(choice), " "]));
    const url = urlOf(section.view, section.query);
    readers.set(url, [...(readers.get(url) ?? []), section]);
  }
  const ofCluster = readers.get(verdictUrl) ?? [];
  readers.delete(verdictUrl);
  followCluster(verdictUrl, ofCluster, shown.end.signal);
  for (const [url, ofUrl] of readers) {
    follow(url, INTERVALS_MS[ofUrl[0]?.view ?? ""] ?? INTERVAL_MS, shown.end.signal, (outcome) => {
      ofUrl.forEach((section) => showSection(section, outcome));
    });
  }
}

byId("search").addEventListener("submit", (event) => {
  event.preventDefault();
  location.hash = `#/key?${new URLSearchParams({ key: /** @type {HTMLInputElement} */ (byId("key")).value })}`;
});
history.scrollRestoration = "manual";
addEventListener("hashchange", showPage);
showPage();

// Elements, text and times.
//
// Names, tags and check output come from other hosts. They reach the document only as text nodes, never as markup.

const $ = (id) => document.getElementById(id);

/** The shapes fit into 16 × 16 around the origin, and are filled by the even-odd rule. */
const DISC = "M-7.5 0a7.5 7.5 0 1 0 15 0a7.5 7.5 0 1 0-15 0z";
const SHAPES = {
  cross: `${DISC}M-3.7-2.4L-2.4-3.7 0-1.3 2.4-3.7 3.7-2.4 1.3 0 3.7 2.4 2.4 3.7 0 1.3-2.4 3.7-3.7 2.4-1.3 0z`,
  triangle: "M0-7.5L8 7H-8zM-.9-2.5h1.8v4.8H-.9zM-.9 3.5h1.8v1.8H-.9z",
  check: `${DISC}M-4.2.4L-2.9-.9-1.1.9 2.9-3.3 4.2-2-1.1 3.5z`,
  pause: `${DISC}M-3-3.3h2v6.6h-2zM1-3.3h2v6.6H1z`,
  ring: `${DISC}M-5.5 0a5.5 5.5 0 1 0 11 0a5.5 5.5 0 1 0-11 0z`,
};
const TONE_SHAPES = { critical: "cross", warning: "triangle", healthy: "check", neutral: "ring" };
const TONES = ["critical", "warning", "neutral", "healthy"];

/** How a status is shown. `tone` is its colour class. */
const look = (tone, label, shape = TONE_SHAPES[tone]) => ({ tone, label, shape });
const byTone = (a, b) => TONES.indexOf(a.look.tone) - TONES.indexOf(b.look.tone);

/** Shows invisible characters (controls, bidirectional overrides, joiners) as their code points, and trims stacks of
    accents, which would reach into other lines. */
function visible(text) {
  return String(text).replace(/[\p{C}\p{Zl}\p{Zp}]/gu, (char) => `‹${char.codePointAt(0).toString(16).toUpperCase()}›`)
    .replace(/(\p{M}{3})\p{M}+/gu, "$1");
}

/** Children may be nested in arrays; empty ones are skipped. */
function make(tag, className, ...children) {
  const element = document.createElement(tag);
  if (className) element.className = className;
  element.append(...children.flat(Infinity).filter(Boolean));
  return element;
}

/** An element for text from another host, which cannot change the writing direction around it. */
const untrusted = (text, className = "") => make("bdi", className, visible(text));
const anchor = (href, className, ...children) => Object.assign(make("a", className, children), { href });
const button = (text, onclick) => Object.assign(make("button", "link", text), { onclick });

function icon(shape) {
  const [svg, path] = ["svg", "path"].map((tag) => document.createElementNS("http://www.w3.org/2000/svg", tag));
  svg.setAttribute("viewBox", "-8 -8 16 16");
  svg.setAttribute("aria-hidden", "true");
  path.setAttribute("d", SHAPES[shape]);
  path.setAttribute("fill-rule", "evenodd");
  svg.append(path);
  return svg;
}

const badge = ({ tone, label, shape }) => make("span", `status ${tone}`, icon(shape), label);

function chip(href, text, { tone, label, shape }) {
  return Object.assign(anchor(href, `chip ${tone}`, icon(shape), untrusted(text), make("span", "unseen", ` ${label}`)), { title: label });
}

/** A table row from `[className, ...children]` for each cell. The roles are explicit because browsers drop the implicit
    ones when CSS changes `display`. */
function row(...cells) {
  return Object.assign(make("tr", "", cells.map((cell) => Object.assign(make("td", ...cell), { role: "cell" }))), { role: "row" });
}

/** An item that spans the whole table or list `parent`. */
function wideItem(parent, className, content) {
  if (parent.tagName !== "TBODY") return make("li", className, content);
  const element = row([className, content]);
  element.firstChild.colSpan = parent.parentElement.rows[0].cells.length;
  return element;
}

/** Skips equal text, which would cost a layout and might be read again by screen readers. */
function write(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Makes `parent` show `data`. The elements of unchanged data stay, and with them the focus and the selection. */
function fill(parent, data, create) {
  const [before, focused] = [parent.made ?? new Map(), document.activeElement];
  parent.made = new Map();
  for (const datum of data) {
    let key = JSON.stringify(datum);
    while (parent.made.has(key)) key += "+";
    parent.made.set(key, before.get(key) ?? create(datum));
  }
  const wanted = new Set([...parent.made.values()].flat());
  for (const child of [...parent.childNodes]) if (!wanted.has(child)) child.remove();
  let next = parent.firstChild;
  for (const item of wanted) {
    if (item === next) next = next.nextSibling;
    else parent.insertBefore(item, next);
  }
  if (focused !== document.activeElement) focused?.focus({ preventScroll: true });
}

/** Items that one click adds to a list. Thousands at once would make every redraw slow. */
const PAGE_ITEMS = 100;

function visibleItems(parent, data, limit) {
  const room = limit + (parent.extra ?? 0);
  // One more item takes no more space than the button for it.
  return data.length > room + 1 ? data.slice(0, room) : data;
}

/** Like `fill`, but shows `limit` items until the user asks for more. `prepare` runs only for the visible ones. */
function fillList(parent, data, create, { limit, empty, prepare = (datum) => datum }) {
  const shown = visibleItems(parent, data, limit).map(prepare);
  const hidden = data.length - shown.length;
  const showMore = () => {
    parent.extra = (parent.extra ?? 0) + PAGE_ITEMS;
    redrawSoon();
  };
  // A number stands for the hidden items, and a string for the placeholder.
  fill(parent, [...shown, ...(hidden ? [hidden] : []), ...(!data.length && empty ? [empty] : [])], (datum) => {
    if (typeof datum === "string") return wideItem(parent, "empty", datum);
    if (typeof datum !== "number") return create(datum);
    return wideItem(parent, "more",
      button(datum > PAGE_ITEMS ? `Show ${PAGE_ITEMS} more of ${count(datum)}` : `Show ${datum} more`, showMore));
  });
}

/** Gives a fieldset one radio button for each `[value, label]`. */
function addFilters(fieldset, choices, onChoice) {
  for (const [value, label] of choices) {
    const input = Object.assign(make("input", "unseen"), { type: "radio", name: fieldset.id, value, onchange: () => onChoice(value) });
    fieldset.append(make("label", "", input, label, make("b", "")));
  }
}

/** Shows how many items each of those buttons selects, and hides the ones with none. */
function drawFilters(fieldset, chosen, numberOf) {
  for (const label of fieldset.querySelectorAll("label")) {
    const input = label.firstChild;
    const number = numberOf(input.value);
    input.checked = input.value === chosen;
    label.hidden = !number && !input.checked;
    write(label.lastChild, count(number));
  }
}

const count = (number) => number.toLocaleString("en");
const countOf = (some, all) => (some < all ? `${count(some)} of ${count(all)}` : count(all));
const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
const truncate = (text, length) => (text.length > length ? `${text.slice(0, length)}…` : text);
const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);
const joined = (items, separator) => items.flatMap((item) => [separator, item]).slice(1);
const compare = (a, b) => (a < b ? -1 : Number(a > b));

/** Pads numbers, so that plain comparison puts web2 before web10. A collator is too slow for thousands of hosts. */
const sortable = (text) => text.toLowerCase().replace(/\d+/g, (digits) => digits.padStart(12, "0"));

function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(item);
  }
  return groups;
}

const day = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short" }).format;
const clock = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" }).format;

/** A tab may stay open for days, so a time that is not today's includes its day. */
const moment = (time) => (day(time) === day(new Date()) ? clock(time) : `${day(time)}, ${clock(time)}`);

/** Replaces the UTC times in the agent's sentences, so that the UI has one time zone. */
const localTimes = (text) =>
  text.replace(/(\d{4}-\d\d-\d\d) (\d\d:\d\d:\d\d) UTC/g, (_, date, time) => moment(new Date(`${date}T${time}Z`)));

function duration(seconds) {
  const [size, unit] = seconds < 120 ? [1, "s"] : seconds < 7200 ? [60, "min"] : seconds < 259_200 ? [3600, "h"] : [86_400, "d"];
  return `${Math.max(0, Math.floor(seconds / size))} ${unit}`;
}

const milliseconds = (value) => (value === null ? "" : `${value.toFixed(value < 10 ? 2 : value < 100 ? 1 : 0)} ms`);

const unannounced = new Map();

/** Gives screen readers the latest text of each topic once a second, so that a burst becomes one sentence. */
function announce(topic, text) {
  if (!unannounced.size) {
    setTimeout(() => {
      $("announcer").textContent = [...unannounced.values()].join(" ");
      unannounced.clear();
    }, 1000);
  }
  unannounced.set(topic, text);
}


// Links, the headline and the activity, and the view of one host.

const SENTENCE_CHARS_MAX = 160;
const NAMES_MAX = 4;
const HOST_INSTANCES_SHOWN = 10; // those with problems first

const hostUrl = (name) => `#${encodeURIComponent(name)}`;
// A slash in a host name is encoded, so the fragment of a host cannot collide with these.
const PREFIXES = { service: "#/services/", duty: "#/duties/", code: "#/problems/" };
const serviceUrl = (name) => `${PREFIXES.service}${encodeURIComponent(name)}`;
const dutyUrl = (name) => `${PREFIXES.duty}${encodeURIComponent(name)}`;
const codeLink = (code) => anchor(`${PREFIXES.code}${encodeURIComponent(code)}`, "link", untrusted(code));
const hostLink = (name) => (cluster.hosts.has(name) ? anchor(hostUrl(name), "", untrusted(name)) : untrusted(name));

function hostLinks(names) {
  const more = names.length - NAMES_MAX;
  return [joined(names.slice(0, NAMES_MAX).map(hostLink), ", "), more > 0 && make("span", "quiet", ` and ${count(more)} more`)];
}

function drawHeadline(headline, tone) {
  const text = visible(connection.lostSince ? `No response from this agent since ${moment(connection.lostSince)}.` : headline);
  const shownTone = connection.lostSince ? "critical" : tone;
  if ($("headline").textContent !== text) announce("headline", text);
  write($("headline"), text);
  document.title = `${text} · ${visible(cluster.self)}`;
  fill($("verdict-icon"), [shownTone], () => {
    const shape = TONE_SHAPES[shownTone];
    $("verdict-icon").className = shownTone;
    const path = `<path fill='${getComputedStyle($("verdict-icon")).color}' fill-rule='evenodd' d='${SHAPES[shape]}'/>`;
    $("icon").href = `data:image/svg+xml,<svg xmlns='http://www.w3.org/2000/svg' viewBox='-8 -8 16 16'>${path}</svg>`;
    return icon(shape);
  });
}

/** The headline and the problems of the cluster, or of one host. */
function drawStatus(status) {
  const { headline = "Loading…", error, verdict, faults = [] } = status ?? {};
  const isCritical = verdict === "unsure" || faults.some(({ weight }) => weight === "bad");
  drawHeadline(error ?? headline, isCritical ? "critical" : faults.length ? "warning" : verdict ? "healthy" : "neutral");
  drawProblems(faults);
}

// ---- Activity ----

/** The agent counts times back from now, so their seconds jitter between requests; minutes keep the elements stable. */
const withMinute = (item) => ({ ...item, time: moment(new Date(item.time)).slice(0, -3) });
const timedItem = (time, content) => make("li", "timed", make("time", "", time), make("span", "", content));

/** One change can name all containers of a host, so a long text is cut until the user expands it. */
function sentence({ name, text }) {
  const whole = localTimes(text);
  const shown = untrusted(truncate(whole, SENTENCE_CHARS_MAX));
  const more = button("Show all", () => {
    write(shown, visible(whole));
    more.remove();
  });
  return [make("b", "", hostLink(name)), " ", shown, whole.length > SENTENCE_CHARS_MAX && [" ", more]];
}

function drawActivity() {
  const { changes = [], last, sites, services, jobs, duties, voters, store, notifying = [], ...others } = cluster.status?.lists ?? {};
  const notes = [...Object.values(others).flat(), ...notifying.map(({ name, text }) => ({ name, text: `sends the alerts ${text}` }))];
  $("notes-card").hidden = !notes.length;
  fillList($("notes"), notes, (note) => make("li", "", sentence(note)), { limit: 5 });
  fillList($("changes"), changes, (change) => timedItem(change.time, sentence(change)),
    { limit: 12, prepare: withMinute, empty: cluster.status ? "No changes." : "Loading…" });
  $("events-card").hidden = !cluster.events.length;
  fillList($("events"), cluster.events, ({ time, kind, name, payload }) =>
    timedItem(time, [make("span", "quiet", `${kind} `), make("b", "", untrusted(name)), " ", untrusted(truncate(payload ?? "", 200))]),
  { limit: 6, prepare: withMinute });
}

const card = (title, content) => make("section", "card", make("header", "", make("h2", "", title)), content);
const pairs = (entries) => make("dl", "pairs", entries.map(([name, value]) => [make("dt", "", name), make("dd", "", value)]));
const titleOf = (key) => visible(capitalize(key.replaceAll("_", " ")));

function drawHost() {
  drawStatus(cluster.hostStatus);
  const instances = instancesOn(view.host);
  $("service").hidden = !instances.length;
  const sorted = instances.toSorted((a, b) => byTone(a, b) || compare(sortable(a.key), sortable(b.key)));
  drawInstances(sorted, HOST_INSTANCES_SHOWN);
  // The evidence of a failure spans seconds.
  const timed = (key, item) => (key === "evidence" ? { ...item, time: moment(new Date(item.time)) } : withMinute(item));
  const lists = Object.entries(cluster.hostStatus?.lists ?? {})
    .filter(([key]) => !["services", "service_checks"].includes(key) || !instances.length)
    .map(([key, items]) => [key, items.map((item) => (item.time ? timed(key, item) : item))]);
  fill($("host"), lists.map(([key, items]) => [key, !items[0].time && items]), ([key, items]) => card(titleOf(key), items
    ? pairs(items.map((item) => [untrusted(item.name), untrusted(localTimes(item.text))])) : make("ol", "feed")));
  lists.forEach(([key, items], index) => items[0].time && fillList($("host").children[index].lastChild, items,
    (item) => timedItem(item.time, sentence(item)), { limit: key === "evidence" ? Infinity : 12 }));
}

function drawAgent() {
  const { serf = {}, runtime = {}, dropped = {} } = cluster.info ?? {};
  write($("whose"), visible(`on ${cluster.self}`));
  $("about-card").hidden = !cluster.info;
  const drops = Object.values(dropped).reduce((sum, number) => sum + (Number(number) || 0), 0);
  write($("about-summary"), visible([
    runtime.version,
    serf.encrypted === "false" && "gossip is not encrypted",
    Number(serf.health_score) > 0 && `slow to respond (health score ${serf.health_score}, 0 is best)`,
    drops > 0 && `${plural(drops, "message")} dropped or refused`,
  ].filter(Boolean).join(" · ")));
  const sections = Object.entries(cluster.info ?? {}).filter(([, facts]) => Object.keys(facts).length);
  fill($("about"), sections, ([key, facts]) => make("section", "", make("h3", "", titleOf(key)),
    pairs(Object.entries(facts).map(([name, value]) => [untrusted(name), untrusted(value)]))));
}


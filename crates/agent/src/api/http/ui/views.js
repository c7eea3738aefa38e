// The headline, problems, duties and activity, and the view of one host.

const PROBLEM_CHARS_MAX = 160; // until the user expands it; a load balancer's error can fill a phone's screen
const SENTENCE_CHARS_MAX = 160;
const NAMES_MAX = 4;
const HOST_INSTANCES_SHOWN = 10; // those with problems first

const hostUrl = (name) => `#${encodeURIComponent(name)}`;
// A slash in a host name is encoded, so the two kinds of fragments cannot collide.
const SERVICE_PREFIX = "#/services/";
const serviceUrl = (name) => `${SERVICE_PREFIX}${encodeURIComponent(name)}`;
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

// ---- Problems ----

const expandedProblems = new Set();

function drawProblems(list) {
  $("problems-card").hidden = !list.length;
  // Thirty failing replicas must not hide another problem, so all but the first of each service come last.
  const seen = new Set();
  const isRepeat = (problem) => problem.kind === "service" && seen.size === seen.add(subjectName(problem)).size;
  const effects = groupBy(list, ({ cause }) => cause);
  const sorted = list.map((problem, index) => ({ ...problem, effects: effects.get(index) ?? [] }))
    .filter(({ cause }) => cause === undefined)
    .map((problem) => ({ ...problem, look: severity(problem), isRepeat: isRepeat(problem) }))
    .sort((a, b) => byTone(a, b) || a.isRepeat - b.isRepeat);
  const prepare = (problem) => {
    const id = `${problem.kind} ${problem.subject} ${problem.hosts[0]}`;
    return { ...problem, id, isCut: problem.text.length > PROBLEM_CHARS_MAX && !expandedProblems.has(id) };
  };
  fillList($("problems"), sorted, problemItem, { limit: 5, prepare });
}

function problemItem(problem) {
  const { id, code, explanation, isCut, remedy, look: status } = problem;
  const text = localTimes(problem.text);
  const expand = () => {
    expandedProblems.add(id);
    redrawSoon();
  };
  return make("li", `problem ${status.tone}`, badge(status), make("div", "",
    make("p", "", make("b", "", problemSubject(problem)), " ", untrusted(isCut ? truncate(text, PROBLEM_CHARS_MAX) : text),
      isCut && [" ", button("Show all", expand)]),
    problem.effects.length > 0 && effectList(problem.effects),
    explanation && make("p", "quiet small", "No new notification: ", untrusted(explanation)),
    remedy && make("p", "quiet small", "Remedy: ", withCommands(remedy)),
    code && make("p", "quiet small", "Code: ", untrusted(code))));
}

function effectList(effects) {
  const line = ({ subject, text }) => make("p", "", make("b", "", untrusted(subject)), " ", untrusted(truncate(text, PROBLEM_CHARS_MAX)));
  const more = effects.length - NAMES_MAX;
  return make("div", "effects small", effects.slice(0, NAMES_MAX).map(line), more > 0 && make("p", "quiet", `and ${plural(more, "more effect")}`));
}

/** Links to the service or the host, or to the rows of several failed hosts. */
function problemSubject(problem) {
  const { kind, subject, hosts } = problem;
  if (SERVICE_KINDS.includes(kind)) return anchor(serviceUrl(subjectName(problem)), "link", untrusted(subject));
  if (hosts.length === 1) return anchor(hostUrl(hosts[0]), "link", untrusted(subject));
  if (kind !== "failed") return untrusted(subject);
  return anchor(`?${new URLSearchParams({ state: "failed", ...(subject.includes("=") && { q: subject }) })}`, "link", untrusted(subject));
}

/** Remedies put commands in single quotes. */
const withCommands = (text) => text.split(/\B'([^']+)'\B/)
  .map((part, index) => (index % 2 ? make("code", "", untrusted(part)) : visible(part)));

// ---- Duties ----

function drawDuties() {
  const { duties, voters } = cluster.duties;
  $("duties-card").hidden = !voters.length && !duties.length;
  const sorted = duties.map((duty) => ({ ...duty, look: dutyLook(duty) })).sort(byTone);
  const prepare = (duty) => ({ ...duty, holders: duty.holders.map((holder) => ({ ...holder, seconds: duration(holder.seconds) })) });
  const leader = ({ node, seconds, lease }) =>
    Object.assign(make("span", "", hostLink(node), make("span", "quiet small", ` for ${seconds}`)), { title: lease ? `Fencing token ${lease}` : "" });
  // The hosts are named only if they disagree.
  const addressList = ({ ips, hosts }, _, all) =>
    make("small", "", untrusted(ips.join(", ") || "No address"), all.length > 1 ? make("span", "", " on ", hostLinks(hosts)) : "");
  const create = ({ name, look: status, holders, waiting, why, stuck = [], quorum = true, lock, addresses = [] }) => row(
    ["name", untrusted(name), lock ? make("small", "", "Lock") : "", quorum ? "" : make("small", "", "Needs no quorum"), addresses.map(addressList)],
    ["", badge(status)],
    ["", holders.length ? joined(holders.map(leader), ", ") : make("span", "quiet", "None")],
    ["", waiting.length ? hostLinks(waiting) : make("span", "quiet", "None"),
      [why, ...stuck.map((one) => `stuck on ${one.node}: ${one.why}`)].map((text) => text
        && make("small", "", untrusted(capitalize(text))))]);
  fillList($("duties"), sorted, create, { limit: 8, prepare, empty: "No duties are running or waiting." });
  // Managed voters have a card of their own.
  $("voters").hidden = Boolean(cluster.voters?.store) || !voters.length;
  fill($("voters"), [voters], voterSummary);
}

function voterSummary(voters) {
  const [voting, needed] = [voters.filter(({ votes }) => votes).length, Math.floor(voters.length / 2) + 1];
  const quorum = voting < needed ? look("critical", "No quorum") : look(voting < voters.length ? "warning" : "healthy", "Quorum");
  return [
    badge(quorum), make("span", "quiet", `${voting} of ${plural(voters.length, "voter")}, ${needed} needed`),
    make("span", "chips", voters.map(({ node, votes }) =>
      chip(hostUrl(node), node, votes ? look("healthy", "Voting") : look("warning", "Not voting")))),
    ...voters.filter(({ votes }) => !votes).map(({ node, why }) => make("p", "quiet small", untrusted(`${node} is not voting: ${why}`))),
  ];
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
  const { changes = [], last, services, duties, voters, store, notifying = [], ...others } = cluster.status?.lists ?? {};
  const notes = [...Object.values(others).flat(), ...notifying.map(({ name, text }) => ({ name, text: `sends the alerts ${text}` }))];
  $("notes-card").hidden = !notes.length;
  fillList($("notes"), notes, (note) => make("li", "", sentence(note)), { limit: 5 });
  fillList($("changes"), changes, (change) => timedItem(change.time, sentence(change)),
    { limit: 12, prepare: withMinute, empty: "No changes." });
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
  const lists = Object.entries(cluster.hostStatus?.lists ?? {}).filter(([key]) => key !== "services" || !instances.length)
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


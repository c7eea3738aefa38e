// The table of hosts, with its search, filters and order.

const HOSTS_SHOWN = 25;
const GONE_SHOWN = 3;      // failed or left hosts in the unfiltered table; a scaling group leaves hundreds behind
const SERVICES_SHOWN = 6;  // those with problems first
const DUTIES_SHOWN = 4;    // those that the host leads first
const TAGS_SHOWN = 6;      // the view of a host has all of them, in full
const TAG_CHARS_MAX = 40;

/** The keys are the values of `?state=`. */
const FILTERS = {
  "": ["All", () => true],
  problem: ["Problems", (host) => ["critical", "warning"].includes(host.look.tone)],
  failed: ["Failed", (host) => host.state === "failed"],
  out: ["Out of service", (host) => host.state === "out"],
  alive: ["Healthy", (host) => host.look.tone === "healthy"],
  leaving: ["Leaving", (host) => host.state === "leaving"],
  left: ["Left", (host) => host.state === "left"],
};

const SORT_KEYS = {
  state: (host) => (host.state === "left" ? TONES.length : TONES.indexOf(host.look.tone)),
  name: (host) => host.sortName,
  address: (host) => sortable(host.address),
  trip: (host) => host.trip ?? Infinity,
};

/** `name=value` matches a whole tag, and `service=NAME` a service. Any other word may match anywhere, also in the ID of an instance. */
function matches(host) {
  if (!FILTERS[view.state][1](host)) return false;
  if (!view.words.length) return true;
  const [tags, instances] = [host.tags.map((tag) => tag.toLowerCase()), instanceText(host.name)];
  const text = [host.name, host.address, host.reason ?? "", cluster.releases.get(host.name) ?? "", ...tags].join(" ").toLowerCase();
  return view.words.every((word) =>
    (/.=./.test(word) ? tags.includes(word) || instances.includes(` ${word} `) : text.includes(word) || instances.includes(word)));
}

/** Replaces all but the first few failed hosts, and left ones, by one row each. */
function foldGone(hosts) {
  const groups = groupBy(hosts, ({ state }) => state);
  const seen = { failed: 0, left: 0 };
  return hosts.flatMap((host) => {
    const folded = groups.get(host.state).length - GONE_SHOWN;
    if (!(host.state in seen) || folded < 2 || ++seen[host.state] <= GONE_SHOWN) return [host];
    return seen[host.state] === GONE_SHOWN + 1 ? [{ folded, state: host.state }] : [];
  });
}

function drawHosts() {
  const all = [...cluster.hosts.values()];
  const direction = view.isDescending ? -1 : 1;
  const shown = all.filter(matches).map((host) => [SORT_KEYS[view.sort](host), host])
    .sort(([a, one], [b, other]) => direction * compare(a, b) || compare(one.sortName, other.sortName)).map(([, host]) => host);
  write($("matching"), countOf(shown.length, all.length));
  drawFilters($("filters"), view.state, (state) => all.filter(FILTERS[state][1]).length);
  for (const { dataset, parentElement } of document.querySelectorAll("[data-sort]")) {
    parentElement.ariaSort = dataset.sort !== view.sort ? null : view.isDescending ? "descending" : "ascending";
  }
  const rows = view.state || view.words.length ? shown : foldGone(shown);
  fillList($("hosts"), rows, hostRow, { limit: HOSTS_SHOWN, prepare: hostCells, empty: "No host matches the filter." });
}

/** Everything that a row shows, so that it is rebuilt only when that changes. */
function hostCells(host) {
  if (host.folded) return host;
  const { name, state, address, tags, look: status } = host;
  const isGone = state === "failed" || state === "left";
  // The subject of a problem of whole hosts is the host's name, or their number.
  const isOfHosts = ({ subject, hosts }) => subject === name || subject === `${hosts.length} hosts`;
  const causes = [...host.problems.map((problem) => (isOfHosts(problem) ? problem.kind : subjectName(problem))), ...host.failing];
  const detail = isGone ? ago(host.since) : state === "out" ? localTimes(host.reason) : [...new Set(causes)].join(", ");
  const services = [...groupBy(instancesOn(name), ({ service }) => service)].map(([service, instances]) =>
    ({ service, number: instances.length, look: isGone ? look("neutral", "Host failed") : groupLook(instances) }))
    .sort((a, b) => byTone(a, b) || compare(sortable(a.service), sortable(b.service)));
  return {
    name, status, detail, address, tags, services, duties: dutiesOn(name), release: cluster.releases.get(name),
    trip: name === cluster.self || isGone ? "" : milliseconds(host.trip),
  };
}

/** The duties that a host leads, and then those for which it stands by. */
function dutiesOn(host) {
  const duties = cluster.duties.duties.filter(({ lock }) => !lock);
  return [
    ...duties.filter(({ holders }) => holders.some(({ node }) => node === host)).map(({ name }) => ({ duty: name, role: "leader" })),
    ...duties.filter(({ waiting }) => waiting.includes(host)).map(({ name }) => ({ duty: name, role: "standby" })),
  ];
}

function hostRow({ folded, state, name, status, detail, address, tags, services, duties, release, trip }) {
  if (folded) return wideItem($("hosts"), "more",
    button(`Show ${count(folded)} more ${state === "left" ? "hosts that left" : "failed hosts"}`, () => filter({ state })));
  const chips = [
    ...duties.slice(0, DUTIES_SHOWN).map(({ duty, role }) => anchor(dutyUrl(duty), `chip duty ${role}`, untrusted(`${duty} ${role}`))),
    duties.length > DUTIES_SHOWN && anchor(hostUrl(name), "chip duty", `+${duties.length - DUTIES_SHOWN} more`),
    ...services.slice(0, SERVICES_SHOWN).map(({ service, number, look: shown }) =>
      chip(serviceUrl(service), number > 1 ? `${service} ×${number}` : service, shown)),
    services.length > SERVICES_SHOWN && anchor(hostUrl(name), "chip neutral", `+${plural(services.length - SERVICES_SHOWN, "service")}`),
    ...tags.slice(0, TAGS_SHOWN).map((tag) => make("span", "chip tag", untrusted(truncate(tag, TAG_CHARS_MAX)))),
    tags.length > TAGS_SHOWN && anchor(hostUrl(name), "chip tag", `+${tags.length - TAGS_SHOWN}`),
  ].filter(Boolean);
  return row(
    ["name", hostLink(name), name === cluster.self && [" ", make("small", "", "this agent")]],
    ["", badge(status), detail && make("small", "", untrusted(truncate(detail, 80)))],
    ["quiet small", untrusted(address)], ["", chips.length > 0 && make("span", "chips", chips)],
    ["quiet small", release && untrusted(truncate(release, TAG_CHARS_MAX))], ["end quiet small", trip]);
}

function filter(change) {
  changeView(change, $("hosts"));
  announce("filter", `${plural([...cluster.hosts.values()].filter(matches).length, "host")} shown.`);
}

function initHosts() {
  addFilters($("filters"), Object.entries(FILTERS).map(([state, [label]]) => [state, label]), (state) => filter({ state }));
  $("words").oninput = () => filter({ words: wordsOf($("words").value) });
  for (const header of document.querySelectorAll("[data-sort]")) {
    const { sort } = header.dataset;
    header.onclick = () => filter({ sort, isDescending: view.sort === sort && !view.isDescending });
  }
}


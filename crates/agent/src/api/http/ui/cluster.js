// What the UI knows about the cluster, and the status that it derives for hosts and duties.
//
// The agent decides what is a problem (/v1/status). Nothing here is shown as a warning or as critical without one, except a
// failed host or a service without a healthy instance. Loaders only change `cluster` and `catalog`;
// `redraw` updates the document once per frame.

const EVENTS_MAX = 200;
const CHECKS_LOADED_MAX = 12; // hosts; the check results of each cost the agent a few calls to other agents
const DETAILS_PER_REQUEST = 25; // hosts, whose names must fit into a URL

const cluster = {
  self: "",
  hosts: new Map(),
  events: [],         // newest first
  status: null,
  clockOffset: 0,     // of the browser against the agent, in milliseconds
  duties: { duties: [], voters: [] },
  voters: null,
  releases: new Map(), // by host
  duty: null,         // the hosts and moves of the duty that is being viewed
  description: null,  // of the problem's code that is being viewed
  hostStatus: null,   // of the host that is being viewed
  shown: [],          // the visible rows of the table of instances
  details: new Map(), // their own tags, last day and why they are not serving, by the `key` of each instance
  checks: new Map(),  // the settings and results of their checks, likewise
  info: null,
};

const problems = () => cluster.status?.faults ?? [];
const severity = ({ weight }) => (weight === "bad" ? look("critical", "Critical") : look("warning", "Warning"));
const ago = (time) => (time ? `${duration((Date.now() - cluster.clockOffset - new Date(time)) / 1000)} ago` : "");

/** Kinds of problems whose subject is a service, or a duty. */
const SERVICE_KINDS = ["unavailable", "service"];
const DUTY_KINDS = ["nobody", "standby", "stuck", "duty", "conflict", "moves"];

/** The service or duty that a problem is about, or else its whole subject. */
const subjectName = ({ subject }) => subject.replace(/^service ([^:]*).*|^duty /, "$1");
const isAbout = (problem, name) =>
  (SERVICE_KINDS.includes(problem.kind) ? subjectName(problem).toLowerCase() === name.toLowerCase() : subjectName(problem) === name);
const problemsOf = (kinds, name) => problems().filter((problem) => kinds.includes(problem.kind) && isAbout(problem, name));

// ---- Loading ----

/** `time` is that of the change, or null if it was not observed. */
function updateHost(member, time) {
  const { name, status, addr: address, tags: { villein_out: reason, villein_services: _, ...tags } } = member;
  if (!cluster.hosts.has(name)) cluster.hosts.set(name, { name, sortName: sortable(name), trip: null });
  const host = cluster.hosts.get(name);
  // A status of a later release counts as leaving, which is neither healthy nor an alert.
  const state = status === "alive" && reason !== undefined ? "out" : ["alive", "failed", "left"].includes(status) ? status : "leaving";
  if (host.state !== state || member.since) host.since = member.since ?? time;
  Object.assign(host, { state, address, reason, trip: member.rtt_ms ?? host.trip });
  host.tags = Object.entries(tags).sort().map((tag) => tag.join("="));
}

/** The whole member list arrives after each connect. */
function onMembers({ self, members, recent }) {
  if (cluster.self !== self) cluster.hosts.clear(); // another agent listens at this address now
  cluster.self = self;
  catalog.isCurrent = false;
  if (!cluster.hosts.size) recent.filter(({ type }) => type === "user" || type === "query").forEach(onMessage);
  const present = new Set(members.map(({ name }) => name));
  for (const name of cluster.hosts.keys()) if (!present.has(name)) cluster.hosts.delete(name);
  for (const member of members) updateHost(member, null);
}

function onMessage(message) {
  const { type, time, name, payload } = message;
  if (type === "user" || type === "query") {
    cluster.events.unshift({ time, kind: type === "user" ? "event" : "query", name, payload });
    cluster.events.length = Math.min(cluster.events.length, EVENTS_MAX);
  } else {
    if (type === "members") onMembers(message);
    else if (type === "service-change") onServiceChange(message);
    else if (type === "member-reap") message.members.forEach((member) => cluster.hosts.delete(member.name));
    else message.members?.forEach((member) => updateHost(member, time));
    // A hidden tab refreshes too, because its title shows the headline.
    refreshStatus();
  }
  redrawSoon();
}

async function loadStatus() {
  const status = await getJson("/v1/status", STATUS_TIMEOUT_MS);
  if (status.error) return;
  Object.assign(cluster, { status, clockOffset: Date.now() - new Date(status.time) });
  redrawSoon();
  // An agent that cannot know its members refuses the list, and says why.
  if (!catalog.isCurrent || status.verdict === "unsure") await loadCatalog();
}

/** The agent looks at all instances for a status, so a large cluster is asked less often: every 10 s with 100,000. */
const statusPause = () => Math.max(POLL_PAUSE_MS, catalog.size / 10);

async function loadDuties() {
  const duties = await getJson("/v1/duties");
  if (!duties.error) cluster.duties = duties;
}

async function loadReleases() {
  const { releases } = await getJson("/v1/releases");
  if (releases) cluster.releases = new Map(Object.entries(releases).flatMap(([release, hosts]) => hosts.map((host) => [host, release])));
}

const getHostStatus = (name) => getJson(`/v1/status?node=${encodeURIComponent(name)}`);

function wantDetails(shown) {
  const isNew = shown.some((instance, index) => instance !== cluster.shown[index]);
  cluster.shown = shown;
  if (isNew) refreshDetails();
}

/** Loads what only the view of one host or service needs, and only for the hosts of the visible rows. */
async function loadDetails() {
  const [{ host, service }, { shown }] = [view, cluster];
  const hostsOf = (instances) => [...new Set(instances.map((instance) => instance.host))];
  const asked = host ? [host] : hostsOf(shown.filter(({ state }) => state !== "failed")).slice(0, CHECKS_LOADED_MAX);
  // Reasons cost a status of the cluster, so they are only for the hosts that are not asked directly.
  const reasons = shown.some((instance) => instance.isFailing && !asked.includes(instance.host));
  const [details, waiting] = [new Map(), hostsOf(shown)];
  while (waiting.length) {
    const query = waiting.splice(0, DETAILS_PER_REQUEST).map((name) => `&host=${encodeURIComponent(name)}`).join("");
    const { services = [] } = await getJson(`/v1/services${service && "/"}${encodeURIComponent(service)}?history=true&reasons=${reasons}${query}`);
    for (const instance of services) {
      const { state, why, history } = instance;
      details.set(keyOf(instance), { state, why, history, tags: ownTags(instance) });
    }
  }
  cluster.details = details;
  redrawSoon();
  await Promise.all(asked.map(async (name) => {
    const status = await getHostStatus(name);
    if (name === view.host) cluster.hostStatus = status;
    noteChecks(instancesOn(name), status);
  }));
  for (const key of cluster.checks.keys()) if (!details.has(key)) cluster.checks.delete(key);
}

/** The tags of an instance without those of its host. */
function ownTags({ host, tags }) {
  const hostTags = cluster.hosts.get(host)?.tags ?? [];
  return Object.entries(tags).map((tag) => tag.join("=")).filter((tag) => !hostTags.includes(tag) && !tag.startsWith("port="));
}

/** Takes the check results of instances from the status of their host. A result applies only while the state lasts. */
function noteChecks(instances, { lists }) {
  // The address and the state, which have their own columns, come before the semicolon.
  const results = new Map(lists?.services?.map(({ name, text }) => [name, text.replace(/^[^;]*(; (its )?|$)/, "")]));
  const settings = new Map(lists?.service_checks?.map(({ name, text }) => [name, text]));
  for (const instance of instances) {
    const label = labelOf(instance);
    cluster.checks.set(instance.key, { state: instance.state, result: results.get(label), settings: settings.get(label) });
  }
}

// ---- Statuses ----

const HOST_LOOKS = {
  failed: look("critical", "Failed"),
  out: look("neutral", "Out of service", "pause"),
  leaving: look("neutral", "Leaving"),
  alive: look("healthy", "Healthy"),
  left: look("neutral", "Left"),
};

/** Sets the `failing` services, the `problems` and the `look` of each host. */
function assessHosts(services) {
  for (const host of cluster.hosts.values()) Object.assign(host, { failing: [], problems: [] });
  for (const { failing } of services.values()) for (const { host, service } of failing) cluster.hosts.get(host)?.failing.push(service);
  for (const problem of problems().filter(({ kind }) => kind !== "failed")) {
    for (const name of problem.hosts) cluster.hosts.get(name)?.problems.push(problem);
  }
  for (const host of cluster.hosts.values()) {
    const isCritical = host.problems.some(({ weight }) => weight === "bad");
    const hasProblem = host.problems.length > 0 || host.failing.length > 0;
    // Until the status has arrived, all that is known of a host is that it is alive.
    const usual = host.state === "alive" && (!cluster.status || cluster.status.verdict === "unsure") ? look("neutral", "Alive")
      : HOST_LOOKS[host.state];
    host.look = hasProblem && host.state !== "failed" ? severity({ weight: isCritical ? "bad" : "odd" }) : usual;
  }
}

function dutyLook({ name, holders, stuck, lock }) {
  const own = problemsOf(DUTY_KINDS, name);
  const ofSites = sitesOf(name).flatMap(siteProblems);
  const has = (kind) => own.some((problem) => problem.kind === kind);
  if (stuck?.length) return look("critical", "Stuck");
  // Nothing checks the job under a lock, so it is never called healthy.
  if (lock && !own.length) return look("neutral", holders.length ? "Held" : "Waiting");
  if (!holders.length) return has("nobody") ? look("critical", "No leader") : look("neutral", "Electing");
  if (has("conflict")) return look("critical", "Address conflict");
  if (ofSites.some(({ weight }) => weight === "bad")) return look("critical", "Site down");
  if (has("moves")) return look("warning", "Flapping");
  if (own.some(({ code }) => code === "duty-addresses-differ")) return look("warning", "Addresses differ");
  if (has("standby")) return look("warning", "No standby");
  // Its own check can pass while its hosts do not serve the site.
  if (ofSites.length) return look("warning", "Site failing");
  return own.length ? look("warning", "Degraded") : HOST_LOOKS.alive;
}


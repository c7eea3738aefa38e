// What the UI knows about the cluster, and the status that it derives for hosts, instances, services and duties.
//
// The agent decides what is a problem (/v1/status). Nothing here is shown as a warning or as critical without one, except a
// failed host. Loaders only change `cluster`; `redraw` updates the document once per frame.

const EVENTS_MAX = 200;
const CHECKS_LOADED_MAX = 12; // hosts; the check results of each cost the agent a few calls to other agents

const cluster = {
  self: "",
  hosts: new Map(),
  events: [],         // newest first
  status: null,
  clockOffset: 0,     // of the browser against the agent, in milliseconds
  instances: [],
  instancesError: "",
  areInstancesCurrent: false,
  duties: { duties: [], voters: [] },
  hostStatus: null,   // of the host that is being viewed
  checks: new Map(),  // results for the service or host that is being viewed, by the `key` of each instance
  info: null,
};

const problems = () => cluster.status?.faults ?? [];
const severity = ({ weight }) => (weight === "bad" ? look("critical", "Critical") : look("warning", "Warning"));
const ago = (time) => (time ? `${duration((Date.now() - cluster.clockOffset - new Date(time)) / 1000)} ago` : "");

/** Kinds of problems whose subject is a service, or a duty. */
const SERVICE_KINDS = ["unavailable", "service"];
const DUTY_KINDS = ["nobody", "standby", "stuck", "duty", "conflict", "moves"];

/** The agent names an instance `SERVICE` or `SERVICE:ID`. That label is unique on its host, and has no space. */
const labelOf = ({ service, id }) => (id === service ? service : `${service}:${id}`);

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
    else if (type === "member-reap") message.members.forEach((member) => cluster.hosts.delete(member.name));
    else message.members?.forEach((member) => updateHost(member, time));
    cluster.areInstancesCurrent = false;
    // A hidden tab refreshes too, because its title shows the headline.
    refreshStatus();
  }
  redrawSoon();
}

/** The list of instances is large, so it is loaded only after a change. */
async function loadStatus() {
  const status = await getJson("/v1/status", STATUS_TIMEOUT_MS);
  if (status.error) return;
  const failing = ({ faults }) =>
    JSON.stringify(faults.filter(({ kind }) => kind === "service").map(({ subject, hosts }) => [subject, hosts]));
  if (!cluster.areInstancesCurrent || !cluster.status || failing(status) !== failing(cluster.status)) {
    cluster.areInstancesCurrent = true;
    const { services, error = "" } = await getJson("/v1/services?reasons=true").catch(() => ({ error: "The request failed." }));
    Object.assign(cluster, { instances: services ?? [], instancesError: error });
    cluster.areInstancesCurrent &&= !error;
  }
  Object.assign(cluster, { status, clockOffset: Date.now() - new Date(status.time) });
}

async function loadDuties() {
  const duties = await getJson("/v1/duties");
  if (!duties.error) cluster.duties = duties;
}

const getHostStatus = (name) => getJson(`/v1/status?node=${encodeURIComponent(name)}`);

/** Loads what only the view of one host or service needs. */
async function loadDetails() {
  const { host, service } = view;
  if (host) {
    const status = await getHostStatus(host);
    if (host !== view.host) return;
    cluster.hostStatus = status;
    assess();
    noteChecks(cluster.hosts.get(host)?.instances ?? [], status);
  } else if (service) {
    const reachable = assess().services.get(service)?.instances.filter(({ state }) => state !== "failed") ?? [];
    const hosts = [...groupBy(reachable, (instance) => instance.host)];
    await Promise.all(hosts.slice(0, CHECKS_LOADED_MAX).map(async ([name, instances]) => {
      const status = await getHostStatus(name);
      if (service === view.service) noteChecks(instances, status);
    }));
  }
}

/** Takes the check results of instances from the status of their host. A result applies only while the state lasts. */
function noteChecks(instances, { lists }) {
  // The address and the state, which have their own columns, come before the semicolon.
  const results = new Map(lists?.services?.map(({ name, text }) => [name, text.replace(/^[^;]*(; (its )?|$)/, "")]));
  for (const instance of instances) cluster.checks.set(instance.key, { state: instance.state, result: results.get(labelOf(instance)) });
}

// ---- Statuses ----

const HOST_LOOKS = {
  failed: look("critical", "Failed"),
  out: look("neutral", "Out of service", "pause"),
  leaving: look("neutral", "Leaving"),
  alive: look("healthy", "Healthy"),
  left: look("neutral", "Left"),
};

const INSTANCE_LOOKS = {
  well: look("healthy", "Healthy"),
  ill: look("neutral", "Inactive"),
  starting: look("neutral", "Starting"),
  drained: look("neutral", "Drained", "pause"),
  out: look("neutral", "Out of service", "pause"),
  failed: look("critical", "Host failed"),
};

/** An instance whose check fails without causing a problem is declared to fail normally, as on a database replica. */
function assessService(name, listed) {
  const own = problemsOf(SERVICE_KINDS, name);
  const isDown = own.some(({ kind }) => kind === "unavailable");
  const blamed = new Set(own.flatMap(({ hosts }) => hosts));
  const instances = listed.map((instance) => {
    const key = `${labelOf(instance)} ${instance.host}`;
    const isFailing = instance.state === "ill" && (isDown || blamed.has(instance.host));
    const usual = INSTANCE_LOOKS[instance.state] ?? INSTANCE_LOOKS.out;
    return { ...instance, key, isFailing, sortName: sortable(`${instance.host} ${instance.id}`),
      look: isFailing ? look(isDown ? "critical" : "warning", "Unhealthy") : usual };
  });
  // Failed hosts come last: there may be hundreds, and they have no check output.
  instances.sort((a, b) => (a.state === "failed") - (b.state === "failed") || byTone(a, b) || compare(a.sortName, b.sortName));
  const healthy = instances.filter(({ state }) => state === "well").length;
  const failingHosts = new Set(problems().filter(({ kind }) => kind === "check").flatMap(({ hosts }) => hosts));
  const isDegraded = own.length > 0
    || instances.some(({ state, host }) => state === "failed" || (state === "out" && failingHosts.has(host)));
  const status = isDown ? look("critical", "Down") : isDegraded ? look("warning", "Degraded") : healthy ? HOST_LOOKS.alive
    : INSTANCE_LOOKS.ill;
  const changed = instances.reduce((last, instance) => (instance.changed > last ? instance.changed : last), "");
  return { name, instances, healthy, changed, look: status };
}

/** The instances of one service on one host as a whole: the worst of them if any fails, and else the best. */
function groupLook(instances) {
  const sorted = instances.toSorted(byTone);
  const { look: shown } = sorted[0].isFailing ? sorted[0] : sorted.at(-1);
  const states = [...groupBy(sorted, (one) => one.look.label)].map(([label, { length }]) => `${length} ${label.toLowerCase()}`);
  return instances.length > 1 ? { ...shown, label: states.join(", ") } : shown;
}

/** Returns the services by name, and sets `instances`, `problems` and `look` of each host. */
function assess() {
  // Names ignore case. Like the agent, show the spelling that is nearest to lower case.
  const groups = [...groupBy(cluster.instances, ({ service }) => service.toLowerCase()).values()];
  const listed = new Map(groups.map((all) => [all.reduce((name, { service }) => (service > name ? service : name), ""), all]));
  // A service without any instance is known only from its problem.
  for (const problem of problems()) {
    if (problem.kind === "unavailable" && !listed.has(subjectName(problem))) listed.set(subjectName(problem), []);
  }
  const services = new Map([...listed].map(([name, instances]) => [name, assessService(name, instances)]));
  for (const host of cluster.hosts.values()) Object.assign(host, { instances: [], problems: [] });
  for (const { instances } of services.values()) for (const instance of instances) cluster.hosts.get(instance.host)?.instances.push(instance);
  for (const problem of problems().filter(({ kind }) => kind !== "failed")) {
    for (const name of problem.hosts) cluster.hosts.get(name)?.problems.push(problem);
  }
  for (const host of cluster.hosts.values()) {
    const isCritical = host.problems.some(({ weight }) => weight === "bad");
    const hasProblem = host.problems.length > 0 || host.instances.some(({ isFailing }) => isFailing);
    // Until the status has arrived, all that is known of a host is that it is alive.
    const usual = host.state === "alive" && (!cluster.status || cluster.status.verdict === "unsure") ? look("neutral", "Alive")
      : HOST_LOOKS[host.state];
    host.look = hasProblem && host.state !== "failed" ? severity({ weight: isCritical ? "bad" : "odd" }) : usual;
  }
  return { services };
}

function dutyLook({ name, holders, stuck }) {
  const own = problemsOf(DUTY_KINDS, name);
  const has = (kind) => own.some((problem) => problem.kind === kind);
  if (stuck?.length) return look("critical", "Stuck");
  if (!holders.length) return has("nobody") ? look("critical", "No leader") : look("neutral", "Electing");
  if (has("conflict")) return look("critical", "Address conflict");
  if (has("moves")) return look("warning", "Flapping");
  if (has("standby")) return look("warning", "No standby");
  return own.length ? look("warning", "Degraded") : HOST_LOOKS.alive;
}


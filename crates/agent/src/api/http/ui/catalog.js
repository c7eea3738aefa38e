// The instances of all services, and the status that the UI derives for each instance and service.
//
// A brief list is loaded once for each connection, and `service-change` events keep it current. A service is assessed again
// only when its instances or its problems change.

const catalog = {
  services: new Map(), // by name in lower case: its `instances` by key, and the cached `summary`
  hosts: new Map(),    // by name: its `instances` by key, and the cached `text` for the search
  size: 0,
  isLoaded: false,
  isCurrent: false,
  error: "",
  backlog: null,       // events that arrive while the list loads
};

/** The agent names an instance `SERVICE` or `SERVICE:ID`. That label is unique on its host, and has no space. */
const labelOf = ({ service, id }) => (id === service ? service : `${service}:${id}`);
const addressOf = ({ address, port }) => `${address.includes(":") ? `[${address}]` : address}:${port}`;
const keyOf = (instance) => `${labelOf(instance)} ${addressOf(instance)} ${instance.host}`;
const instancesOn = (host) => [...catalog.hosts.get(host)?.instances.values() ?? []];

/** Adds or replaces an instance, or removes one that is gone. */
function putInstance({ service, id, host, address, port, state, changed }) {
  const key = keyOf({ service, id, host, address, port });
  const instance = { key, service, id, host, address, port, state, changed, isFailing: false, look: null };
  catalog.size += (state !== "gone") - Boolean(catalog.hosts.get(host)?.instances.has(key));
  for (const [groups, name] of [[catalog.services, service.toLowerCase()], [catalog.hosts, host]]) {
    const instances = groups.get(name)?.instances ?? new Map();
    if (state === "gone") instances.delete(key);
    else instances.set(key, instance);
    // The new group has nothing cached.
    if (instances.size) groups.set(name, { instances });
    else groups.delete(name);
  }
}

function onServiceChange(event) {
  if (catalog.backlog) catalog.backlog.push(event);
  if (!catalog.isLoaded) return;
  for (const now of event.services) {
    // A host's tag has no IDs, so an instance that moves between it and the catalog gets another one without a removal.
    const before = instancesOn(now.host).find(({ service, id, address, port }) => port === now.port && address === now.address
      && service === now.service && (id === now.id || id === service || now.id === service));
    if (before) putInstance({ ...before, state: "gone" });
    putInstance({ ...now, changed: before?.state === now.state ? before.changed : event.time });
  }
}

async function loadCatalog() {
  const backlog = [];
  Object.assign(catalog, { isCurrent: true, backlog });
  const { services = [], error = "" } = await getJson("/v1/services?brief=true").catch(() => ({ error: "The request failed." }));
  Object.assign(catalog, { services: new Map(), hosts: new Map(), size: 0, isLoaded: !error, error, backlog: null });
  catalog.isCurrent &&= !error;
  services.forEach(putInstance);
  // The list may already reflect some of them, but the last event about an instance is always its present state.
  backlog.forEach(onServiceChange);
}

/** What the search for hosts matches in their instances. Each word has a space on both sides. */
function instanceText(host) {
  const group = catalog.hosts.get(host) ?? {};
  return group.text ??= instancesOn(host).map(({ service, id }) => ` service=${service} ${id} `).join("").toLowerCase();
}

// ---- Statuses ----

const INSTANCE_LOOKS = {
  well: look("healthy", "Healthy"),
  ill: look("neutral", "Inactive"),
  starting: look("neutral", "Starting"),
  drained: look("neutral", "Drained", "pause"),
  out: look("neutral", "Out of service", "pause"),
  failed: look("critical", "Host failed"),
};

/** The keys are the values of `?health=`. */
const SERVICE_LOOKS = {
  down: look("critical", "Down"),
  degraded: look("warning", "Degraded"),
  reduced: look("neutral", "Reduced"),
  healthy: look("healthy", "Healthy"),
};

/** Sets the `look` of each instance, and sums them up. `blamed` are the hosts that report a problem with this service, and
    `failingHosts` those with a failing check of their own. */
function summarize(name, instances, blamed, failingHosts) {
  const notServing = instances.filter(({ state }) => state !== "well");
  const healthy = instances.length - notServing.length;
  const unhealthy = look(healthy ? "warning" : "critical", "Unhealthy");
  for (const instance of instances) {
    // A check that fails without causing a problem is declared to fail normally, as on a database replica.
    instance.isFailing = instance.state === "ill" && (!healthy || blamed.has(instance.host));
    instance.look = instance.isFailing ? unhealthy : INSTANCE_LOOKS[instance.state] ?? INSTANCE_LOOKS.out;
  }
  const failing = notServing.filter(({ isFailing }) => isFailing);
  // A backend that several hosts declare is not lost while one of them has it in service.
  const served = new Set(notServing.length ? instances.filter(({ state }) => state === "well").map(addressOf) : []);
  const lost = notServing.filter(({ state, host }) => state === "failed" || (state === "out" && failingHosts.has(host)))
    .filter((instance) => !served.has(addressOf(instance))).length;
  // One dead host is one problem. It must not make all its services look like those with a problem of their own.
  const health = !healthy ? "down" : blamed.size || lost >= healthy ? "degraded" : lost ? "reduced" : "healthy";
  const changed = instances.reduce((last, instance) => (instance.changed > last ? instance.changed : last), "");
  return { name, sortName: sortable(name), instances, notServing, failing, healthy, changed, health, look: SERVICE_LOOKS[health] };
}

/** The summaries of all services, by name in lower case. */
function assessServices() {
  const ofKind = (wanted) => problems().filter(({ kind }) => kind === wanted);
  const hostsOf = (some = []) => new Set(some.flatMap(({ hosts }) => hosts));
  const own = groupBy(ofKind("service"), (problem) => subjectName(problem).toLowerCase());
  const failingHosts = hostsOf(ofKind("check"));
  const common = JSON.stringify([...failingHosts]);
  // A service without any instance is known only from its problem.
  const missing = catalog.isLoaded ? ofKind("unavailable").map(subjectName) : [];
  const services = new Map(missing.map((name) => [name.toLowerCase(), summarize(name, [], new Set(), failingHosts)]));
  for (const [key, group] of catalog.services) {
    const blamed = hostsOf(own.get(key));
    const basis = JSON.stringify([...blamed]) + common;
    if (group.basis !== basis) {
      const instances = [...group.instances.values()];
      // Like the agent, show the spelling that is nearest to lower case.
      const name = instances.reduce((best, { service }) => (service > best ? service : best), "");
      Object.assign(group, { basis, summary: summarize(name, instances, blamed, failingHosts) });
    }
    services.set(key, group.summary);
  }
  return services;
}

/** The instances of one service on one host as a whole: the worst of them if any fails, and else the best. */
function groupLook(instances) {
  const sorted = instances.toSorted(byTone);
  const { look: shown } = sorted[0].isFailing ? sorted[0] : sorted.at(-1);
  const states = [...groupBy(sorted, (one) => one.look.label)].map(([label, { length }]) => `${length} ${label.toLowerCase()}`);
  return instances.length > 1 ? { ...shown, label: states.join(", ") } : shown;
}


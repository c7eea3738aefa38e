// The table of services with its search and filters, the view of one service, and the table of instances.

const SERVICE_ROWS = 12;
const INSTANCE_ROWS = 25;

/** One segment for each instance, or for each colour if there are many. */
function healthBar(tones) {
  const segments = tones.flatMap(([tone, number]) =>
    (tones.some(([, many]) => many > 8) ? [[tone, number]] : Array(number).fill([tone, 1])));
  return make("span", "bar", segments.map(([tone, number]) => Object.assign(make("span", tone), { style: `flex: ${number}` })));
}

const DAY_MS = 86_400_000;

/** The keys are the values of `health` in an instance's history. */
const PERIOD_LOOKS = {
  healthy: look("healthy", "Healthy"),
  unhealthy: look("critical", "Unhealthy"),
  failed: look("critical", "Host failed"),
  starting: look("neutral", "Starting"),
  drained: look("neutral", "Drained"),
  out: look("neutral", "Out of service"),
  gone: look("blank", "Not listed"),
};

/** The last 24 hours as `[tone, minutes, title]`, from left to right. Whole minutes keep the elements stable. */
function daySegments(history) {
  const now = Date.now() - cluster.clockOffset;
  const periods = [{ since: now - DAY_MS, health: null }, ...history]
    .map(({ since, health }) => ({ start: Math.max(new Date(since), now - DAY_MS), health }));
  return periods.map(({ start, health }, index) => {
    const { tone, label } = PERIOD_LOOKS[health] ?? look("blank", "No data");
    const minutes = Math.round(((periods[index + 1]?.start ?? now) - start) / 60_000);
    return [tone, minutes, tone === "blank" ? label : `${label} from ${withMinute({ time: start }).time}`];
  }).filter(([tone, minutes]) => minutes > 0 || tone !== "blank");
}

function dayBar(segments) {
  const parts = segments.map(([tone, minutes, title]) => Object.assign(make("span", tone), { title, style: `flex: ${minutes}` }));
  return Object.assign(make("span", "bar day", parts), { role: "img", ariaLabel: segments.map(([, , title]) => title).join(", ") });
}

/** Describes instances that are not healthy, as in "shop-1 on web3 unhealthy; 2 on web5 failed; 12 drained". */
function describeNotServing(instances) {
  const groups = groupBy(instances, ({ state, look: { label } }) => (state === "failed" ? "failed" : label.toLowerCase()));
  const names = (group) => {
    const hosts = [...new Set(group.map(({ host }) => host))].sort();
    if (hosts.length > 2) return count(group.length);
    if (group.every(({ service, id }) => id === service)) return hosts.join(", ");
    return `${group.length > 1 || group[0].state === "failed" ? count(group.length) : group[0].id} on ${hosts.join(", ")}`;
  };
  return [...groups].sort(([a], [b]) => compare(b, a)).map(([label, group]) => `${names(group)} ${label}`).join("; ");
}

/** By status, and then by the share of instances that are still healthy. */
function bySeverity(a, b) {
  const share = ({ healthy, instances }) => healthy / (instances.length || 1);
  return byTone(a, b) || share(a) - share(b) || compare(a.sortName, b.sortName);
}

const hasWords = (text, words) => words.every((word) => text.toLowerCase().includes(word));
const matchesService = ({ name, health }) => hasWords(name, view.serviceWords) && ["", health].includes(view.health);

function drawServices(services) {
  const all = [...services.values()];
  const shown = all.filter(matchesService).sort(bySeverity);
  const prepare = ({ name, look: status, instances, notServing, healthy, changed }) => ({
    name, status, age: ago(changed), ratio: `${count(healthy)}/${count(instances.length)} healthy`,
    tones: TONES.toReversed().map((tone) => [tone, tone === "healthy" ? healthy : notServing.filter((one) => one.look.tone === tone).length])
      .filter(([, number]) => number),
    detail: instances.length ? describeNotServing(notServing) : "No host offers it",
  });
  const create = ({ name, status, age, ratio, tones, detail }) => row(
    ["name", anchor(serviceUrl(name), "", untrusted(name))], ["", badge(status)], ["", healthBar(tones), ratio],
    ["quiet small", detail && untrusted(detail)], ["end quiet", age]);
  const healthy = all.reduce((sum, service) => sum + service.healthy, 0);
  $("services-card").hidden = !all.length && catalog.isLoaded;
  write($("services-summary"), !all.length ? "" : shown.length < all.length ? countOf(shown.length, all.length)
    : `${count(healthy)} of ${plural(catalog.size, "instance")} healthy`);
  drawFilters($("service-filters"), view.health, (wanted) => all.filter(({ health }) => !wanted || health === wanted).length);
  const empty = catalog.isLoaded ? "No service matches the filter." : catalog.error ? `Services are unknown. ${catalog.error}` : "Loading…";
  fillList($("services"), shown, create, { limit: SERVICE_ROWS, prepare, empty });
}

function drawService(service) {
  const { instances = [], healthy = 0, look: status } = service ?? {};
  const unknown = catalog.isLoaded ? `No host offers the service ${view.service}.` : catalog.error || "Loading…";
  drawHeadline(service ? `${view.service}: ${count(healthy)}/${count(instances.length)} healthy` : unknown, status?.tone ?? "neutral");
  drawProblems(problemsOf(SERVICE_KINDS, view.service).map(withoutCause));
  const hosts = new Set(instances.map(({ host }) => host)).size;
  const sortName = (instance) => instance.sortName ??= sortable(`${instance.host} ${instance.id}`);
  instances.sort((a, b) => byTone(a, b) || compare(sortName(a), sortName(b)));
  // There may be hundreds on failed hosts, and they have no check output, so all but a few come last.
  const failed = instances.filter(({ state }) => state === "failed");
  const others = instances.filter(({ state }) => state !== "failed");
  drawInstances([...failed.slice(0, GONE_SHOWN), ...others, ...failed.slice(GONE_SHOWN)],
    Math.min(INSTANCE_ROWS, others.length + GONE_SHOWN), hosts < instances.length ? ` on ${plural(hosts, "host")}` : "");
}

/** The table of instances, in the view of a service or of a host. `where` follows their number. */
function drawInstances(all, limit, where = "") {
  const words = wordsOf($("instance-words").value);
  const instances = words.length ? all.filter((one) => hasWords(`${one.key} ${one.look.label}`, words)) : all;
  write($("instances-summary"), countOf(instances.length, all.length) + where);
  write($("instances-of"), view.host ? "Service and ID" : "Host and ID");
  const shown = visibleItems($("instances"), instances, limit);
  wantDetails(shown);
  // A proxy's labels are long, and the same on every replica.
  const tagsOf = ({ key }) => (view.host ? [] : cluster.details.get(key)?.tags);
  const known = shown.map(tagsOf).filter(Boolean);
  const shared = known.length > 1 ? known[0].filter((tag) => known.every((tags) => tags.includes(tag))) : [];
  const prepare = (instance) => {
    const [{ result = "" }, { why = "" }] = [cluster.checks, cluster.details].map((loaded) => loaded.get(instance.key))
      .map((loaded) => (loaded?.state === instance.state ? loaded : {}));
    // The result of a failing check repeats the reason, and so does the status "Drained".
    const isRepeated = (result && instance.state === "ill") || why === "drained";
    const tags = tagsOf(instance)?.filter((tag) => !shared.includes(tag)) ?? [];
    const history = cluster.details.get(instance.key)?.history;
    return {
      ...instance, isOfHost: Boolean(view.host), tags, why: isRepeated ? "" : why, result, age: ago(instance.changed),
      settings: cluster.checks.get(instance.key)?.settings, segments: history && daySegments(history),
    };
  };
  const empty = all.length ? "No instance matches the search." : catalog.isLoaded ? "No instances." : catalog.error || "Loading…";
  fillList($("instances"), instances, instanceRow, { limit, prepare, empty });
  $("shared-tags").hidden = !shared.length;
  fill($("shared-tags"), [shared], () =>
    [make("b", "", "Tags of all rows above "), make("span", "chips", shared.map((tag) => make("span", "chip tag", untrusted(tag))))]);
}

function instanceRow({ service, id, host, isOfHost, look: status, address, port, tags, why, settings, result, age, segments }) {
  return row(
    ["name", isOfHost ? anchor(serviceUrl(service), "", untrusted(service)) : hostLink(host), id !== service && make("p", "id", untrusted(id))],
    ["", badge(status)],
    ["quiet", untrusted(addressOf({ address, port })), tags.length > 0 && make("small", "", untrusted(tags.join(" ")))],
    ["", settings && make("p", "check", untrusted(settings.replace(/^(?!gRPC)./, (first) => first.toUpperCase()))),
      why && make("p", "quiet", untrusted(capitalize(localTimes(why)))), result && make("p", "output", untrusted(localTimes(result)))],
    ["end quiet", segments && dayBar(segments), age && make("small", "", `changed ${age}`)]);
}

function filterServices(change) {
  changeView(change, $("services"));
  announce("filter", `${plural([...assessServices().values()].filter(matchesService).length, "service")} shown.`);
}

function initServices() {
  const labels = Object.entries(SERVICE_LOOKS).map(([health, { label }]) => [health, label]);
  addFilters($("service-filters"), [["", "All"], ...labels], (health) => filterServices({ health }));
  $("service-words").oninput = () => filterServices({ serviceWords: wordsOf($("service-words").value) });
  $("instance-words").oninput = redrawSoon;
}


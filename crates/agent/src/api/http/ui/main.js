// The URL, the redraw, and the start.

/** The host, service, duty or code is in the fragment, and the search, filter and order in the query, so a link shows the same view. */
const view = {
  host: "", service: "", duty: "", code: "", serviceWords: [], health: "", words: [], state: "", sort: "state", isDescending: false,
};
const VIEW_TITLES = { host: "Host", service: "Service", duty: "Duty", code: "Problem" };
const wordsOf = (text) => text.toLowerCase().split(/\s+/).filter(Boolean);

function readUrl() {
  const query = new URLSearchParams(location.search);
  const [sort, state, health] = ["sort", "state", "health"].map((key) => query.get(key) ?? "");
  $("words").value = query.get("q") ?? "";
  $("service-words").value = query.get("service") ?? "";
  $("instance-words").value = "";
  const [kind, prefix] = Object.entries(PREFIXES).find(([, known]) => location.hash.startsWith(known)) ?? ["host", "#"];
  // A shortened link, such as #/services, leads to the overview.
  let name = kind === "host" && location.hash.startsWith("#/") ? "" : location.hash.slice(prefix.length);
  try {
    name = decodeURIComponent(name);
  } catch { /* A name with a bare % is taken literally. */ }
  Object.assign(view, {
    host: "", service: "", duty: "", code: "", [kind]: name,
    serviceWords: wordsOf($("service-words").value),
    health: Object.hasOwn(SERVICE_LOOKS, health) ? health : "",
    words: wordsOf($("words").value),
    state: Object.hasOwn(FILTERS, state) ? state : "",
    sort: Object.keys(SORT_KEYS).find((known) => sort.endsWith(known)) ?? "state",
    isDescending: sort.startsWith("-"),
  });
  Object.assign(cluster, { hostStatus: null, duty: null, description: null, shown: [] });
  $("instances").extra = 0;
  if (name) scrollTo(0, 0);
  refreshDetails();
  refreshDuty();
  refreshDescription();
  redrawSoon();
}

function writeUrl() {
  const sort = `${view.isDescending ? "-" : ""}${view.sort}`;
  const parts = Object.entries({
    service: $("service-words").value.trim(), health: view.health,
    q: $("words").value.trim(), state: view.state, sort: sort === "state" ? "" : sort,
  });
  const query = String(new URLSearchParams(parts.filter(([, value]) => value)));
  history.replaceState(null, "", `${location.pathname}${query && "?"}${query}${location.hash}`);
}

/** Applies a new search, filter or order to `list`. */
function changeView(change, list) {
  Object.assign(view, change);
  list.extra = 0;
  writeUrl();
  redrawSoon();
}

/** The key "/" goes to the first search box. */
function onKey(event) {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.target.matches("input:not([type=radio])")) return;
  event.preventDefault();
  [...document.querySelectorAll("[type=search]")].find((box) => box.offsetParent)?.focus();
}

let isRedrawPending = false;

/** A hidden tab gets no animation frames, but its title should still show the headline. */
function redrawSoon() {
  if (isRedrawPending) return;
  isRedrawPending = true;
  if (document.hidden) setTimeout(redraw, 1000);
  else requestAnimationFrame(redraw);
}

function redraw() {
  isRedrawPending = false;
  if (!cluster.hosts.size) return;
  const kind = Object.keys(VIEW_TITLES).find((key) => view[key]);
  const parts = {
    main: true, overview: !kind, breadcrumb: kind, host: view.host, service: view.host || view.service, duty: view.duty, code: view.code,
  };
  for (const [id, isShown] of Object.entries(parts)) $(id).hidden = !isShown;
  write($("here"), kind ? visible(`${VIEW_TITLES[kind]} ${view[kind]}`) : "");
  const services = assessServices();
  assessHosts(services);
  drawAgent();
  if (view.host) return drawHost();
  if (view.service) return drawService(services.get(view.service.toLowerCase()));
  if (view.duty) return drawDuty();
  if (view.code) return drawCode();
  drawStatus(cluster.status);
  drawSites();
  drawServices(services);
  drawJobs();
  drawDuties();
  drawStore();
  drawHosts();
  drawActivity();
  drawMap();
}

const refreshStatus = poll(2, loadStatus, statusPause);
const refreshDetails = poll(5, loadDetails);
const refreshDuty = poll(5, loadDuty);
const refreshDescription = poll(5, loadDescription);
poll(5, loadDuties);
poll(15, loadReleases);
poll(5, loadVoters);
poll(10, async () => {
  const info = await getJson("/v1/info");
  if (!info.error) cluster.info = info;
});
poll(30, async () => onCoordinates(await getJson("/v1/coordinates")));

initServices();
initHosts();
initMap();
document.onkeydown = onKey;
window.onhashchange = readUrl;
document.onvisibilitychange = () => {
  redraw();
  if (!document.hidden) polls.forEach((refresh) => refresh());
};
$("top").hidden = false;
readUrl();
stayConnected();

// The table of sites, with the result of each site on each load balancer.

const SITE_ROWS = 8;
const OBSERVERS_SHOWN = 4; // those whose requests fail first

const sites = () => cluster.status?.sites ?? [];
const sitesOf = (duty) => sites().filter(({ duties }) => duties.includes(duty));
const isUnhealthy = ({ health }) => health === "unhealthy";

/** Many sites that fail together share a problem, which has the name of their check. */
function siteProblems(site) {
  const isAffected = ({ code }) => (code === "site-down" ? isUnhealthy(site) : code === "site-host-failing" && site.hosts.some(isUnhealthy));
  const isShared = (problem) => site.check && problem.subject === `site ${site.check}` && isAffected(problem);
  return problems().filter((problem) => problem.subject === `site ${site.name}` || isShared(problem));
}

/** The keys are the values of `health` in the results of a site. */
const RESULT_LOOKS = {
  healthy: look("healthy", "Answers"),
  unhealthy: look("warning", "Fails"),
  unknown: look("neutral", "Not checked"),
};

/** A result is as severe as the outage of its site. */
function resultLook({ health }, site) {
  const isDown = siteProblems(site).some(({ weight }) => weight === "bad");
  return health === "unhealthy" && isDown ? look("critical", "Fails") : RESULT_LOOKS[health] ?? RESULT_LOOKS.unknown;
}

function siteLook(site) {
  const own = siteProblems(site);
  const outage = own.find(({ code }) => code === "site-down");
  if (outage) return outage.weight === "bad" ? look("critical", "Down") : look("warning", "Intermittent");
  if (own.length) return look("warning", "Degraded");
  // The operator has accepted the warning, or another problem covers it.
  if (site.health === "unhealthy") return look("neutral", "Intermittent");
  if (site.hosts.some(isUnhealthy)) return look("neutral", "Reduced");
  return site.health === "healthy" ? look("healthy", "Healthy") : look("neutral", "No result yet");
}

/** A chip that shows its result as a word too, as in "lb2 fails". */
function resultChip(href, name, { tone, label, shape }) {
  return anchor(href, `chip ${tone}`, icon(shape), make("span", "", untrusted(name), ` ${label.toLowerCase()}`));
}

/** Chips for the worst of these hosts, and the number of the others. */
function hostChips(hosts, limit) {
  const more = hosts.length - limit;
  return make("span", "chips", hosts.toSorted(byTone).slice(0, limit).map(({ host, look: status }) => chip(hostUrl(host), host, status)),
    more > 0 && make("span", "chip tag", `+${count(more)} more`));
}

function drawSites() {
  $("sites-card").hidden = !sites().length;
  const all = sites().map((site) => {
    const withLook = (result) => ({ host: result.host, look: resultLook(result, site) });
    return { ...site, look: siteLook(site), hosts: site.hosts.map(withLook), observers: site.observers.map(withLook) };
  });
  fillList($("sites"), all.sort(byTone), siteRow, { limit: SITE_ROWS });
}

function siteRow({ name, look: status, duties, hosts, observers }) {
  const results = hosts.map(({ host, look: result }) => resultChip(hostUrl(host), host, result));
  const dutyLinks = joined(duties.map((duty) => anchor(dutyUrl(duty), "", untrusted(duty))), " or ");
  return row(
    ["name", untrusted(name), duties.length > 0 && make("small", "", "Duty ", dutyLinks)],
    ["", badge(status)],
    ["", results.length ? make("span", "chips", results) : make("span", "quiet", "None checked")],
    ["", observers.length > 0 && hostChips(observers, OBSERVERS_SHOWN)]);
}

/** The result of each site of a duty on one of its hosts. */
function siteResultsOn(host, duty) {
  return sitesOf(duty).flatMap((site) => site.hosts.filter((result) => result.host === host)
    .map((result) => ({ site: site.name, isFailing: result.health === "unhealthy", look: resultLook(result, site) })));
}

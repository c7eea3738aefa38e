// The table of duties, and the view of one duty.

const DUTY_HOSTS_SHOWN = 10;
const MOVES_SHOWN = 12;

const findDuty = (name) => cluster.duties.duties.find((duty) => duty.name === name);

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
    ["name", anchor(dutyUrl(name), "", untrusted(name)), lock ? make("small", "", "Lock") : "", quorum ? "" : make("small", "", "Needs no quorum"), addresses.map(addressList)],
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

// ---- The view of one duty ----

async function loadDuty() {
  const { duty: name } = view;
  if (!name) return;
  const record = await getJson(`/v1/duties/${encodeURIComponent(name)}`);
  if (name === view.duty) cluster.duty = record;
}

/** The leaders, the standbys, and then the other hosts that offer the duty. */
function dutyHosts({ holders = [], waiting = [], stuck = [] }, offering) {
  const roles = new Map();
  const add = (node, status, detail = "") => roles.has(node) || roles.set(node, { node, status, detail });
  for (const { node, why } of stuck) add(node, look("critical", "Stuck"), capitalize(why));
  for (const { node, seconds, lease } of holders) {
    add(node, look("healthy", "Leader"), `For ${duration(seconds)}${lease ? `, fencing token ${lease}` : ""}`);
  }
  for (const node of waiting) add(node, look("healthy", "Standby", "ring"));
  for (const node of offering) {
    const { state, reason } = cluster.hosts.get(node) ?? {};
    if (state === "alive" || !state) add(node, look("neutral", "Not ready", "pause"));
    else add(node, HOST_LOOKS[state], capitalize(localTimes(reason ?? "")));
  }
  return [...roles.values()].map(withSiteResults);
}

/** A leader or standby that does not serve a site is not shown as healthy. */
function withSiteResults(role) {
  const results = siteResultsOn(role.node, view.duty);
  const failure = results.find(({ isFailing }) => isFailing);
  const status = failure && role.status.tone === "healthy" ? look(failure.look.tone, role.status.label) : role.status;
  return { ...role, status, results };
}

function dutyHostRow({ node, status, detail, results }) {
  const shown = results.length > SITE_ROWS ? results.toSorted(byTone).slice(0, SITE_ROWS) : results;
  const chips = shown.map(({ site, look: result }) => resultChip("#", site, result));
  if (shown.length < results.length) chips.push(make("span", "chip tag", `+${count(results.length - shown.length)} more`));
  return row(["name", hostLink(node)], ["", badge(status)],
    ["quiet", detail && make("p", "", untrusted(detail)), chips.length > 0 && make("span", "chips", chips)]);
}

function drawDuty() {
  const duty = findDuty(view.duty);
  const { hosts = [], changes = [], error } = cluster.duty ?? {};
  const leaders = duty?.holders.map(({ node }) => node) ?? [];
  const isKnown = Boolean(duty) || hosts.length > 0 || changes.length > 0;
  const status = dutyLook(duty ?? { name: view.duty, holders: [] });
  const headline = `${view.duty}: ${leaders.length ? `runs on ${leaders.join(", ")}` : "no leader"}`;
  drawHeadline(isKnown ? headline : error ?? "Loading…", status.tone);
  drawProblems([...problemsOf(DUTY_KINDS, view.duty), ...new Set(sitesOf(view.duty).flatMap(siteProblems))].map(withoutCause));

  $("duty").hidden = !isKnown;
  write($("duty-kind"), duty?.lock ? "Lock" : duty?.quorum === false ? "Needs no quorum" : "");
  fillList($("duty-hosts"), dutyHosts(duty ?? {}, hosts), dutyHostRow, { limit: DUTY_HOSTS_SHOWN, empty: "No hosts." });
  // A host that cannot run the duty is only a note while another one stands by.
  const notes = cluster.status?.lists.notes?.filter(({ name }) => subjectName({ subject: name }) === view.duty) ?? [];
  const reasons = [duty?.why, ...notes.map(({ text }) => text)].filter(Boolean);
  $("duty-why").hidden = !reasons.length;
  fill($("duty-why"), reasons, (text) => make("p", "", untrusted(capitalize(text))));

  $("duty-addresses-card").hidden = !duty?.addresses;
  fill($("duty-addresses"), duty?.addresses ?? [], ({ ips, hosts: owners }) =>
    make("li", "", make("b", "", untrusted(ips.join(", ") || "No address")), make("span", "quiet", " configured on "), hostLinks(owners)));
  fillList($("duty-moves"), changes.toReversed(), ({ time, text }) => timedItem(moment(new Date(time)), untrusted(capitalize(text))),
    { limit: MOVES_SHOWN, empty: "None recorded." });
}

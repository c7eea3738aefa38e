// The card of the voters and the store. It shows no key and no value.

const kibibytes = (bytes) => (bytes < 1 << 20 ? `${count(Math.ceil(bytes / 1024))} KiB` : `${(bytes / (1 << 20)).toFixed(1)} MiB`);

async function loadVoters() {
  const voters = await getJson("/v1/voters", STATUS_TIMEOUT_MS);
  if (!voters.error) cluster.voters = voters;
  redrawSoon();
}

function toleranceLook({ quorum, tolerates, voters }) {
  if (!quorum) return look("critical", "No quorum");
  const tone = voters.every(({ up }) => up) ? "healthy" : "warning";
  return look(tone, `Tolerates ${tolerates ? plural(tolerates, "failure") : "no failure"}`);
}

function voterItem({ node, role, up, why, leads, lag_seconds: lag }) {
  const state = up ? look("healthy", "Working") : look("warning", "Not working");
  const facts = [leads ? "leader" : role, up && lag > 0 && `${duration(lag)} behind`].filter(Boolean).join(", ");
  return make("li", "", chip(hostUrl(node), node, state), " ", make("span", "quiet", visible(facts)),
    why && make("p", "quiet small", untrusted(capitalize(why))));
}

function storeFacts({ last_commit_seconds: lastCommit, stalled_seconds: stalled, size, change, voters }) {
  if (!size) return [];
  const lag = Math.max(...voters.map(({ lag_seconds: seconds }) => seconds));
  return [
    ["Last commit", `${duration(lastCommit)} ago`],
    stalled ? ["Stalled", `for ${duration(stalled)}`] : ["Lag", lag ? `up to ${duration(lag)}` : "None"],
    ["Size", `${kibibytes(size.bytes)} of ${kibibytes(size.bytes_limit)}`],
    ["Contents", `${plural(size.keys, "key")}, ${plural(size.sessions, "session")}`],
    ...(change ? [["Changing", visible(change)]] : []),
  ];
}

function drawStore() {
  const all = cluster.voters;
  $("store-card").hidden = !all?.store;
  if (!all?.store) return;
  fill($("store-tolerance"), [toleranceLook(all)], badge);
  fill($("store-voters"), all.voters.map((voter) => ({ ...voter, leads: voter.up && voter.node === all.leader })), voterItem);
  const facts = storeFacts(all);
  $("store-facts").hidden = !facts.length;
  fill($("store-facts"), facts, ([name, value]) => [make("dt", "", name), make("dd", "", value)]);
}

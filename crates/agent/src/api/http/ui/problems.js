// The list of problems, and the view that explains a code.

const PROBLEM_CHARS_MAX = 160; // until the user expands it; a load balancer's error can fill a phone's screen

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

/** A cause is a position in the whole list, so a selection shows its problems side by side. */
const withoutCause = ({ cause: _, ...problem }) => problem;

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
    code && make("p", "quiet small", "Code: ", codeLink(code))));
}

function effectList(effects) {
  const line = ({ subject, text, code }) =>
    make("p", "", make("b", "", untrusted(subject)), " ", untrusted(truncate(text, PROBLEM_CHARS_MAX)), code && [" (", codeLink(code), ")"]);
  const more = effects.length - NAMES_MAX;
  return make("div", "effects small", effects.slice(0, NAMES_MAX).map(line), more > 0 && make("p", "quiet", `and ${plural(more, "more effect")}`));
}

/** Links to the service, the duty or the host, or to the rows of several failed hosts. A job has no view of its own. */
function problemSubject(problem) {
  const { kind, subject, hosts } = problem;
  if (SERVICE_KINDS.includes(kind) && !isJob(subjectName(problem))) return anchor(serviceUrl(subjectName(problem)), "link", untrusted(subject));
  if (DUTY_KINDS.includes(kind) && findDuty(subjectName(problem))) return anchor(dutyUrl(subjectName(problem)), "link", untrusted(subject));
  if (hosts.length === 1) return anchor(hostUrl(hosts[0]), "link", untrusted(subject));
  if (kind !== "failed") return untrusted(subject);
  return anchor(`?${new URLSearchParams({ state: "failed", ...(subject.includes("=") && { q: subject }) })}`, "link", untrusted(subject));
}

/** Remedies put commands in single quotes. */
const withCommands = (text) => text.split(/\B'([^']+)'\B/)
  .map((part, index) => (index % 2 ? make("code", "", untrusted(part)) : visible(part)));

// ---- The view of one code ----

async function loadDescription() {
  const { code } = view;
  if (!code || cluster.description?.code) return;
  const description = await getJson(`/v1/problems/${encodeURIComponent(code)}`);
  if (code === view.code) cluster.description = description;
}

/** Descriptions put commands and settings in backticks. */
const withCode = (text) => text.split("`").map((part, index) => (index % 2 ? make("code", "", untrusted(part)) : visible(part)));

function drawCode() {
  const { error, meaning, severities, causes, remedies } = cluster.description ?? {};
  const present = problems().filter(({ code }) => code === view.code);
  const tone = !present.length ? "neutral" : present.some(({ weight }) => weight === "bad") ? "critical" : "warning";
  drawHeadline(error ?? `${view.code}: ${present.length ? `${plural(present.length, "problem")} now` : "not reported now"}`, tone);
  drawProblems(present.map(withoutCause));
  fill($("code"), meaning ? [view.code] : [], () => card("Explanation", pairs([
    ["Meaning", withCode(meaning)],
    ["Severity", capitalize(severities.join(" or "))],
    causes.length > 0 && ["Possible causes", joined(causes.map(codeLink), ", ")],
    remedies.length > 0 && [remedies.length > 1 ? "Remedy, by case" : "Remedy",
      make("ul", "cases", remedies.map((remedy) => make("li", "", withCode(capitalize(remedy)))))],
  ].filter(Boolean))));
}

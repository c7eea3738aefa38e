// The tables of scheduled jobs: those that Villein starts, and those that a service watches.

const JOB_ROWS = 8;
const JOB_HOSTS_SHOWN = 6; // those whose checks fail first

const scheduledJobs = () => cluster.status?.jobs ?? [];
const isJob = (name) => scheduledJobs().some((job) => job.name.toLowerCase() === name.toLowerCase());

/** The keys are the values of `health` of a job's hosts. */
const JOB_CHECK_LOOKS = {
  healthy: look("healthy", "Check passes"),
  unhealthy: look("warning", "Check fails"),
  starting: look("neutral", "Starting"),
  drained: look("neutral", "Drained", "pause"),
  failed: look("critical", "Host failed"),
};

function jobLook({ name, health }) {
  const hasProblem = problemsOf(SERVICE_KINDS, name).length > 0;
  // Without a problem, the operator has accepted the warning.
  if (health === "overdue") return look(hasProblem ? "warning" : "neutral", "Overdue");
  return health === "healthy" ? look("healthy", "On time") : look("neutral", "Not checked");
}

function runLook(job) {
  const tone = problemsOf(SERVICE_KINDS, job.name).length > 0 ? "warning" : "neutral";
  if (job.health === "failed") return look(tone, "Failed");
  if (job.health === "unknown") return look(tone, "Wrong clock");
  if (job.health === "healthy" && !job.runs.length) return look("neutral", "Not run yet");
  if (job.health === "healthy" && job.runs[0].result === "running") return look("healthy", "Running");
  return jobLook(job);
}

/** The keys are the values of `result` of a run. */
const RUN_WORDS = { running: "Running", succeeded: "Succeeded", failed: "Failed", timed_out: "Timed out", stopped: "Stopped", lost: "Lost" };

function drawRuns(jobs) {
  const prepare = (job) => ({
    name: job.name, status: runLook(job), schedule: `${job.schedule} (${job.time_zone})`,
    last: job.runs[0] && { ...job.runs[0], started: moment(new Date(job.runs[0].started)) },
    next: job.next ? moment(new Date(job.next)) : "",
  });
  $("runs-table").hidden = !jobs.length;
  fillList($("runs"), jobs, runRow, { limit: JOB_ROWS, prepare });
}

function runRow({ name, status, schedule, last, next }) {
  const started = last && make("span", "quiet small", " ", untrusted(last.started));
  const result = last && `${RUN_WORDS[last.result] ?? "Ended"}${last.exit_status ? ` with status ${last.exit_status}` : ""} on `;
  return row(
    ["name", untrusted(name), make("small", "", untrusted(schedule))], ["", badge(status)],
    ["", Boolean(last) && make("span", "", result, hostLink(last.host), started)],
    ["", next]);
}

function drawJobs() {
  $("jobs-card").hidden = !scheduledJobs().length;
  drawRuns(scheduledJobs().filter((job) => job.schedule));

  const watched = scheduledJobs().filter((job) => !job.schedule);
  $("jobs-table").hidden = !watched.length;
  const prepare = (job) => {
    const lock = cluster.duties.duties.find((duty) => duty.lock && duty.name.toLowerCase() === job.name.toLowerCase());
    return {
      name: job.name, status: jobLook(job),
      hosts: job.hosts.map(({ host, health }) => ({ host, look: JOB_CHECK_LOOKS[health] ?? HOST_LOOKS.out })),
      holders: (lock?.holders ?? []).map(({ node, seconds }) => ({ node, held: duration(seconds) })),
    };
  };
  fillList($("jobs"), watched, jobRow, { limit: JOB_ROWS, prepare });
}

function jobRow({ name, status, hosts, holders }) {
  const holder = ({ node, held }) => make("span", "", hostLink(node), make("span", "quiet small", ` for ${held}`));
  return row(
    ["name", untrusted(name)], ["", badge(status)], ["", hostChips(hosts, JOB_HOSTS_SHOWN)],
    ["", holders.length > 0 && make("span", "", joined(holders.map(holder), ", "))]);
}

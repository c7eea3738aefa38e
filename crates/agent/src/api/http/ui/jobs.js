// The table of scheduled jobs.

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

function drawJobs() {
  $("jobs-card").hidden = !scheduledJobs().length;
  const prepare = (job) => {
    const lock = cluster.duties.duties.find((duty) => duty.lock && duty.name.toLowerCase() === job.name.toLowerCase());
    return {
      name: job.name, status: jobLook(job),
      hosts: job.hosts.map(({ host, health }) => ({ host, look: JOB_CHECK_LOOKS[health] ?? HOST_LOOKS.out })),
      holders: (lock?.holders ?? []).map(({ node, seconds }) => ({ node, held: duration(seconds) })),
    };
  };
  fillList($("jobs"), scheduledJobs(), jobRow, { limit: JOB_ROWS, prepare });
}

function jobRow({ name, status, hosts, holders }) {
  const holder = ({ node, held }) => make("span", "", hostLink(node), make("span", "quiet small", ` for ${held}`));
  return row(
    ["name", untrusted(name)], ["", badge(status)], ["", hostChips(hosts, JOB_HOSTS_SHOWN)],
    ["", holders.length > 0 && make("span", "", joined(holders.map(holder), ", "))]);
}

// Requests to the agent: the token, the event stream, reconnection and polling.

const STREAM_TIMEOUT_MS = 40_000; // the agent sends an empty line every 15 s; two may be lost
const STATUS_TIMEOUT_MS = 10_000; // the agent responds within 2 s, unless it is overloaded or frozen
const RETRY_S_MAX = 30;
const POLL_PAUSE_MS = 500;

const connection = { isUp: false, lostSince: null, retrySeconds: 1, watchdog: null };
const token = { text: "", prompt: null };
try {
  token.text = sessionStorage.getItem("villein-token") ?? "";
} catch { /* Without storage the token lasts until the page is reloaded. */ }

/** Aborts a request when no byte arrives for `timeout` milliseconds. */
function createWatchdog(timeout) {
  const controller = new AbortController();
  const watchdog = { signal: controller.signal, fedAt: new Date() };
  watchdog.stop = () => clearTimeout(watchdog.timer);
  watchdog.abort = (fedAt = watchdog.fedAt) => {
    watchdog.fedAt = fedAt;
    watchdog.stop();
    controller.abort();
  };
  watchdog.feed = (next = timeout) => {
    watchdog.stop();
    watchdog.fedAt = new Date();
    watchdog.timer = setTimeout(() => controller.abort(), next);
  };
  return watchdog;
}

/** An error response. Unlike that of a network error, its message is worth showing. */
class ApiError extends Error {}

/** Sends a request. If the agent requires a token, prompts for one and retries. */
async function request(path, watchdog, accept = "application/json") {
  for (;;) {
    const sent = token.text;
    const headers = { Accept: accept, ...(sent && { Authorization: `Bearer ${sent}` }) };
    watchdog.feed();
    const response = await fetch(path, { headers, signal: watchdog.signal, cache: "no-store" });
    if (response.ok) return response;
    watchdog.stop();
    if (response.status !== 401) {
      const { error } = await response.json().catch(() => ({}));
      throw new ApiError(`${capitalize(error ?? `HTTP status ${response.status}`)}.`);
    }
    if (sent === token.text) await promptForToken(sent !== "");
  }
}

/** Several requests may need the token at once; they all wait for the same form. */
function promptForToken(wasRejected) {
  const show = (isShown) => {
    $("token-form").hidden = !isShown;
    document.body.classList.toggle("locked", isShown);
  };
  write($("token-error"), wasRejected ? "The agent rejected this token." : "");
  token.prompt ??= new Promise((resolve) => {
    show(true);
    $("token").focus();
    $("token-form").onsubmit = (event) => {
      event.preventDefault();
      token.text = $("token").value;
      try {
        sessionStorage.setItem("villein-token", token.text);
      } catch { /* As above. */ }
      $("token").value = "";
      show(false);
      token.prompt = null;
      resolve();
    };
  });
  return token.prompt;
}

/** Returns the body, or `{ error }` for an error response. */
async function getJson(path, timeout = STREAM_TIMEOUT_MS) {
  const watchdog = createWatchdog(timeout);
  try {
    const response = await request(path, watchdog);
    // The agent is responsive, but a large body may take long on a slow link.
    watchdog.feed(STREAM_TIMEOUT_MS);
    const transform = (bytes, output) => {
      watchdog.feed(STREAM_TIMEOUT_MS);
      output.enqueue(bytes);
    };
    return await new Response(response.body.pipeThrough(new TransformStream({ transform }))).json();
  } catch (error) {
    if (error instanceof ApiError) return { error: error.message };
    // The stream of a frozen agent stays open, so it is closed here.
    if (watchdog.signal.aborted) connection.watchdog.abort(watchdog.fedAt);
    throw error;
  } finally {
    watchdog.stop();
  }
}

/** Reads events until the connection fails. The stream has no regular end. */
async function readEvents(watchdog) {
  const response = await request("/v1/events", watchdog, "application/x-ndjson");
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { value, done } = await reader.read();
    if (done) throw new Error("the stream has ended");
    watchdog.feed();
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const message of lines.filter((line) => line.trim()).map((line) => JSON.parse(line))) {
      if (message.type === "members") onConnected();
      onMessage(message);
    }
  }
}

async function stayConnected() {
  for (;;) {
    const watchdog = connection.watchdog = createWatchdog(STREAM_TIMEOUT_MS);
    try {
      await readEvents(watchdog);
    } catch (error) {
      onDisconnected(watchdog.signal.aborted ? watchdog.fedAt : new Date(), error instanceof ApiError ? error.message : "");
      watchdog.abort();
    }
    // The jitter keeps many tabs from reconnecting to a restarted agent at the same moment.
    await waitToRetry(connection.retrySeconds * (0.75 + Math.random() / 2));
    connection.retrySeconds = Math.min(connection.retrySeconds * 2, RETRY_S_MAX);
  }
}

function onConnected() {
  if (connection.lostSince) announce("connection", "Reconnected.");
  Object.assign(connection, { isUp: true, lostSince: null, retrySeconds: 1 });
  $("lost").hidden = true;
  document.body.classList.remove("outdated");
  write($("live"), "Live");
  $("live").className = "up";
  for (const refresh of polls) refresh();
}

function onDisconnected(time, reason) {
  if (!connection.lostSince) announce("connection", "Connection lost.");
  connection.isUp = false;
  connection.lostSince ??= time;
  const hasData = cluster.hosts.size > 0;
  write($("lost-since"), hasData ? `Connection lost at ${moment(connection.lostSince)}.` : "Cannot connect to the agent.");
  write($("lost-detail"), `${reason} ${hasData ? "The data below is from that time." : ""}`.trim());
  write($("live"), "Disconnected");
  $("live").className = "";
  $("lost").hidden = false;
  document.body.classList.toggle("outdated", hasData);
  redrawSoon();
}

/** Ends early when the user asks for it, or the network comes back. */
function waitToRetry(seconds) {
  const end = Date.now() + seconds * 1000;
  return new Promise((resolve) => {
    const tick = () => {
      const left = Math.ceil((end - Date.now()) / 1000);
      if (left > 0) write($("next-try"), `Retrying in ${left} s.`);
      else finish();
    };
    const timer = setInterval(tick, 500);
    const finish = () => {
      clearInterval(timer);
      write($("next-try"), "Retrying…");
      resolve();
    };
    $("try-now").onclick = window.ononline = finish;
    tick();
  });
}

const polls = [];

/** Runs `load` periodically while the tab is visible, and never twice at once. Returns a function that runs it soon, even
    in a hidden tab; a burst of such calls costs one run. Runs are at least `pause()` milliseconds apart. */
function poll(seconds, load, pause = () => POLL_PAUSE_MS) {
  let [timer, isBusy, isWanted, earliest] = [0, false, false, 0];
  const schedule = (delay) => {
    clearTimeout(timer);
    timer = setTimeout(run, Math.max(delay, earliest - performance.now()));
  };
  const run = async () => {
    const isDue = connection.isUp && (isWanted || !document.hidden);
    [isBusy, isWanted] = [true, false];
    if (isDue) {
      // The stream reports a lost connection, and the next run retries.
      await load().then(redrawSoon, () => {});
      earliest = performance.now() + pause();
    }
    isBusy = false;
    schedule(isWanted ? 0 : seconds * 1000);
  };
  const refresh = () => {
    if (!isBusy && !isWanted) schedule(50);
    isWanted = true;
  };
  polls.push(refresh);
  return refresh;
}


// The latency map.
//
// This agent is in the middle, and the distance from it is the round trip. The direction comes from the plane in which
// the coordinates spread most. Distances are drawn as their cube root, so that one far site does not press all others
// together, and each member gets a place of its own, so that a site of hundreds shows every host.

const map = { coordinates: new Map(), spots: new Map(), marks: [], hovered: "" };
map.plane = [[1, 0, 0, 0, 0, 0, 0, 0], [0, 1, 0, 0, 0, 0, 0, 0]];

const dot = (a, b) => a.reduce((sum, value, index) => sum + value * b[index], 0);
const mix = (a, x, b, y) => a.map((value, index) => value * x + b[index] * y);
const unit = (a) => a.map((value) => value / (Math.hypot(...a) || 1));
const minus = (a, b) => mix(a, 1, b, -1);
const distance = (a, b) => Math.hypot(...minus(a.vec, b.vec)) + a.height + b.height;

function onCoordinates({ coordinates = {} }) {
  map.coordinates = new Map(Object.entries(coordinates));
  if (map.coordinates.size) map.plane = mainPlane([...map.coordinates.values()].map(({ vec }) => vec), map.plane);
  const own = map.coordinates.get(cluster.self);
  for (const host of cluster.hosts.values()) {
    const other = map.coordinates.get(host.name);
    if (!own || !other || host.name === cluster.self) continue;
    host.trip = distance(own, other) * 1000;
  }
  $("map-card").hidden = map.coordinates.size < 2;
  map.stale = true;
}

/** The plane of the two main axes by power iteration, turned within itself as near to the previous one as it goes:
    operators remember where a site is. */
function mainPlane(vectors, previous) {
  const centre = previous[0].map((_, axis) => vectors.reduce((sum, vec) => sum + vec[axis], 0) / vectors.length);
  const spread = centre.map(() => centre.map(() => 0));
  for (const vec of vectors.map((vec) => minus(vec, centre))) {
    spread.forEach((row, i) => row.forEach((_, j) => { row[j] += vec[i] * vec[j]; }));
  }
  const grow = (axis) => spread.map((row) => dot(row, axis));
  let a = centre.map((_, axis) => 1 / (axis + 1));
  let b = centre.map((_, axis) => (axis % 2 ? -1 : 1));
  for (let round = 0; round < 60; round++) {
    a = unit(grow(a));
    b = grow(b);
    b = unit(mix(b, 1, a, -dot(a, b)));
  }
  const turn = Math.atan2(dot(previous[0], b), dot(previous[0], a));
  const second = mix(a, -Math.sin(turn), b, Math.cos(turn));
  return [mix(a, Math.cos(turn), b, Math.sin(turn)), dot(second, previous[1]) < 0 ? second.map((value) => -value) : second];
}

/** The next of 1, 2, 5, 10, 20, … milliseconds: the scale then rarely changes. */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((step) => step * power).find((step) => step >= value * 0.999);
}

function placeMembers(width, height) {
  const placed = [...cluster.hosts.values()].filter((host) => map.coordinates.has(host.name));
  const own = map.coordinates.get(cluster.self) ?? map.coordinates.get(placed[0]?.name);
  const trip = (host) => distance(own, map.coordinates.get(host.name)) * 1000;
  const others = placed.filter((host) => host.name !== cluster.self);
  map.limit = roundUp(Math.max(0.1, ...others.map(trip)));
  map.radius = Math.min(width, height) / 2 - 14;
  const cell = Math.max(3, Math.min(15, Math.round(Math.sqrt((width * height) / placed.length / 6))));
  const scale = `${cell} ${width} ${height} ${map.limit}`;
  if (map.scale !== scale) map.spots.clear();
  Object.assign(map, { scale, cell });
  const targets = placed.map((host) => {
    const offset = minus(map.coordinates.get(host.name).vec, own.vec);
    const angle = Math.atan2(dot(offset, map.plane[1]), dot(offset, map.plane[0]));
    const reach = host.name === cluster.self ? 0 : Math.cbrt(trip(host) / map.limit) * map.radius;
    return { host, reach, targetX: width / 2 + Math.cos(angle) * reach, targetY: height / 2 + Math.sin(angle) * reach };
  });
  // A member that has failed before it was measured must not be missing, so those stand on the rim.
  const unmeasured = [...cluster.hosts.values()].filter((host) => !map.coordinates.has(host.name) && host.state !== "left");
  targets.push(...unmeasured.map((host, index) => {
    const [angle, reach] = [(index / unmeasured.length) * 2 * Math.PI, map.radius + 8];
    return { host, reach, targetX: width / 2 + Math.cos(angle) * reach, targetY: height / 2 + Math.sin(angle) * reach };
  }));
  settle(targets.sort((a, b) => a.reach - b.reach), Math.floor(width / cell), Math.floor(height / cell));
}

/** Gives each host the free cell nearest to its target. A host that has hardly moved keeps its cell, so that the map
    does not jitter. */
function settle(targets, columns, rows) {
  const taken = new Set();
  const spots = new Map();
  const put = (spot) => {
    taken.add(spot.row * columns + spot.column);
    spots.set(spot.host.name, spot);
  };
  const moved = targets.filter((target) => {
    const old = map.spots.get(target.host.name);
    if (!old || Math.hypot(old.targetX - target.targetX, old.targetY - target.targetY) > 2 * map.cell) return true;
    put({ ...old, host: target.host });
    return false;
  });
  for (const target of moved) {
    const left = Math.floor(target.targetX / map.cell);
    const top = Math.floor(target.targetY / map.cell);
    const isFree = (column, row) => column >= 0 && column < columns && row >= 0 && row < rows && !taken.has(row * columns + column);
    const [x, y] = NEIGHBOURS.find(([x, y]) => isFree(left + x, top + y)) ?? [0, 0];
    put({ ...target, column: left + x, row: top + y, x: (left + x + 0.5) * map.cell, y: (top + y + 0.5) * map.cell });
  }
  map.spots = spots;
}

/** Offsets of cells, the nearest first. */
const NEIGHBOURS = Array.from({ length: 81 * 81 }, (_, index) => [(index % 81) - 40, Math.floor(index / 81) - 40])
  .sort((a, b) => Math.hypot(...a) - Math.hypot(...b));

function drawMap() {
  const canvas = $("map");
  const { clientWidth: width, clientHeight: height } = canvas;
  if (!$("map-card").open || !map.coordinates.size || !width) return;
  if (map.stale || map.known !== cluster.hosts.size) {
    placeMembers(width, height);
    Object.assign(map, { stale: false, known: cluster.hosts.size });
    describeMap();
  }
  canvas.width = width * devicePixelRatio;
  canvas.height = height * devicePixelRatio;
  const pen = canvas.getContext("2d");
  pen.scale(devicePixelRatio, devicePixelRatio);
  const style = getComputedStyle(document.documentElement);
  const colours = Object.fromEntries(["ink", "quiet", "line", "card", ...TONES].map(
    (name) => [name, style.getPropertyValue(`--${name}`)]));
  pen.font = `12px ${getComputedStyle(document.body).fontFamily}`;
  const rings = [1, 0.3, 0.1, 0.01].map((part) => ({ trip: map.limit * part, radius: Math.cbrt(part) * map.radius }));
  pen.strokeStyle = colours.line;
  for (const { radius } of rings) {
    pen.beginPath();
    pen.arc(width / 2, height / 2, radius, 0, 2 * Math.PI);
    pen.stroke();
  }
  map.marks = [...map.spots.values()].filter(({ host }) => cluster.hosts.get(host.name) === host)
    .sort((a, b) => byTone(a.host, b.host));
  for (const mark of map.marks.toReversed()) drawMark(pen, mark, colours);
  const label = (text, x, y, colour) => {
    pen.fillStyle = colours[colour];
    pen.strokeText(text, x, y);
    pen.fillText(text, x, y);
  };
  Object.assign(pen, { textBaseline: "middle", lineWidth: 4, strokeStyle: colours.card });
  const boxes = rings.map(({ trip, radius }) => {
    const [text, left, y] = [`${+trip.toPrecision(2)} ms`, width / 2 - 14, height / 2 + radius];
    label(text, left, y, "quiet");
    return { left, right: left + pen.measureText(text).width, y };
  });
  drawNames(width, (text) => pen.measureText(text).width, label, boxes);
}

const PATHS = Object.fromEntries(Object.entries(SHAPES).map(([shape, path]) => [shape, new Path2D(path)]));
const isUrgent = FILTERS.problem[1];

/** What needs attention is drawn larger and with a rim, and what the filter hides is paler. */
function drawMark(pen, { host, x, y }, colours) {
  const urgent = isUrgent(host);
  const size = Math.max(map.cell * 0.85, urgent ? 11 : 0) / 14;
  pen.save();
  pen.translate(x, y);
  pen.globalAlpha = matches(host) ? 1 : 0.2;
  pen.fillStyle = pen.strokeStyle = colours[host.look.tone];
  if (host.name === cluster.self) {
    pen.beginPath();
    pen.arc(0, 0, 9, 0, 2 * Math.PI);
    pen.stroke();
  }
  pen.scale(size, size);
  if (urgent) {
    pen.strokeStyle = colours.card;
    pen.lineWidth = 5;
    pen.stroke(PATHS[host.look.shape]);
  }
  pen.fill(PATHS[host.look.shape], "evenodd");
  pen.restore();
}

/** Names as many members as there is room for: this one, then those that the filter leaves or, if they are too many,
    those of them that failed. `boxes` are taken already. */
function drawNames(width, measure, label, boxes) {
  const chosen = map.marks.filter(({ host }) => matches(host));
  const failed = chosen.filter(({ host }) => host.state === "failed");
  const named = [chosen, failed].find((some) => some.length <= 40) ?? [];
  const first = [map.hovered, cluster.self].map((name) => map.marks.find(({ host }) => host.name === name)).filter(Boolean);
  const isFree = (left, right, y) => left > 0 && right < width
    && boxes.every((box) => Math.abs(box.y - y) > 13 || box.left > right || box.right < left);
  const coversMark = (left, right, x, y) =>
    map.marks.some((mark) => (mark.x !== x || mark.y !== y) && Math.abs(mark.y - y) < 10 && mark.x > left - 16 && mark.x < right + 16);
  for (const { host, x, y } of new Set([...first, ...named])) {
    const text = visible(host.name);
    const length = measure(text);
    // A name beside the mark of another member would blame that one.
    const mayCover = host.name === map.hovered;
    const left = [x + 11, x - 11 - length].find((start) =>
      isFree(start, start + length, y) && (mayCover || !coversMark(start, start + length, x, y)));
    if (left === undefined) continue;
    boxes.push({ left, right: left + length, y });
    label(text, left, y, isUrgent(host) ? host.look.tone : "ink");
  }
}

function describeMap() {
  const near = [...cluster.hosts.values()].filter((host) => host.name !== cluster.self && host.trip !== null)
    .sort((a, b) => a.trip - b.trip).slice(0, 5).map((host) => `${visible(host.name)} ${milliseconds(host.trip)}`);
  const missing = [...cluster.hosts.keys()].filter((name) => !map.coordinates.has(name)).length;
  $("map").setAttribute("aria-label",
    `Map of ${plural(map.spots.size, "host")} around ${visible(cluster.self)}. Nearest: ${near.join(", ") || "none"}.`);
  write($("map-caption"), `Rings show the round-trip time from this agent. Hosts that are close together have a low latency between them.${
    missing ? ` Not measured yet, shown on the edge: ${plural(missing, "host")}.` : ""}`);
}

/** The member whose mark is under the pointer; where marks overlap, the one on top. */
function memberAt({ offsetX, offsetY }) {
  const reach = (host) => Math.max(map.cell * 0.7, isUrgent(host) ? 7 : 0);
  return map.marks.find(({ host, x, y }) => Math.hypot(x - offsetX, y - offsetY) < reach(host))?.host.name ?? "";
}

function hover(name) {
  if (map.hovered !== name) redrawSoon();
  map.hovered = name;
}

function initMap() {
  $("map").onpointermove = (event) => hover(memberAt(event));
  $("map").onpointerleave = () => hover("");
  $("map").onclick = (event) => {
    if (memberAt(event)) location.hash = hostUrl(memberAt(event));
  };
  new ResizeObserver(() => {
    map.stale = true;
    redrawSoon();
  }).observe($("map"));
  matchMedia("(prefers-color-scheme: dark)").onchange = redrawSoon;
}


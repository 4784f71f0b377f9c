// Space-time diagram of a run, with one lane per client, one per node and one for faults. An event's causal past is the
// transitive closure of its cause (a send, or its operation's previous step) and its predecessor on the lane.
const [T, E, N] = [D.texts, D.events, D.events.kind.length];
const [step, at] = [undelta(E.step), undelta(E.at)];
const FAULTS = D.clients.length;
const opOf = new Map(D.ops.op.map((op, index) => [op, index]));
const NODES = Array.from({ length: D.nodes }, (_, node) => 'n' + (node + 1));
const lanes = [...D.clients.map((client) => 'c' + client), 'faults', ...NODES];
const laneOf = (i) => (E.client[i] && opOf.has(E.op[i]) ? D.ops.client[opOf.get(E.op[i])] : E.fault[i] || !E.node[i] ? FAULTS : FAULTS + E.node[i]);
const format = (head, tail, message) => T[head].replace('\x01', D.messages[message]) + (tail ? '  ' + T[tail] : '');
const actions = (i) => {
  const all = [];
  for (let from = 0, flat = E.then[i]; from < flat.length; from += 6) {
    const [node, message, lost, op, head, tail] = flat.slice(from, from + 6);
    all.push({ node, message, lost, op, words: format(head, tail, message) });
  }
  return all;
};
const label = (i) => format(E.words[i], E.about[i], E.message[i]);
const seconds = (micros) => (micros / 1e6).toFixed(6) + 's';

// Indexes causes, lost messages and the first and last event of each operation.
const [before, cause, lane] = [new Int32Array(N).fill(-1), new Int32Array(N).fill(-1), new Int32Array(N)];
const [lost, spans, leads] = [[], new Map(), new Map()];
{
  const [sent, ofOp, last] = [new Map(), new Map(), []];
  // A client invokes an operation only after the previous one returns, which may be long after it was scheduled.
  const invokedAt = (op, i) => {
    const from = opOf.has(op) ? D.ops.from[opOf.get(op)] : -1;
    if (!(i >= 0) || !E.client[i] || at[i] >= from) return i;
    let earlier = last[lane[i]];
    while (earlier > i && at[earlier] > from) earlier = before[earlier];
    return earlier;
  };
  for (let i = 0; i < N; i++) {
    const [op, message, own] = [E.op[i], E.message[i], laneOf(i)];
    lane[i] = own;
    // A fault belongs to the history of the node that it affects.
    const owner = E.fault[i] && E.node[i] ? FAULTS + E.node[i] : own;
    before[i] = last[owner] ?? -1;
    last[owner] = i;
    cause[i] = (message ? sent.get(message) : op >= 0 ? invokedAt(op, ofOp.get(op)) : -1) ?? -1;
    if (cause[i] >= 0) leads.set(cause[i], [...(leads.get(cause[i]) || []), i]);
    for (let from = 0, flat = E.then[i]; from < flat.length; from += 6) {
      if (flat[from + 1] && flat[from]) sent.set(flat[from + 1], i);
      if (flat[from + 2]) lost.push([i, flat[from + 1], !flat[from]]);
      if (flat[from + 3] >= 0) ofOp.set(flat[from + 3], i);
    }
    if (op >= 0) {
      ofOp.set(op, i);
      // A client's timeout may fire long after its operation has returned.
      const until = opOf.has(op) ? D.ops.to[opOf.get(op)] : -1;
      if (E.client[i] && (until < 0 || at[i] <= until)) spans.set(op, [invokedAt(op, (spans.get(op) || [i])[0]), i]);
    }
  }
}
const endpoints = (message) => D.messages[message].match(/n(\d+)>n(\d+)/).slice(1).map((node) => FAULTS + Number(node));
// An operation with an unknown outcome stays open until its client's next one.
const open = new Map();
{
  const next = new Map();
  const byTime = D.ops.op.map((_, index) => index).sort((a, b) => D.ops.from[b] - D.ops.from[a]);
  for (const index of byTime) {
    if (D.ops.to[index] < 0) open.set(index, next.get(D.ops.client[index]) ?? N);
    next.set(D.ops.client[index], (spans.get(D.ops.op[index]) || [lowerBound(at, D.ops.from[index])])[0]);
  }
}
// Anomalies are marked at the last event of each operation involved, and at the end of the run.
const badOps = new Set(D.anomalies.flatMap((anomaly) => anomaly.ops));
const flagged = [...new Set([...badOps].filter((op) => spans.has(op)).map((op) => spans.get(op)[1]).concat(D.anomalies.length && D.ends && N ? [N - 1] : []))].sort((a, b) => a - b);
const needed = new Set();
if (D.necessary) {
  const { steps, ops, faults } = D.necessary;
  const isNeeded = (i) => steps.includes(step[i]) || (E.client[i] && ops.includes(E.op[i])) || (T[E.kind[i]] === 'begin' && faults.some((fault) => label(i).endsWith(fault)));
  for (let i = 0; i < N; i++) if (isNeeded(i)) needed.add(i);
}
function pastOf(anchors) {
  const [past, open] = [new Uint8Array(N), [...anchors]];
  while (open.length) {
    const i = open.pop();
    if (i < 0 || past[i]) continue;
    past[i] = 1;
    open.push(before[i], cause[i]);
  }
  return past;
}

const indexOf = (wanted) => Math.min(lowerBound(step, Number(wanted)), N - 1);
// Initial selection: the requested event, the last operation of an anomaly, its end, or the first successful operation.
const first = D.ops.op.findIndex((op, index) => T[D.ops.ending[index]] === 'ok' && spans.has(op));
const start = D.start != null ? indexOf(D.start) : flagged.findLast((i) => badOps.has(E.op[i])) ?? flagged.at(-1) ?? (first < 0 ? 0 : spans.get(D.ops.op[first])[0]);
const selected = () => ('step' in view ? indexOf(view.step) : start);
// The start-up ends at the first operation, or the first fault after the handshake. It is collapsed unless the view needs it.
const handshake = Math.max(...D.conditions.map((changes) => changes.find((_, at) => T[changes[at - 1]?.[2]] === 'bootstrapping')?.[0] ?? 0));
const startup = handshake > step[0] ? Math.max(0, E.op.findIndex((op, i) => op >= 0 || (E.fault[i] && step[i] > handshake))) : 0;
const collapsed = () => (view.startup || view.show === 'necessary' || view.filter || view.find || selected() < startup || ['from', 'of'].some((name) => view[name] && indexOf(view[name]) < startup) ? 0 : startup);
let [shown, rank, past, filterKey] = [[], [], [], null];
// Computes the visible events and each event's rank among them.
function applyFilter() {
  // Without an anomaly, show the causal past of the selected event.
  if (view.show === 'past' && !flagged.length) view.of ??= String(step[selected()]);
  past = pastOf(view.of ? [indexOf(view.of)] : flagged.length ? flagged : [selected()]);
  const hidden = collapsed();
  $('startup').hidden = !startup;
  $('startup').textContent = `${hidden ? 'Show' : 'Hide'} start-up (${counted(startup, 'event')})`;
  const key = [view.show, view.filter, view.of, hidden].join('\n');
  if (key === filterKey) return;
  filterKey = key;
  const terms = (view.filter || '').toLowerCase().split(/\s+/).filter(Boolean);
  const wanted = (i) => terms.every((term) => searchText(i).includes(term));
  const fits = { past: (i) => past[i] || needed.has(i), necessary: (i) => needed.has(i) || flagged.includes(i) }[view.show];
  [shown, rank] = [[], new Int32Array(N + 1)];
  for (let i = 0; i < N; i++) {
    rank[i] = shown.length;
    if (i >= hidden && (!fits || fits(i)) && (!terms.length || wanted(i))) shown.push(i);
  }
  rank[N] = shown.length;
}
const texts = [];
const searchText = (i) => (texts[i] ??= [lanes[lane[i]], T[E.kind[i]], E.op[i] >= 0 ? 'op' + E.op[i] + ' ' : '', label(i), ...actions(i).map((action) => action.words)].join(' ').toLowerCase());

// The viewport is a range of ranks. It surrounds the selected event unless the URL sets it.
const WIDTH = Math.max(28, Math.min(110, Math.round($('diagram').clientWidth / 12)));
function viewport() {
  const most = Math.max(shown.length - 1, 1);
  if ('from' in view) return [rank[indexOf(view.from)], Math.max(rank[indexOf(view.to)], rank[indexOf(view.from)] + 1)];
  if (most < WIDTH * 1.6) return [0, most];
  const from = Math.max(0, Math.min(rank[selected()] - Math.round(WIDTH * 0.6), most - WIDTH));
  return [from, from + WIDTH];
}
function pan(from, to) {
  const most = shown.length - 1;
  const width = Math.min(Math.max(Math.round(to - from), 4), most);
  const first = Math.max(0, Math.min(Math.round(from), most - width));
  if (most > 0) setView({ from: step[shown[first]], to: step[shown[first + width]] });
}
function zoom(times) {
  const [[from, to], here] = [viewport(), rank[selected()]];
  const around = here >= from && here <= to ? here : (from + to) / 2;
  pan(around - (around - from) * times, around + (to - around) * times);
}
function select(i) {
  if (i == null || i < 0 || i >= N) return;
  const [[from, to], here] = [viewport(), rank[i]];
  const changes = { step: step[i] };
  if ('from' in view && (here < from || here > to)) {
    const first = Math.max(0, Math.min(here - ((to - from) >> 1), shown.length - 1 - (to - from)));
    Object.assign(changes, { from: step[shown[first]], to: step[shown[Math.min(first + to - from, shown.length - 1)]] });
  }
  setView(changes);
}
const advance = (by) => shown.length && select(shown[Math.max(0, Math.min(shown.length - 1, rank[selected()] + (by < 0 || shown[rank[selected()]] === selected() ? by : by - 1)))]);
function jump(by) {
  const next = by > 0 ? flagged.find((i) => i > selected()) ?? flagged[0] : [...flagged].reverse().find((i) => i < selected()) ?? flagged[flagged.length - 1];
  select(next);
}
function find(by) {
  const [wanted, most] = [(view.find || '').toLowerCase(), shown.length];
  if (!wanted) return;
  for (let dist = 1; dist <= most; dist++) {
    const i = shown[(((rank[selected()] + dist * by) % most) + most) % most];
    if (searchText(i).includes(wanted)) return select(i);
  }
}

// Layout: X maps an event to its position, Y a lane.
const GUTTER = 52;
let [X, Y, width, rows] = [() => 0, [], 0, 1];
function measure() {
  const [from, to] = viewport();
  const byTime = view.axis === 'time';
  const unit = (i) => (byTime ? (i >= N ? at[N - 1] + 1 : at[i]) : rank[i]);
  const [first, last] = [unit(shown[from] ?? 0), unit(shown[Math.min(to, shown.length - 1)] ?? N)];
  const scale = (width - GUTTER - 34) / Math.max(last - first, 1);
  X = (i) => GUTTER + 14 + (unit(i) - first) * scale;
  return [from, to, byTime ? [first, last, scale] : null];
}
function heights() {
  const [many, few] = [D.nodes > 12 || FAULTS > 16, width < 600];
  const [client, node] = [many ? 15 : 22, many ? 22 : few ? 40 : 54];
  let y = 20;
  Y = lanes.map((_, index) => {
    const height = index < FAULTS ? client : index === FAULTS ? rows * 15 + 12 : node;
    y += height;
    return y - height / 2;
  });
  return [client, node, y + 4];
}
const stepX = (wanted) => X(lowerBound(step, wanted));

function diagram() {
  let c;
  width = $('diagram').clientWidth;
  const packed = packFaults();
  const [client, node, height] = heights();
  [c, width] = setupCanvas('diagram', height);
  const [from, to, times] = measure();
  const visible = (i, j) => X(j) >= GUTTER && X(i) <= width;
  drawTimes(c, from, to, times, height);
  drawCuts(c, node);
  lanes.forEach((_, index) => index !== FAULTS && line(c, GUTTER, Y[index], width, Y[index], C.line));
  drawConditions(c);
  D.ops.op.forEach((op, index) => {
    const [first, last] = spans.get(op) || [lowerBound(at, D.ops.from[index]), lowerBound(at, D.ops.to[index])];
    const end = open.get(index) ?? last;
    if (visible(first, end)) bar(c, [Math.max(X(first), GUTTER), Math.min(X(end), width + 9)], Y[D.ops.client[index]] - client / 2 + 2, client - 4, T[D.ops.ending[index]], T[D.ops.words[index]], badOps.has(op));
  });
  drawFaults(c, packed);
  drawMessages(c, visible);
  for (let at = Math.max(0, from - 1); at <= Math.min(to + 1, shown.length - 1); at++) dot(c, shown[at]);
  const here = selected();
  if (visible(here, here)) {
    line(c, X(here), 16, X(here), height, C.ink, 1, [2, 3]);
    c.strokeStyle = C.ink;
    c.lineWidth = 2;
    c.beginPath();
    c.arc(X(here), Y[lane[here]], 7, 0, 7);
    c.stroke();
  }
  c.fillStyle = C.bg;
  c.fillRect(0, 0, GUTTER, height);
  c.fillStyle = C.ink;
  lanes.forEach((name, index) => c.fillText(fit(c, name, GUTTER - 4), 2, Y[index]));
}
function drawTimes(c, from, to, times, height) {
  c.fillStyle = C.soft;
  if (times) {
    const [first, last, scale] = times;
    for (const tick of ticks(first, last, Math.max(2, width / 130))) {
      const x = GUTTER + 14 + (tick - first) * scale;
      line(c, x, 14, x, height, C.panel);
      c.fillText(Number((tick / 1e6).toFixed(6)) + 's', x + 2, 8);
    }
    return;
  }
  let free = 0;
  for (let index = from; index <= to && index < shown.length; index++) {
    const x = X(shown[index]);
    if (x < free || x > width - 70) continue;
    line(c, x, 14, x, 18, C.soft);
    c.fillText(seconds(at[shown[index]]), x + 2, 8);
    free = x + 110;
  }
}
// Draws a network partition as a band between two lanes, at half height if it is one-way.
function drawCuts(c, node) {
  D.cuts.forEach(([since, flat], index) => {
    const [x0, x1] = [Math.max(stepX(since), GUTTER), index + 1 < D.cuts.length ? stepX(D.cuts[index + 1][0]) : X(N)];
    if (!flat.length || x1 < GUTTER || x0 > width || x1 <= x0) return;
    const cut = new Set();
    for (let at = 0; at < flat.length; at += 2) cut.add(flat[at] + '>' + flat[at + 1]);
    const both = (a, b) => cut.has(a + '>' + b) + cut.has(b + '>' + a);
    const band = (a, b, share) => {
      const [top, bottom] = [Y[FAULTS + a] + 6, Y[FAULTS + b] - 6];
      const less = ((bottom - top) * (1 - share)) / 2;
      c.fillStyle = C.cut;
      c.fillRect(x0, top + less, x1 - x0, bottom - top - 2 * less);
      hatch(c, x0, top + less, x1 - x0, bottom - top - 2 * less, C.cut);
      [top + less, bottom - less].forEach((y) => line(c, x0, y, x1, y, C.cutline, 1, [4, 3]));
    };
    for (let a = 1; a < D.nodes; a++) if (both(a, a + 1)) band(a, a + 1, both(a, a + 1) / 2);
    // Non-adjacent nodes that are partitioned while the links between adjacent lanes work.
    for (let a = 1; a < D.nodes; a++) {
      for (let b = a + 2; b <= D.nodes && !both(b - 1, b) && !both(a, a + 1); b++) if (both(a, b)) band(a, b, 0.9);
    }
  });
}
function drawConditions(c) {
  D.conditions.forEach((changes, node) => {
    changes.forEach(([since, , word], index) => {
      const [x0, x1, y] = [Math.max(stepX(since), GUTTER), index + 1 < changes.length ? stepX(changes[index + 1][0]) : X(N), Y[FAULTS + 1 + node]];
      if (x1 < GUTTER || x0 > width || x1 <= x0) return;
      const name = T[word];
      if (name === 'member') return line(c, x0, y, x1, y, C.strip, 3);
      if (name !== 'down') {
        c.fillStyle = C.panel;
        c.fillRect(x0, y - 7, x1 - x0, 14);
      }
      hatch(c, x0, y - 7, x1 - x0, 14, name === 'down' ? C.bad : C.line);
      if (name === 'down' && stepX(since) > GUTTER) cross(c, x0, y, 5, C.bad);
      const space = fit(c, name, x1 - x0 - 16);
      if (!space) return;
      c.fillStyle = C.bg;
      c.fillRect(x0 + 8, y - 7, c.measureText(space).width + 6, 14);
      c.fillStyle = C.ink;
      c.fillText(space, x0 + 11, y + 1);
    });
  });
}
// Overlapping faults get separate rows, up to this limit.
const ROWS_OF_FAULTS = 4;
function packFaults() {
  const free = [];
  const packed = D.faults.words.map((_, index) => {
    const [from, to] = [D.faults.from[index], Math.max(D.faults.to[index], D.faults.from[index] + 1)];
    let row = free.findIndex((until) => until <= from);
    if (row < 0) row = free.length < ROWS_OF_FAULTS ? free.length : free.indexOf(Math.min(...free));
    free[row] = Math.max(to, free[row] || 0);
    return row;
  });
  rows = Math.max(free.length, 1);
  return packed;
}
function drawFaults(c, packed) {
  const taken = [];
  packed.forEach((row, index) => {
    const [from, to, label] = [lowerBound(at, D.faults.from[index]), D.faults.to[index], T[D.faults.words[index]]];
    const [x0, x1, y] = [Math.max(X(from), GUTTER), to < 0 ? X(from) + 4 : X(lowerBound(at, to)), Y[FAULTS] - rows * 7.5 + row * 15];
    if (x1 < GUTTER || x0 > width) return;
    c.fillStyle = C.cut;
    c.fillRect(x0, y, Math.max(Math.min(x1, width) - x0, 4), 13);
    line(c, x0, y, x0, y + 13, D.necessary && D.necessary.faults.includes(label) ? C.need : C.cutline, 3);
    if (x0 < taken[row]) return;
    taken[row] = Math.min(x1, width);
    c.fillStyle = C.ink;
    c.fillText(fit(c, label, taken[row] - x0 - 6), x0 + 5, y + 7);
  });
}
function drawMessages(c, visible) {
  const labels = [];
  const isClose = viewport()[1] - viewport()[0] < 90;
  // Labels a message with its type, unless that would overlap another label.
  const name = (i, x, y) => {
    const label = D.messages[E.message[i]].replace(/.*\/|#.*/g, '');
    const wide = c.measureText(label).width;
    if (labels.some(([left, top, right]) => Math.abs(top - y) < 12 && x < right && left < x + wide + 4)) return;
    labels.push([x, y, x + wide + 4]);
    c.fillStyle = C.bg;
    c.fillRect(x - 1, y - 6, wide + 2, 12);
    c.fillStyle = colour(i);
    c.fillText(label, x, y);
  };
  const colour = (i) => (needed.has(i) ? C.need : past[i] ? C.ok : C.msg);
  const isShown = (i) => rank[i] !== rank[i + 1];
  let drawn = [];
  for (let i = 0; i < N; i++) if (cause[i] >= 0 && lane[i] !== lane[cause[i]] && visible(cause[i], i) && (isShown(i) || isShown(cause[i]))) drawn.push(i);
  // Omit messages that span the whole viewport if there are enough to hide the rest.
  const passes = (i) => X(cause[i]) < GUTTER && X(i) > width;
  if (drawn.filter(passes).length > 40) drawn = drawn.filter((i) => !passes(i));
  for (const isLit of [0, 1]) {
    for (const i of drawn) {
      const j = cause[i];
      if (past[i] !== isLit) continue;
      const [x0, y0, x1, y1] = [X(j), Y[lane[j]], X(i), Y[lane[i]]];
      line(c, x0, y0, x1, y1, colour(i), needed.has(i) ? 2.5 : isLit ? 1.6 : 1, E.message[i] ? [] : [2, 2]);
      const [dist, up] = [Math.hypot(x1 - x0, y1 - y0) || 1, y1 > y0 ? 1 : -1];
      line(c, x1 - ((x1 - x0) * 9) / dist - 3, y1 - ((y1 - y0) * 9) / dist, x1, y1 - up, colour(i), 1.5);
      if (E.message[i] && isClose) name(i, x0 + (x1 - x0) * 0.35 + 4, y0 + (y1 - y0) * 0.35);
    }
  }
  for (const [i, message, late] of lost) {
    if (!message || !visible(i, i) || !isShown(i)) continue;
    const [from, to] = endpoints(message);
    // A message dropped at send time gets a stub. One dropped on delivery already has its line.
    const [x, y] = late ? [X(i), Y[to] - Math.sign(Y[to] - Y[from]) * 9] : [X(i) + 14, Y[from] + (Y[to] - Y[from]) * 0.36];
    if (!late) line(c, X(i), Y[from], x, y, C.bad, 1, [4, 2]);
    cross(c, x, y, 4, C.bad);
  }
}
function dot(c, i) {
  const [x, y, needs] = [X(i), Y[lane[i]], needed.has(i)];
  if (x < GUTTER) return;
  c.fillStyle = flagged.includes(i) ? C.bad : needs ? C.need : past[i] ? C.ok : C.soft;
  c.beginPath();
  if (needs) [[0, -6], [6, 0], [0, 6], [-6, 0]].forEach(([by, down]) => c.lineTo(x + by, y + down));
  else c.arc(x, y, flagged.includes(i) ? 5 : past[i] ? 3.2 : 2.2, 0, 7);
  c.fill();
}

// Tables with the same data as the diagram.
const link = (i, label) => el('button', { class: 'link', click: () => select(i) }, label ?? `event ${step[i]}`);
function conditionAt(node, i) {
  const changes = D.conditions[node - 1].filter(([since]) => since <= step[i]);
  return changes.length ? T[changes[changes.length - 1][2]] : 'absent';
}
function laneTable(i) {
  const cuts = D.cuts.filter(([since]) => since <= step[i]).pop() || [0, []];
  const blocked = (node) => {
    const peers = [];
    for (let at = 0; at < cuts[1].length; at += 2) if (cuts[1][at] === node) peers.push('n' + cuts[1][at + 1]);
    return peers.length ? `cannot reach ${peers.join(' ')}` : '';
  };
  const clients = D.clients.map((name, client) => {
    const open = D.ops.op.findLastIndex((_, op) => D.ops.client[op] === client && D.ops.from[op] <= at[i] && (D.ops.to[op] < 0 || D.ops.to[op] >= at[i]));
    return row('c' + name, open < 0 ? '' : `op ${D.ops.op[open]}  ${T[D.ops.words[open]]}`, open < 0 ? '' : `${T[D.ops.ending[open]]}  ${T[D.ops.note[open]]}`);
  });
  const nodes = NODES.map((name, node) => row(name, el('td', { class: conditionAt(node + 1, i) === 'member' ? '' : 'bad' }, conditionAt(node + 1, i)), blocked(node + 1)));
  table('lanes', ['lane', 'state', 'details'], [...clients, ...nodes]);
}
const ROWS = 200;
function eventTable(i) {
  const [from, to] = viewport();
  const first = Math.max(from, Math.min(rank[i] - ROWS / 2, to - ROWS + 1));
  const listed = shown.slice(first, Math.min(to + 1, first + ROWS));
  $('range').textContent = `Events ${listed.length ? `${step[listed[0]]} to ${step[listed[listed.length - 1]]}` : ''}: ${counted(listed.length, 'row')} of ${grouped(shown.length)}${shown.length < N ? `, ${grouped(N)} in all` : ''}`;
  table('events', ['#event', '#time', 'lane', 'description', 'effects'], listed.map((event) => el('tr', { tabindex: 0, 'data-step': step[event], 'aria-selected': event === i && 'true', click: () => select(event), keydown: (key) => key.key === 'Enter' && select(event) },
    number(String(step[event])), number(seconds(at[event])), el('td', null, lanes[lane[event]]),
    el('td', null, flagged.includes(event) && el('span', { class: 'bad' }, '✗ '), needed.has(event) && el('span', { class: 'need' }, '◆ '), label(event)),
    el('td', null, actions(event).map((action) => el('div', { class: action.lost ? 'bad' : null }, action.words))))));
}

// Returns a node's state after an event: the base state plus all changes up to it.
function stateAfter(node, i) {
  const state = new Map();
  const put = (flat) => { for (let at = 0; at < flat.length; at += 2) flat[at + 1] ? state.set(flat[at], flat[at + 1]) : state.delete(flat[at]); };
  put(D.states.base[node - 1]);
  for (let index = 0; index <= i - D.states.from; index++) for (const [changed, ...flat] of D.states.changes[index] || []) if (changed === node) put(flat);
  return state;
}
const CHANGES = 60;
function changesOf(i) {
  const [from, list] = [D.states ? D.states.from : N, []];
  if (i < from || i >= from + D.states.changes.length) return [el('p', { class: 'soft' }, `This file has no node states for this event. Run ${D.walk}, then: until ${step[i]}, changes, show n1`)];
  for (const [node, ...flat] of D.states.changes[i - from]) {
    const old = i > from ? stateAfter(node, i - 1) : new Map(pairs(D.states.base[node - 1]));
    const rows = pairs(flat).slice(0, CHANGES).map(([path, value]) => row(T[path], T[old.get(path) || 0] || '–', el('td', null, T[value] || '–')));
    const more = flat.length / 2 - CHANGES;
    list.push(el('h3', null, `n${node} changes`), el('div', { class: 'scroll' }, el('table', { class: 'changes' }, el('tr', null, ['field', 'before', 'after'].map((name) => el('th', null, name))), rows)), more > 0 && el('p', { class: 'soft' }, `and ${counted(more, 'more field')}`));
  }
  return [...(list.length ? list : [el('p', { class: 'soft' }, 'No state changes.')]), ...fullState(i)];
}
const pairs = (flat) => flat.reduce((all, value, at) => (at % 2 ? all : [...all, [value, flat[at + 1]]]), []);
function fullState(i) {
  const buttons = NODES.map((name) => el('button', { 'aria-pressed': view.node === name && 'true', click: () => setView({ node: view.node === name ? '' : name }) }, name));
  const node = Number((view.node || '').slice(1));
  const state = node > 0 && node <= D.nodes ? [...stateAfter(node, i)] : [];
  return [el('nav', null, el('span', { class: 'soft' }, 'Full state of'), buttons), state.length ? el('div', { class: 'scroll' }, el('table', { id: 'state' }, row(el('th', null, 'field'), el('th', null, 'value')), state.map(([path, value]) => row(T[path], T[value])))) : null];
}
function inspector(i) {
  const [op, index] = [E.op[i], opOf.get(E.op[i])];
  const broken = flagged.includes(i) ? D.anomalies.filter((anomaly) => i === N - 1 || anomaly.ops.includes(op)) : [];
  $('event').replaceChildren(
    el('h2', null, `Event ${step[i]}, ${seconds(at[i])}`),
    ...broken.map((anomaly) => el('p', { class: 'bad' }, `✗ ${anomaly.name}: ${anomaly.words}`)),
    el('p', { class: 'mono' }, needed.has(i) && el('span', { class: 'need' }, '◆ necessary  '), label(i)),
    el('ul', { class: 'mono' }, actions(i).map((action) => el('li', { class: action.lost ? 'bad' : null }, (action.node ? `n${action.node} ` : '') + action.words))),
    index == null ? '' : el('p', { class: 'mono' }, `op ${op}: ${T[D.ops.words[index]]}, ${T[D.ops.ending[index]]}  ${T[D.ops.note[index]]}`),
    el('p', null, cause[i] >= 0 && ['Caused by ', link(cause[i]), '. '], leads.has(i) && ['Leads to ', leads.get(i).slice(0, 12).flatMap((next) => [link(next), ' '])], el('button', { class: 'link', click: () => setView({ show: 'past', of: step[i], from: '', to: '' }) }, 'Show causal past')),
    ...changesOf(i).filter(Boolean));
}

if ($('application')) $('application').scrollTop = $('application').dataset.top;
const fields = [control('show', 'show'), control('axis', 'axis'), control('filter', 'filter'), control('find', 'find')];
$('find').addEventListener('keydown', (event) => event.key === 'Enter' && find(event.shiftKey ? -1 : 1));
$('closer').addEventListener('click', () => zoom(0.5));
$('wider').addEventListener('click', () => zoom(2));
$('startup').addEventListener('click', () => setView(collapsed() ? { startup: 1, step: step[0], from: '', to: '' } : { startup: '', step: '', from: '', to: '', of: '', filter: '', find: '' }));
$('whole').addEventListener('click', () => pan(0, shown.length));
$('slider').addEventListener('input', (event) => select(shown[event.target.value]));
const nearest = (event) => {
  const box = $('diagram').getBoundingClientRect();
  const [x, y] = [event.clientX - box.left, event.clientY - box.top];
  let [best, least] = [-1, 400];
  for (const i of shown) {
    const dist = (X(i) - x) ** 2 + (Y[lane[i]] - y) ** 2;
    if (dist < least) [best, least] = [i, dist];
  }
  if (best >= 0) return best;
  const op = D.ops.op.findIndex((op, index) => spans.has(op) && Math.abs(Y[D.ops.client[index]] - y) < 11 && X(spans.get(op)[0]) <= x && X(D.ops.to[index] < 0 ? N : spans.get(op)[1]) >= x);
  return op < 0 ? -1 : spans.get(D.ops.op[op])[1];
};
$('diagram').addEventListener('click', (event) => select(nearest(event)));
$('diagram').addEventListener('mousemove', (event) => {
  const i = nearest(event);
  $('tip').hidden = i < 0;
  if (i < 0) return;
  $('tip').textContent = `${step[i]}  ${seconds(at[i])}  ${label(i)}`;
  $('tip').style.top = event.offsetY + 14 + 'px';
  $('tip').style.left = Math.min(event.offsetX + 10, Math.max(0, width - 330)) + 'px';
});
$('diagram').addEventListener('mouseleave', () => { $('tip').hidden = true; });
legend([['●', 'soft', 'event'], ['●', 'ok', 'causal past'], flagged.length && ['●', 'bad', 'anomaly'], D.necessary && ['◆', 'need', 'necessary for the violation'], ['─', 'msg', 'message'], ['┄', 'msg', 'client request or reply'], ['✕', 'bad', 'lost message'], ['━', 'strip', 'member'], ['▨', 'bad', 'down'], ['', 'cut', 'partition or fault', 'dashed var(--cutline)'], ...BAR_LEGEND]);
const onArrow = (event, by) => advance(event.shiftKey ? by * 10 : by);
keys([
  ['ArrowLeft ArrowRight', 'previous or next event (Shift: 10)', (event) => onArrow(event, event.key === 'ArrowLeft' ? -1 : 1)],
  ['n', 'next anomaly', () => jump(1)],
  ['N', 'previous anomaly', () => jump(-1)],
  ['f', 'filter', () => $('filter').focus()],
  ['/', 'find (Enter: next match)', () => $('find').focus()],
  ['+ -', 'zoom in or out', (event) => zoom(event.key === '+' ? 0.5 : 2)],
  ['0', 'fit the whole run', () => pan(0, shown.length)],
  ['p', 'toggle causal past', () => setView({ show: view.show ? '' : 'past', of: '' })],
  ['a', 'toggle time axis', () => setView({ axis: view.axis ? '' : 'time' })],
  HELP,
]);
startPage(() => {
  applyFilter();
  fields.forEach((show) => show());
  if (!N) return;
  const i = selected();
  diagram();
  [$('slider').max, $('slider').value] = [Math.max(shown.length - 1, 0), rank[i]];
  laneTable(i);
  inspector(i);
  eventTable(i);
  $('status').textContent = `Event ${step[i]} of ${grouped(D.last)}, ${seconds(at[i])}: ${label(i)}`;
});

// Report for a checked history: findings, a timeline of operations by key or client, latency and throughput.
const [O, T, K] = [D.ops, D.texts, D.keys];
const [from, lines, N] = [undelta(O.from), undelta(O.line), O.from.length];
const OUTCOMES = ['ok', 'failed', 'unknown'];
const to = O.took.map((took, i) => (took < 0 ? Infinity : from[i] + took));
const label = (i) => T[O.words[i]];
const client = (i) => D.clients[O.client[i]] || '–';
const key = (i) => K[O.key[i]][0];
const [PLACES, HAS_SECONDS] = [Math.round(-Math.log10(D.tick)), D.clock !== 'ticks'];
const UNIT = 10 ** PLACES;
// An operation's times are shown as in the report. Only the marks of a time axis are formatted here.
const recordedTimes = new Map(O.times.map((text, at) => [(at % 2 ? to : from)[at >> 1], text]));
const time = (ticks) => recordedTimes.get(ticks);
const axisTime = (ticks) => Number((ticks / UNIT).toFixed(PLACES + 2)) + (HAS_SECONDS ? 's' : '');
const duration = (ticks) => {
  const seconds = ticks / UNIT;
  return seconds >= 1 ? Number(seconds.toPrecision(3)) + ' s' : seconds >= 1e-3 ? Number((seconds * 1e3).toPrecision(3)) + ' ms' : Math.round(seconds * 1e6) + ' µs';
};
const badOps = new Set(D.findings.flatMap((finding) => finding.operations));
const markers = [...new Set(D.findings.map((finding) => Math.max(...finding.operations)))].filter((i) => i >= 0).sort((a, b) => a - b);

// The visible operations are those that match the selected key, client and filter.
const firstKey = () => (D.findings.length && D.findings[0].key != null ? D.findings[0].key : D.findings.length || !N ? -1 : O.key[0]);
const wantedKey = () => ('key' in view ? K.findIndex((row) => row[0] === view.key) : 'client' in view ? -1 : firstKey());
let [shown, filterKey] = [[], null];
function applyFilter() {
  const now = [view.key, view.client, view.filter].join('\n');
  if (now === filterKey) return;
  filterKey = now;
  const [ofKey, terms] = [wantedKey(), (view.filter || '').toLowerCase().split(/\s+/).filter(Boolean)];
  const text = (i) => `${client(i)} ${label(i)} ${OUTCOMES[O.outcome[i]]}`.toLowerCase();
  shown = [];
  for (let i = 0; i < N; i++) if ((ofKey < 0 || O.key[i] === ofKey) && (!view.client || client(i) === view.client) && terms.every((term) => text(i).includes(term))) shown.push(i);
}
const selected = () => {
  if ('op' in view) return Math.min(Number(view.op), N - 1);
  return markers.find((i) => shown.includes(i)) ?? shown[0] ?? -1;
};
const PAGE_SIZE = Math.max(12, Math.round($('diagram').clientWidth / 72));
// Returns the viewport as [first index, count] within the visible operations.
function viewport() {
  if ('at' in view) return [Math.min(Number(view.at), Math.max(shown.length - 4, 0)), Number(view.many) || PAGE_SIZE];
  if (shown.length <= PAGE_SIZE * 1.5) return [0, shown.length];
  return [Math.max(0, Math.min(lowerBound(shown, selected()) - (PAGE_SIZE >> 1), shown.length - PAGE_SIZE)), PAGE_SIZE];
}
function zoom(times, by = 0) {
  const [first, size] = viewport();
  const next = Math.round(Math.max(6, Math.min(size * times, shown.length, 2000)));
  setView({ at: Math.max(0, Math.min(Math.round(first + (size - next) / 2 + by * size), shown.length - next)), many: next });
}
function select(i) {
  if (i == null || i < 0) return;
  if (!shown.includes(i)) return setView({ op: i, key: key(i), client: '', filter: '', at: '', many: '' });
  const [[first, size], here] = [viewport(), shown.indexOf(i)];
  setView({ op: i, ...('at' in view && (here < first || here >= first + size) ? { at: Math.max(0, here - (size >> 1)) } : {}) });
}
const advance = (by) => select(shown[Math.max(0, Math.min(shown.length - 1, shown.indexOf(selected()) + by))]);
const jump = (by) => select(by > 0 ? markers.find((i) => i > selected()) ?? markers[0] : [...markers].reverse().find((i) => i < selected()) ?? markers[markers.length - 1]);

// Assigns one lane per client, or per key if a single client is shown. Clients that get a new name after every failure
// would fill the page, so above this limit each operation takes the first free lane.
const LANES = 24;
function laneNames(calls, byKey) {
  const own = new Map(calls.map((i) => [i, byKey ? key(i) : client(i)]));
  const names = [...new Set(own.values())].sort((a, b) => a.localeCompare(b, 'en', { numeric: true }));
  if (names.length <= LANES) return [own, names];
  const free = [];
  for (const i of calls) {
    const lane = free.findIndex((until) => until < from[i]);
    own.set(i, ' '.repeat(lane < 0 ? free.length : lane));
    free[lane < 0 ? free.length : lane] = to[i];
  }
  return [own, free.map((_, lane) => ' '.repeat(lane))];
}
// Positions for the event-order axis. Invocations and returns are spaced to fit the labels, so that a microsecond is as
// legible as an hour.
function columns(c, calls, moments) {
  const at = moments.map((_, index) => index * 6);
  if (calls.length > 200) return at;
  for (const i of calls) {
    const [begin, end] = [lowerBound(moments, from[i]), lowerBound(moments, to[i])];
    const shortfall = Math.min(c.measureText(label(i)).width, 110) + 18 - (at[end] - at[begin]);
    if (end < at.length && shortfall > 0) for (let later = end; later < at.length; later++) at[later] += shortfall;
  }
  return at;
}
function bars(id, calls, { byTime, here, order, byKey }) {
  const [lane, lanes] = laneNames(calls, byKey);
  const name = (i) => lane.get(i);
  const [c, width] = setupCanvas(id, lanes.length * 24 + 26);
  const moments = [...new Set(calls.flatMap((i) => [from[i], to[i]]).filter(Number.isFinite))].sort((a, b) => a - b);
  const gutter = Math.min(140, 14 + Math.max(0, ...lanes.map((lane) => c.measureText(lane.trim()).width)));
  const at = byTime ? [] : columns(c, calls, moments);
  const unit = (time) => (byTime ? time : at[lowerBound(moments, time)] ?? Infinity);
  const [first, last] = byTime ? [moments[0], moments[moments.length - 1]] : [0, at[at.length - 1]];
  const X = (at) => gutter + ((Math.min(unit(at), last) - first) / Math.max(last - first, 1)) * (width - gutter - 30);
  c.fillStyle = C.soft;
  let free = 0;
  for (const tick of byTime ? ticks(first, last, width / 120) : moments) {
    if (X(tick) < free || X(tick) > width - 50) continue;
    line(c, X(tick), 14, X(tick), lanes.length * 24 + 22, C.line, 1, [1, 3]);
    const text = byTime ? axisTime(tick) : time(tick);
    c.fillText(text, X(tick) + 2, 8);
    free = X(tick) + c.measureText(text).width + 16;
  }
  lanes.forEach((lane, at) => {
    c.fillStyle = C.ink;
    c.fillText(fit(c, lane, gutter - 8), 2, at * 24 + 32);
  });
  const Y = (i) => lanes.indexOf(name(i)) * 24 + 22;
  const next = new Map();
  for (const i of [...calls].reverse()) {
    if (Y(i) < 22) continue;
    // An operation that never returned extends to the next one on its lane, or to the right edge.
    const end = to[i] === Infinity ? Math.min(next.get(name(i)) ?? width, width) : X(to[i]);
    next.set(name(i), X(from[i]));
    bar(c, [X(from[i]), end], Y(i), 20, OUTCOMES[O.outcome[i]], label(i), badOps.has(i));
    if (i === here) {
      c.strokeStyle = C.ink;
      c.lineWidth = 2;
      c.strokeRect(X(from[i]) - 2, Y(i) - 2, Math.max(end - X(from[i]), 3) + 4, 24);
    }
  }
  if (order) drawOrder(c, calls, X, Y);
  return { X, Y };
}
// Draws a valid linearization. Each operation takes effect at one point, no earlier than its predecessor.
function drawOrder(c, calls, X, Y) {
  let [moment, last] = [-Infinity, null];
  for (const i of calls.filter((i) => O.order[i]).sort((a, b) => O.key[a] - O.key[b] || O.order[a] - O.order[b])) {
    if (last && O.key[last.i] !== O.key[i]) [moment, last] = [-Infinity, null];
    moment = Math.max(moment, from[i]);
    const here = { i, x: X(moment) + 2, y: Y(i) + 17 };
    if (last) line(c, last.x, last.y, here.x, here.y, C.need, 1.5);
    c.fillStyle = C.need;
    c.beginPath();
    c.arc(here.x, here.y, 3, 0, 7);
    c.fill();
    last = here;
  }
}

function findings() {
  $('findings').replaceChildren(...D.findings.slice(0, 3).flatMap((finding, at) => [
    el('h2', null, el('span', { class: 'bad' }, '✗ '), finding.key == null ? '' : `key ${K[finding.key][0]}  `, el('span', { class: 'soft' }, finding.name)),
    el('p', null, finding.words),
    el('canvas', { id: 'finding' + at, role: 'img', 'aria-label': finding.operations.map((i) => `${client(i)} ${label(i)}`).join(', ') }),
    finding.all > finding.operations.length ? el('p', { class: 'soft' }, `${grouped(finding.all - finding.operations.length)} more operations are involved; --minimize may reduce the counterexample.`) : '',
  ]), D.findings.length > 3 ? el('p', null, 'Also: ', D.findings.slice(3).flatMap((finding) => [el('button', { class: 'link', click: () => select(Math.max(...finding.operations)) }, `${finding.key == null ? '' : K[finding.key][0]} ${finding.name}`), ' '])) : '');
  D.findings.slice(0, 3).forEach((finding, at) => finding.operations.length && bars('finding' + at, finding.operations.slice().sort((a, b) => a - b), {}));
}

// Plots over time. Latency uses a logarithmic scale.
const STYLES = [['ok', []], ['need', [6, 3]], ['strip', [2, 3]], ['unknown', [8, 3, 2, 3]], ['bad', [1, 2]]];
const P = D.plots;
function plot(id, series, top, bottom, show, log) {
  const [c, width] = setupCanvas(id, 190);
  const count = P.kinds.length ? P.kinds[0].ok.length : 0;
  const size = Math.max(1, ...P.kinds.flatMap((kind) => ['ok', 'failed', 'unknown'].map((name) => kind[name].reduce((last, value, at) => (value ? at + 1 : last), 0))));
  const [up, X] = [(value) => (log ? Math.log10(Math.max(value, 1)) : value), (at) => 60 + (at / size) * (width - 130)];
  const Y = (value) => 166 - ((up(value) - up(bottom)) / Math.max(up(top) - up(bottom), 1e-9)) * 150;
  const markers = log ? ticks(up(bottom), up(top), 6).filter(Number.isInteger).map((power) => 10 ** power) : ticks(bottom, top, 5);
  c.fillStyle = C.soft;
  for (const mark of markers) {
    line(c, 60, Y(mark), width - 70, Y(mark), C.line);
    c.fillText(show(mark), 2, Y(mark));
  }
  for (const tick of ticks(P.from, P.from + size * P.step, Math.max(2, width / 140))) c.fillText(axisTime(tick), X((tick - P.from) / P.step), 180);
  const taken = [];
  series.forEach(({ name, values, colour, dash }) => {
    c.strokeStyle = C[colour];
    c.lineWidth = 1.6;
    c.setLineDash(dash);
    c.beginPath();
    let end = null;
    values.slice(0, Math.min(size, count)).forEach((value, at) => {
      if (value == null) return;
      end = Y(value);
      c.lineTo(X(at + 0.5), end);
      // Draw an isolated point as a square, because it has no line segment.
      if (values[at - 1] != null || values[at + 1] != null) return;
      c.rect(X(at + 0.5) - 1, end - 1, 2, 2);
      c.moveTo(X(at + 0.5), end);
    });
    c.stroke();
    c.setLineDash([]);
    if (end == null) return;
    end = Math.min(end, 160);
    const way = end > 90 ? -4 : 4;
    while (taken.some((other) => Math.abs(other - end) < 13)) end += way;
    taken.push(end);
    c.fillStyle = C[colour];
    c.fillText(fit(c, name, 68), width - 67, end);
  });
}
function plots() {
  const latencies = P.kinds.filter((kind) => kind.latency).flatMap((kind, at) => [[0, 'p50'], [2, 'p99']].map(([quantile, name]) => ({ name: `${kind.name} ${name}`, values: kind.latency.map((all) => all && all[quantile]), colour: STYLES[at % 5][0], dash: quantile ? [3, 3] : [] })));
  const all = latencies.flatMap(({ values }) => values).filter((value) => value != null);
  // Round the axis limits outward to powers of ten.
  const power = (pick, round) => 10 ** round(Math.log10(Math.max(1, all.reduce((a, b) => pick(a, b)))));
  $('latencies').hidden = !all.length;
  $('rate-unit').textContent = HAS_SECONDS ? 'second' : 'unit of time';
  if (all.length) plot('latency', latencies, power(Math.max, (up) => Math.floor(up) + 1), power(Math.min, Math.floor), duration, true);
  const second = UNIT / P.step;
  const rates = P.kinds.flatMap((kind, at) => ['ok', 'failed', 'unknown'].filter((name) => kind[name].some(Boolean)).map((name, way) => ({ name: `${kind.name} ${name}`, values: kind[name].map((count) => count * second), colour: name === 'unknown' ? 'unknown' : name === 'failed' ? 'bad' : STYLES[at % 5][0], dash: way ? [2, 2] : [] })));
  const most = rates.flatMap(({ values }) => values).reduce((a, b) => Math.max(a, b), 0);
  plot('rate', rates, most, 0, grouped);
}

function tables() {
  const sum = (list) => list.reduce((a, b) => a + b, 0);
  const quantiles = HAS_SECONDS ? ['#p50', '#p95', '#p99', '#max'] : [];
  table('totals', ['operation', '#ok', '#failed', '#unknown', ...quantiles], P.kinds.map((kind) => row(kind.name, number(sum(kind.ok)), number(sum(kind.failed)), number(sum(kind.unknown)), (kind.all || quantiles.map(() => '')).map((value) => number(value === '' ? '' : duration(value))))));
  const here = new Map();
  O.key.forEach((at) => here.set(at, (here.get(at) || 0) + 1));
  const listed = K.slice(0, 1000);
  table('keys', ['key', 'verdict', '#operations', '#in this file', 'method'], listed.map(([name, verdict, count, method, ended], at) => row(el('button', { class: 'link', click: () => setView({ key: name, client: '', op: '', at: '', many: '' }) }, name || '(unnamed)'), el('td', { class: verdict === 'violation' ? 'bad' : verdict === 'unknown' ? 'unknown' : '' }, (verdict || '') + (ended ? ` (${ended})` : '')), number(count ?? ''), number(here.get(at) || 0), method || '')));
  if (D.key_count > listed.length) $('keys').append(row(el('td', { colspan: 5, class: 'soft' }, `and ${counted(D.key_count - listed.length, 'more key')}`)));
}
const ROWS = 200;
function list(calls, here) {
  const first = Math.max(0, Math.min(calls.indexOf(here) - ROWS / 2, calls.length - ROWS));
  table('operations', ['client', 'key', 'operation', 'outcome', '#invoked', '#returned', '#order', '#line'], calls.slice(first, first + ROWS).map((i) => el('tr', { tabindex: 0, 'data-op': i, 'aria-selected': i === here && 'true', click: () => select(i), keydown: (event) => event.key === 'Enter' && select(i) },
    el('td', null, client(i)), el('td', null, key(i)), el('td', { class: badOps.has(i) && 'bad' }, label(i)), el('td', { class: OUTCOMES[O.outcome[i]] === 'unknown' && 'unknown' }, OUTCOMES[O.outcome[i]]), number(time(from[i])), number(time(to[i])), number(O.order[i] || ''), number(lines[i] ? String(lines[i]) : ''))));
}

const options = (id, first, names) => $(id).append(...first, ...names.slice(0, 2000).map((name) => el('option', { value: name }, name)));
options('key', [], K.map(([name]) => name).filter(Boolean));
options('client', [el('option', { value: '' }, 'all')], D.clients.slice(1).sort((a, b) => a.localeCompare(b, 'en', { numeric: true })));
$('key').prepend(el('option', { value: '*' }, 'all'));
$('key').addEventListener('input', (event) => setView({ key: event.target.value, op: '', at: '', many: '' }));
$('client').addEventListener('input', (event) => setView({ client: event.target.value, key: view.key ?? '*', op: '', at: '', many: '' }));
const fields = [control('axis', 'axis'), control('order', 'order'), control('filter', 'filter')];
$('closer').addEventListener('click', () => zoom(0.5));
$('wider').addEventListener('click', () => zoom(2));
$('earlier').addEventListener('click', () => zoom(1, -0.8));
$('later').addEventListener('click', () => zoom(1, 0.8));
let drawn = { X: () => 0, Y: () => 0 };
$('diagram').addEventListener('click', (event) => {
  const [x, y] = [event.offsetX, event.offsetY];
  const [first, size] = viewport();
  select(shown.slice(first, first + size).filter((i) => drawn.Y(i) <= y && drawn.Y(i) + 24 > y && drawn.X(from[i]) <= x + 2).pop());
});
keys([
  ['ArrowLeft ArrowRight', 'previous or next operation (Shift: 10)', (event) => advance((event.key === 'ArrowLeft' ? -1 : 1) * (event.shiftKey ? 10 : 1))],
  ['n', 'next finding', () => jump(1)],
  ['N', 'previous finding', () => jump(-1)],
  ['f /', 'filter', () => $('filter').focus()],
  ['+ -', 'zoom in or out', (event) => zoom(event.key === '+' ? 0.5 : 2)],
  ['a', 'toggle time axis', () => setView({ axis: view.axis ? '' : 'time' })],
  ['o', 'toggle the linearization, if there is one', () => setView({ order: view.order ? '' : 1 })],
  HELP,
]);
legend([...BAR_LEGEND, ['●', 'need', 'linearization point']]);
tables();
startPage(() => {
  applyFilter();
  fields.forEach((show) => show());
  [$('key').value, $('client').value] = [wantedKey() < 0 ? '*' : K[wantedKey()][0], view.client || ''];
  const [[first, size], here] = [viewport(), selected()];
  const calls = shown.slice(first, first + size);
  findings();
  drawn = bars('diagram', calls, { byTime: view.axis === 'time', here, order: view.order, byKey: view.client && wantedKey() < 0 });
  $('chosen').textContent = here < 0 ? '' : `${client(here)}  ${key(here)}  ${label(here)}  ${OUTCOMES[O.outcome[here]]}  ${time(from[here])} – ${time(to[here])}${lines[here] ? `  line ${lines[here]}` : ''}${D.origin ? `  (time axes are relative to ${D.origin})` : ''}`;
  list(calls, here);
  plots();
  $('status').textContent = `${counted(calls.length, 'operation')} of ${grouped(shown.length)}${wantedKey() < 0 ? '' : ` on key ${K[wantedKey()][0]}`}`;
});

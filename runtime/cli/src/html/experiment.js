// Report for an experiment: bars for one metric, and lines for availability over time and for freshness.
const LABELS = ['case', 'keyspace', 'region', 'phase', 'node'];
const STYLES = [['ok', []], ['bad', [7, 3]], ['strip', [2, 2]], ['need', [9, 3, 2, 3]], ['unknown', []], ['soft', [4, 4]]];
const short = (value) => grouped(Number(value.toPrecision(4)));
const millis = (text) => parseFloat(text) * (text.endsWith('ms') ? 1 : 1000);
const varying = (rows, names) => names.filter((name) => rows.some((it) => it[name] !== rows[0][name]));
const nameOf = (row, names) => names.map((name) => row[name] || 'no prefix').join(' · ');
function groupBy(rows, names) {
  const groups = new Map();
  for (const it of rows) groups.set(nameOf(it, names), [...(groups.get(nameOf(it, names)) || []), it]);
  return [...groups];
}
// Canvases are sized by the grid, so they are painted after all have been added.
let painters = [];
function plot(title, height, paint, ...below) {
  const id = `plot${painters.length}`;
  $('plots').append(el('figure', null, el('h3', null, title), el('canvas', { id, role: 'img', 'aria-label': title }), below));
  painters.push(() => paint(...setupCanvas(id, height)));
}
function label(c, text, x, y, align, colour = C.soft) {
  [c.fillStyle, c.textAlign] = [colour, align];
  c.fillText(text, x, y);
}

function bars(title, rows, metric, top) {
  const names = varying(rows, LABELS);
  plot(title, rows.length * 20 + 4, (c, width) => {
    const left = Math.min(width / 2, Math.max(...rows.map((it) => c.measureText(nameOf(it, names)).width)) + 10);
    const x = (value) => left + (width - left - 60) * Math.max(value, 0) / top;
    rows.forEach((it, at) => {
      const [{ mean, margin, reference }, y] = [it[metric], at * 20 + 12];
      label(c, fit(c, nameOf(it, names), left - 6), 0, y, 'left', C.ink);
      line(c, x(0), y, Math.max(x(mean), x(0) + 1), y, C.okfill, 14);
      line(c, x(mean - margin), y, x(Math.min(mean + margin, top)), y, C.ok, 2);
      line(c, x(mean), y - 7, x(mean), y + 7, C.ok, 2);
      if (reference != null) cross(c, x(reference), y, 4, C.bad);
      label(c, short(mean), width, y, 'right', C.ink);
    });
  });
}
// Each series has a name, and points of [x, estimate of a percentage].
function lines(title, series, xTicks) {
  const entries = series.map(([name], at) => el('li', null, el('b', { style: `color: var(--${STYLES[at % 6][0]})` }, at % 6 % 4 ? '╌╌' : '──'), ` ${name}`));
  plot(title, 170, (c, width) => {
    const last = Math.max(...series.flatMap(([, points]) => points.map(([x]) => x)), 1e-9);
    const [x, y] = [(value) => 40 + (width - 64) * value / last, (value) => 145 - 1.35 * Math.min(Math.max(value, 0), 100)];
    for (const percent of [0, 50, 100]) {
      line(c, x(0), y(percent), x(last), y(percent), C.line);
      label(c, `${percent}%`, 34, y(percent), 'right');
    }
    for (const [value, text] of xTicks(last)) label(c, text, x(value), 160, 'center');
    series.forEach(([, points], at) => {
      const [colour, dash] = [C[STYLES[at % 6][0]], STYLES[at % 6][1]];
      points.forEach(([value, { mean, margin, reference }], index) => {
        const [before, estimate] = points[Math.max(index - 1, 0)];
        line(c, x(before), y(estimate.mean), x(value), y(mean), colour, 2, dash);
        if (points.length < 12) line(c, x(value), y(mean - margin) + 2, x(value), y(mean + margin) - 2, colour, 3);
        if (reference != null) cross(c, x(value), y(reference), 4, C.bad);
      });
    });
  }, el('ul', { class: 'legend' }, entries));
}

const heading = (text) => $('plots').append(el('h2', null, text));
const unitOf = (metric) => (D.units[metric] ? `${metric} (${D.units[metric]})` : metric);
function metricBars(rows, metric, by) {
  const top = Math.max(...rows.flatMap((it) => [it[metric].mean, it[metric].reference || 0]), 1e-9);
  const groups = rows.length > 16 ? groupBy(rows, varying(rows, by)) : [['', rows]];
  for (const [name, own] of groups) bars(name, own, metric, top);
}
function findings() {
  if (D.findings.length === 0) return;
  heading('Findings: costs or delays above their bounds');
  for (const it of D.findings) $('plots').append(el('p', null, el('b', null, [it.case, it.name].filter(Boolean).join(' · ')), `: ${it.message}`));
}
function timeline() {
  const rows = D.tables.timeline;
  if (rows.every((it) => it.ok.mean === 100)) return;
  heading('Successful requests over time, by the region of their client');
  for (const [name, own] of groupBy(rows, varying(rows, ['case', 'keyspace']))) {
    const series = groupBy(own, ['region']).map(([region, points]) => [region, points.map((it) => [millis(it.time) / 1000, it.ok])]);
    lines(name, series, (last) => ticks(0, last, 8).map((time) => [time, `${short(time)} s`]));
  }
}
function freshness() {
  const rows = D.tables.freshness.filter((it) => it.fresh);
  if (rows.every((it) => it.fresh.mean === 100)) return;
  // Without workload.read_after, the groups of reads span three orders of magnitude.
  const position = D.measures_staleness ? (time) => time : Math.log1p;
  const times = (last) => (D.measures_staleness ? ticks(0, last, 6) : [0, 10, 100, 1000].filter((time) => position(time) <= last));
  heading(`Fresh reads by time since the write${D.measures_staleness ? '' : ', on a logarithmic scale'}`);
  for (const [name, own] of groupBy(rows, varying(rows, ['case', 'keyspace', 'phase']))) {
    const points = (group, metric) => group.map((it) => [position(millis(it.since_write)), it[metric]]);
    const regions = groupBy(own, ['region']);
    const series = regions.map(([region, group]) => [regions.length > 1 ? region : 'measured', points(group, 'fresh')]);
    if (own[0].model) series.push(['model', points(regions[0][1], 'model')]);
    lines(name, series, (last) => (last < 1e-6 ? [0] : times(last)).map((time) => [position(time), `${short(time)} ms`]));
  }
}

// A mean over different lists of times would not be comparable, so each time that several cases share has its own chart.
function freshnessBars() {
  const groups = groupBy(D.tables.freshness.filter((it) => it.fresh), ['since_write']).sort(([a], [b]) => millis(a) - millis(b));
  const shared = groups.filter(([, rows]) => varying(rows, ['case']).length > 0);
  for (const [age, rows] of shared.length > 0 ? shared : groups) bars(`${age} after the write`, rows, 'fresh', 100);
}

const summaries = [...D.tables.requests, ...D.tables.cluster];
const available = [...new Set([...D.shown, ...Object.keys(D.units)])].filter((metric) => summaries.some((it) => it[metric]));
$('metric').append(...available.map((metric, at) => el('option', { value: at ? metric : '' }, unitOf(metric))));
const showMetric = control('metric', 'metric');
keys([['f', 'choose the metric', () => $('metric').focus()], HELP]);
startPage(() => {
  showMetric();
  painters = [];
  $('plots').replaceChildren();
  findings();
  const metric = available.includes(view.metric) ? view.metric : available[0];
  heading(`${unitOf(metric)}: mean, 95% interval, and ✕ for a reference`);
  if (metric === 'fresh' && D.measures_staleness) freshnessBars();
  else metricBars(summaries.filter((it) => it[metric]), metric, ['case', 'keyspace']);
  timeline();
  freshness();
  heading('Requests and messages per second, by node');
  metricBars(D.tables.nodes, 'load', ['case', 'phase']);
  painters.forEach((paint) => paint());
});

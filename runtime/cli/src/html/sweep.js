// Report for a sweep. Each count has a bar next to it, so the tables double as charts.
const terms = () => (view.filter || '').toLowerCase().split(/\s+/).filter(Boolean);
const isWanted = (name) => terms().every((term) => name.toLowerCase().includes(term));
const rerunCommand = (seed) => `quorate sim${D.flags} --seed ${seed}`;
const meter = (share) => {
  const bar = el('span', { class: 'meter' });
  bar.style.width = Math.max(share * 100, 0) + '%';
  return el('td', { class: 'meters' }, share > 0 && bar);
};
const hits = (count) => (count ? number(count) : el('td', { class: 'n soft' }, 'never'));
const logShare = (count, most) => (count ? Math.log(count + 1) / Math.log(most + 1) : 0);

function failures() {
  const all = D.kinds.flatMap(({ name, all, seeds }) => [
    el('h2', null, el('span', { class: 'bad' }, '✗ '), `${name} `, el('span', { class: 'soft' }, `in ${counted(all, 'seed')}`)),
    el('div', { class: 'scroll' }, el('table', { class: 'seeds' }, row(['seed', 'violation before shrinking', 'events', 'command'].map((name) => el('th', null, name))), seeds.map(([seed, message, events, page]) => row(page ? el('a', { href: page }, seed) : seed, message || '', number(events), el('code', null, rerunCommand(seed)))))),
    all > seeds.length ? el('p', { class: 'soft' }, `and ${counted(all - seeds.length, 'more seed')}, listed in failures.txt next to this file`) : '',
  ]);
  const diverged = D.diverged.length ? [el('h2', { class: 'bad' }, '✗ Nondeterministic: a second run differed'), el('p', { class: 'mono' }, D.diverged.join(' '))] : [];
  $('failures').replaceChildren(...diverged, ...all);
}
function coverage() {
  const most = Math.max(...D.marks.map(([, count]) => count));
  const never = D.marks.filter(([, count]) => !count).length;
  $('reached').textContent = never ? `${grouped(never)} of ${D.marks.length} never reached.` : `All ${D.marks.length} were reached.`;
  const rows = D.marks.filter(([name]) => isWanted(name)).sort((a, b) => a[1] - b[1]);
  table('marks', ['coverage point', '#hits', 'log scale'], rows.map(([name, count]) => row(el('td', { class: count ? '' : 'soft' }, name), hits(count), meter(logShare(count, most)))));
}
function faults() {
  const most = Math.max(...D.faults.map(([, , , mattered]) => mattered));
  const rows = D.faults.filter(([name]) => isWanted(name)).sort((a, b) => b[3] - a[3]);
  const status = (planned, fired) => (planned ? (fired ? '' : 'never started') : 'not generated');
  table('faults', ['fault', '#planned', '#started', '#had an effect', 'log scale'], rows.map(([name, planned, fired, mattered]) => row(el('td', { class: mattered ? '' : 'soft' }, name), number(planned), number(fired), status(planned, fired) ? el('td', { class: fired ? 'n' : 'n soft' }, status(planned, fired)) : number(mattered), meter(logShare(mattered, most)))));
}
function properties() {
  const rows = D.properties.filter(([name]) => isWanted(name)).sort((a, b) => b[1] - a[1]);
  const result = (violations, checked) => {
    if (violations) return el('td', { class: 'bad' }, `✗ violated in ${counted(violations, 'seed')}`);
    if (checked) return el('td', null, `holds, checked in ${counted(checked, 'seed')}`);
    return el('td', { class: 'soft' }, checked === 0 ? 'never checked' : 'not violated; checks were not counted');
  };
  table('properties', ['property', 'result'], rows.map(([name, violations, checked]) => row(name, result(violations, checked))));
}
function pairs() {
  const all = Object.entries(D.pairs).flatMap(([activity, events]) => Object.entries(events).map(([event, count]) => [activity, event, count]));
  const rows = all.filter(([activity, event]) => isWanted(`${activity} ${event}`)).sort((a, b) => a[2] - b[2]);
  table('pairs', ['activity', 'event', '#times'], rows.map(([activity, event, count]) => row(activity, event, hits(count))));
}
const duration = (micros) => (micros < 1000 ? `${micros} µs` : micros < 1e6 ? `${Number((micros / 1e3).toPrecision(3))} ms` : `${Number((micros / 1e6).toPrecision(3))} s`);
function costs() {
  $('costs').hidden = !D.costs;
  if (!D.costs) return;
  for (const [id, name, steps, show] of [['times', 'time (at least)', D.costs.times, duration], ['sizes', 'events (at least)', D.costs.sizes, grouped]]) {
    const most = Math.max(...steps.map(([, count]) => count));
    table(id, ['#' + name, '#seeds', 'share'], steps.map(([from, count]) => row(number(show(from)), number(count), meter(count / most))));
  }
  table('longest', ['seed', '#time', '#events', 'command'], D.costs.longest.map(([seed, micros, events]) => row(seed, number(duration(micros)), number(events), el('code', null, rerunCommand(seed)))));
}
const fields = [control('filter', 'filter')];
keys([['f /', 'filter coverage points, faults and properties', () => $('filter').focus()], HELP]);
failures();
costs();
startPage(() => {
  fields.forEach((show) => show());
  coverage();
  faults();
  properties();
  pairs();
  $('status').textContent = terms().length ? `Filtered by ${view.filter}` : '';
});

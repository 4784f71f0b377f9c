'use strict';
// What every page needs. Text from the data only ever becomes text: no element is made from it.
const $ = (id) => document.getElementById(id);
function complain(words) {
  $('errors').hidden = false;
  $('errors').append(words + '\n');
}
addEventListener('error', (event) => complain(`${event.message} (${event.lineno}:${event.colno})`));
addEventListener('securitypolicyviolation', (event) => complain(`refused: ${event.blockedURI}`));
const D = JSON.parse($('data').textContent);

function el(tag, attributes, ...inside) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes || {})) {
    if (typeof value === 'function') element.addEventListener(name, value);
    else if (value !== false && value != null) element.setAttribute(name, value === true ? '' : value);
  }
  element.append(...inside.flat(3).filter((part) => part != null && part !== false));
  return element;
}
const row = (...cells) => el('tr', null, cells.flat().map((cell) => (cell instanceof Element && /^T[DH]$/.test(cell.tagName) ? cell : el('td', null, cell))));
const number = (value) => el('td', { class: 'n' }, typeof value === 'number' ? grouped(value) : value);
function table(into, head, rows) {
  $(into).replaceChildren(el('thead', null, el('tr', null, head.map((name) => el('th', name.startsWith('#') && { class: 'n' }, name.replace('#', ''))))), el('tbody', null, rows));
}
const grouped = (value) => value.toLocaleString('en');
const counted = (count, what) => `${grouped(count)} ${what}${count === 1 ? '' : 's'}`;
// Columns that grow are written as the steps between their numbers.
function sums(steps) {
  let sum = 0;
  return steps.map((by) => (sum += by));
}
// The first place in a sorted column that is not below a value.
function place(column, value) {
  let [low, high] = [0, column.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (column[middle] < value) low = middle + 1;
    else high = middle;
  }
  return low;
}

// The fragment of the address is all there is to a view.
let view = {};
let draw = () => {};
const read = () => { view = Object.fromEntries(new URLSearchParams(location.hash.slice(1))); };
function look(changes) {
  for (const [name, value] of Object.entries(changes)) {
    if (value === '' || value == null) delete view[name];
    else view[name] = String(value);
  }
  history.replaceState(null, '', '#' + new URLSearchParams(view));
  draw();
}
function begin(drawn) {
  draw = drawn;
  read();
  draw();
  addEventListener('hashchange', () => { read(); draw(); });
  addEventListener('resize', () => draw());
  matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => draw());
}
// A control that shows and sets one name of the view.
function control(id, name) {
  $(id).addEventListener('input', (event) => look({ [name]: event.target.value }));
  return () => { if (document.activeElement !== $(id)) $(id).value = view[name] || ''; };
}

function keys(list) {
  $('help').append(el('h2', null, 'Keys'), el('table', null, list.map(([names, words]) => row(names.split(' ').map((name) => el('kbd', null, { ArrowLeft: '←', ArrowRight: '→' }[name] || name)), words))), el('form', { method: 'dialog' }, el('button', null, 'Close')));
  addEventListener('keydown', (event) => {
    const [types, slides] = [event.target.matches('input, select'), event.target.matches('[type=range]')];
    if (event.key === 'Escape' && types) event.target.blur();
    if ((types && !slides) || event.ctrlKey || event.metaKey || event.altKey) return;
    const found = list.find(([names]) => names.split(' ').includes(event.key));
    if (found) {
      event.preventDefault();
      found[2](event);
    }
  });
}
const HELP = ['?', 'these keys', () => $('help').showModal()];

let C = {};
function sheet(id, height) {
  const [canvas, scale, style] = [$(id), devicePixelRatio || 1, getComputedStyle(document.documentElement)];
  for (const name of ['bg', 'panel', 'line', 'ink', 'soft', 'ok', 'okfill', 'bad', 'badfill', 'unknown', 'need', 'cut', 'cutline', 'msg', 'strip']) C[name] = style.getPropertyValue('--' + name).trim();
  canvas.style.height = height + 'px';
  const width = canvas.clientWidth;
  [canvas.width, canvas.height] = [width * scale, height * scale];
  const c = canvas.getContext('2d');
  c.scale(scale, scale);
  c.font = '12px system-ui, sans-serif';
  c.textBaseline = 'middle';
  return [c, width];
}
function line(c, x0, y0, x1, y1, colour, width = 1, dash = []) {
  c.strokeStyle = colour;
  c.lineWidth = width;
  c.setLineDash(dash);
  c.beginPath();
  c.moveTo(x0, y0);
  c.lineTo(x1, y1);
  c.stroke();
  c.setLineDash([]);
}
function cross(c, x, y, size, colour) {
  line(c, x - size, y - size, x + size, y + size, colour, 2);
  line(c, x - size, y + size, x + size, y - size, colour, 2);
}
function hatch(c, x, y, width, height, colour) {
  c.save();
  c.beginPath();
  c.rect(x, y, width, height);
  c.clip();
  for (let at = x - height - ((x - height) % 6); at < x + width; at += 6) line(c, at, y + height, at + height, y, colour);
  c.restore();
}
// As much of the words as there is room for; nothing where that says nothing.
function fit(c, words, room) {
  if (c.measureText(words).width <= room) return words;
  const letters = Math.floor(words.length * room / c.measureText(words).width) - 1;
  return letters < 3 ? '' : words.slice(0, letters) + '…';
}
// An operation. Its outcome shows in its shape too: ok is filled, unknown is hatched and open to the right, failed is an outline.
function bar(c, [x0, x1], y, height, outcome, words, hot) {
  const [width, colour] = [Math.max(x1 - x0, 3), hot ? C.bad : outcome === 'unknown' ? C.unknown : C.ok];
  if (outcome === 'ok') {
    c.fillStyle = hot ? C.badfill : C.okfill;
    c.fillRect(x0, y, width, height);
  }
  if (outcome === 'unknown') {
    hatch(c, x0, y, width, height, C.line);
    line(c, x0 + width, y, x0, y, colour);
    line(c, x0, y, x0, y + height, colour, 2);
    line(c, x0, y + height, x0 + width, y + height, colour);
  } else {
    c.strokeStyle = colour;
    c.lineWidth = hot ? 2 : 1;
    c.setLineDash(outcome === 'failed' ? [3, 2] : []);
    c.strokeRect(x0 + 0.5, y + 0.5, width - 1, height - 1);
    c.setLineDash([]);
  }
  c.fillStyle = C.ink;
  c.fillText(fit(c, words, width - 14), x0 + 8, y + height / 2 + 1);
}
// Round numbers along an axis, at most so many.
function ticks(from, to, most) {
  const rough = (to - from) / most;
  if (!(rough > 0)) return [from];
  const power = 10 ** Math.floor(Math.log10(rough));
  const by = power * [1, 2, 5, 10].find((times) => times * power >= rough);
  return Array.from({ length: Math.floor(to / by) - Math.ceil(from / by) + 1 }, (_, at) => (Math.ceil(from / by) + at) * by);
}

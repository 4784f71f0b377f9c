'use strict';
// Helpers shared by all pages. Report data is only ever inserted as text, never as markup.
const $ = (id) => document.getElementById(id);
function showError(text) {
  $('errors').hidden = false;
  $('errors').append(text + '\n');
}
addEventListener('error', (event) => showError(`${event.message} (${event.lineno}:${event.colno})`));
addEventListener('securitypolicyviolation', (event) => showError(`blocked: ${event.blockedURI}`));
// The report data.
const D = JSON.parse($('data').textContent);

function el(tag, attributes, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes || {})) {
    if (typeof value === 'function') element.addEventListener(name, value);
    else if (value !== false && value != null) element.setAttribute(name, value === true ? '' : value);
  }
  element.append(...children.flat(3).filter((part) => part != null && part !== false));
  return element;
}
const row = (...cells) => el('tr', null, cells.flat().map((cell) => (cell instanceof Element && /^T[DH]$/.test(cell.tagName) ? cell : el('td', null, cell))));
const number = (value) => el('td', { class: 'n' }, typeof value === 'number' ? grouped(value) : value);
function table(into, head, rows) {
  $(into).replaceChildren(el('thead', null, el('tr', null, head.map((name) => el('th', name.startsWith('#') && { class: 'n' }, name.replace('#', ''))))), el('tbody', null, rows));
}
const grouped = (value) => value.toLocaleString('en');
const counted = (count, noun) => `${grouped(count)} ${noun}${count === 1 ? '' : 's'}`;
// Decodes a delta-encoded column.
function undelta(steps) {
  let sum = 0;
  return steps.map((by) => (sum += by));
}
// Returns the first index in a sorted column whose entry is at least `value`.
function lowerBound(column, value) {
  let [low, high] = [0, column.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (column[middle] < value) low = middle + 1;
    else high = middle;
  }
  return low;
}

// The whole view state is stored in the URL fragment.
let view = {};
let draw = () => {};
const readView = () => { view = Object.fromEntries(new URLSearchParams(location.hash.slice(1))); };
function setView(changes) {
  for (const [name, value] of Object.entries(changes)) {
    if (value === '' || value == null) delete view[name];
    else view[name] = String(value);
  }
  history.replaceState(null, '', '#' + new URLSearchParams(view));
  draw();
}
function startPage(render) {
  draw = render;
  readView();
  draw();
  addEventListener('hashchange', () => { readView(); draw(); });
  addEventListener('resize', () => draw());
  matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => draw());
}
// Binds a form control to one view parameter. Returns a function that refreshes the control.
function control(id, name) {
  $(id).addEventListener('input', (event) => setView({ [name]: event.target.value }));
  return () => { if (document.activeElement !== $(id)) $(id).value = view[name] || ''; };
}

function keys(list) {
  $('help').append(el('h2', null, 'Keyboard shortcuts'), el('table', null, row(el('th', null, 'key'), el('th', null, 'action')), list.map(([names, text]) => row(names.split(' ').map((name) => el('kbd', null, { ArrowLeft: '←', ArrowRight: '→' }[name] || name)), text))), el('form', { method: 'dialog' }, el('button', null, 'Close')));
  addEventListener('keydown', (event) => {
    const [isTyping, isSlider] = [event.target.matches('input, select'), event.target.matches('[type=range]')];
    if (event.key === 'Escape' && isTyping) event.target.blur();
    if ((isTyping && !isSlider) || event.ctrlKey || event.metaKey || event.altKey) return;
    const found = list.find(([names]) => names.split(' ').includes(event.key));
    if (found) {
      event.preventDefault();
      found[2](event);
    }
  });
}
const HELP = ['?', 'show this help', () => $('help').showModal()];

// Theme colours.
let C = {};
function setupCanvas(id, height) {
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
// Truncates text to a width. Returns '' if fewer than three characters fit.
function fit(c, text, space) {
  if (c.measureText(text).width <= space) return text;
  const letters = Math.floor(text.length * space / c.measureText(text).width) - 1;
  return letters < 3 ? '' : text.slice(0, letters) + '…';
}
// Draws an operation: filled if ok, hatched and open-ended if unknown, a dashed outline if failed.
function bar(c, [x0, x1], y, height, outcome, text, isFlagged) {
  const [width, colour] = [Math.max(x1 - x0, 3), isFlagged ? C.bad : outcome === 'unknown' ? C.unknown : C.ok];
  if (outcome === 'ok') {
    c.fillStyle = isFlagged ? C.badfill : C.okfill;
    c.fillRect(x0, y, width, height);
  }
  if (outcome === 'unknown') {
    hatch(c, x0, y, width, height, C.line);
    line(c, x0 + width, y, x0, y, colour);
    line(c, x0, y, x0, y + height, colour, 2);
    line(c, x0, y + height, x0 + width, y + height, colour);
  } else {
    c.strokeStyle = colour;
    c.lineWidth = isFlagged ? 2 : 1;
    c.setLineDash(outcome === 'failed' ? [3, 2] : []);
    c.strokeRect(x0 + 0.5, y + 0.5, width - 1, height - 1);
    c.setLineDash([]);
  }
  c.fillStyle = C.ink;
  c.fillText(fit(c, text, width - 14), x0 + 8, y + height / 2 + 1);
}
const BAR_LEGEND = [['', 'okfill', 'operation: ok', 'solid var(--ok)'], ['', 'bg', 'failed', 'dashed var(--ok)'], ['▨', 'unknown', 'outcome unknown'], ['', 'badfill', 'part of a violation', 'solid var(--bad)']];
// Fills the legend from [symbol, theme colour, text, border] entries. An entry with a border is a box.
const legend = (entries) => $('legend').append(...entries.filter(Boolean).map(([sign, colour, text, border]) => el('li', null, el('b', { style: border ? `padding: 0 9px; margin-right: 4px; border: 1px ${border}; background: var(--${colour})` : `color: var(--${colour})` }, sign), ' ' + text)));
// Returns up to about `most` round tick values for an axis.
function ticks(from, to, most) {
  const rough = (to - from) / most;
  if (!(rough > 0)) return [from];
  const power = 10 ** Math.floor(Math.log10(rough));
  const by = power * [1, 2, 5, 10].find((times) => times * power >= rough);
  return Array.from({ length: Math.floor(to / by) - Math.ceil(from / by) + 1 }, (_, at) => (Math.ceil(from / by) + at) * by);
}

"use strict";
const at = id => document.getElementById(id);
const say = (element, text) => { if (element.textContent !== text) element.textContent = text; };

const grouped = count => count.toLocaleString("en");
const size = bytes => {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  while (bytes >= 1023.5 && unit < units.length - 1) { bytes /= 1024; unit++; }
  return `${unit && bytes < 9.95 ? bytes.toFixed(1) : Math.round(bytes)} ${units[unit]}`;
};
const time = micros => {
  if (micros == null) return "–";
  if (micros < 1e3) return `${micros} µs`;
  if (micros < 1e6) return `${micros < 1e4 ? (micros / 1e3).toFixed(1) : Math.round(micros / 1e3)} ms`;
  return `${(micros / 1e6).toFixed(1)} s`;
};
const lasted = micros => {
  const seconds = Math.floor(micros / 1e6);
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.floor(seconds / 3600)} h ${Math.floor(seconds / 60) % 60} min`;
  return `${Math.floor(seconds / 86400)} d`;
};

// Makes the children of an element be so many, and touches only what is new or gone: what somebody has selected stays.
const children = (element, tag, count) => {
  while (element.children.length > count) element.lastElementChild.remove();
  while (element.children.length < count) element.append(document.createElement(tag));
  return element.children;
};

// Rows of cells, each a text or { text, kind, link }.
const table = (id, heads, rows) => {
  const [head, body] = at(id).children;
  const names = children(children(head, "tr", 1)[0], "th", heads.length);
  heads.forEach((text, column) => say(names[column], text));
  const lines = children(body, "tr", rows.length);
  rows.forEach((row, line) => {
    const cells = children(lines[line], "td", row.length);
    row.forEach((cell, column) => {
      const { text, kind = "", link } = typeof cell === "object" ? cell : { text: cell };
      const place = cells[column];
      place.dataset.head = heads[column];
      if (place.className !== kind) place.className = kind;
      if (!link) return say(place, text);
      if (place.firstElementChild?.getAttribute("href") === link && place.textContent === text) return;
      const anchor = document.createElement("a");
      anchor.href = link;
      anchor.textContent = text;
      place.replaceChildren(anchor);
    });
  });
};

// Lines over the last minute, the newest at the right, all to one scale. Returns where the scale ends.
const chart = (id, lines) => {
  const top = Math.max(1, ...Object.values(lines).flat());
  const svg = at(id);
  Object.entries(lines).forEach(([kind, values], line) => {
    let path = svg.children[line];
    if (!path) {
      path = document.createElementNS("http://www.w3.org/2000/svg", "path");
      path.setAttribute("class", kind);
      svg.append(path);
    }
    const first = 60 - values.length;
    const points = values.map((value, second) => `${((first + second) * 600 / 59).toFixed(1)} ${(98 - 94 * value / top).toFixed(1)}`);
    path.setAttribute("d", points.length ? `M${points.join("L")}` : "");
  });
  return top;
};

const SIGNS = { ok: "●", degraded: "▲", fail: "■" };
let ring = { epoch: null, homes: [] };

const showVerdict = report => {
  const own = report.members.find(member => member.node).node;
  const verdict = report.verdict === "ok" && own.troubles.length ? "degraded" : report.verdict;
  at("verdict").className = verdict;
  say(at("sign"), SIGNS[verdict]);
  say(at("word"), verdict.toUpperCase());
  say(at("summary"), report.summary);
  say(at("cluster"), report.cluster);
  say(at("seen"), `epoch ${report.epoch}, as ${report.seen_by} sees it`);
  const troubles = children(at("troubles"), "li", own.troubles.length);
  own.troubles.forEach((trouble, line) => say(troubles[line], `${report.seen_by}: ${trouble}`));
  document.title = `${SIGNS[verdict]} ${report.cluster}: ${report.summary}`;
};

const showMembers = report => {
  const rows = report.members.map(member => {
    const isUp = member.state === "up";
    const state = isUp ? "● up" : `■ ${member.state} for ${lasted(member.for_us ?? 0)}`;
    return [
      member.node || !isUp || !member.admin ? member.name : { text: member.name, link: `http://${member.admin}/ui/` },
      { text: state, kind: isUp ? "ok" : "fail" },
      member.node ? "this node" : time(member.round_trip_us),
      member.node ? "–" : size(member.queued_bytes),
      grouped(member.partitions),
      member.client,
    ];
  });
  table("members", ["Name", "State", "Round trip", "Waits to be sent", "Partitions", "Clients at"], rows);
};

const showLoad = node => {
  const { load, minute } = node;
  const rate = kind => grouped(Math.ceil(load[kind].count / Math.max(1, load.seconds)));
  const slowest = kind => load[kind].count ? time(load[kind].p99_us) : "–";
  say(at("reads"), rate("reads"));
  say(at("writes"), rate("writes"));
  say(at("failed"), load.failed ? `${grouped(load.failed)} failed in ${load.seconds} s` : "");
  say(at("reads-time"), slowest("reads"));
  say(at("writes-time"), slowest("writes"));
  say(at("rates-top"), `up to ${grouped(chart("rates", { reads: minute.reads, writes: minute.writes }))}`);
  say(at("times-top"), `up to ${time(chart("times", { reads: minute.reads_p99_us, writes: minute.writes_p99_us }))}`);
};

const showFigures = (name, node) => {
  say(at("own"), `This node, ${name}`);
  const share = node.disk_total_bytes ? ` (${Math.floor(100 * node.disk_free_bytes / node.disk_total_bytes)}%)` : "";
  const figures = {
    "State": node.state, "Up for": lasted(node.uptime_us), "Keys": grouped(node.keys), "Data": size(node.data_bytes),
    "Disk free": size(node.disk_free_bytes) + share, "Memory": size(node.memory_bytes),
    "Clients": grouped(node.clients), "Requests at work": grouped(node.in_flight),
    "Version": node.version + (node.commit ? ` (${node.commit.slice(0, 7)})` : ""),
  };
  const places = children(at("figures"), "div", Object.keys(figures).length);
  Object.entries(figures).forEach(([head, value], place) => {
    if (!places[place].children.length) places[place].append(document.createElement("dt"), document.createElement("dd"));
    say(places[place].children[0], head);
    say(places[place].children[1], value);
  });
};

const showRing = report => {
  const { all, ok, quorum, lost } = report.partitions;
  const words = `${grouped(all)} partitions: ${grouped(ok)} with every copy, ${grouped(quorum)} with a quorum of them, ${grouped(lost)} without`;
  say(at("partitions"), words);
  at("ring").setAttribute("aria-label", words);
  const up = new Set(report.members.filter(member => member.state === "up").map(member => member.name));
  // So many squares at most; one that stands for several partitions shows the worst.
  const each = Math.ceil(ring.homes.length / 256);
  const squares = children(at("ring"), "span", each ? Math.ceil(ring.homes.length / each) : 0);
  for (let square = 0; square < squares.length; square++) {
    const parts = ring.homes.slice(square * each, (square + 1) * each);
    const spare = homes => homes.filter(home => up.has(home)).length - Math.floor(homes.length / 2) - 1;
    const isWhole = parts.every(homes => homes.every(home => up.has(home)));
    const kind = parts.some(homes => spare(homes) < 0) ? "lost" : isWhole ? "" : "quorum";
    if (squares[square].className !== kind) squares[square].className = kind;
    squares[square].title = `partition ${square * each}: ${parts[0].join(", ")}`;
  }
};

const showTexts = report => {
  const keyspaces = report.keyspaces.map(({ prefix, mode, n, r, w }) => [prefix || "all others", mode, `${n}`, `${r}`, `${w}`]);
  table("keyspaces", ["Keys that begin with", "Mode", "Copies", "A read waits for", "A write waits for"], keyspaces);
  const log = report.log.toReversed().map(line => [line.time.slice(11, 19), { text: line.level, kind: line.level }, line.event, line.text]);
  table("log", ["Time (UTC)", "Level", "Event", ""], log);
};

const ask = async path => {
  const answer = await fetch(path, { signal: AbortSignal.timeout(5000) });
  if (!answer.ok) throw new Error(await answer.text());
  return answer.json();
};

let heard = Date.now();
const refresh = async () => {
  try {
    const report = await ask("/v1/status");
    if (ring.epoch !== report.epoch) ring = await ask("/v1/ring");
    const own = report.members.find(member => member.node);
    showVerdict(report);
    showMembers(report);
    showLoad(own.node);
    showFigures(own.name, own.node);
    showRing(report);
    showTexts(report);
    heard = Date.now();
    at("plain").hidden = true;
    at("live").hidden = false;
    at("live").classList.remove("stale");
  } catch (error) {
    at("live").classList.add("stale");
    at("verdict").className = "fail";
    say(at("sign"), SIGNS.fail);
    say(at("word"), "NO ANSWER");
    say(at("summary"), `for ${lasted((Date.now() - heard) * 1e3)} from this node; what stands below is old`);
    document.title = `${SIGNS.fail} no answer`;
  }
  setTimeout(refresh, 1000);
};
refresh();

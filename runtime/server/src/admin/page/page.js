"use strict";
const byId = id => document.getElementById(id);
const setText = (element, text) => { if (element.textContent !== text) element.textContent = text; };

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
const duration = micros => {
  const seconds = Math.floor(micros / 1e6);
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.floor(seconds / 3600)} h ${Math.floor(seconds / 60) % 60} min`;
  return `${Math.floor(seconds / 86400)} d`;
};

// Adds or removes children to reach `count`. Existing ones are reused, so that a text selection survives a refresh.
const children = (element, tag, count) => {
  while (element.children.length > count) element.lastElementChild.remove();
  while (element.children.length < count) element.append(document.createElement(tag));
  return element.children;
};

// Fills a table. Each cell is a string or { text, kind, link }.
const table = (id, headers, rows) => {
  const [head, body] = byId(id).children;
  const names = children(children(head, "tr", 1)[0], "th", headers.length);
  headers.forEach((text, column) => setText(names[column], text));
  const lines = children(body, "tr", rows.length);
  rows.forEach((row, line) => {
    const cells = children(lines[line], "td", row.length);
    row.forEach((cell, column) => {
      const { text, kind = "", link } = typeof cell === "object" ? cell : { text: cell };
      const place = cells[column];
      place.dataset.head = headers[column];
      if (place.className !== kind) place.className = kind;
      if (!link) return setText(place, text);
      if (place.firstElementChild?.getAttribute("href") === link && place.textContent === text) return;
      const anchor = document.createElement("a");
      anchor.href = link;
      anchor.textContent = text;
      place.replaceChildren(anchor);
    });
  });
};

// Plots series for the last minute on a shared scale, newest on the right. Returns the scale's maximum.
const chart = (id, lines) => {
  const top = Math.max(1, ...Object.values(lines).flat());
  const svg = byId(id);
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

const ICONS = { ok: "●", degraded: "▲", fail: "■" };
let ring = { epoch: null, homes: [] };

const showVerdict = report => {
  const own = report.members.find(member => member.node).node;
  const verdict = report.verdict === "ok" && own.troubles.length ? "degraded" : report.verdict;
  byId("verdict").className = verdict;
  setText(byId("sign"), ICONS[verdict]);
  setText(byId("word"), verdict.toUpperCase());
  setText(byId("summary"), report.summary);
  setText(byId("cluster"), report.cluster);
  setText(byId("seen"), `epoch ${report.epoch}, as seen by ${report.seen_by}`);
  const notes = report.members.filter(member => member.note).map(member => `${member.name} ${member.note}`);
  const alarms = [...own.troubles.map(alarm => `${report.seen_by}: ${alarm}`), ...notes];
  const alarmItems = children(byId("alarms"), "li", alarms.length);
  alarms.forEach((alarm, line) => setText(alarmItems[line], alarm));
  document.title = `${ICONS[verdict]} ${report.cluster}: ${report.summary}`;
};

const showMembers = report => {
  const rows = report.members.map(member => {
    const isUp = member.state === "up";
    const state = isUp ? "● up" : `■ ${member.state} for ${duration(member.for_us ?? 0)}`;
    return [
      member.node || !isUp || !member.admin ? member.name : { text: member.name, link: `http://${member.admin}/ui/` },
      { text: state, kind: isUp ? "ok" : "fail" },
      member.region,
      member.node ? "this node" : time(member.round_trip_us),
      member.node ? "–" : size(member.queued_bytes),
      grouped(member.partitions),
      member.client,
    ];
  });
  table("members", ["Name", "State", "Region", "Round trip", "Send queue", "Partitions", "Client address"], rows);
};

const showLoad = node => {
  const { load, minute } = node;
  const rate = kind => grouped(Math.ceil(load[kind].count / Math.max(1, load.seconds)));
  const p99 = kind => load[kind].count ? time(load[kind].p99_us) : "–";
  setText(byId("reads"), rate("reads"));
  setText(byId("writes"), rate("writes"));
  setText(byId("failed"), load.failed ? `${grouped(load.failed)} failed in ${load.seconds} s` : "");
  setText(byId("reads-time"), p99("reads"));
  setText(byId("writes-time"), p99("writes"));
  setText(byId("rates-top"), `max ${grouped(chart("rates", { reads: minute.reads, writes: minute.writes }))}`);
  setText(byId("times-top"), `max ${time(chart("times", { reads: minute.reads_p99_us, writes: minute.writes_p99_us }))}`);
};

const showStats = (name, node) => {
  setText(byId("own"), `This node, ${name}`);
  const share = node.disk_total_bytes ? ` (${Math.floor(100 * node.disk_free_bytes / node.disk_total_bytes)}%)` : "";
  const stats = {
    "State": node.state, "Uptime": duration(node.uptime_us), "Keys": grouped(node.keys), "Data": size(node.data_bytes),
    "Disk free": size(node.disk_free_bytes) + share, "Memory": size(node.memory_bytes),
    "Clients": grouped(node.clients), "Requests in flight": grouped(node.in_flight),
    "Version": node.version + (node.commit ? ` (${node.commit.slice(0, 7)})` : ""),
  };
  const items = children(byId("figures"), "div", Object.keys(stats).length);
  Object.entries(stats).forEach(([head, value], place) => {
    if (!items[place].children.length) items[place].append(document.createElement("dt"), document.createElement("dd"));
    setText(items[place].children[0], head);
    setText(items[place].children[1], value);
  });
};

const showRing = report => {
  const { all, ok, quorum, lost } = report.partitions;
  const summary = `${grouped(all)} partitions: ${grouped(ok)} with all replicas up, ${grouped(quorum)} degraded, ${grouped(lost)} without a quorum`;
  setText(byId("partitions"), summary);
  byId("ring").setAttribute("aria-label", summary);
  const up = new Set(report.members.filter(member => member.state === "up").map(member => member.name));
  // Draw at most 256 squares. A square that covers several partitions shows the worst state among them.
  const perSquare = Math.ceil(ring.homes.length / 256);
  const squares = children(byId("ring"), "span", perSquare ? Math.ceil(ring.homes.length / perSquare) : 0);
  for (let square = 0; square < squares.length; square++) {
    const parts = ring.homes.slice(square * perSquare, (square + 1) * perSquare);
    const spare = replicas => replicas.filter(replica => up.has(replica)).length - Math.floor(replicas.length / 2) - 1;
    const allUp = parts.every(replicas => replicas.every(replica => up.has(replica)));
    const kind = parts.some(replicas => spare(replicas) < 0) ? "lost" : allUp ? "" : "quorum";
    if (squares[square].className !== kind) squares[square].className = kind;
    squares[square].title = `partition ${square * perSquare}: ${parts[0].join(", ")}`;
  }
};

const showTables = report => {
  const refused = Object.entries(report.members.find(member => member.node).node.refused_commands);
  byId("refusals").hidden = !refused.length;
  table("refused", ["Command", "Times"], refused.map(([name, count]) => [name.toUpperCase(), grouped(count)]));
  const quorums = ({ mode, r, w, level, sloppy }) =>
    mode === "chain" ? ["one member", "all members"] : [r, w].map(count => `${level ?? count}${sloppy ? ", sloppy" : ""}`);
  const replicas = ({ n, regions }) => {
    const counts = Object.entries(regions).map(([region, count]) => `${region} ${count}`);
    return counts.length ? `${n} (${counts.join(", ")})` : `${n}`;
  };
  const keyspaces = report.keyspaces.map(keyspace => [keyspace.prefix || "(default)", keyspace.mode, replicas(keyspace), ...quorums(keyspace)]);
  table("keyspaces", ["Key prefix", "Mode", "Replicas (N)", "Read quorum (R)", "Write quorum (W)"], keyspaces);
  const log = report.log.toReversed().map(line => [line.time.slice(11, 19), { text: line.level, kind: line.level }, line.event, line.text]);
  table("log", ["Time (UTC)", "Level", "Event", "Message"], log);
};

const fetchJson = async path => {
  const response = await fetch(path, { signal: AbortSignal.timeout(5000) });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
};

let lastResponseAt = Date.now();
const refresh = async () => {
  try {
    const report = await fetchJson("/v1/status");
    if (ring.epoch !== report.epoch) ring = await fetchJson("/v1/ring");
    const own = report.members.find(member => member.node);
    showVerdict(report);
    showMembers(report);
    showLoad(own.node);
    showStats(own.name, own.node);
    showRing(report);
    showTables(report);
    lastResponseAt = Date.now();
    byId("plain").hidden = true;
    byId("live").hidden = false;
    byId("live").classList.remove("stale");
  } catch (error) {
    byId("live").classList.add("stale");
    byId("verdict").className = "fail";
    setText(byId("sign"), ICONS.fail);
    setText(byId("word"), "NO RESPONSE");
    setText(byId("summary"), `This node has not responded for ${duration((Date.now() - lastResponseAt) * 1e3)}; the data below is stale`);
    document.title = `${ICONS.fail} no response`;
  }
  setTimeout(refresh, 1000);
};
refresh();

//! The sequence diagram of an application test, as inline SVG. Time runs downwards.
//!
//! It has a lane for each client, a line for each node, and a column with the values that the replicas have stored.

mod rows;

use std::fmt::Write;

use quorate_core::types::id::NodeId;
use quorate_sim::internal::{FaultPeriod, fault_periods};
use quorate_sim::{Plan, Report};
use quorate_traces::{ApplicationEvent, Attempt, Call, CallOutcome, Seconds};

use super::escape;
use rows::{Item, Row, rows};

/// Sizes, in pixels.
const ROW: usize = 17;
const CHARACTER: usize = 7;
const TIME_WIDTH: usize = 70;
const NODE_WIDTH: usize = 44;
const STORED_WIDTH: usize = 340;
const ALL_CLIENTS_WIDTH: usize = 960;
const CLIENT_WIDTH_MIN: usize = 240;
const CLIENT_WIDTH_MAX: usize = 620;
/// The rows that are visible above the first fault when the page opens.
const ROWS_ABOVE_FAULT: usize = 5;
/// An upper estimate of the bytes that a row adds to the page.
const ROW_BYTES: u64 = 600;

struct Diagram<'a> {
    rows: &'a [Row<'a>],
    clients: Vec<&'a str>,
    client_width: usize,
    nodes: u32,
    /// Lines and bands, and the text that is drawn over them.
    shapes: String,
    labels: String,
}

/// Returns the HTML of the diagram, in about `bytes_max` at most. It is empty if there are no events.
pub(super) fn html(plan: &Plan, report: &Report, events: &[ApplicationEvent], bytes_max: u64) -> String {
    if events.is_empty() {
        return String::new();
    }
    let faults = fault_periods(plan);
    let rows = rows(events, &faults, report.sim_time, (bytes_max / ROW_BYTES) as usize);
    let mut diagram = Diagram::new(&rows, plan.shape.cluster.machines());
    rows.iter().enumerate().for_each(|(index, row)| diagram.draw(index, row));
    if let Some(violation) = report.first() {
        let width = diagram.width();
        diagram.label((0, rows.len()), TIME_WIDTH, "soft", &Seconds(report.sim_time).to_string());
        diagram.label(
            (TIME_WIDTH, rows.len()),
            width - TIME_WIDTH,
            "bad",
            &format!("✗ {}: {}", violation.property.name(), violation.words),
        );
    }

    let first_fault = rows.iter().position(|row| matches!(row.item, Item::FaultStart(_))).unwrap_or(rows.len());
    format!(
        include_str!("application.html"),
        width = diagram.width(),
        height = (rows.len() + 2) * ROW,
        anchor = first_fault.saturating_sub(ROWS_ABOVE_FAULT) * ROW,
        header = diagram.header(),
        shapes = diagram.shapes,
        labels = diagram.labels,
    )
}

impl<'a> Diagram<'a> {
    fn new(rows: &'a [Row<'a>], nodes: u32) -> Self {
        let client_of = |row: &Row<'a>| match row.item {
            Item::Routine(call, _) | Item::Start(call) | Item::Retry(call) | Item::End(call) => Some(&*call.client),
            Item::Request(call, _) | Item::Reply(call, _) => Some(&*call.client),
            Item::Other(ApplicationEvent::Log { client, .. } | ApplicationEvent::Reset { client, .. }) => {
                Some(&**client)
            }
            Item::FaultStart(_) | Item::FaultEnd(_) | Item::Other(_) | Item::Omitted(_) => None,
        };
        let mut clients: Vec<&str> = rows.iter().filter_map(client_of).collect();
        clients.sort_by_key(|name| (name.len(), *name));
        clients.dedup();

        let client_width = (ALL_CLIENTS_WIDTH / clients.len().max(1)).clamp(CLIENT_WIDTH_MIN, CLIENT_WIDTH_MAX);
        let mut diagram = Self { rows, clients, client_width, nodes, shapes: String::new(), labels: String::new() };
        for (x, _) in diagram.lanes() {
            diagram.line((x, 0), (x, rows.len()), "lane");
        }
        diagram
    }

    /// Returns the position and the name of each client's line, and of each node's.
    fn lanes(&self) -> Vec<(usize, String)> {
        let clients = self.clients.iter().map(|name| (self.client_x(name), (*name).to_owned()));
        clients.chain((1..=self.nodes).map(NodeId).map(|node| (self.node_x(node), node.to_string()))).collect()
    }

    fn header(&self) -> String {
        let titles = self.lanes().into_iter().chain([(self.stored_x(), "stored".to_owned())]);
        titles.map(|(x, name)| text((x - 6, 0), self.client_width, "title", &name)).collect()
    }

    fn client_x(&self, name: &str) -> usize {
        TIME_WIDTH + 6 + self.clients.iter().position(|own| *own == name).unwrap_or(0) * self.client_width
    }

    fn node_x(&self, node: NodeId) -> usize {
        TIME_WIDTH + self.clients.len() * self.client_width + node.0 as usize * NODE_WIDTH - NODE_WIDTH / 2
    }

    fn stored_x(&self) -> usize {
        self.node_x(NodeId(self.nodes + 1))
    }

    fn width(&self) -> usize {
        self.stored_x() + STORED_WIDTH
    }

    /// Returns the first row at or after a time.
    fn row_at(&self, at: u64) -> usize {
        self.rows.partition_point(|row| row.at < at)
    }

    fn draw(&mut self, index: usize, row: &Row<'_>) {
        if index == 0 || self.rows[index - 1].at / 1_000 != row.at / 1_000 {
            self.label((0, index), TIME_WIDTH, "soft", &Seconds(row.at).to_string());
        }
        match row.item {
            Item::FaultStart(fault) => self.draw_fault(index, fault),
            Item::FaultEnd(fault) => {
                self.label((TIME_WIDTH + 16, index), self.width(), "soft", &format!("ends: {}", fault.words))
            }
            Item::Routine(call, count) => {
                let repeats = if count > 1 { format!("{count}× ") } else { String::new() };
                // The result matters more than the last arguments.
                let result = cut(&format!(" → {}", call.result()), self.client_width * 2 / 3);
                let command =
                    cut(&(repeats + &call.command), self.client_width - 16 - CHARACTER * result.chars().count());
                self.say(&call.client, index, "", &(command + &result));
                call.attempts.iter().for_each(|attempt| self.dot((self.node_x(attempt.n), index)));
            }
            Item::Start(call) => {
                let end = call.end.as_ref().map_or(self.rows.len(), |end| self.row_at(end.at));
                let x = self.client_x(&call.client);
                self.line((x, index), (x, end), "open");
                self.say(&call.client, index, "strong", &call.command);
            }
            Item::Retry(call) => self.say(&call.client, index, "soft", "the client tries again"),
            Item::Request(call, attempt) => self.draw_request(index, call, attempt),
            Item::Reply(call, attempt) => self.draw_reply(index, call, attempt),
            Item::End(call) => {
                let is_ok = call.end.as_ref().is_some_and(|end| end.outcome == CallOutcome::Ok);
                self.say(&call.client, index, if is_ok { "strong" } else { "bad" }, &format!("→ {}", call.result()));
            }
            Item::Other(event) => self.draw_event(index, event),
            Item::Omitted(rows) => self.label(
                (TIME_WIDTH, index),
                self.width(),
                "bad",
                &format!("… {rows} rows do not fit; raise --budget"),
            ),
        }
        row.change.into_iter().for_each(|change| self.draw_event(index, change));
    }

    fn draw_fault(&mut self, index: usize, fault: &FaultPeriod) {
        let end = self.row_at(fault.until).max(index + 1);
        self.band((TIME_WIDTH, self.width() - TIME_WIDTH), index, index + 1);
        for node in &fault.nodes {
            self.band((self.node_x(*node) - NODE_WIDTH / 2, NODE_WIDTH), index + 1, end);
        }
        for client in &fault.clients {
            if self.clients.contains(&&**client) {
                self.band((self.client_x(client) - 6, self.client_width), index + 1, end);
            }
        }
        self.label((TIME_WIDTH + 16, index), self.width(), "fault", &format!("fault: {}", fault.words));
    }

    fn draw_request(&mut self, index: usize, call: &Call, attempt: &Attempt) {
        let from =
            (self.client_x(&call.client), if attempt.arrived.is_some() { self.row_at(attempt.sent) } else { index });
        match attempt.arrived {
            Some(_) => self.line(from, (self.node_x(attempt.n), index), "message"),
            None => self.draw_loss(
                from,
                (self.node_x(attempt.n) - NODE_WIDTH / 3, index),
                &format!("never reaches {}", attempt.n),
            ),
        }
    }

    fn draw_reply(&mut self, index: usize, call: &Call, attempt: &Attempt) {
        let (node, client) = ((self.node_x(attempt.n), index), self.client_x(&call.client));
        let reply = attempt.reply.as_ref().map_or("", |(_, text)| text);
        self.dot(node);
        match attempt.received {
            Some(at) => self.line(node, (client, self.row_at(at).max(index)), "message"),
            None => self.draw_loss(node, (client + 14, index), &format!("the reply is lost: {reply}")),
        }
    }

    /// Draws a horizontal message that ends in a cross.
    fn draw_loss(&mut self, from: (usize, usize), to @ (x, index): (usize, usize), words: &str) {
        self.line(from, to, "lost");
        self.label((x - CHARACTER / 2, index), 2 * CHARACTER, "bad", "✕");
        self.label((from.0.min(x) + 16, index), from.0.abs_diff(x).saturating_sub(24), "bad", words);
    }

    fn draw_event(&mut self, index: usize, event: &ApplicationEvent) {
        match event {
            ApplicationEvent::Reset { client, n, .. } => {
                let (from, to) = ((self.node_x(*n), index), (self.client_x(client) + 14, index));
                self.draw_loss(from, to, &format!("the connection to {n} is reset"));
            }
            ApplicationEvent::Change { key, values, is_acknowledged, .. } => {
                // An expiry is not acknowledged either.
                let (class, note) =
                    if *is_acknowledged || values == "nil" { ("stored", "") } else { ("bad", " (unacknowledged)") };
                self.label((self.stored_x() - 6, index), STORED_WIDTH, class, &format!("{key} = {values}{note}"));
            }
            ApplicationEvent::Log { client, text, .. } => self.say(client, index, "log", text),
            ApplicationEvent::Call(_) => unreachable!("a call has items of its own"),
        }
    }

    fn say(&mut self, client: &str, index: usize, class: &str, words: &str) {
        self.label((self.client_x(client) + 8, index), self.client_width - 16, class, words);
    }

    fn label(&mut self, at: (usize, usize), width: usize, class: &str, words: &str) {
        self.labels += &text(at, width, class, words);
    }

    fn dot(&mut self, (x, index): (usize, usize)) {
        self.add_shape(format_args!(r#"<circle cx="{x}" cy="{}" r="3"/>"#, middle(index)));
    }

    fn line(&mut self, (x1, first): (usize, usize), (x2, last): (usize, usize), class: &str) {
        let (y1, y2) = (middle(first), middle(last));
        self.add_shape(format_args!(r#"<line class="{class}" x1="{x1}" y1="{y1}" x2="{x2}" y2="{y2}"/>"#));
    }

    fn band(&mut self, (x, width): (usize, usize), first: usize, end: usize) {
        let (y, height) = (first * ROW, end.saturating_sub(first) * ROW);
        self.add_shape(format_args!(r#"<rect x="{x}" y="{y}" width="{width}" height="{height}"/>"#));
    }

    fn add_shape(&mut self, shape: std::fmt::Arguments<'_>) {
        writeln!(self.shapes, "{shape}").expect("writing to a String cannot fail");
    }
}

fn middle(row: usize) -> usize {
    row * ROW + ROW / 2
}

/// Returns a text element. If the words do not fit, all of them are its tooltip.
fn text((x, row): (usize, usize), width: usize, class: &str, words: &str) -> String {
    let shown = cut(words, width);
    let tooltip = if shown == words { String::new() } else { format!("<title>{}</title>", escape(words)) };
    format!("<text class=\"{class}\" x=\"{x}\" y=\"{}\">{}{tooltip}</text>\n", middle(row), escape(&shown))
}

fn cut(words: &str, width: usize) -> String {
    let fitting = (width / CHARACTER).max(1);
    match words.chars().nth(fitting) {
        Some(_) => words.chars().take(fitting - 1).chain(['…']).collect(),
        None => words.to_owned(),
    }
}

//! Generates histories that are valid by construction, or have one injected violation, and writes them to standard
//! output.
//!
//! ```text
//! cargo run --release -p quorate-checker --example generate -- SHAPE [--ops N] [--keys N] [--clients N] [--seed N]
//!     [--unknown PERCENT] [--mix READS:WRITES:CAS] [--events] [--plant]
//! ```
//!
//! Shapes: `unique` (each value written once), `version` (values repeat, responses carry versions), `repeated` (values
//! 0-4, no versions), `etcd` (a Jepsen log of an etcd register), `append` (text with append), `set`, `queue`,
//! `counter`, `mutex`, `txn-append` and `txn-wr` (transactions on lists and on registers).
//!
//! Every operation takes effect at one instant within its interval. The instants are processed in order, so the results
//! come from a real linearization. `--events` writes invocations and completions on separate lines in time order, as a
//! recorder would. `--plant` makes one late read return a value that was definitely stale: another write began after
//! that value's write completed, and itself completed before the read began.

mod objects;

use std::collections::{BinaryHeap, VecDeque};
use std::io::{self, BufWriter, Write};

struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut word = self.0;
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        word ^ (word >> 31)
    }

    fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }
}

struct Arguments {
    shape: String,
    ops: u64,
    keys: u64,
    clients: u64,
    seed: u64,
    unknown: u64,
    mix: [u64; 3],
    events: bool,
    plant: bool,
}

fn arguments() -> Result<Arguments, String> {
    let mut args = std::env::args().skip(1);
    let mut parsed = Arguments {
        shape: args.next().ok_or(
            "missing SHAPE; expected unique, version, repeated, etcd, append, set, queue, counter, mutex, \
                 txn-append or txn-wr",
        )?,
        ops: 1000,
        keys: 1,
        clients: 10,
        seed: 1,
        unknown: 0,
        mix: [50, 50, 0],
        events: false,
        plant: false,
    };
    while let Some(flag) = args.next() {
        let mut number = || {
            let text = args.next().ok_or(format!("{flag} needs a number"))?;
            text.parse::<u64>().map_err(|_| format!("{flag}: {text} is not a number"))
        };
        match flag.as_str() {
            "--ops" => parsed.ops = number()?,
            "--keys" => parsed.keys = number()?.max(1),
            "--clients" => parsed.clients = number()?.max(1),
            "--seed" => parsed.seed = number()?,
            "--unknown" => parsed.unknown = number()?,
            "--events" => parsed.events = true,
            "--plant" => parsed.plant = true,
            "--mix" => {
                let text = args.next().ok_or("--mix needs READS:WRITES:CAS")?;
                let parts: Vec<u64> = text.split(':').filter_map(|part| part.parse().ok()).collect();
                parsed.mix = parts.try_into().map_err(|_| "--mix needs READS:WRITES:CAS".to_string())?;
            }
            _ => return Err(format!("unknown flag {flag}")),
        }
    }
    Ok(parsed)
}

#[derive(Clone, Copy, PartialEq)]
enum Call {
    Read,
    Write,
    Cas,
}

/// An operation in flight, invoked at `start` and returning at `end`. It takes effect in between.
struct InFlight {
    client: u64,
    key: usize,
    call: Call,
    start: u64,
    end: u64,
    value: u64,
    expected: u64,
    unknown: bool,
    takes_effect: bool,
    result: Option<(bool, u64, u64)>,
}

/// A write with its value, version and interval.
#[derive(Clone, Copy, Default)]
struct Written {
    value: u64,
    version: u64,
    start: u64,
    end: u64,
}

#[derive(Clone, Copy, Default)]
struct Key {
    value: u64,
    version: u64,
    /// An early write with a known outcome, kept for injecting a stale read later.
    early: Option<Written>,
    /// A write that began after `early` completed.
    newer: Option<Written>,
}

impl Key {
    fn write(&mut self, call: &InFlight) {
        *self = Key { value: call.value, version: self.version + 1, ..*self };
        let written = Written { value: self.value, version: self.version, start: call.start, end: call.end };
        if call.unknown {
            return;
        }
        match self.early {
            None => self.early = Some(written),
            Some(early) if self.newer.is_none() && early.end < written.start => self.newer = Some(written),
            Some(_) => {}
        }
    }

    /// Returns a write that a read beginning at `start` cannot legally return.
    fn stale(&self, start: u64) -> Option<Written> {
        let newer = self.newer.filter(|newer| newer.end < start)?;
        self.early.filter(|early| early.value != self.value && early.value != newer.value)
    }
}

/// A scheduled event, earliest first: its time, its kind (0 invoke, 1 take effect, 2 return) and the client slot.
type ScheduledEvent = std::cmp::Reverse<(u64, u8, usize)>;

fn main() -> io::Result<()> {
    let arguments = arguments().unwrap_or_else(|problem| {
        eprintln!("generate: {problem}");
        std::process::exit(2);
    });
    let mut out = BufWriter::with_capacity(1 << 20, io::stdout().lock());
    match arguments.shape.as_str() {
        "append" => append(&arguments, &mut out)?,
        "txn-append" | "txn-wr" => transactions(&arguments, &mut out)?,
        "set" | "queue" | "counter" => objects::objects(&arguments, &mut out)?,
        "mutex" => objects::lock(&arguments, &mut out)?,
        _ => registers(&arguments, &mut out)?,
    }
    out.flush()
}

/// Generates transactions of one to four micro-operations, half of them writes. Each takes effect atomically, and all
/// clients run concurrently. A key is replaced by a new one after 100 writes. `--plant` makes one list read omit
/// existing elements.
fn transactions(arguments: &Arguments, out: &mut impl Write) -> io::Result<()> {
    const WRITES_MAX: u64 = 100;
    let lists = arguments.shape == "txn-append";
    writeln!(out, "{{\"quorate_history\":1,\"model\":\"kv\",\"clock\":\"us\"}}")?;
    let mut random = Random(arguments.seed);
    let mut active: Vec<(u64, u64)> = (0..arguments.keys.max(10)).map(|key| (key, 0)).collect();
    let mut next_key = active.len() as u64;
    let mut injected = !arguments.plant;
    for at in 0..arguments.ops {
        let mut mops = Vec::new();
        for _ in 0..1 + random.below(4) {
            let slot = random.below(active.len() as u64) as usize;
            let (key, written) = &mut active[slot];
            if random.below(2) == 0 {
                *written += 1;
                mops.push(format!("[\"{}\",{key},{written}]", if lists { "append" } else { "w" }));
                if *written == WRITES_MAX {
                    (*key, *written) = (next_key, 0);
                    next_key += 1;
                }
            } else if lists {
                let misses = !injected && at > arguments.ops / 2 && *written > 50;
                injected |= misses;
                let rendered: Vec<String> =
                    (1..=*written - 40 * u64::from(misses)).map(|value| value.to_string()).collect();
                mops.push(format!("[\"r\",{key},[{}]]", rendered.join(",")));
            } else {
                let rendered = if *written == 0 { "null".to_string() } else { written.to_string() };
                mops.push(format!("[\"r\",{key},{rendered}]"));
            }
        }
        let (round, client) = (at / arguments.clients, at % arguments.clients);
        let begin = round * 2 * arguments.clients + client;
        writeln!(
            out,
            "{{\"p\":\"c{client}\",\"f\":\"txn\",\"k\":\"\",\"v\":[{}],\"inv\":{begin},\"ret\":{},\"r\":\"ok\"}}",
            mops.join(","),
            begin + arguments.clients
        )?;
    }
    Ok(())
}

struct Generator<'a, W> {
    arguments: &'a Arguments,
    random: Random,
    keys: Vec<Key>,
    last_unique_value: u64,
    next_client: u64,
    out: W,
    injected: bool,
    etcd: bool,
}

fn registers(arguments: &Arguments, out: &mut impl Write) -> io::Result<()> {
    let etcd = arguments.shape == "etcd";
    if !etcd {
        writeln!(out, "{{\"quorate_history\":1,\"model\":\"kv\",\"clock\":\"us\"}}")?;
    }
    let mut run = Generator {
        arguments,
        random: Random(arguments.seed),
        keys: vec![Key::default(); arguments.keys as usize],
        last_unique_value: 0,
        next_client: arguments.clients,
        out,
        injected: !arguments.plant,
        etcd,
    };
    let mut heap: BinaryHeap<ScheduledEvent> = BinaryHeap::new();
    let mut open: Vec<Option<InFlight>> = Vec::new();
    let mut clients: Vec<u64> = (0..arguments.clients).collect();
    for slot in 0..arguments.clients as usize {
        open.push(None);
        heap.push(std::cmp::Reverse((run.random.below(20), 0, slot)));
    }
    let mut invoked = 0;
    while let Some(std::cmp::Reverse((now, event_kind, slot))) = heap.pop() {
        match event_kind {
            0 if invoked < arguments.ops => {
                invoked += 1;
                let call = run.invoke(now, clients[slot]);
                let point = now + 1 + run.random.below(call.end - now - 1);
                heap.push(std::cmp::Reverse((point, 1, slot)));
                heap.push(std::cmp::Reverse((call.end, 2, slot)));
                run.write_invoke(&call)?;
                open[slot] = Some(call);
            }
            0 => {}
            1 => run.take_effect(open[slot].as_mut().expect("an operation stays open until it returns"), invoked),
            _ => {
                let call = open[slot].take().expect("an operation stays open until it returns");
                run.write_return(&call)?;
                if call.unknown {
                    clients[slot] = run.next_client;
                    run.next_client += 1;
                }
                heap.push(std::cmp::Reverse((now + 1 + run.random.below(20), 0, slot)));
            }
        }
    }
    Ok(())
}

impl<W: Write> Generator<'_, W> {
    fn invoke(&mut self, now: u64, client: u64) -> InFlight {
        let [reads, writes, cas] = self.arguments.mix;
        let call = match self.random.below(reads + writes + cas) {
            roll if roll < reads => Call::Read,
            roll if roll < reads + writes => Call::Write,
            _ => Call::Cas,
        };
        let repeated = self.arguments.shape == "repeated" || self.etcd;
        let mut value = |random: &mut Random| {
            if repeated || self.arguments.shape == "version" {
                1 + random.below(5)
            } else {
                self.last_unique_value += 1;
                self.last_unique_value
            }
        };
        let key = self.random.below(self.arguments.keys) as usize;
        let new = value(&mut self.random);
        let expected = match call {
            // Expect the key's current value, which often still holds. Unique values could not be guessed otherwise.
            Call::Cas if !repeated || self.random.below(2) == 0 => self.keys[key].value.max(u64::from(repeated)),
            _ => 1 + self.random.below(5),
        };
        InFlight {
            client,
            key,
            call,
            start: now,
            end: now + 4 + self.random.below(60),
            value: new,
            expected,
            unknown: self.random.below(100) < self.arguments.unknown,
            takes_effect: self.random.below(2) == 0,
            result: None,
        }
    }

    fn take_effect(&mut self, call: &mut InFlight, invoked: u64) {
        let key = &mut self.keys[call.key];
        if call.unknown && !call.takes_effect {
            return;
        }
        let version = key.version;
        match call.call {
            Call::Read => {
                let late = invoked > self.arguments.ops * 3 / 4;
                let stale_write = key.stale(call.start).filter(|_| late && !self.injected && !call.unknown);
                self.injected |= stale_write.is_some();
                call.result =
                    Some(stale_write.map_or((true, key.value, version), |old| (true, old.value, old.version)));
            }
            Call::Cas if key.value != call.expected => call.result = Some((false, key.value, version)),
            Call::Write | Call::Cas => {
                key.write(call);
                call.result = Some((true, call.value, version + 1));
            }
        }
    }

    fn format_value(value: u64) -> String {
        if value == 0 { "null".to_string() } else { format!("\"v{value}\"") }
    }

    fn write_invoke(&mut self, call: &InFlight) -> io::Result<()> {
        let InFlight { client, key, start, value, expected, .. } = call;
        if self.etcd {
            let rendered = match call.call {
                Call::Read => ":read\tnil".to_string(),
                Call::Write => format!(":write\t{}", value - 1),
                Call::Cas => format!(":cas\t[{} {}]", expected.max(&1) - 1, value - 1),
            };
            return writeln!(self.out, "INFO  jepsen.util - {client}\t:invoke\t{rendered}");
        }
        if !self.arguments.events {
            return Ok(());
        }
        match call.call {
            Call::Read => writeln!(self.out, "{{\"p\":\"c{client}\",\"f\":\"get\",\"k\":\"k{key}\",\"inv\":{start}}}"),
            Call::Write => {
                let value = Self::format_value(*value);
                writeln!(
                    self.out,
                    "{{\"p\":\"c{client}\",\"f\":\"put\",\"k\":\"k{key}\",\"v\":{value},\"inv\":{start}}}"
                )
            }
            Call::Cas => {
                let (from, to) = (Self::format_value(*expected), Self::format_value(*value));
                writeln!(
                    self.out,
                    "{{\"p\":\"c{client}\",\"f\":\"cas\",\"k\":\"k{key}\",\"from\":{from},\"to\":{to},\"inv\":{start}}}"
                )
            }
        }
    }

    fn write_return(&mut self, call: &InFlight) -> io::Result<()> {
        let InFlight { client, key, start, end, .. } = *call;
        let (ok, seen, version) = call.result.unwrap_or((true, 0, 0));
        let phase = match (call.unknown, ok) {
            (true, _) => "info",
            (false, true) => "ok",
            (false, false) => "fail",
        };
        if self.etcd {
            let rendered = match call.call {
                Call::Read if call.unknown => ":read\t:timed-out".to_string(),
                Call::Read if seen == 0 => ":read\tnil".to_string(),
                Call::Read => format!(":read\t{}", seen - 1),
                Call::Write if call.unknown => ":write\t:timed-out".to_string(),
                Call::Write => format!(":write\t{}", call.value - 1),
                Call::Cas if call.unknown => ":cas\t:timed-out".to_string(),
                Call::Cas => format!(":cas\t[{} {}]", call.expected.max(1) - 1, call.value - 1),
            };
            return writeln!(self.out, "INFO  jepsen.util - {client}\t:{phase}\t{rendered}");
        }
        let versioned = self.arguments.shape == "version" && !call.unknown;
        let ver = if versioned { format!(",\"ver\":{version}") } else { String::new() };
        if self.arguments.events {
            let value = match call.call {
                Call::Read if !call.unknown => format!(",\"v\":{}", Self::format_value(seen)),
                Call::Cas if !ok => format!(",\"seen\":{}", Self::format_value(seen)),
                _ => String::new(),
            };
            return writeln!(self.out, "{{\"p\":\"c{client}\",\"ret\":{end},\"r\":\"{phase}\"{value}{ver}}}");
        }
        let (ret, phase) = match (call.unknown, ok) {
            (true, _) => ("null".to_string(), "info"),
            (false, true) => (end.to_string(), "ok"),
            (false, false) => (end.to_string(), "fail"),
        };
        let tail = format!("\"inv\":{start},\"ret\":{ret},\"r\":\"{phase}\"{ver}}}");
        let head = format!("{{\"p\":\"c{client}\",\"f\":");
        match call.call {
            Call::Read if call.unknown => writeln!(self.out, "{head}\"get\",\"k\":\"k{key}\",{tail}"),
            Call::Read => {
                writeln!(self.out, "{head}\"get\",\"k\":\"k{key}\",\"v\":{},{tail}", Self::format_value(seen))
            }
            Call::Write => {
                writeln!(self.out, "{head}\"put\",\"k\":\"k{key}\",\"v\":{},{tail}", Self::format_value(call.value))
            }
            Call::Cas => {
                let (from, to) = (Self::format_value(call.expected), Self::format_value(call.value));
                let seen = if ok { String::new() } else { format!("\"seen\":{},", Self::format_value(seen)) };
                writeln!(self.out, "{head}\"cas\",\"k\":\"k{key}\",\"from\":{from},\"to\":{to},{seen}{tail}")
            }
        }
    }
}

/// An in-flight operation on a text key: the key, the operation kind, and the text it writes or returns.
type PendingTextOp = (usize, u8, String);

/// Generates a get/put/append history on a few text keys, in Porcupine's format.
fn append(arguments: &Arguments, out: &mut impl Write) -> io::Result<()> {
    let mut random = Random(arguments.seed);
    let mut texts = vec![String::new(); arguments.keys as usize];
    let mut waiting: Vec<Option<PendingTextOp>> = vec![None; arguments.clients as usize];
    let mut heap: BinaryHeap<ScheduledEvent> =
        (0..arguments.clients as usize).map(|slot| std::cmp::Reverse((random.below(20), 0, slot))).collect();
    let mut counts: VecDeque<u64> = vec![0; arguments.clients as usize].into();
    let mut invoked = 0;
    while let Some(std::cmp::Reverse((now, event_kind, slot))) = heap.pop() {
        match event_kind {
            0 if invoked < arguments.ops => {
                invoked += 1;
                let key = random.below(arguments.keys) as usize;
                let call = match random.below(100) {
                    0..50 => 0u8,
                    50..60 => 1,
                    _ => 2,
                };
                counts[slot] += 1;
                let text = format!("x {slot} {} y", counts[slot]);
                let end = now + 4 + random.below(60);
                heap.push(std::cmp::Reverse((now + 1 + random.below(end - now - 1), 1, slot)));
                heap.push(std::cmp::Reverse((end, 2, slot)));
                let (name, rendered) = match call {
                    0 => ("get", "nil".to_string()),
                    1 => ("put", format!("{text:?}")),
                    _ => ("append", format!("{text:?}")),
                };
                writeln!(out, "{{:process {slot}, :type :invoke, :f :{name}, :key \"{key}\", :value {rendered}}}")?;
                waiting[slot] = Some((key, call, text));
            }
            0 => {}
            1 => {
                let (key, call, text) = waiting[slot].as_mut().expect("an operation stays open until it returns");
                match call {
                    0 => text.clone_from(&texts[*key]),
                    1 => texts[*key].clone_from(text),
                    _ => texts[*key].push_str(text),
                }
            }
            _ => {
                let (key, call, text) = waiting[slot].take().expect("an operation stays open until it returns");
                let name = ["get", "put", "append"][usize::from(call)];
                writeln!(out, "{{:process {slot}, :type :ok, :f :{name}, :key \"{key}\", :value {text:?}}}")?;
                heap.push(std::cmp::Reverse((now + 1 + random.below(20), 0, slot)));
            }
        }
    }
    Ok(())
}

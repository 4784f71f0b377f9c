//! Generators for a single set, queue, counter or lock. In each round all clients call concurrently, and their
//! operations take effect in sequence while all are open.

use std::collections::VecDeque;
use std::io::{self, Write};

use crate::{Arguments, Random};

/// An operation's name, argument and result.
type Call = (&'static str, Option<String>, Option<String>);

struct Object {
    shape: String,
    elements: VecDeque<u64>,
    sum: u64,
    last_unique_value: u64,
}

impl Object {
    /// Generates the next operation and its result, and applies it if `takes_effect` is set.
    fn call(&mut self, random: &mut Random, takes_effect: bool) -> Call {
        self.last_unique_value += 1;
        let is_read = random.below(2) == 0;
        match self.shape.as_str() {
            "set" => {
                self.elements.extend(takes_effect.then_some(self.last_unique_value));
                ("add", Some(self.last_unique_value.to_string()), None)
            }
            "counter" if is_read => ("read", None, Some(self.sum.to_string())),
            "counter" => {
                self.sum += u64::from(takes_effect);
                ("add", Some("1".to_string()), None)
            }
            _ if is_read => {
                let taken = if takes_effect { self.elements.pop_front() } else { None };
                ("dequeue", None, Some(taken.map_or("null".to_string(), |taken| taken.to_string())))
            }
            _ => {
                self.elements.extend(takes_effect.then_some(self.last_unique_value));
                ("enqueue", Some(self.last_unique_value.to_string()), None)
            }
        }
    }
}

/// Generates a history of a set with a final read, a queue, or a counter. `--plant` drops the first element, or
/// overcounts by one.
pub(crate) fn objects(arguments: &Arguments, out: &mut impl Write) -> io::Result<()> {
    let mut random = Random(arguments.seed);
    let mut object = Object { shape: arguments.shape.clone(), elements: VecDeque::new(), sum: 0, last_unique_value: 0 };
    for at in 0..arguments.ops {
        let (round, client) = (at / arguments.clients, at % arguments.clients);
        let begin = round * 2 * arguments.clients + client;
        // The element taken by an unknown-outcome dequeue could not be recorded, so operations with a result always
        // complete.
        let unknown = random.below(100) < arguments.unknown;
        let takes_effect = !unknown || random.below(2) == 0;
        let (name, argument, result) = object.call(&mut random, takes_effect);
        let unknown = unknown && result.is_none();
        if arguments.plant && at == arguments.ops / 2 {
            object.elements.pop_front();
            object.sum += 1;
        }
        let value = argument.or(result).expect("an operation has an argument or a result");
        // A client whose operation timed out issues no more operations under that name.
        let client = if unknown { format!("u{at}") } else { format!("c{client}") };
        let (ret, end) =
            if unknown { ("null".to_string(), "info") } else { ((begin + arguments.clients).to_string(), "ok") };
        writeln!(
            out,
            "{{\"p\":\"{client}\",\"f\":\"{name}\",\"k\":\"k\",\"v\":{value},\"inv\":{begin},\"ret\":{ret},\"r\":\"{end}\"}}"
        )?;
    }
    if arguments.shape == "set" {
        let end = (arguments.ops / arguments.clients + 1) * 2 * arguments.clients;
        let rendered: Vec<String> = object.elements.iter().map(u64::to_string).collect();
        let rendered = rendered.join(",");
        writeln!(
            out,
            "{{\"p\":\"last\",\"f\":\"read\",\"k\":\"k\",\"v\":[{rendered}],\"inv\":{end},\"ret\":{},\"r\":\"ok\"}}",
            end + 1
        )?;
    }
    Ok(())
}

/// Generates a history of a lock that clients acquire in turn. `--plant` grants it to one client while another holds
/// it.
pub(crate) fn lock(arguments: &Arguments, out: &mut impl Write) -> io::Result<()> {
    const HOLD_TICKS: u64 = 4;
    for at in 0..arguments.ops / 2 {
        let client = at % arguments.clients;
        let acquired_at = (at + 1) * HOLD_TICKS;
        // The client has been waiting since it last released the lock.
        let requested_at = (at + 1).saturating_sub(arguments.clients) * HOLD_TICKS
            + if at < arguments.clients { 0 } else { HOLD_TICKS - 1 };
        let early = if arguments.plant && at == arguments.ops / 4 { HOLD_TICKS } else { 0 };
        for (name, begin, end) in
            [("acquire", requested_at, acquired_at - early), ("release", acquired_at + 1, acquired_at + 2)]
        {
            let begin = begin.min(end);
            writeln!(
                out,
                "{{\"p\":\"c{client}\",\"f\":\"{name}\",\"k\":\"k\",\"inv\":{begin},\"ret\":{end},\"r\":\"ok\"}}"
            )?;
        }
    }
    Ok(())
}

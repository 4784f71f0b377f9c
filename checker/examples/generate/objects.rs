//! Generators for a single set, queue, counter or lock. In each round all clients call concurrently, and their
//! operations take effect in sequence while all are open.

use std::collections::VecDeque;
use std::io::{self, Write};

use crate::{Arguments, Random};

/// An operation's name, argument and result.
type Call = (&'static str, Option<String>, Option<String>);

struct Object {
    shape: String,
    held: VecDeque<u64>,
    sum: u64,
    fresh: u64,
}

impl Object {
    /// Generates the next operation and its result, and applies it if `takes_effect` is set.
    fn call(&mut self, random: &mut Random, happens: bool) -> Call {
        self.fresh += 1;
        let takes = random.below(2) == 0;
        match self.shape.as_str() {
            "set" => {
                self.held.extend(happens.then_some(self.fresh));
                ("add", Some(self.fresh.to_string()), None)
            }
            "counter" if takes => ("read", None, Some(self.sum.to_string())),
            "counter" => {
                self.sum += u64::from(happens);
                ("add", Some("1".to_string()), None)
            }
            _ if takes => {
                let taken = if happens { self.held.pop_front() } else { None };
                ("dequeue", None, Some(taken.map_or("null".to_string(), |taken| taken.to_string())))
            }
            _ => {
                self.held.extend(happens.then_some(self.fresh));
                ("enqueue", Some(self.fresh.to_string()), None)
            }
        }
    }
}

/// Generates a history of a set with a final read, a queue, or a counter. `--plant` drops the first element, or
/// overcounts by one.
pub(crate) fn objects(arguments: &Arguments, out: &mut impl Write) -> io::Result<()> {
    let mut random = Random(arguments.seed);
    let mut object = Object { shape: arguments.shape.clone(), held: VecDeque::new(), sum: 0, fresh: 0 };
    for at in 0..arguments.ops {
        let (round, client) = (at / arguments.clients, at % arguments.clients);
        let begin = round * 2 * arguments.clients + client;
        // The element taken by an unknown-outcome dequeue could not be recorded, so operations with a result always
        // complete.
        let unknown = random.below(100) < arguments.unknown;
        let happens = !unknown || random.below(2) == 0;
        let (name, given, answer) = object.call(&mut random, happens);
        let unknown = unknown && answer.is_none();
        if arguments.plant && at == arguments.ops / 2 {
            object.held.pop_front();
            object.sum += 1;
        }
        let value = given.or(answer).expect("an operation has an argument or a result");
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
        let shown: Vec<String> = object.held.iter().map(u64::to_string).collect();
        let shown = shown.join(",");
        writeln!(
            out,
            "{{\"p\":\"last\",\"f\":\"read\",\"k\":\"k\",\"v\":[{shown}],\"inv\":{end},\"ret\":{},\"r\":\"ok\"}}",
            end + 1
        )?;
    }
    Ok(())
}

/// Generates a history of a lock that clients acquire in turn. `--plant` grants it to one client while another holds
/// it.
pub(crate) fn lock(arguments: &Arguments, out: &mut impl Write) -> io::Result<()> {
    const HELD: u64 = 4;
    for at in 0..arguments.ops / 2 {
        let client = at % arguments.clients;
        let got = (at + 1) * HELD;
        // The client has been waiting since it last released the lock.
        let asked =
            (at + 1).saturating_sub(arguments.clients) * HELD + if at < arguments.clients { 0 } else { HELD - 1 };
        let early = if arguments.plant && at == arguments.ops / 4 { HELD } else { 0 };
        for (name, begin, end) in [("acquire", asked, got - early), ("release", got + 1, got + 2)] {
            let begin = begin.min(end);
            writeln!(
                out,
                "{{\"p\":\"c{client}\",\"f\":\"{name}\",\"k\":\"k\",\"inv\":{begin},\"ret\":{end},\"r\":\"ok\"}}"
            )?;
        }
    }
    Ok(())
}

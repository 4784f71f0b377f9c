//! A cursor over a key's events that tracks the open calls at any point of the history.
//!
//! The window can be positioned before any event and moved in both directions. A call keeps the same slot while it is
//! open, so a bit mask over slots means the same to every engine.

use crate::history::Time;
use crate::history::value::FastMap;
use crate::model::Call;

/// The kind of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    /// An optional call is invoked and may take effect from now on.
    Offer,
    /// A required call is invoked.
    Invoke,
    /// A required call returns and must have taken effect.
    Return,
}

/// An event of a call, with its time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Event {
    pub(crate) at: Time,
    pub(crate) step: Step,
    pub(crate) call: u32,
}

/// A class of interchangeable optional calls.
#[derive(Clone, Debug)]
pub(crate) struct Class {
    pub(crate) op: u32,
    /// The calls in invocation order. A linearization that uses `n` of them uses the first `n`.
    pub(crate) calls: Vec<u32>,
    /// The number invoked before the window's position.
    pub(crate) offered: usize,
}

/// The events of one key, and the calls that are open before the next event.
#[derive(Clone, Debug)]
pub(crate) struct Window {
    pub(crate) events: Vec<Event>,
    /// Index of the next event.
    pub(crate) next: usize,
    pub(crate) open: Vec<Option<u32>>,
    pub(crate) classes: Vec<Class>,
    slots: Vec<u32>,
    class_of: Vec<u32>,
}

impl Window {
    pub(crate) fn new(calls: &[Call]) -> Self {
        let mut events = Vec::with_capacity(calls.len() * 2);
        for (number, call) in calls.iter().enumerate() {
            let number = number as u32;
            let begin = if call.optional { Step::Offer } else { Step::Invoke };
            events.push(Event { at: call.start, step: begin, call: number });
            if !call.optional {
                events.push(Event { at: call.end, step: Step::Return, call: number });
            }
        }
        // Intervals are closed, so at equal times invocations sort before returns.
        events.sort_unstable_by_key(|event| (event.at, event.step, event.call));
        let mut window = Window {
            next: 0,
            open: Vec::new(),
            classes: Vec::new(),
            slots: vec![0; calls.len()],
            class_of: vec![0; calls.len()],
            events: Vec::new(),
        };
        window.assign_slots(calls, &events);
        window.events = events;
        window
    }

    fn assign_slots(&mut self, calls: &[Call], events: &[Event]) {
        let mut free = Vec::new();
        let mut width = 0;
        let mut class_of_op = FastMap::default();
        for event in events {
            let number = event.call as usize;
            match event.step {
                Step::Invoke => {
                    self.slots[number] = free.pop().unwrap_or_else(|| {
                        width += 1;
                        width - 1
                    });
                }
                Step::Return => free.push(self.slots[number]),
                Step::Offer => {
                    let op = calls[number].op;
                    let class = *class_of_op.entry(op).or_insert_with(|| {
                        self.classes.push(Class { op, calls: Vec::new(), offered: 0 });
                        self.classes.len() - 1
                    });
                    self.classes[class].calls.push(event.call);
                    self.class_of[number] = class as u32;
                }
            }
        }
        self.open = vec![None; width as usize];
    }

    /// Returns the maximum number of concurrently open calls.
    pub(crate) fn width(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn slot(&self, call: u32) -> usize {
        self.slots[call as usize] as usize
    }

    /// Returns the latest return time that is strictly before the next event's time.
    pub(crate) fn returned_before(&self) -> Time {
        let now = self.events[self.next].at;
        let mut earlier = self.events[..self.next].iter().rev();
        earlier.find(|event| event.step == Step::Return && event.at < now).map_or(Time::MIN, |event| event.at)
    }

    /// Advances past the next event.
    pub(crate) fn advance(&mut self) {
        let Event { step, call, .. } = self.events[self.next];
        match step {
            Step::Offer => self.classes[self.class_of[call as usize] as usize].offered += 1,
            Step::Invoke => self.open[self.slots[call as usize] as usize] = Some(call),
            Step::Return => self.open[self.slots[call as usize] as usize] = None,
        }
        self.next += 1;
    }

    /// Moves to just before `event`.
    pub(crate) fn seek(&mut self, event: usize) {
        while self.next < event {
            self.advance();
        }
        while self.next > event {
            self.next -= 1;
            let Event { step, call, .. } = self.events[self.next];
            match step {
                Step::Offer => self.classes[self.class_of[call as usize] as usize].offered -= 1,
                Step::Invoke => self.open[self.slots[call as usize] as usize] = None,
                Step::Return => self.open[self.slots[call as usize] as usize] = Some(call),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeking_forward_and_backward_gives_same_window() {
        let call = |start, end, optional| Call { id: 0, start, end, optional, pure: false, observes: false, op: 3 };
        let calls = [call(0, 9, false), call(1, 2, false), call(2, 5, false), call(3, 0, true), call(6, 7, false)];
        let mut window = Window::new(&calls);
        let mut seen = Vec::new();
        for event in 0..window.events.len() {
            window.seek(event);
            seen.push((window.open.clone(), window.classes[0].offered));
        }
        for event in (0..window.events.len()).rev() {
            window.seek(event);
            assert_eq!(seen[event], (window.open.clone(), window.classes[0].offered));
        }
        assert_eq!(window.width(), 3, "a call that ends at 2 overlaps one that begins at 2");
    }
}

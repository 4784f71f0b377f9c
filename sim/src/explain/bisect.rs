//! Finds the point at which two runs that should be identical diverge.
//!
//! Both runs are stepped in lockstep until their digests differ. The result names the event just processed and every
//! node whose state differs.

use crate::debug::EventInfo;
use crate::debug::Session;
use crate::explain::difference::{Difference, differences};
use quorate_checker::escape;
use quorate_core::types::id::NodeId;
use std::fmt;

/// The maximum number of differing fields reported per node.
const FIELDS_MAX: usize = 12;

/// The point at which two runs diverge.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Divergence {
    /// The number of events after which the digests first differ.
    pub step: u64,
    /// The left run's event, or `None` if that run had ended.
    pub left: Option<EventInfo>,
    /// The right run's event, or `None` if that run had ended.
    pub right: Option<EventInfo>,
    /// The nodes whose states differ after the event, each with its first differing fields.
    pub nodes: Vec<(NodeId, Vec<Difference>)>,
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let show =
            |event: &Option<EventInfo>| event.as_ref().map_or("end of run".to_owned(), |event| event.to_string());
        writeln!(f, "the runs diverge at event {}", self.step)?;
        writeln!(f, "  left   {}", show(&self.left))?;
        writeln!(f, "  right  {}", show(&self.right))?;
        for (node, fields) in &self.nodes {
            writeln!(f, "  state of {node} differs after this event")?;
            for Difference { path, left, right } in fields {
                let [path, left, right] = [path, left, right].map(|text| escape(text));
                writeln!(f, "    {path}\n      left   {left}\n      right  {right}")?;
            }
        }
        Ok(())
    }
}

/// Steps two runs in lockstep and returns their first divergence, or `None` if they are identical to the end.
pub fn bisect(mut left: Session, mut right: Session) -> Option<Divergence> {
    loop {
        let (left_next, right_next) = (left.next_event(), right.next_event());
        let (left_advanced, right_advanced) = (left.step(), right.step());
        if left.digest() != right.digest() || left_advanced != right_advanced {
            let nodes = (1..=left.nodes().max(right.nodes())).map(NodeId);
            let differing = nodes.filter_map(|node| {
                let (left_state, right_state) =
                    (left.node(node).unwrap_or_default(), right.node(node).unwrap_or_default());
                (left_state != right_state).then(|| (node, differences(&left_state, &right_state, FIELDS_MAX)))
            });
            let nodes = differing.collect();
            return Some(Divergence {
                step: left.events().max(right.events()),
                left: left_next,
                right: right_next,
                nodes,
            });
        }
        if !left_advanced {
            return None;
        }
    }
}

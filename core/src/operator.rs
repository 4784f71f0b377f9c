//! Operator commands as sans-I/O state machines, shared by the command line and the simulator.

pub use quorate_node::operator::{
    Action, Advice, Command, Condition, Instruction, Joiner, Link, MemberReport, Newcomer, NodeReport, NodeView,
    Obstacle, Order, Outcome, Peer, Procedure, Progress, Refusal, Reply, ServingEvidence, Survey, Timeouts, advice,
    first_unused_id, id_to_join_with, id_to_offer,
};

//! Single-threaded benchmark of message encoding and decoding.
//!
//! `cargo bench -p quorate-core --bench wire_speed`

#![allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "the benchmark times the core from outside")]

use bytes::{Bytes, BytesMut};
use quorate_core::io::message::{
    Body, HintTargets, Message, QueryDetail, ReplicaReply, ReplicaRequest, Round, Route, Sender, TimestampRule,
};
use quorate_core::types::id::{Boot, ClusterId, Epoch, Incarnation, Key, LogPosition, NodeId, RequestId};
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Actor, Content, Dot, Hlc, Record, Summary, Version};
use quorate_core::wire::{self, Decoder, Limits};
use std::hint::black_box;
use std::time::Instant;

const CLUSTER: ClusterId = ClusterId(0x0123_4567_89ab_cdef);
/// Use many short rounds, so that the fastest one runs uninterrupted even on a busy machine.
const ROUNDS: u32 = 200;

fn main() {
    let request =
        RequestId { incarnation: Incarnation(0x1234_5678_9abc), boot: Boot(12), counter: 7_000_000, slot: 300 };
    let round = Round { request, phase: 1, epoch: Epoch(40) };
    let within = Duration::from_millis(900);
    let key = Key::new(Bytes::from_static(b"user:0000000123456789")).expect("the key is short enough");
    let version = Version {
        hlc: Hlc::from_ticks(1_700_000_000_123_456_789).expect("the timestamp is in range"),
        dot: Dot { actor: Actor { node: NodeId(3), incarnation: Incarnation(u64::MAX / 3) }, sequence: 9_000_000 },
    };
    let store = |bytes: usize| {
        let record = Record::versioned(version, Content::Value(vec![7; bytes].into()));
        Body::Replica(ReplicaRequest::Store {
            round,
            within,
            key: key.clone(),
            record,
            stamp: TimestampRule::Fresh,
            keep_for: HintTargets::NONE,
            route: Route::Direct,
        })
    };
    let query = ReplicaRequest::Query { round, within, key: key.clone(), wanted: QueryDetail::Record, of_hints: false };
    println!("{:<22} {:>8} {:>12} {:>16} {:>14}", "message", "bytes", "encode", "decode (stream)", "decode (whole)");
    for (name, body, iterations) in [
        ("Query", Body::Replica(query), 1_000),
        ("Store of 100 B", store(100), 1_000),
        ("Store of 1 KiB", store(1 << 10), 1_000),
        ("Store of 16 KiB", store(16 << 10), 500),
        ("Store of 1 MiB", store(1 << 20), 10),
        ("Stored", Body::ReplicaReply(ReplicaReply::Stored { round, held: Summary::of(version) }), 1_000),
    ] {
        measure(name, body, iterations);
    }
}

fn measure(name: &str, body: Body, iterations: u32) {
    let sender = Sender { incarnation: Incarnation(u64::MAX / 5), boot: Boot(12), position: LogPosition(1 << 34) };
    let message =
        Message { sender, clock: Hlc::from_ticks(1 << 60).expect("the timestamp is in range"), epoch: Epoch(4), body };
    let bytes = wire::encode(CLUSTER, 0, &message).into_bytes();
    let encode = fastest_nanos(iterations, || {
        for _ in 0..iterations {
            black_box(wire::encode(CLUSTER, 0, black_box(&message)));
        }
    });
    let whole = fastest_nanos(iterations, || {
        for _ in 0..iterations {
            black_box(wire::decode_whole(CLUSTER, black_box(bytes.clone())).expect("an encoded message decodes"));
        }
    });
    // Imitate a connection: each read is about 64 KiB and contains many messages.
    let per_read = (64 << 10) / bytes.len() + 1;
    let mut stream = f64::MAX;
    for _ in 0..ROUNDS {
        let reads = iterations as usize / per_read + 1;
        let mut inputs: Vec<_> = (0..reads).map(|_| BytesMut::from(&bytes.repeat(per_read)[..])).collect();
        let mut decoder = Decoder::new(CLUSTER, Limits::default());
        let begin = Instant::now();
        for input in &mut inputs {
            while let Some(message) = decoder.next(input).expect("an encoded message decodes") {
                black_box(message);
            }
        }
        stream = stream.min(begin.elapsed().as_nanos() as f64 / (reads * per_read) as f64);
    }
    println!("{name:<22} {:>8} {encode:>9.0} ns {stream:>13.0} ns {whole:>11.0} ns", bytes.len());
}

/// Returns the nanoseconds per iteration in the fastest round, which excludes interference from other processes.
fn fastest_nanos(iterations: u32, mut run: impl FnMut()) -> f64 {
    let round = |_| {
        let begin = Instant::now();
        run();
        begin.elapsed().as_nanos() as f64 / f64::from(iterations)
    };
    (0..ROUNDS).map(round).fold(f64::MAX, f64::min)
}

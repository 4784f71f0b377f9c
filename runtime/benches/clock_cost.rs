//! Measures the cost of reading each clock, in nanoseconds: `cargo bench -p quorate-runtime --bench clock_cost`.

use std::hint::black_box;
use std::time::{Instant, SystemTime};

use rustix::time::{ClockId, clock_gettime};

const READINGS: u32 = 10_000_000;

fn main() {
    #[cfg(target_os = "linux")]
    measure("boot-time clock", || clock_gettime(ClockId::Boottime).tv_nsec as u64);
    measure("monotonic clock", || clock_gettime(ClockId::Monotonic).tv_nsec as u64);
    measure("wall clock", || SystemTime::now().elapsed().map_or(0, |elapsed| elapsed.as_nanos() as u64));
}

fn measure(name: &str, read: impl Fn() -> u64) {
    let started = Instant::now();
    for _ in 0..READINGS {
        black_box(read());
    }
    let nanos = started.elapsed().as_nanos() as f64 / f64::from(READINGS);
    println!("{name:16} {nanos:6.1} ns per read");
}

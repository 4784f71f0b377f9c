use crate::{History, Kind, NEVER, Online, Operation, Options, Value};

#[test]
fn size_doubles_between_sweeps() {
    let (mut online, mut history) = (Online::new(&Options::default()), History::new());
    let key = history.key("k");
    // These writes are never observed, so a sweep frees nothing: all of them and the initial value stay in memory.
    let mut sweep_sizes = vec![0];
    for at in 0..1_000 {
        let client = history.client(&format!("c{at}"));
        let operation = Operation::new(client, key, Kind::Write, Value::Int(at), at, NEVER).unknown();
        online.on_invoke(at as u64, &operation);
        online.on_return(at as u64, &operation).expect("a write with an unknown outcome is always legal");
        sweep_sizes.push(online.keys[&key].size_after_sweep);
    }
    sweep_sizes.dedup();
    assert_eq!(sweep_sizes, [0, 17, 51, 119, 255, 527]);
    // A read with only one candidate write does not trigger a sweep either.
    let read = Operation::new(history.client("r"), key, Kind::Read, Value::Int(7), 2_000, 2_001);
    online.on_invoke(1_000, &read);
    online.on_return(1_000, &read).expect("7 was written");
    assert_eq!(online.keys[&key].size_after_sweep, 527);
}

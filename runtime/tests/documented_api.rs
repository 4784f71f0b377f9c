//! Uses each Rust name that the manual shows, so that a program which follows it keeps compiling. The tests of each crate
//! check the behaviour, and `acceptance/documented_names` has the names of all other interfaces.
#![cfg(feature = "store")]

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_checker::{History, Kind, Online, Operation, Options, Value, check_history};
use quorate_client::{Cause, Error, Expected, Level, Lock, ScriptValue, Tls};
use quorate_core::types::time::Now;
use quorate_core::{Effect, Effects, Input, Node};
use quorate_server::config::Config;
use quorate_server::driver::Host;
use quorate_server::observe::metrics::Metrics;
use quorate_server::peer::Peers;
use quorate_server::view::Cluster;
use quorate_sim::generate::Scenario;
use quorate_sim::{Ending, GenerateOptions, Plan, Report, Session, generate, run};
use quorate_storage::{Engine, MemoryStore};
use quorate_testing::{Failure, FaultKind, Sim, Simulation};
use quorate_traces::OpKind;

/// The names that the manual or a crate's page mentions without an example.
#[expect(unused_imports)]
mod mentioned {
    use quorate_core::cluster::ClusterVersion;
    use quorate_core::io::storage_op::{DurableState, Fact};
    use quorate_core::wire::Decoder;
    use quorate_core::{cluster, io, operator, storage, types};
    use quorate_server::{admin, client, config, driver, grpc, join_request, observe, peer, process};
    use quorate_server::{recorder, resp, secret, security, stream, tls, view};
    use quorate_sim::{Audit, Property, TimeTravel, Violation, failure, runner, shrink};
    use quorate_storage::{DiskStore, alarms, atomic_file};
    use quorate_traces::{FaultKind, NodeTrace, Plan, PlanTrace};
}

#[test]
fn checker_reads_builds_and_checks_histories() {
    let file = br#"{"quorate_history":1,"model":"kv","clock":"us"}
{"p":"c1","f":"get","k":"k","v":"never written","inv":0,"ret":10,"r":"ok"}"#;
    let recorded = quorate_checker::read(&file[..], None, None).unwrap();
    let report: quorate_checker::Report = check_history(&recorded.history, &recorded.options());
    assert_eq!(report.verdict.name(), "violation");

    let mut history = History::new();
    let client = history.client("c1");
    let key = history.key("k");
    history.push(Operation::new(client, key, Kind::Write, Value::text("a"), 0, 1));
    history.push(Operation::cas(client, key, Value::text("a"), Value::text("b"), 2, 3));
    assert_eq!(check_history(&history, &Options::default()).verdict.name(), "ok");
    assert_eq!(Online::new(&Options::default()).status().verdict().name(), "ok");
}

#[test]
fn simulator_runs_and_steps_through_a_plan() {
    let plan: Plan = generate(2, &GenerateOptions::of(Scenario::UnsafeQuorum));
    let report: Report = run(&plan);
    assert!(report.history.iter().any(|record| record.what == OpKind::Put && record.ending == Ending::Ok));

    let mut session = Session::new(&plan).unwrap();
    while session.step() {}
    assert_eq!(session.report().digest, report.digest);
}

#[tokio::test]
async fn program_hosts_a_node() {
    let flags = ["storage.engine=memory", "cluster.partitions=16"].map(String::from);
    let settings = Config::load(None, [], &flags).unwrap().check().unwrap();
    let new_node = || Node::bootstrap(settings.me, settings.bootstrap.clone(), settings.node.clone(), 1);

    let mut node = new_node();
    let mut effects = Effects::default();
    node.handle(Now::default(), Input::Tick, &mut effects);
    assert!(effects.drain().any(|effect| matches!(effect, Effect::Store { .. })));
    assert!(node.next_deadline().is_some());

    let cluster = Rc::new(Cluster::new(settings.view(), Arc::new(Metrics::new("test", "none", "0"))));
    let peers = Peers::new(settings.me, settings.bootstrap.clone(), 1 << 20);
    let engine = Engine::Memory(MemoryStore::default());
    let host = Host::new(new_node(), engine, peers, Rc::new(settings.endpoint(cluster)), Arc::default());
    assert_eq!(host.watch_cluster().borrow().members().len(), 1);
}

#[expect(dead_code, reason = "it only has to compile")]
fn application_test(tls: Tls) -> Result<(), Failure> {
    let simulation = Simulation::new().config("").seeds(0..1).faults([FaultKind::Pause, FaultKind::Crash]);
    let outcome = simulation.time_limit(Duration::MAX).try_run(|sim| application(sim, tls.clone()));
    Simulation::new().run(|sim| async move {
        sim.log(sim.random());
        drop((sim.now(), sim.stream(1), sim.connect().await, sim.spawn("worker", async |_| {})));
        sim.healed().await;
    });
    outcome.inspect_err(|failure| println!("{:?} {:?}", failure.seed(), failure.trace()))
}

async fn application(sim: Sim, tls: Tls) {
    let ttl = Duration::from_mins(1);
    let requests = async {
        quorate_client::Client::builder(["host:6379"]).login("user", "password").tls(tls).connect().await?;
        let client = sim.client().region("eu").timeout(ttl).connect().await?.with_level(Level::One).session();

        let entry = client.get("k").await?;
        client.put("k", "v").replacing(&entry).ttl(ttl).expires_at(sim.now()).await?;
        client.delete("k").await?;
        client.update("k", |_| entry.values.concat()).await?;
        client.compare_and_set("k", Expected::Missing, "v", Some(ttl)).await?;
        client.get_many(["k"]).await?;
        client.put_many([("k", "v")], None).await;
        client.delete_many(["k"]).await;
        client.expire("k", ttl).await?;
        client.persist("k").await?;
        client.add("k", client.increment("k", 1).await?).await?;
        client.scan("k").next_page_with_values().await?;
        client.range("{k}").from("a").after("b").to("c").next_page_with_values().await?;

        if let Some(mut lock) = client.try_lock("k", ttl).await?.or(client.lock("k", ttl, ttl).await?) {
            lock.renew(ttl).await?;
            sim.log(lock.fencing_token());
            Lock::release(lock).await?;
        }
        client.eval("return 1", "k", &[b"60"]).await
    };

    use Cause::{ClusterReplaced, Conflict, Denied, Invalid, Unavailable};
    assert!(matches!(
        requests.await,
        Ok(ScriptValue::Integer(1))
            | Err(Error::NotApplied { cause: Unavailable | Denied | Invalid | Conflict | ClusterReplaced, .. })
            | Err(Error::Indeterminate { .. } | Error::Script { .. })
    ));
}

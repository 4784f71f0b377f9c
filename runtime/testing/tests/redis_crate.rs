//! An application that uses the `redis` crate, through `Sim::stream`.

use std::time::Duration;

use quorate_testing::{Sim, Simulation};
use redis::aio::MultiplexedConnection;
use redis::{AsyncCommands, AsyncConnectionConfig, ProtocolVersion, RedisConnectionInfo, RedisResult};

async fn connect(sim: &Sim, node: u32, info: &RedisConnectionInfo) -> RedisResult<MultiplexedConnection> {
    let config = AsyncConnectionConfig::new().set_response_timeout(Some(Duration::from_secs(2)));
    let (connection, driver) = MultiplexedConnection::new_with_config(info, sim.stream(node), config).await?;
    tokio::spawn(driver);
    Ok(connection)
}

/// Runs a command for each of five sales, and after an error again on the next node.
async fn sell(sim: Sim, protocol: ProtocolVersion, command: fn(&str, u64) -> redis::Cmd) {
    let info = RedisConnectionInfo::default().set_protocol(protocol);
    let mut connection = connect(&sim, 1, &info).await;
    let (mut client_id, mut node, mut sale) = (None::<String>, 1, 1);
    while sale <= 5 {
        let attempt = async {
            let connection = connection.as_mut().map_err(|error| error.clone())?;
            if client_id.is_none() {
                client_id = Some(redis::cmd("Q.REGISTER").query_async(connection).await?);
            }
            command(client_id.as_ref().unwrap(), sale).exec_async(connection).await
        };
        let is_done = attempt.await.is_ok();
        tokio::time::sleep(Duration::from_millis(100)).await;
        if is_done {
            sale += 1;
        } else {
            node = node % 3 + 1;
            connection = connect(&sim, node, &info).await;
        }
    }

    sim.healed().await;
    let total: u64 = connect(&sim, 1, &info).await.unwrap().get("cas:sales").await.unwrap();
    assert_eq!(total, 5);
}

#[test]
fn report_has_the_commands_of_both_protocols() {
    for protocol in [ProtocolVersion::RESP2, ProtocolVersion::RESP3] {
        let increment = |_: &str, _| redis::cmd("INCR").arg("cas:sales").clone();
        let report = Simulation::new().try_run(|sim| sell(sim, protocol, increment)).unwrap_err().to_string();
        assert!(report.contains("INCR cas:sales → no reply") && report.contains("GET cas:sales → 6"), "{report}");
    }
}

#[test]
#[ignore = "slow"]
fn addition_that_is_retried_on_another_node_counts_once() {
    let add = |id: &str, sale| redis::cmd("Q.ADD").arg("cas:sales").arg(1).arg("ID").arg(id).arg(sale).clone();
    Simulation::new().run(|sim| sell(sim, ProtocolVersion::RESP2, add));
}

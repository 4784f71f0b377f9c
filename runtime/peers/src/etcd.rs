//! Starts a three-node etcd cluster, and implements its benchmark client.

use crate::{Client, Cluster, Kind, VALUE_BYTES};
use anyhow::{Context, Result, ensure};
use etcd_client::{Compare, CompareOp, Txn, TxnOp};
use std::path::Path;
use std::process::{Command, Stdio};

pub struct Node(etcd_client::Client);

fn client(node: usize) -> String {
    format!("http://127.0.0.1:{}", 12_379 + 10 * node)
}

fn peer(node: usize) -> String {
    format!("http://127.0.0.1:{}", 12_380 + 10 * node)
}

pub fn start(etcd: &str, folder: &Path) -> Result<Cluster> {
    let all = (0..3).map(|node| format!("n{node}={}", peer(node))).collect::<Vec<_>>().join(",");
    let start = |node: usize| {
        let mut command = Command::new(etcd);
        command.args(["--name", &format!("n{node}"), "--initial-cluster", &all, "--initial-cluster-state", "new"]);
        command.arg("--data-dir").arg(folder.join(format!("etcd{node}")));
        command.args(["--listen-client-urls", &client(node), "--advertise-client-urls", &client(node)]);
        command.args(["--listen-peer-urls", &peer(node), "--initial-advertise-peer-urls", &peer(node)]);
        command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().context("etcd")
    };
    Ok(Cluster((0..3).map(start).collect::<Result<_>>()?))
}

impl Client for Node {
    async fn connect(node: usize) -> Result<Self> {
        Ok(Self(etcd_client::Client::connect([client(node)], None).await?))
    }

    async fn send_request(&mut self, kind: Kind, key: &str, sequence: u64) -> Result<()> {
        let value = |sequence: u64| format!("{sequence:0VALUE_BYTES$}");
        match kind {
            Kind::Put => drop(self.0.put(key, value(sequence), None).await?),
            Kind::Get => drop(self.0.get(key, None).await?),
            Kind::Swap if sequence < 64 => drop(self.0.put(key, value(sequence), None).await?),
            Kind::Swap => {
                let condition = Compare::value(key, CompareOp::Equal, value(sequence - 64));
                let put = TxnOp::put(key, value(sequence), None);
                let response = self.0.txn(Txn::new().when([condition]).and_then([put])).await?;
                ensure!(response.succeeded(), "compare-and-set failed: the key had an unexpected value");
            }
        }
        Ok(())
    }
}

//! The client of etcd. It checks every reply.

use crate::workload::{Request, VALUE_BYTES, digits};
use anyhow::{Result, ensure};
use etcd_client::{Compare, CompareOp, KvClient, Txn, TxnOp};

pub struct Client(KvClient);

impl Client {
    pub async fn connect(port: u16) -> Result<Self> {
        Ok(Self(etcd_client::Client::connect([format!("http://127.0.0.1:{port}")], None).await?.kv_client()))
    }

    /// Sends the requests one at a time.
    pub async fn send(&mut self, requests: &[Request]) -> Result<()> {
        let (name, text) = (digits::<14>, digits::<VALUE_BYTES>);
        for request in requests {
            match *request {
                Request::Put { key, value } => drop(self.0.put(name(key), text(value), None).await?),
                Request::Get { key } => {
                    let response = self.0.get(name(key), None).await?;
                    ensure!(matches!(response.kvs(), [found] if found.value() == text(key)), "a read missed its value");
                }
                Request::Swap { key, old, new } => {
                    let condition = Compare::value(name(key), CompareOp::Equal, text(old));
                    let swap = Txn::new().when([condition]).and_then([TxnOp::put(name(key), text(new), None)]);
                    ensure!(self.0.txn(swap).await?.succeeded(), "compare-and-set found an unexpected value");
                }
            }
        }
        Ok(())
    }
}

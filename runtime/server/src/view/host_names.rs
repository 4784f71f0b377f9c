//! Resolves the host names of the members in the background, because `CLUSTER SHARDS` must report IP addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use super::Cluster;

const INTERVAL: Duration = Duration::from_secs(30);

impl Cluster {
    /// Returns the address of a member's host, or `None` if it is a name that has not been resolved.
    pub(crate) fn ip_of(&self, host: &str) -> Option<IpAddr> {
        host.parse().ok().or_else(|| self.resolved.borrow().get(host).copied())
    }

    /// Keeps the addresses up to date. Never returns.
    pub(crate) async fn resolve_host_names(self: Rc<Self>) {
        loop {
            let hosts: Vec<String> = self.view().members().iter().map(|member| member.host.clone()).collect();
            let mut resolved = BTreeMap::new();
            for host in hosts.into_iter().filter(|host| host.parse::<IpAddr>().is_err()) {
                // After a failed lookup, the previous address is the best guess.
                let found = tokio::net::lookup_host((host.clone(), 0)).await.ok().and_then(|mut found| found.next());
                resolved.extend(found.map(|address| address.ip()).or(self.ip_of(&host)).map(|ip| (host, ip)));
            }
            self.resolved.replace(resolved);
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

//! Tells whether the other end of a TCP connection belongs to the node's own account or to root.
//!
//! Both can read the data directory anyway, so they are the only callers that need no credentials. Linux reports the
//! owner of a socket in the same network namespace through `sock_diag(7)`. Where the system cannot tell, nobody passes.

use std::io;
use std::net::SocketAddr;

/// The two ends of a TCP connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ends {
    pub(super) local: SocketAddr,
    pub(super) remote: SocketAddr,
}

impl Ends {
    /// Fails unless the node's account or root owns the remote end. The error says which callers would pass.
    pub(super) fn check_account(self) -> Result<(), String> {
        let cannot_tell = |cause| format!("nobody, because its system cannot tell who owns a connection ({cause})");
        let owner_of = |ends| remote_owner(ends).map_err(cannot_tell);
        match owner_of(self)? {
            Some(owner) if owner == 0 || owner == rustix::process::geteuid().as_raw() => Ok(()),
            // A kernel without the module finds no socket at all, not even the node's own end.
            None if owner_of(Self { local: self.remote, remote: self.local })?.is_none() => {
                Err(cannot_tell(io::Error::other("the connection is closed, or the kernel lacks tcp_diag")))
            }
            Some(_) | None => Err("only its own account and root, on its own machine".to_owned()),
        }
    }
}

/// Returns the user id of the remote end, or `None` if no process in this network namespace has that socket open.
#[cfg(target_os = "linux")]
fn remote_owner(Ends { local, remote }: Ends) -> io::Result<Option<u32>> {
    use netlink_packet_core::{NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
    use netlink_packet_sock_diag::SockDiagMessage;
    use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, IPPROTO_TCP, TCP_LISTEN};
    use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
    use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

    const ANY_COOKIE: [u8; 8] = [0xff; 8];

    let socket_id = SocketId {
        source_port: remote.port(),
        destination_port: local.port(),
        source_address: remote.ip().to_canonical(),
        destination_address: local.ip().to_canonical(),
        interface_id: if let SocketAddr::V6(remote) = remote { remote.scope_id() } else { 0 },
        cookie: ANY_COOKIE,
    };
    let mut request = NetlinkMessage::from(SockDiagMessage::InetRequest(InetRequest {
        family: if socket_id.source_address.is_ipv4() { AF_INET } else { AF_INET6 },
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::empty(),
        states: StateFlags::all(),
        socket_id,
    }));
    request.header.flags = NLM_F_REQUEST;
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);

    // The kernel answers during the send, from a hash table, so this does not block.
    let socket =
        net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, Some(netlink::SOCK_DIAG))?;
    net::send(&socket, &bytes, SendFlags::empty())?;
    let mut reply = [0; 1_024];
    let (length, _) = net::recv(&socket, &mut reply, RecvFlags::DONTWAIT)?;

    match NetlinkMessage::<SockDiagMessage>::deserialize(&reply[..length]).map_err(io::Error::other)?.payload {
        NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(found)) => {
            // Without a match, the kernel returns a listener on the caller's port number. A socket that its process has
            // closed has no inode, and shows as root's.
            let is_callers = found.header.state != TCP_LISTEN && found.header.inode != 0;
            Ok(is_callers.then_some(found.header.uid))
        }
        NetlinkPayload::Error(error) if error.to_io().kind() == io::ErrorKind::NotFound => Ok(None),
        NetlinkPayload::Error(error) => Err(error.to_io()),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

#[cfg(not(target_os = "linux"))]
fn remote_owner(_: Ends) -> io::Result<Option<u32>> {
    Err(io::Error::other("that needs Linux"))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// Returns the client's socket, the server's, and the ends as the server sees them.
    fn connect(listening: &str, host: &str) -> io::Result<(TcpStream, TcpStream, Ends)> {
        let listener = TcpListener::bind((listening, 0))?;
        let client = TcpStream::connect((host, listener.local_addr()?.port()))?;
        let (server, remote) = listener.accept()?;
        let ends = Ends { local: server.local_addr()?, remote };
        Ok((client, server, ends))
    }

    #[test]
    fn own_connection_passes_in_every_address_family() {
        let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
        let ipv6 = [("::1", "::1"), ("::ffff:127.0.0.1", "127.0.0.1"), ("127.0.0.1", "::ffff:127.0.0.1")];
        for (listening, host) in [("127.0.0.2", "127.0.0.2")].into_iter().chain(ipv6.into_iter().filter(|_| has_ipv6)) {
            let (_client, _server, ends) = connect(listening, host).unwrap();
            assert_eq!(ends.check_account(), Ok(()), "{listening} from {host}");
        }
    }

    #[test]
    fn closed_socket_is_not_taken_for_roots() {
        let (client, _server, ends) = connect("127.0.0.1", "127.0.0.1").unwrap();
        client.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(ends.check_account(), Ok(()));

        drop(client);
        assert_eq!(remote_owner(ends).unwrap(), None);
    }

    #[test]
    fn listener_on_the_callers_port_is_not_taken_for_the_caller() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let ends = Ends { local: "127.0.0.1:1".parse().unwrap(), remote: listener.local_addr().unwrap() };
        assert_eq!(remote_owner(ends).unwrap(), None);
    }
}

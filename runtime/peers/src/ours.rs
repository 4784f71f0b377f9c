//! Benchmark driver for Quorate: starts a three-node cluster and sends requests over RESP.

use crate::{Client, Cluster, Kind, VALUE_BYTES};
use anyhow::{Context, Result, bail};
use std::path::Path;
use std::process::{Command, Stdio};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

pub struct Node(BufReader<TcpStream>);

/// Bootstraps a three-node cluster from the files that `quorate config new` generates.
pub fn start(quorate: &str, folder: &Path) -> Result<Cluster> {
    let files = folder.join("quorate");
    let members = ["config", "new", "--members", "127.0.0.1,127.0.0.1,127.0.0.1", "--out"];
    let status = Command::new(quorate).args(members).arg(&files).stdout(Stdio::null()).status()?;
    anyhow::ensure!(status.success(), "`quorate config new` failed");
    let start = |number: usize| {
        let file = files.join(format!("n{number}.toml"));
        let mut command = Command::new(quorate);
        command.arg("serve").arg("--config").arg(file).args(["--set", "cluster.bootstrap=true"]);
        command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().context("cannot start `quorate serve`")
    };
    Ok(Cluster((1..=3).map(start).collect::<Result<_>>()?))
}

impl Client for Node {
    async fn connect(node: usize) -> Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", 6379 + 10 * node as u16)).await?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    async fn send_request(&mut self, kind: Kind, key: &str, sequence: u64) -> Result<()> {
        let key = format!("cas:{key}");
        let value = |sequence: u64| format!("{sequence:0VALUE_BYTES$}");
        let arguments = match kind {
            Kind::Put => vec!["SET".to_owned(), key, value(sequence)],
            Kind::Get => vec!["GET".to_owned(), key],
            // Use plain writes first, to overwrite any value left by an earlier round.
            Kind::Swap if sequence < 64 => vec!["SET".to_owned(), key, value(sequence)],
            Kind::Swap => vec!["Q.CAS".to_owned(), key, value(sequence - 64), value(sequence)],
        };
        let mut request = format!("*{}\r\n", arguments.len());
        arguments.iter().for_each(|argument| request += &format!("${}\r\n{argument}\r\n", argument.len()));
        self.0.get_mut().write_all(request.as_bytes()).await?;
        let mut line = String::new();
        self.0.read_line(&mut line).await?;
        match (line.as_bytes().first(), line[1..].trim_end().parse::<i64>()) {
            (Some(b'$'), Ok(length @ 0..)) => {
                let mut value = vec![0; length as usize + 2];
                self.0.read_exact(&mut value).await?;
            }
            (Some(b'+' | b'$'), _) | (Some(b':'), Ok(1)) => {}
            _ => bail!("unexpected reply to {kind:?}: {line}"),
        }
        Ok(())
    }
}

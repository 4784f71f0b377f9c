//! A lock client: `SET NX PX` acquires, `SET IFEQ PX` renews and `DELEX IFEQ` releases.
//!
//! Every second pair of clients does the same with scripts, as lock libraries do.
//!
//! No request is retried. Without a definite reply, an acquisition counts as failed and a renewal extends nothing; any
//! lock that they leave behind expires.

use std::time::{Duration, Instant};

use quorate_core::types::version::Version;
use quorate_server::client::{Answer, KeyRequest, KeyResponse, Verb};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::super::transport::{Endpoint, Protocol, Transport};
use super::check::Hold;

pub(super) const TTL: Duration = Duration::from_millis(800);
/// The part of the TTL that a holder relies on. The rest allows for rounding, and for a wall clock that is being slewed.
const SAFE_TTL: Duration = Duration::from_millis(780);
/// Number of renewals by a holder that renews. Together they outlast the first TTL.
const RENEWALS: u32 = 3;
const RENEWAL_INTERVAL: Duration = Duration::from_millis(300);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

const ACQUIRE: &str =
    "if redis.call('exists', KEYS[1]) == 1 then return 0 end return redis.call('psetex', KEYS[1], ARGV[2], ARGV[1])";
const RENEW: &str = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('pexpire', KEYS[1], ARGV[2])";
const RELEASE: &str = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1])";

pub(super) struct LockClient {
    name: String,
    uses_scripts: bool,
    attempts: u64,
    started: Instant,
    rng: ChaCha8Rng,
    transports: Vec<Transport>,
}

impl LockClient {
    /// Creates client `number`, which measures times from `started`.
    pub(super) fn new(endpoints: &[Endpoint], number: u32, seed: u64, started: Instant) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(u64::MAX / 2 + u64::from(number));
        let transports = endpoints.iter().map(|endpoint| Transport::new(endpoint, CONNECT_TIMEOUT)).collect();
        Self { name: format!("l{number}"), uses_scripts: number / 2 % 2 == 1, attempts: 0, started, rng, transports }
    }

    /// Tries once to acquire the lock, and reads its fencing token.
    pub(super) async fn acquire(&mut self, key: &str) -> Option<Hold> {
        self.attempts += 1;
        let owner = format!("{}-{}", self.name, self.attempts);
        let sent = self.started.elapsed();
        if !self.write(&["SET", key, &owner, "NX", "PX", &TTL.as_millis().to_string()], (ACQUIRE, &owner)).await? {
            return None;
        }
        let acknowledged = self.started.elapsed();
        let fencing_token = self.fencing_token(key, &owner).await;
        Some(Hold { owner, sent, acknowledged, until: sent + SAFE_TTL, lost: None, fencing_token })
    }

    /// Sometimes renews the lock, and usually releases it. Returns whether it was abandoned instead.
    pub(super) async fn work(&mut self, key: &str, hold: &mut Hold) -> bool {
        if self.rng.random_range(0..8) == 0 {
            self.renew(key, hold).await;
        }
        if self.rng.random_range(0..8) == 0 {
            return true;
        }
        tokio::time::sleep(Duration::from_millis(self.rng.random_range(0..60))).await;
        let sent = self.started.elapsed();
        if self.write(&["DELEX", key, "IFEQ", &hold.owner], (RELEASE, &hold.owner)).await == Some(false) {
            self.on_refused(hold);
        }
        hold.until = hold.until.min(sent);
        false
    }

    /// Reads the lock through a random node. Returns `None` if there was no reply.
    pub(super) async fn read(&mut self, key: &str) -> Option<KeyResponse> {
        let request = KeyRequest { key: key.as_bytes(), ..KeyRequest::default() };
        self.transport().send(Protocol::Resp, Verb::Get, &request).await.ok()
    }

    async fn renew(&mut self, key: &str, hold: &mut Hold) {
        for _ in 0..RENEWALS {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            let sent = self.started.elapsed();
            let owner = &hold.owner;
            match self
                .write(&["SET", key, owner, "IFEQ", owner, "PX", &TTL.as_millis().to_string()], (RENEW, owner))
                .await
            {
                Some(true) => hold.until = sent + SAFE_TTL,
                Some(false) => return self.on_refused(hold),
                // This renewal may still be applied, and must not overtake a later one.
                None => return,
            }
        }
    }

    fn on_refused(&self, hold: &mut Hold) {
        hold.lost = hold.lost.or(Some(self.started.elapsed()).filter(|now| *now < hold.until));
    }

    /// Returns the key's version, provided that it still holds `owner`.
    async fn fencing_token(&mut self, key: &str, owner: &str) -> Option<Version> {
        let read = self.read(key).await.filter(|read| read.answer == Answer::Value(owner.into()))?;
        read.version?.parse().ok()
    }

    /// Sends a conditional write to a random node: `command`, or the script that does the same. Returns whether its
    /// condition held, if the reply says so.
    async fn write(&mut self, command: &[&str], (script, owner): (&str, &str)) -> Option<bool> {
        let scripted = ["EVAL", script, "1", command[1], owner, &TTL.as_millis().to_string()];
        let command = if self.uses_scripts { &scripted } else { command };
        let response = KeyResponse::from_conditional_reply(self.transport().command(command).await.ok()?);
        response.is_served().then_some(response.answer == Answer::Stored)
    }

    fn transport(&mut self) -> &mut Transport {
        let via = self.rng.random_range(0..self.transports.len());
        &mut self.transports[via]
    }
}

//! The demo's keyspaces: one for each mode, so that every workload runs whatever the default mode is.

use std::fmt::Write;

use quorate_core::types::keyspace::Mode;

/// The prefix of each mode. `lww:` exists only if another mode is the default.
const PREFIXES: [(&str, Mode); 4] =
    [("lww:", Mode::Lww), ("lin:", Mode::Register), ("cas:", Mode::Chain), ("sib:", Mode::Siblings)];
/// The prefix of the lww keyspace whose default level is `local_quorum`.
pub(super) const LOCAL_PREFIX: &str = "local:";
/// The start of the level workload's keys, after the prefix of their keyspace.
pub(super) const LEVEL_KEY_PREFIX: &str = "demo-level:";

/// The mapping between key prefixes and modes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Keyspaces {
    /// The mode of keys without a known prefix.
    pub(super) default_mode: Mode,
    /// Whether there are several regions and each has a replica of every key. `LOCAL_PREFIX` exists only then.
    pub(super) has_local: bool,
}

impl Keyspaces {
    pub(super) fn mode_of(self, key: &str) -> Mode {
        if self.is_local(key) {
            return Mode::Lww;
        }
        PREFIXES.into_iter().find(|(prefix, _)| key.starts_with(prefix)).map_or(self.default_mode, |(_, mode)| mode)
    }

    /// Returns the prefix that the workloads use for a mode. It is empty for the default mode.
    pub(super) fn prefix_of(self, mode: Mode) -> &'static str {
        let named = PREFIXES.into_iter().find(|(_, named)| *named == mode && mode != self.default_mode);
        named.map_or("", |(prefix, _)| prefix)
    }

    pub(super) fn is_local(self, key: &str) -> bool {
        self.has_local && key.starts_with(LOCAL_PREFIX)
    }

    /// Returns whether a key belongs to the level workload, which checks its keys itself.
    pub(super) fn is_level_key(self, key: &str) -> bool {
        key.strip_prefix(self.prefix_of(self.mode_of(key))).is_some_and(|rest| rest.starts_with(LEVEL_KEY_PREFIX))
    }

    pub(super) fn is_chain(self, key: &str) -> bool {
        self.mode_of(key) == Mode::Chain
    }

    pub(super) fn is_linearizable(self, key: &str) -> bool {
        matches!(self.mode_of(key), Mode::Register | Mode::Chain)
    }

    /// Says which keys are linearizable.
    pub(super) fn describe(self) -> &'static str {
        match self.default_mode {
            Mode::Lww | Mode::Siblings => "keys that start with lin: or cas: are linearizable",
            Mode::Register | Mode::Chain => "keys are linearizable unless they start with lww: or sib:",
        }
    }

    /// Returns the `[[keyspace]]` entries for `n` replicas. `r` and `w` are the quorums of the lww keyspace.
    pub(super) fn configuration(self, [n, r, w]: [usize; 3], replicas_per_region: &[(String, usize)]) -> String {
        let counts: Vec<String> = replicas_per_region.iter().map(|(name, count)| format!("{name} = {count}")).collect();
        let regions =
            if counts.is_empty() { String::new() } else { format!("regions = {{ {} }}\n", counts.join(", ")) };
        let named = PREFIXES.into_iter().filter(|(_, mode)| *mode != Mode::Lww || self.default_mode != Mode::Lww);
        let local = self.has_local.then_some((LOCAL_PREFIX, Mode::Lww));
        let mut text = String::new();
        for (prefix, mode) in [("", self.default_mode)].into_iter().chain(named).chain(local) {
            let settings = match mode {
                Mode::Lww if self.is_local(prefix) => "level = \"local_quorum\"\n".to_owned(),
                Mode::Lww => format!("r = {r}\nw = {w}\n"),
                Mode::Siblings => "sloppy = true\n".to_owned(),
                Mode::Register | Mode::Chain => String::new(),
            };
            let mode = mode.rules().name;
            write!(text, "\n[[keyspace]]\nprefix = {prefix:?}\nmode = {mode:?}\nn = {n}\n{regions}{settings}")
                .expect("writing to a String cannot fail");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mode_has_a_configured_prefix_under_every_default() {
        for &default_mode in Mode::ALL {
            let keyspaces = Keyspaces { default_mode, has_local: false };
            assert_eq!(keyspaces.prefix_of(default_mode), "");
            for &mode in Mode::ALL {
                let prefix = keyspaces.prefix_of(mode);
                assert_eq!(keyspaces.mode_of(&format!("{prefix}k")), mode);
                let entry = format!("prefix = {prefix:?}\nmode = {:?}", mode.rules().name);
                assert!(keyspaces.configuration([3, 2, 2], &[]).contains(&entry), "{entry}");
            }
        }
    }

    #[test]
    fn every_keyspace_gets_the_replicas_per_region() {
        let keyspaces = Keyspaces { default_mode: Mode::Chain, has_local: true };
        let text = keyspaces.configuration([5, 3, 3], &[("eu".to_owned(), 3), ("us".to_owned(), 2)]);
        assert_eq!(text.matches("regions = { eu = 3, us = 2 }").count(), text.matches("[[keyspace]]").count());
        assert!(text.ends_with("level = \"local_quorum\"\n") && keyspaces.mode_of("local:k") == Mode::Lww, "{text}");
    }
}

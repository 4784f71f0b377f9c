//! The defaults that depend on whether the cluster was bootstrapped in several regions.
//!
//! The election timeout should be equal on all members. The bootstrap configuration is the same on all of them and never
//! changes, so it decides, and not the current members.

use super::check::Settings;
use super::keys::{Sections, TimeoutsSection};
use super::value::Span;
use quorate_core::types::config::{Member, server_defaults};

impl Sections {
    pub(super) fn mark_explicit(&mut self, section: &str, key: &str) {
        self.explicit.election |= (section, key) == ("timeouts", "election");
    }

    /// Returns whether a key has a regional default, and if so, whether that applies. A program may also have assigned
    /// the field.
    pub(super) fn follows_regions(&self, section: &str, key: &str) -> Option<bool> {
        let (timeouts, defaults) = (&self.timeouts, TimeoutsSection::default());
        let is_regional = (section, key) == ("timeouts", "election");
        is_regional.then(|| !self.explicit.election && timeouts.election == defaults.election)
    }

    pub(super) fn apply_regional_defaults(&mut self, has_regions: bool) {
        let defaults = server_defaults(has_regions);
        if self.follows_regions("timeouts", "election") == Some(true) {
            self.timeouts.election = Span(defaults.election_timeout);
        }
    }
}

impl Settings {
    /// Applies the defaults for the bootstrap configuration. A joining node calls this again once it has fetched that.
    pub(crate) fn with_regional_defaults(mut self) -> Self {
        let regions = self.bootstrap.members().iter().map(|member| member.region.as_str());
        self.sections.apply_regional_defaults(are_several(regions));
        self.node.election_timeout = self.sections.timeouts.election.0;
        self
    }
}

/// Returns whether the members' regions differ. An empty name stands for the default region.
pub(super) fn are_several<'a>(regions: impl Iterator<Item = &'a str>) -> bool {
    let mut regions = regions.map(|region| if region.is_empty() { Member::REGION } else { region });
    regions.next().is_some_and(|first| regions.any(|region| region != first))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, JoiningNode};
    use quorate_core::types::time::Duration;

    fn config(second_region: &str, flags: &[&str]) -> Config {
        let member = |id: u16, region: &str| {
            format!(
                "[[member]]\nid = {id}\npeer = '127.0.0.1:74{id}0'\nclient = '127.0.0.1:63{id}9'\nregion = '{region}'\n"
            )
        };
        let file = format!("node.id = 'n1'\n{}{}", member(1, "eu"), member(2, second_region));
        Config::load(Some(("n1.toml", &file)), [], &Vec::from_iter(flags.iter().map(|flag| (*flag).to_owned())))
            .unwrap()
    }

    fn millis(settings: &Settings) -> [u64; 2] {
        [settings.node.election_timeout, settings.node.lease].map(|time: Duration| time.as_micros() / 1_000)
    }

    #[test]
    fn unset_timeouts_follow_the_regions_of_the_bootstrap_members() {
        assert_eq!(millis(&config("eu", &[]).check().unwrap()), [300, 0]);
        assert_eq!(millis(&config("us", &[]).check().unwrap()), [1_500, 0]);
        assert_eq!(millis(&config("us", &["timeouts.election=300ms"]).check().unwrap()), [300, 0]);
        assert!(config("us", &[]).print().contains("# election = "));
    }

    #[test]
    fn joining_node_gets_the_timeouts_of_the_members() {
        for flags in [&[][..], &["timeouts.lease=250ms"]] {
            let member = config("us", flags);
            let file = JoiningNode::new(&member, "n3", "127.0.0.1", &[]).unwrap().file;
            let joiner = Config::load(Some(("n3.toml", &file)), [], &[]).unwrap().check().unwrap();
            let member = member.check().unwrap();
            let joiner = Settings { bootstrap: member.bootstrap.clone(), ..joiner }.with_regional_defaults();
            assert_eq!(millis(&joiner), millis(&member));
        }
    }
}

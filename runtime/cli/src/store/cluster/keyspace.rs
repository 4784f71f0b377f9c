//! `quorate cluster keyspace`: adds a keyspace, and changes default levels and replica counts.

use std::collections::BTreeMap;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Args, Subcommand};
use quorate_core::cluster::{Amendment, ClusterState};
use quorate_core::types::config::BootstrapConfig;
use quorate_core::types::keyspace::{self, Keyspace, Mode, Regional};
use quorate_server::view::ClusterView;

use super::change::{ChangeArgs, Plan, amended};
use crate::shared::console::Console;
use crate::shared::exit::{CommandResult, Failure};

/// Add a keyspace, or change its default levels or its replicas
#[derive(Args, Debug)]
pub(crate) struct Keyspaces {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    Add(Add),
    Cancel(Cancel),
    Levels(Levels),
    Replicas(Replicas),
}

/// Add a keyspace for a prefix under which no key exists
///
/// Every member must be up. Requests under the prefix may fail until all members have confirmed that they hold no
/// such key or tombstone; if one does, the command is refused. A keyspace cannot be removed, and its mode never
/// changes.
///
/// Without --n and --regions, it gets the replicas of the keyspace that now contains the prefix. R and W default to a
/// majority.
#[derive(Args, Debug)]
struct Add {
    /// The key prefix
    prefix: String,
    /// Conflict resolution and consistency guarantees
    #[arg(long, value_parser = crate::shared::units::mode())]
    mode: Mode,
    #[command(flatten)]
    replicas: ReplicaArgs,
    #[command(flatten)]
    levels: LevelArgs,
    /// Let other members accept writes for unreachable replicas (lww and siblings only)
    #[arg(long)]
    sloppy: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Stop adding a keyspace, so that its prefix stays with the enclosing keyspace
#[derive(Args, Debug)]
struct Cancel {
    /// The prefix of the pending keyspace, as shown by `quorate cluster status`
    prefix: String,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Change the default consistency levels of an lww or siblings keyspace
///
/// Every member must be up. The new guarantee covers the writes that begin after this command has succeeded; run
/// `quorate cluster repair` to extend it to older ones.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("new").args(["r", "w", "level"]).multiple(true).required(true)))]
struct Levels {
    /// The keyspace's prefix; '' is the default keyspace
    prefix: String,
    #[command(flatten)]
    levels: LevelArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Change the number of replicas or their regions, and wait until the data has moved
///
/// Keyspaces in one placement group share their replicas and change together; --dry-run lists them.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("new").args(["n", "regions"]).required(true)))]
struct Replicas {
    /// The keyspace's prefix; '' is the default keyspace
    #[arg(required_unless_present = "all")]
    prefix: Option<String>,
    /// Change every keyspace
    #[arg(long, conflicts_with = "prefix")]
    all: bool,
    #[command(flatten)]
    replicas: ReplicaArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Args, Debug)]
struct ReplicaArgs {
    /// Number of replicas of each key, spread over all regions
    #[arg(long, value_parser = count)]
    n: Option<u8>,
    /// Number of replicas in each region, such as eu=3,us=2
    #[arg(long, value_parser = regions, value_name = "REGION=N,...", conflicts_with = "n")]
    regions: Option<BTreeMap<String, u8>>,
}

#[derive(Args, Debug)]
struct LevelArgs {
    /// Number of replicas that a read waits for
    #[arg(long, value_parser = count)]
    r: Option<u8>,
    /// Number of replicas that a write waits for
    #[arg(long, value_parser = count)]
    w: Option<u8>,
    /// A regional level, instead of R and W
    #[arg(long, value_parser = level_parser(), conflicts_with_all = ["r", "w"])]
    level: Option<Regional>,
}

impl Keyspaces {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        match &self.action {
            Action::Add(add) => add.change.run(console, |_, state| add.plan(state)),
            Action::Cancel(cancel) => cancel.change.run(console, |_, state| cancel.plan(state)),
            Action::Levels(levels) => levels.change.run(console, |_, state| levels.plan(state)),
            Action::Replicas(replicas) => replicas.change.run(console, |_, state| replicas.plan(state)),
        }
    }
}

impl Add {
    fn plan(&self, state: &ClusterState) -> Result<Plan, Failure> {
        let LevelArgs { r, w, level } = self.levels;
        if r.or(w).is_some() || level.is_some() || self.sloppy {
            require_tunable(self.mode)?;
        }
        let enclosing = state.keyspace_number(self.prefix.as_bytes()).map(|at| &state.keyspaces()[at]);
        let replicas = self.replicas.target().or(enclosing.map(|keyspace| (keyspace.n, keyspace.regions.clone())));
        let (n, regions) =
            replicas.ok_or_else(|| Failure::usage("no keyspace contains this prefix; pass --n or --regions"))?;
        let counts = [n, r.unwrap_or(n / 2 + 1), w.unwrap_or(n / 2 + 1)];
        let keyspace = Keyspace {
            sloppy: self.sloppy,
            regions,
            level,
            ..Keyspace::new(self.prefix.clone().into(), self.mode, counts)
        };
        let summary = format!("add the keyspace {}", ClusterView::describe_keyspace(&keyspace));
        Ok(Plan {
            warnings: Vec::from_iter(overlap_warning(&keyspace)),
            ..Plan::new(Amendment::AddKeyspace(keyspace), summary)
        })
    }
}

impl Cancel {
    fn plan(&self, state: &ClusterState) -> Result<Plan, Failure> {
        let prefix = quoted(self.prefix.as_bytes());
        if find(state, &self.prefix).is_ok() {
            return Err(Failure::usage(format!("the keyspace {prefix} is already active and cannot be removed")));
        }
        let amendment = Amendment::CancelKeyspace { prefix: self.prefix.clone().into() };
        Ok(Plan::new(amendment, format!("stop adding the keyspace {prefix}")))
    }
}

impl Levels {
    fn plan(&self, state: &ClusterState) -> Result<Plan, Failure> {
        let current = find(state, &self.prefix)?;
        require_tunable(current.mode)?;
        let (r, w, level) = (self.levels.r.unwrap_or(current.r), self.levels.w.unwrap_or(current.w), self.levels.level);
        let changed = Keyspace { r, w, level, ..current.clone() };
        Ok(Plan {
            summary: format!("change the levels to {}", ClusterView::describe_keyspace(&changed)),
            warnings: Vec::from_iter(overlap_warning(&changed)),
            amendments: vec![Amendment::SetLevels { prefix: changed.prefix, r, w, level }],
        })
    }
}

impl Replicas {
    fn plan(&self, state: &ClusterState) -> Result<Plan, Failure> {
        let (n, regions) = self.replicas.target().expect("the parser requires --n or --regions");
        let named = self.prefix.as_deref().map(|prefix| find(state, prefix)).transpose()?;
        let is_selected = |keyspace: &&Keyspace| named.is_none_or(|named| named == *keyspace);
        let (mut amendments, mut changed, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
        for (group, _) in state.groups() {
            let Some(selected) = state.keyspaces_of(group).find(is_selected) else { continue };
            let prefix = quoted(&selected.prefix);
            let others = prefixes(state.keyspaces_of(group).filter(|keyspace| !is_selected(keyspace)));
            if !others.is_empty() {
                warnings.push(format!("these keyspaces share their replicas with {prefix} and change too: {others}"));
            }
            if regions.is_empty() && !selected.regions.is_empty() {
                warnings.push(format!("{prefix} will no longer be pinned to regions; to keep that, use --regions"));
            }
            let amendment = Amendment::SetReplicas { prefix: selected.prefix.clone(), n, regions: regions.clone() };
            changed.extend(amended(state.clone(), &amendment).keyspaces_of(group).cloned());
            amendments.push(amendment);
        }
        warnings.extend(changed.iter().filter_map(overlap_warning));
        let changed: Vec<String> = changed.iter().map(ClusterView::describe_keyspace).collect();
        Ok(Plan { amendments, summary: format!("change the replicas to {}", changed.join(", ")), warnings })
    }
}

impl ReplicaArgs {
    /// Returns the replica count and the count per region, if either flag was given.
    fn target(&self) -> Option<(u8, BTreeMap<String, u8>)> {
        match &self.regions {
            Some(regions) => Some((regions.values().copied().fold(0, u8::saturating_add), regions.clone())),
            None => Some((self.n?, BTreeMap::new())),
        }
    }
}

fn find<'a>(state: &'a ClusterState, prefix: &str) -> Result<&'a Keyspace, Failure> {
    state.keyspaces().iter().find(|keyspace| keyspace.prefix == prefix).ok_or_else(|| {
        let (prefix, all) = (quoted(prefix.as_bytes()), prefixes(state.keyspaces().iter()));
        Failure::usage(format!("no keyspace has the prefix {prefix}; the prefixes are {all}"))
    })
}

fn require_tunable(mode: Mode) -> Result<(), Failure> {
    match mode.rules().levels {
        keyspace::Levels::PerRequest => Ok(()),
        keyspace::Levels::Majority => Err(Failure::usage(format!(
            "mode {} has a fixed level; only lww and siblings keyspaces have default levels and sloppy quorums",
            mode.rules().name
        ))),
    }
}

/// Returns a warning if the default read and write quorums need not intersect.
fn overlap_warning(keyspace: &Keyspace) -> Option<String> {
    let Keyspace { prefix, n, r, w, level, .. } = keyspace;
    (keyspace.rules().levels == keyspace::Levels::PerRequest && level.is_none() && r + w <= *n).then(|| {
        format!(
            "{} will have r + w <= n ({r} + {w} <= {n}), so a read may miss an acknowledged write; see: quorate \
             cluster keyspace levels",
            quoted(prefix)
        )
    })
}

fn quoted(prefix: &[u8]) -> String {
    format!("\"{}\"", prefix.escape_ascii())
}

fn prefixes<'a>(keyspaces: impl Iterator<Item = &'a Keyspace>) -> String {
    keyspaces.map(|keyspace| quoted(&keyspace.prefix)).collect::<Vec<_>>().join(", ")
}

fn count(text: &str) -> Result<u8, String> {
    let limit = BootstrapConfig::RF_LIMIT;
    text.parse().ok().filter(|count| (1..=limit).contains(count)).ok_or(format!("expected a number from 1 to {limit}"))
}

fn regions(text: &str) -> Result<BTreeMap<String, u8>, String> {
    let mut regions = BTreeMap::new();
    for part in text.split(',') {
        let (region, replicas) = part.split_once('=').ok_or("expected REGION=N, such as eu=3,us=2")?;
        if regions.insert(region.to_owned(), count(replicas)?).is_some() {
            return Err(format!("the region {region:?} is listed twice"));
        }
    }
    if regions.values().copied().fold(0, u8::saturating_add) > BootstrapConfig::RF_LIMIT {
        return Err(format!("a key can have at most {} replicas", BootstrapConfig::RF_LIMIT));
    }
    Ok(regions)
}

fn level_parser() -> impl TypedValueParser<Value = Regional> {
    let by_name = |name: String| Regional::ALL.into_iter().find(|level| level.name() == name);
    let names = PossibleValuesParser::new(Regional::ALL.map(Regional::name));
    names.map(move |name| by_name(name).expect("the parser accepts only names of levels"))
}

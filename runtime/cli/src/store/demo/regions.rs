//! The demo's regions: parses `--regions`, and assigns the nodes to them.

use std::str::FromStr;

/// The largest number of nodes in a demo, and therefore of regions.
pub(super) const NODES_MAX: u8 = 9;
const NODES_DEFAULT: usize = 3;
const NAME_BYTES_MAX: usize = 16;

/// One region and the indices of its nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Region {
    pub(super) name: String,
    pub(super) nodes: Vec<usize>,
}

/// The value of `--regions`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RegionsFlag {
    /// `3`: regions named `region1`, `region2` and so on, to which the nodes are assigned round-robin.
    Count(usize),
    /// `eu=3,us=2`: the name and the number of nodes of each region. Nodes are assigned in this order.
    Named(Vec<(String, usize)>),
}

impl FromStr for RegionsFlag {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        if text.parse::<i64>().is_ok() {
            return parse_count(text).map(Self::Count).ok_or_else(|| format!("expected 1 to {NODES_MAX} regions"));
        }
        let mut regions: Vec<(String, usize)> = Vec::new();
        for entry in text.split(',') {
            let (name, size) = parse_entry(entry.trim())?;
            if regions.iter().any(|(earlier, _)| *earlier == name) {
                return Err(format!("region {name} is listed twice"));
            }
            regions.push((name, size));
        }
        let nodes: usize = regions.iter().map(|(_, size)| size).sum();
        if nodes > usize::from(NODES_MAX) {
            return Err(format!("these regions have {nodes} nodes, but the demo runs at most {NODES_MAX}"));
        }
        Ok(Self::Named(regions))
    }
}

impl RegionsFlag {
    /// Returns the regions. `nodes` is the value of `--nodes`, if it was given.
    pub(super) fn assign(&self, nodes: Option<usize>) -> Result<Vec<Region>, String> {
        match self {
            &Self::Count(count) => {
                let nodes = nodes.unwrap_or(NODES_DEFAULT.max(count));
                if count > nodes {
                    return Err(format!("{nodes} nodes can form 1 to {nodes} regions, not {count}"));
                }
                let region = |first: usize| Region {
                    name: format!("region{}", first + 1),
                    nodes: (first..nodes).step_by(count).collect(),
                };
                Ok((0..count).map(region).collect())
            }
            Self::Named(sizes) => {
                let total: usize = sizes.iter().map(|(_, size)| size).sum();
                if let Some(nodes) = nodes.filter(|nodes| *nodes != total) {
                    return Err(format!("--regions lists {total} nodes, but --nodes is {nodes}; leave out --nodes"));
                }
                let mut indices = 0..total;
                let region = |(name, size): &(String, usize)| Region {
                    name: name.clone(),
                    nodes: indices.by_ref().take(*size).collect(),
                };
                Ok(sizes.iter().map(region).collect())
            }
        }
    }
}

/// Returns the region of a node.
pub(super) fn region_of(regions: &[Region], node: usize) -> &Region {
    regions.iter().find(|region| region.nodes.contains(&node)).expect("every node is in a region")
}

/// Lists nodes by name, such as `n1, n2`.
pub(super) fn node_names(nodes: &[usize]) -> String {
    nodes.iter().map(|node| format!("n{}", node + 1)).collect::<Vec<_>>().join(", ")
}

/// Parses `eu=3`.
fn parse_entry(entry: &str) -> Result<(String, usize), String> {
    let Some((name, size)) = entry.split_once('=') else {
        return Err(format!("'{entry}' is not NAME=NODES; expected a list such as eu=3,us=2,ap=2, or a number"));
    };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
        return Err(format!("'{name}' is not a region name; expected 1 to {NAME_BYTES_MAX} letters, digits, - or _"));
    }
    let size = parse_count(size).ok_or_else(|| format!("region {name} needs 1 to {NODES_MAX} nodes, not '{size}'"))?;
    Ok((name.to_owned(), size))
}

fn parse_count(text: &str) -> Option<usize> {
    text.parse().ok().filter(|count| (1..=usize::from(NODES_MAX)).contains(count))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assign(flag: &str, nodes: Option<usize>) -> Result<String, String> {
        let regions = flag.parse::<RegionsFlag>()?.assign(nodes)?;
        let describe = |Region { name, nodes }: &Region| format!("{name}: {}", node_names(nodes));
        Ok(regions.iter().map(describe).collect::<Vec<_>>().join("; "))
    }

    #[test]
    fn numbered_regions_get_nodes_round_robin_and_named_ones_in_order() {
        for (flag, nodes, expected) in [
            ("1", None, "region1: n1, n2, n3"),
            ("2", Some(5), "region1: n1, n3, n5; region2: n2, n4"),
            ("4", None, "region1: n1; region2: n2; region3: n3; region4: n4"),
            ("eu=3, us=2,ap=1", None, "eu: n1, n2, n3; us: n4, n5; ap: n6"),
            ("eu=1,us=1", Some(2), "eu: n1; us: n2"),
        ] {
            assert_eq!(assign(flag, nodes).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn bad_regions_are_rejected_with_the_reason() {
        for (flag, nodes, expected) in [
            ("0", None, "expected 1 to 9 regions"),
            ("10", None, "expected 1 to 9 regions"),
            ("4", Some(3), "3 nodes can form 1 to 3 regions, not 4"),
            ("eu,us", None, "'eu' is not NAME=NODES"),
            ("eu=3,", None, "'' is not NAME=NODES"),
            ("=3", None, "'' is not a region name"),
            ("e\"u=3", None, "is not a region name"),
            ("eu=0", None, "region eu needs 1 to 9 nodes, not '0'"),
            ("eu=2,eu=1", None, "region eu is listed twice"),
            ("eu=5,us=5", None, "have 10 nodes"),
            ("eu=2,us=2", Some(3), "--regions lists 4 nodes, but --nodes is 3"),
        ] {
            let error = assign(flag, nodes).unwrap_err();
            assert!(error.contains(expected), "{flag}: {error}");
        }
    }
}

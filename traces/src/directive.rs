//! Directives: a plan's decisions about individual messages, which override its random streams.

use quorate_core::types::id::NodeId;
use serde::{Deserialize, Serialize};

/// A stable name for a message, as in `n4>n3/Hint#7`: the `count`-th message of its kind on its link.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageName {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The message kind.
    pub kind: String,
    /// Its number among the messages of that kind on that link, starting at 1.
    pub count: u32,
}

impl std::fmt::Display for MessageName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { from, to, kind, count } = self;
        write!(f, "{from}>{to}/{kind}#{count}")
    }
}

impl std::str::FromStr for MessageName {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const INVALID: &str = "invalid message name; expected the form n4>n3/Query#7";
        let node = |text: &str| text.strip_prefix('n').and_then(|digits| digits.parse().ok()).map(NodeId);
        let (link, rest) = text.split_once('/').ok_or(INVALID)?;
        let (from, to) = link.split_once('>').ok_or(INVALID)?;
        let (kind, count) = rest.split_once('#').ok_or(INVALID)?;
        let name = Self {
            from: node(from).ok_or(INVALID)?,
            to: node(to).ok_or(INVALID)?,
            kind: kind.to_owned(),
            count: count.parse().map_err(|_| INVALID)?,
        };
        // Accept only the canonical spelling, so that equal runs have equal files.
        if kind.is_empty() || name.to_string() != text { Err(INVALID) } else { Ok(name) }
    }
}

impl Serialize for MessageName {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for MessageName {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}

/// A decision about one message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Directive {
    /// The message it applies to.
    #[serde(rename = "m")]
    pub message: MessageName,
    /// The action to take.
    pub act: Act,
    /// For a delay, the added latency. For a repeat, the time between the original and the duplicate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<u64>,
}

/// The action that a directive applies to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Act {
    /// Drop the message.
    Drop,
    /// Delay the message.
    Delay,
    /// Deliver the message twice.
    Repeat,
    /// Deliver the message even during a period of message loss. Network partitions still apply.
    Deliver,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_name_has_one_canonical_form() {
        for text in ["n4>n3/Query#7", "n1>n12/Stored#1"] {
            assert_eq!(text.parse::<MessageName>().unwrap().to_string(), text);
        }
        for text in
            ["", "n4>n3", "n4>n3/Query", "n4>n3/Query#", "n04>n3/Query#7", "4>n3/Query#7", "n4>n3/#7", "n4>n3/Q#+7"]
        {
            assert!(text.parse::<MessageName>().is_err(), "{text}");
        }
    }
}

//! What a plan decides about single messages, whatever its streams would.

use quorate_core::types::id::NodeId;
use serde::{Deserialize, Serialize};

/// A message by its stable name: the `count`-th of its kind on its link, counted from 1. `n4>n3/Hint#7`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageName {
    /// Who sent it.
    pub from: NodeId,
    /// To whom.
    pub to: NodeId,
    /// What kind of message.
    pub kind: String,
    /// Which of that kind on that link.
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
        const WRONG: &str = "a message is named n4>n3/Query#7";
        let node = |text: &str| text.strip_prefix('n').and_then(|digits| digits.parse().ok()).map(NodeId);
        let (link, rest) = text.split_once('/').ok_or(WRONG)?;
        let (from, to) = link.split_once('>').ok_or(WRONG)?;
        let (kind, count) = rest.split_once('#').ok_or(WRONG)?;
        let name = Self {
            from: node(from).ok_or(WRONG)?,
            to: node(to).ok_or(WRONG)?,
            kind: kind.to_owned(),
            count: count.parse().map_err(|_| WRONG)?,
        };
        // One way to write each name, so that equal files mean equal runs.
        if kind.is_empty() || name.to_string() != text { Err(WRONG) } else { Ok(name) }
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

/// What is decided about one message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Directive {
    /// Which message.
    #[serde(rename = "m")]
    pub message: MessageName,
    /// What happens to it.
    pub act: Act,
    /// How much later it arrives, for a delay; when the copy arrives after the first, for a repetition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<u64>,
}

/// What a plan decides for one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Act {
    /// It is lost.
    Drop,
    /// It arrives later.
    Delay,
    /// It arrives twice.
    Repeat,
    /// It arrives, whatever a lossy period says. A cut still holds.
    Deliver,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_one_name() {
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

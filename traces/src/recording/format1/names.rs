//! Rewrites the JSON of format 1 with today's names and shapes.

use super::envelopes;
use quorate_core::cluster::{Change, ForwardedLevel};
use quorate_core::types::keyspace::Need;
use serde_json::{Value, json};

/// The fields and variants that have another name today: the fields or variants that hold one, its name in format 1,
/// and today's.
const RENAMED: &[(&[&str], &str, &str)] = &[
    (&["input"], "PeerWall", "PeerWallClock"),
    (&["Notice"], "Mark", "CoveragePoint"),
    (&["Refused"], "HomesOutOfRange", "ReplicasOutOfRange"),
    (&["Refused"], "NoLocalCopies", "NoLocalReplicas"),
    (&["refusal"], "NotAHome", "NotAReplica"),
    (&["first", "more"], "Mint", "AssignDot"),
    (&["kind"], "Floor", "Index"),
    (&["kind"], "Session", "Progress"),
    (&["owner"], "Stamps", "Timestamps"),
    (&["owner"], "Vacate", "Cleanup"),
    (&["owner"], "Losses", "DataLoss"),
    (&["Order"], "attempt", "write"),
    (&["Introduce", "AskIn"], "founding", "bootstrap"),
    (&["Kept", "Everything", "Taken", "Drained", "HintsSince"], "home", "replica"),
    (&["Keep", "PhaseDone"], "homes", "replicas"),
    (&["RequestVote", "Vote"], "is_trial", "pre_vote"),
    (&["Put", "Write", "response"], "lasts", "ttl"),
    (&["Fill", "Filled"], "life", "generation"),
    (&["Order", "Write", "Begun", "Ordered", "Forwarded", "TakenOver"], "once", "request_id"),
    (&["Weighed", "Compare", "Ask", "Leaves"], "sums", "hashes"),
];

/// Rewrites `json`, which is the content of the field or variant `holder`.
pub(super) fn rewrite(json: &mut Value, holder: &str) -> serde_json::Result<()> {
    match json {
        Value::String(variant) => rename(variant, holder),
        Value::Array(items) => items.iter_mut().try_for_each(|item| rewrite(item, holder))?,
        Value::Object(fields) => {
            for (mut name, mut value) in std::mem::take(fields) {
                rename(&mut name, holder);
                rewrite(&mut value, &name)?;
                fields.insert(name, value);
            }
            reshape(json, holder)?;
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    Ok(())
}

fn rename(name: &mut String, holder: &str) {
    if let Some((_, _, today)) = RENAMED.iter().find(|(holders, old, _)| name == old && holders.contains(&holder)) {
        *name = (*today).to_owned();
    }
}

fn reshape(object: &mut Value, holder: &str) -> serde_json::Result<()> {
    match holder {
        "request" if object.get("command").is_some() => *object = json!({ "Key": object.take() }),
        "Read" if object.get("request").is_some() => object["is_for_metadata"] = false.into(),
        "need" => *object = json!(ForwardedLevel::from(serde_json::from_value::<Need>(object.take())?)),
        "change" => *object = json!(envelopes::open_change(serde_json::from_value::<Change>(object.take())?)),
        _ => {}
    }
    Ok(())
}

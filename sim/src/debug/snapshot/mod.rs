//! Snapshots: a session saved as bytes, and restored by the same build or by a later one.
//!
//! A snapshot has two parts. The header is JSON and says how to reach the saved event: the plan and the edits. The state
//! is the simulator's memory in postcard, and only the build that wrote it decodes it. Any other build re-runs the plan
//! to the saved event and compares digests, so the simulator's types can change without a new format.
//!
//! ```text
//! "QSNAP" 00 00 03 | xxh3 of the rest: u64 | header length: u64 | header | state       (integers are little-endian)
//! ```

mod format1;
mod format2;

use super::edit::{EditAt, original_plan};
use super::session::Session;
use crate::world::World;
use quorate_traces::{Plan, names};
use serde::{Deserialize, Serialize};
use std::fmt;
use xxhash_rust::xxh3::xxh3_64;

const MAGIC: &[u8; 8] = b"QSNAP\x00\x00\x03";

/// The reason why a snapshot cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotError {
    /// The bytes are not a snapshot, or use an unsupported format version.
    Format,
    /// A different build wrote the snapshot.
    OtherBuild {
        /// The fingerprint of that build.
        core: String,
    },
    /// The snapshot is corrupt.
    Damaged,
}

impl fmt::Display for SnapshotError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Format => f.write_str("not a snapshot, or an unsupported format version"),
            Self::OtherBuild { core } => {
                write!(f, "the snapshot was written by another build ({core}); replay the run from the start")
            }
            Self::Damaged => f.write_str("the snapshot is damaged"),
        }
    }
}

impl std::error::Error for SnapshotError {}

/// The result of re-running the plan of a snapshot whose state this build cannot use.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rerun {
    /// The build that wrote the snapshot.
    pub core: String,
    /// The number of events at which the snapshot was taken.
    pub saved_events: u64,
    /// The digest at that event in the build that wrote the snapshot.
    pub saved_digest: u64,
    /// Whether this build reached the same event with the same digest.
    pub is_identical: bool,
}

/// The part of a snapshot that every later build reads. The serialized names must not change.
#[derive(Debug, Serialize, Deserialize)]
struct Header {
    core: String,
    events: u64,
    #[serde(with = "names::digest")]
    digest: u64,
    #[serde(with = "crate::as_json::unquoted")]
    plan: Plan,
    edits: Vec<EditAt>,
}

impl Session {
    /// Serializes the whole session. `core` identifies the build, as in traces; see [`crate::build_fingerprint`].
    pub fn save(&self, core: &str) -> Vec<u8> {
        let header = Header {
            core: core.to_owned(),
            events: self.events(),
            digest: self.digest(),
            plan: original_plan(self.plan(), &self.edits),
            edits: self.edits.clone(),
        };
        let header = serde_json::to_vec(&header).expect("the header is serializable");
        encode(&header, &postcard::to_vec(&*self.world).expect("the world is serializable"))
    }

    /// Continues exactly the run that [`Self::save`] wrote with the same `core`. [`Self::resume`] also accepts snapshots
    /// of other builds.
    ///
    /// # Errors
    /// [`SnapshotError`].
    pub fn load(bytes: &[u8], core: &str) -> Result<Self, SnapshotError> {
        let (header, state) = parse(bytes)?;
        if header.core != core {
            return Err(SnapshotError::OtherBuild { core: header.core });
        }
        match restore(header, state)? {
            (_, Some(Rerun { core, is_identical: false, .. })) => Err(SnapshotError::OtherBuild { core }),
            (session, _) => Ok(session),
        }
    }

    /// Continues from a snapshot of any build. If a build other than `core` wrote it, the plan is re-run to the saved
    /// event, or to its end if that comes first, and the [`Rerun`] says whether the run is still the same.
    ///
    /// # Errors
    /// [`SnapshotError::OtherBuild`] if this build cannot read or run the plan; otherwise the bytes are not a whole snapshot.
    pub fn resume(bytes: &[u8], core: &str) -> Result<(Self, Option<Rerun>), SnapshotError> {
        let (header, state) = parse(bytes)?;
        let state = state.filter(|_| header.core == core);
        restore(header, state)
    }
}

fn encode(header: &[u8], state: &[u8]) -> Vec<u8> {
    let body = [&(header.len() as u64).to_le_bytes(), header, state].concat();
    [&MAGIC[..], &xxh3_64(&body).to_le_bytes(), &body].concat()
}

/// Splits a snapshot into its header and its state. The state of an earlier format is never usable.
fn parse(bytes: &[u8]) -> Result<(Header, Option<&[u8]>), SnapshotError> {
    if let Some(rest) = bytes.strip_prefix(format1::MAGIC) {
        return Ok((format2::convert(format1::read_header(rest)?)?, None));
    }
    if let Some(rest) = bytes.strip_prefix(format2::MAGIC) {
        let (header, _) = split(rest)?;
        return Ok((format2::convert(header)?, None));
    }
    let (header, state) = split(bytes.strip_prefix(MAGIC).ok_or(SnapshotError::Format)?)?;
    Ok((header, Some(state)))
}

/// Splits the bytes that follow the magic number.
fn split(bytes: &[u8]) -> Result<(Header, &[u8]), SnapshotError> {
    #[derive(Deserialize)]
    struct Writer {
        core: String,
    }

    let body = verify_checksum(bytes)?;
    let (length, rest) = body.split_first_chunk().ok_or(SnapshotError::Damaged)?;
    let length = usize::try_from(u64::from_le_bytes(*length)).map_err(|_| SnapshotError::Damaged)?;
    let (header, state) = rest.split_at_checked(length).ok_or(SnapshotError::Damaged)?;
    // The checksum is right, so a header that does not parse has a plan or an edit that only a newer build knows.
    let header = serde_json::from_slice(header).map_err(|_| match serde_json::from_slice(header) {
        Ok(Writer { core }) => SnapshotError::OtherBuild { core },
        Err(_) => SnapshotError::Damaged,
    })?;
    Ok((header, state))
}

/// Returns the bytes after a leading checksum, if it matches them.
fn verify_checksum(bytes: &[u8]) -> Result<&[u8], SnapshotError> {
    match bytes.split_first_chunk() {
        Some((sum, body)) if u64::from_le_bytes(*sum) == xxh3_64(body) => Ok(body),
        Some(_) | None => Err(SnapshotError::Damaged),
    }
}

/// Decodes the state if there is one, and re-runs the plan otherwise.
fn restore(header: Header, state: Option<&[u8]>) -> Result<(Session, Option<Rerun>), SnapshotError> {
    let Header { core, events, digest, plan, edits } = header;
    // Equal sources can still encode the state differently, for example with another version of a dependency.
    if let Some(mut world) = state.and_then(|state| postcard::from_bytes::<Box<World>>(state).ok())
        && (world.events, world.digest.value()) == (events, digest)
    {
        world.on_loaded();
        return Ok((Session { world, edits }, None));
    }
    let Ok(mut session) = Session::new(&plan) else { return Err(SnapshotError::OtherBuild { core }) };
    for EditAt { event, edit } in edits {
        session.run_to_event(event);
        if session.events() < event {
            break;
        }
        session.apply(edit);
    }
    session.run_to_event(events);
    let is_identical = (session.events(), session.digest()) == (events, digest);
    Ok((session, Some(Rerun { core, saved_events: events, saved_digest: digest, is_identical })))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EVENTS_MAX, GenerateOptions, generate};
    use serde_json::{Value, json};

    fn session_at_event_100() -> Session {
        let mut session = Session::new(&generate(1, &GenerateOptions::default())).unwrap();
        session.run_to_event(100);
        session
    }

    /// Returns a snapshot from build "old" with a changed header, and a state that no build can decode.
    fn snapshot_with(change: impl FnOnce(&mut Value)) -> Vec<u8> {
        let (header, _) = parse(&session_at_event_100().save("old")).unwrap();
        let mut header = serde_json::to_value(header).unwrap();
        change(&mut header);
        encode(header.to_string().as_bytes(), b"\xff\xff")
    }

    #[test]
    fn undecodable_state_is_replaced_by_a_rerun() {
        for core in ["old", "new"] {
            let (session, rerun) = Session::resume(&snapshot_with(|_| {}), core).unwrap();
            assert!(rerun.unwrap().is_identical);
            assert_eq!(session.digest(), session_at_event_100().digest());
        }
    }

    #[test]
    fn rerun_with_another_digest_is_reported() {
        let bytes = snapshot_with(|header| header["digest"] = json!("q:0000000000000007"));
        let (session, rerun) = Session::resume(&bytes, "new").unwrap();
        assert_eq!(session.events(), 100);
        assert_eq!(rerun, Some(Rerun { core: "old".into(), saved_events: 100, saved_digest: 7, is_identical: false }));
        assert_eq!(Session::load(&bytes, "old").err(), Some(SnapshotError::OtherBuild { core: "old".into() }));
    }

    #[test]
    fn rerun_that_ends_before_the_saved_event_is_reported() {
        let bytes = snapshot_with(|header| header["events"] = json!(EVENTS_MAX));
        let (session, rerun) = Session::resume(&bytes, "new").unwrap();
        assert_eq!(session.next_event(), None);
        assert!(!rerun.unwrap().is_identical);
    }

    #[test]
    fn unknown_edit_is_refused_with_the_name_of_the_build() {
        let bytes = snapshot_with(|header| header["edits"] = json!([{"event": 5, "edit": "added-in-a-later-build"}]));
        assert_eq!(Session::resume(&bytes, "new").err(), Some(SnapshotError::OtherBuild { core: "old".into() }));
    }

    /// Returns a snapshot of format 2 whose plan has these steps, and a directive for a message.
    fn format2_snapshot(steps: &[&str]) -> Vec<u8> {
        let encoded = steps.iter().map(|step| json!({"m": format!("n0>n0/{step}#0"), "act": "deliver"}));
        let directives: Value = encoded.chain([json!({"m": "n1>n2/Store#1", "act": "drop"})]).collect();
        let mut bytes = snapshot_with(|header| {
            let plan = header["plan"].as_object_mut().unwrap();
            plan.retain(|field, _| field != "operator" && field != "workload");
            plan["directives"] = directives;
        });
        bytes[..MAGIC.len()].copy_from_slice(format2::MAGIC);
        bytes
    }

    #[test]
    fn steps_of_format_2_move_to_their_fields() {
        let steps = [
            r#"{"at":9,"operator":"resume"}"#,
            r#"{"gc":{"delay":7}}"#,
            r#"{"strict":"a\u0023b"}"#,
            r#"{"gc":{"delay":8}}"#,
            r#"{"at":2,"operator":"pause"}"#,
        ];
        let (Header { plan, .. }, _) = parse(&format2_snapshot(&steps)).unwrap();
        assert_eq!(plan.operator.iter().map(|step| step.at).collect::<Vec<_>>(), [2, 9]);
        assert_eq!(plan.gc_delay, Some(7), "the first setting applies");
        assert_eq!(plan.strict, ["a#b"]);
        assert_eq!(plan.directives.len(), 1);
    }

    #[test]
    fn unknown_step_is_refused_with_the_name_of_the_build() {
        let in_format3 = snapshot_with(|header| header["plan"]["workload"] = json!([{"unknown": {}}]));
        for bytes in [format2_snapshot(&[r#"{"unknown":{}}"#]), in_format3] {
            assert_eq!(parse(&bytes).err(), Some(SnapshotError::OtherBuild { core: "old".into() }));
        }
    }

    #[test]
    fn stored_edits_keep_their_json_form() {
        let stored = json!([
            {"event": 1, "edit": {"reseed": 9}},
            {"event": 2, "edit": {"add-fault": {"at": 5, "fault": "pause", "n": "n1", "until": 9}}},
            {"event": 3, "edit": {"add-directive": {"m": "n1>n2/Store#1", "act": "drop"}}},
            {"event": 4, "edit": {"intercept": {"message": "n1>n2/Store#2", "delay_micros": 7}}},
            {"event": 5, "edit": "heal"},
        ]);
        let (header, _) = parse(&snapshot_with(|header| header["edits"] = stored.clone())).unwrap();
        assert_eq!(serde_json::to_value(header.edits).unwrap(), stored);
    }
}

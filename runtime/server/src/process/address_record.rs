//! Remembers the addresses that a member first had, in the file `addresses` of its data directory.
//!
//! The cluster state has no address for an initial member, and the members' files may differ on purpose, for example
//! because of proxies. Such a member has therefore moved only if its own entry in its own file has changed. If the
//! record is missing, the entry is assumed to be unchanged.

use quorate_storage::MirroredFile;
use tracing::warn;

use crate::config::Settings;
use crate::driver::OwnAddress;
use crate::view::MemberView;

const FILE: MirroredFile = MirroredFile::ADDRESSES;

/// Compares the configuration with the record, and updates the record. It starts anew unless `was_member` is set.
pub(super) fn update(settings: &Settings, was_member: bool) -> OwnAddress {
    let entry = settings.members.iter().find(|member| member.id == settings.me).expect("this node is a member");
    let recorded = FILE.read::<(String, bool)>(settings.data_dir());
    let (first, had_moved) = recorded.filter(|_| was_member).unwrap_or((entry.address(), false));
    let original = MemberView::from_address(settings.me, &first)
        .map(|first| MemberView { name: entry.name.clone(), ..first })
        .filter(|first| first != entry);
    let has_moved = had_moved || original.is_some();
    let record = (first, has_moved);
    // A node with a full disk must still start, to serve reads and deletes.
    if let Err(error) = FILE.write(settings.data_dir(), &record) {
        warn!(
            ev = "disk.error",
            "cannot write {}: {error}; restart this node before you change its address",
            FILE.paths(settings.data_dir())[0].display()
        );
    }
    let configured = MemberView { admin: settings.applicant.admin.clone(), ..entry.clone() };
    OwnAddress { configured, original, has_moved }
}

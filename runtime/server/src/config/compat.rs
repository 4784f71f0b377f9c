//! Access to `[tls]` and `[gc]`, which have no field of their own in [`Sections`].
//!
//! Released programs match all fields of `Sections`, so it cannot gain one. They also read and assign `listen.tls` and
//! `storage.gc` through public fields of `Config` and `Settings`, so a second copy of either would go stale. All other
//! code uses the accessors here, and does not depend on where the two sections are stored.

use super::keys::{AuthSection, ClusterSection, GcSection, NodeSection, RecordSection, Sections, TlsSection};

/// The sections that name files, borrowed together.
pub(super) struct FileSections<'a> {
    pub(super) node: &'a mut NodeSection,
    pub(super) auth: &'a mut AuthSection,
    pub(super) cluster: &'a mut ClusterSection,
    pub(super) record: &'a mut RecordSection,
    pub(super) tls: &'a mut TlsSection,
}

impl Sections {
    pub(crate) fn tls(&self) -> &TlsSection {
        &self.listen.tls
    }

    pub(crate) fn tls_mut(&mut self) -> &mut TlsSection {
        &mut self.listen.tls
    }

    pub(crate) fn gc(&self) -> &GcSection {
        &self.storage.gc
    }

    pub(super) fn file_sections(&mut self) -> FileSections<'_> {
        let Self { node, auth, cluster, record, listen, .. } = self;
        FileSections { node, auth, cluster, record, tls: &mut listen.tls }
    }
}

/// Returns the `[tls]` section.
pub fn tls_section(sections: &Sections) -> &TlsSection {
    sections.tls()
}

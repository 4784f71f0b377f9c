//! A directory of an unknown format is refused before anything is written to it.

use std::fs;

use super::fixture::Fixture;

/// A rollback to c465294b works only while these format numbers are unchanged.
#[test]
fn marker_names_the_formats_of_c465294b() {
    let fixture = Fixture::unpack("c465294b", "single");
    fixture.start("n1").wait_for_log("\"serving\"");
    assert_eq!(fs::read_to_string(fixture.path("n1.data/FORMAT")).unwrap(), "log 2, tree 3, cluster 3\n");
}

#[test]
fn unknown_marker_is_refused_before_any_write() {
    for (commit, marker) in [
        ("c59d46f", "log 2, tree 4\n"),
        ("c59d46f", "log 2, tree 3\nmore\n"),
        ("c59d46f", "log 2, tree 3, cluster 5\n"),
        ("8616ce8", "log 3, tree 3, cluster 2\n"),
    ] {
        let fixture = Fixture::unpack(commit, "single");
        fs::write(fixture.path("n1.data/FORMAT"), marker).unwrap();
        // A normal start would modify or delete each of these.
        fs::create_dir(fixture.path("n1.data/aside-next")).unwrap();
        fs::write(fixture.path("n1.data/log/segment.new"), "").unwrap();
        fs::write(fixture.path("n1.data/tree/unknown"), "").unwrap();
        let before = fixture.checksums("n1.data");
        for arguments in ["", "--check-config"] {
            let output = fixture.run(&format!("serve --config n1.toml {arguments}"));
            output.expect(74, "this release reads up to \"log 2, tree 3, cluster 4\"; nothing was changed");
        }
        assert_eq!(fixture.checksums("n1.data"), before);
    }
}

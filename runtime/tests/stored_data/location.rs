//! Relative paths in a configuration file: 303aaef resolved them from the working directory.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use rustix::process::Signal;

use super::fixture::Fixture;

const SERVE: &str = "serve --config conf/n1.toml";
const USES_OLD: &str = "only the second holds this node's data, so it is used";

/// Unpacks a fixture with the data in the working directory and the configuration file in `conf`.
fn unpack() -> Fixture {
    let fixture = Fixture::unpack("303aaef", "single");
    fs::create_dir(fixture.path("conf")).unwrap();
    fs::rename(fixture.path("n1.toml"), fixture.path("conf/n1.toml")).unwrap();
    fixture
}

/// Returns the arguments that start the node with its data in the new location, as c59d46f did.
fn command_of_c59d46f(arguments: &str) -> String {
    format!("{SERVE} --set node.data_dir=conf/n1.data {arguments}")
}

fn printed_data_dir(fixture: &Fixture, file: &str) -> String {
    let output = fixture.run(&format!("serve --config {file} --print-config"));
    fs::write(fixture.path("conf/printed.toml"), &output.stdout).unwrap();
    output.stdout.parse::<toml::Table>().unwrap()["node"]["data_dir"].as_str().unwrap().to_owned()
}

#[test]
fn data_in_the_working_directory_is_used() {
    let fixture = unpack();
    fixture.run(&format!("{SERVE} --check-config")).expect(0, USES_OLD);
    // The second start finds the directory migrated.
    for _ in 0..2 {
        let mut node = fixture.spawn("n1", fixture.command(&format!("{SERVE} --set cluster.bootstrap=true")));
        fixture.verify(&node);
        node.wait_for_log(USES_OLD);
        node.signal(Signal::HUP);
        node.wait_for_log("configuration reloaded");
        node.stop();
        assert!(!node.log().contains("need a restart"), "{}", node.log());
    }
    assert!(!fixture.path("conf/n1.data").exists());
}

#[test]
fn data_in_the_working_directory_is_used_after_an_empty_start_in_the_new_location() {
    let fixture = unpack();
    fixture.spawn("n1", fixture.command(&command_of_c59d46f(""))).wait_for_log("\"serving\"");
    fixture.verify(&fixture.spawn("n1", fixture.command(SERVE)));
}

#[test]
fn store_in_the_new_location_is_used_only_if_it_has_keys() {
    let fixture = unpack();
    let bootstrap = || fixture.spawn("n1", fixture.command(&command_of_c59d46f("--set cluster.bootstrap=true")));
    bootstrap().call_until_ok(&[b"GET", b"key"]);
    let (old, new) = (fixture.path("n1.data"), fixture.path("conf/n1.data"));
    let both = format!("means {}, but release 303aaef took it to mean {}", new.display(), old.display());
    fixture.run(SERVE).expect(2, &both);

    bootstrap().call_until_ok(&[b"SET", b"key", b"new"]);
    let node = fixture.spawn("n1", fixture.command(SERVE));
    assert_eq!(node.call_until_ok(&[b"GET", b"key"]).text(), "new");
    node.wait_for_log(&both);
}

#[test]
fn unreadable_store_in_the_working_directory_stops_the_start() {
    let fixture = unpack();
    fs::remove_file(fixture.path("n1.data/tree/current")).unwrap();
    fixture.run(&format!("{SERVE} --set cluster.bootstrap=true")).expect(2, "holds a store that cannot be read");
    assert!(!fixture.path("conf/n1.data").exists());
}

#[test]
fn data_of_another_cluster_in_the_working_directory_is_ignored() {
    let fixture = unpack();
    let data_dir = printed_data_dir(&fixture, "conf/n1.toml --set cluster.name=other");
    assert_eq!(data_dir, fixture.path("conf/n1.data").to_str().unwrap());
}

#[test]
fn printed_configuration_names_the_same_data_directory() {
    let fixture = unpack();
    fs::write(fixture.path("conf/relative.toml"), "[node]\ndata_dir = \"d\"\n").unwrap();
    fs::write(fixture.path("conf/default.toml"), "").unwrap();
    for (file, data_dir) in [("relative", "conf/d"), ("default", "data"), ("n1", "n1.data")] {
        let expected = fixture.path(data_dir);
        assert_eq!(printed_data_dir(&fixture, &format!("conf/{file}.toml")), expected.to_str().unwrap());
        assert_eq!(printed_data_dir(&fixture, "conf/printed.toml"), expected.to_str().unwrap());
    }
}

#[test]
fn password_file_in_the_working_directory_is_used() {
    let fixture = unpack();
    fs::write(fixture.path("conf/auth.toml"), "[auth]\npassword_file = \"password\"\n").unwrap();
    fs::write(fixture.path("password"), "secret\n").unwrap();
    fs::set_permissions(fixture.path("password"), Permissions::from_mode(0o600)).unwrap();
    fixture.run("serve --config conf/auth.toml --check-config").expect(0, "password in the working directory is used");
}

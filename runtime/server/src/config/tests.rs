use std::assert_matches;

use super::keys::{KEYSPACE_KEYS, MEMBER_KEYS};
use super::*;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::{Mode, Regional};
use quorate_core::types::time::Duration;

const THREE_MEMBERS: &str = r#"
    [node]
    id = "n2"
    [cluster]
    name = "prod"
    partitions = 64
    [[member]]
    id = 1
    peer = "10.0.0.1:7400"
    client = "10.0.0.1:6379"
    [[member]]
    id = 2
    peer = "10.0.0.2:7400"
    client = "10.0.0.2:6379"
    [[member]]
    id = 3
    name = "third"
    peer = "[fe80::3]:7400"
    client = "[fe80::3]:6379"
"#;

fn load(text: &str) -> Result<Config, Problems> {
    Config::load(Some(("quorate.toml", text)), [], &[])
}

fn checked(text: &str) -> Result<Settings, Problems> {
    load(text)?.check()
}

#[test]
fn default_config_is_single_node_on_loopback() {
    let checked = Config::default().check().unwrap();
    assert_eq!((checked.me, checked.name.as_str()), (NodeId(1), "n1"));
    assert_eq!((checked.bootstrap.rf(), checked.bootstrap.members().len()), (1, 1));
    assert_eq!(checked.sections.listen.client, "127.0.0.1:6379");
    assert_eq!(checked.members[0].port, 6379);
    assert!(checked.warnings.is_empty());
}

#[test]
fn file_produces_bootstrap_config() {
    let text = format!(
        "{THREE_MEMBERS}\n\
         [[keyspace]]\n\
         prefix = \"\"\n\
         r = 1\n\
         [[keyspace]]\n\
         prefix = \"lin:\"\n\
         mode = \"register\"\n\
         [[keyspace]]\n\
         prefix = \"two:\"\n\
         regions = {{ default = 2 }}\n\
         level = \"local_quorum\"\n\
         [timeouts]\n\
         request = \"2s\"\n\
         [storage]\n\
         max_value = \"64KiB\"\n\
         engine = \"memory\"\n"
    );
    let checked = checked(&text).unwrap();
    assert_eq!(checked.me, NodeId(2));
    let lin = checked.bootstrap.keyspace(b"lin:x").unwrap();
    assert_eq!((lin.mode, lin.n, lin.r, lin.w), (Mode::Register, 3, 2, 2));
    let two = checked.bootstrap.keyspace(b"two:x").unwrap();
    assert_eq!((two.n, two.level, two.regions["default"]), (2, Some(Regional::LocalQuorum), 2));
    let rest = checked.bootstrap.keyspace(b"x").unwrap();
    assert_eq!((rest.mode, rest.n, rest.r, rest.w), (Mode::Lww, 3, 1, 2));
    assert_eq!(checked.node.request_timeout, Duration::from_secs(2));
    assert_eq!(checked.node.value_bytes_max, 64 << 10);
    assert_matches!(checked.engine, EngineSettings::Memory);
    let third = &checked.members[2];
    assert_eq!(third.peer, "[fe80::3]:7400");
    assert_eq!((third.name.as_str(), third.host.as_str(), third.port), ("third", "fe80::3", 6379));
}

#[test]
fn all_members_of_one_file_bootstrap_the_same_cluster() {
    let by = |me: &str| checked(&THREE_MEMBERS.replace("\"n2\"", &format!("\"{me}\""))).unwrap();
    let (one, third) = (by("n1"), by("third"));
    assert_eq!(one.bootstrap.fingerprint(), third.bootstrap.fingerprint());
    assert_eq!((one.me, third.me, by("3").me), (NodeId(1), NodeId(3), NodeId(3)));
}

#[test]
fn later_sources_take_precedence_and_origins_are_printed() {
    let variables = [
        ("QUORATE_LISTEN_CLIENT", "127.0.0.1:1"),
        ("QUORATE_LISTEN_PEER", "127.0.0.1:2"),
        ("QUORATE_TIMEOUTS_CLOCK_DRIFT_MAX", "1s"),
        // Not configuration keys: other commands read these.
        ("QUORATE_SEED", "7"),
        ("QUORATE_SHARDS", "4"),
        ("HOME", "/root"),
    ];
    let file = "[listen]\nclient = \"127.0.0.1:9\"\npeer = \"127.0.0.1:9\"\nadmin = \"127.0.0.1:9\"\n";
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let flags = ["listen.client=127.0.0.1:0".to_owned(), "limits.max_clients=5".to_owned()];
    let config = Config::load(Some(("q.toml", file)), variables, &flags).unwrap();
    let listen = &config.sections.listen;
    let addresses = (listen.client.as_str(), listen.peer.as_str(), listen.admin.as_str());
    assert_eq!(addresses, ("127.0.0.1:0", "127.0.0.1:2", "127.0.0.1:9"));
    assert_eq!(config.sections.timeouts.clock_drift_max, Span::millis(1_000));
    let printed = config.print();
    for (setting, origin) in [
        ("client = \"127.0.0.1:0\"", "--set"),
        ("peer = \"127.0.0.1:2\"", "$QUORATE_LISTEN_PEER"),
        ("admin = \"127.0.0.1:9\"", "q.toml"),
        ("max_clients = 5", "--set"),
        ("request = \"2s\"", "default"),
    ] {
        assert!(printed.contains(&format!("{setting:<40} # {origin}\n")), "{setting} in\n{printed}");
    }
    assert_eq!(load(&printed).unwrap().sections, config.sections, "the printed configuration loads to the same values");
}

#[test]
fn example_file_matches_defaults() {
    let config = load(&Config::example()).unwrap();
    assert_eq!(config.sections, Sections::default());
    for key in MEMBER_KEYS.iter().chain(KEYSPACE_KEYS) {
        assert!(Config::example().contains(&format!("{key} = ")), "the example contains {key}");
    }
    let flag = "node.id=n1".to_owned();
    let settings = Config::load(Some(("q.toml", &Config::example())), [], &[flag]).unwrap().check().unwrap();
    assert_eq!((settings.members.len(), settings.warnings.len()), (3, 0), "the example is valid once node.id is set");
    let own = checked(THREE_MEMBERS).unwrap().bootstrap;
    assert_eq!(settings.bootstrap.keyspaces(), own.keyspaces(), "the example lists the default keyspaces");
    assert!(Sections::KEYS.iter().all(|(_, _, description)| description.ends_with('.')), "every key has a description");
}

#[test]
fn errors_name_the_key_to_change() {
    for (text, expected) in [
        ("[listen]\nclinet = \"x:1\"", "quorate.toml: unknown key listen.clinet; did you mean listen.client?"),
        ("[lisen]\nclient = \"x:1\"", "quorate.toml: unknown section [lisen]; did you mean [listen]?"),
        ("[quux]\na = 1", "quorate.toml: unknown section [quux]"),
        ("listen = 5", "quorate.toml: listen is a section, not a key; write [listen] on its own line"),
        ("[member]\nid = 1", "quorate.toml: write each entry as [[member]], with double brackets"),
        ("[cluster]\nrf = \"three\"", "quorate.toml: invalid value for cluster.rf; expected an integer from 0 to 255"),
        ("[cluster]\nrf = 300", "quorate.toml: invalid value for cluster.rf; expected an integer from 0 to 255"),
        ("[cluster]\nbootstrap = 1", "quorate.toml: invalid value for cluster.bootstrap; expected true or false"),
        (
            "[timeouts]\nrequest = 5",
            "quorate.toml: invalid value for timeouts.request; expected a duration such as 250ms, 10s or 3h",
        ),
        (
            "[timeouts]\nrequest = \"5\"",
            "quorate.toml: invalid value for timeouts.request; expected a duration such as 250ms, 10s or 3h",
        ),
        (
            "[storage]\nmemtable = \"x\"",
            "quorate.toml: invalid value for storage.memtable; expected a size such as 64KiB, 1MiB or 2GB",
        ),
        ("[tls]\nmode = \"mutual\"", "tls.mode is \"mutual\"; allowed values: auto, off, accept, prefer, require"),
        (
            "[tls]\ncert_file = \"n1.crt\"\nkey_file = \"n1.key\"",
            "tls.ca_file is missing; TLS needs tls.cert_file, tls.key_file and tls.ca_file",
        ),
        ("[cluster]\npeer_auth = \"require\"", "cluster.peer_auth is \"require\", but cluster.secret_file is missing"),
        (
            "[listen]\ngrpc = \"0.0.0.0:7402\"\n[auth]\nusers_file = \"users.toml\"",
            "other machines can reach listen.grpc without TLS, so passwords and data would cross the network \
             unencrypted; configure [tls], or set tls.mode = \"off\" to allow that",
        ),
        (
            "[gossip]\ninterval = \"1s\"",
            "quorate.toml: [gossip] is not supported in this version: timeouts.probe sets the failure detector's probe \
             interval; remove it",
        ),
        (
            "[[keyspace]]\nsloppy = 1",
            "quorate.toml: [[keyspace]] 1: invalid value for keyspace.sloppy; expected true or false",
        ),
        ("[[member]]\nnmae = \"a\"", "quorate.toml: [[member]] 1: unknown key member.nmae; did you mean member.name?"),
        (
            "[[member]]\nid = \"a\"",
            "quorate.toml: [[member]] 1: invalid value for member.id; expected a non-negative integer",
        ),
        ("[timeouts]\nrequest = \"0s\"", "timeouts.request is 0s; it must be between 1ms and 1m"),
        ("[timeouts]\nclock_drift_max = \"2m\"", "timeouts.clock_drift_max is 2m; it must be between 1ms and 1m"),
        ("[storage]\nengine = \"leveldb\"", "storage.engine is \"leveldb\"; allowed values: lsm, rocksdb, memory"),
        ("[storage]\nwal_sync = \"os\"", "storage.wal_sync is \"os\"; allowed values: always"),
        ("[storage]\nmax_value = \"2MiB\"", "storage.max_value is 2MiB; it must be between 1B and 1MiB"),
        ("[storage]\nlog_bytes_max = 5", "storage.log_bytes_max is 5B; it must be between 192MiB and 64GiB"),
        ("[limits]\nwaiting = \"1MiB\"", "limits.waiting is 1MiB; it must be between 8MiB and 64GiB"),
        ("[limits]\nmax_batch = 0", "limits.max_batch is 0; it must be between 1 and 1000000"),
        ("[cluster]\npartitions = 100", "cluster.partitions is 100; it must be a power of two from 16 to 16384"),
        ("[cluster]\nvoters = 4", "cluster.voters is 4; allowed values: 1, 3, 5, 7, 9"),
        ("[cluster]\nname = \"\"", "cluster.name is empty; set it to a unique name for this cluster"),
        ("[cluster]\nrf = 3", "cluster.rf is 3; it must be between 1 and the number of members (1), and at most 15"),
        ("[[keyspace]]\nmode = \"lww\"\nn = 2", "[[keyspace]] \"\": n is 2; it must be between 1 and cluster.rf (1)"),
        ("[[keyspace]]\nr = 0", "[[keyspace]] \"\": r is 0; it must be between 1 and n (1)"),
        (
            "[[keyspace]]\nmode = \"x\"",
            "[[keyspace]] \"\": mode is \"x\"; expected one of lww, register, siblings, chain",
        ),
        ("[[keyspace]]\n[[keyspace]]", "two [[keyspace]] entries have the same prefix; prefixes must be unique"),
        ("[listen]\nclient = \"6379\"", "listen.client is \"6379\"; expected host:port, such as 127.0.0.1:6379"),
        (
            "tls.mode = 'off'\nlisten.peer = '0.0.0.0:7400'",
            "listen.peer is \"0.0.0.0:7400\" without a cluster secret or required TLS, so other machines could read and \
             write all data; set cluster.secret_file, or cluster.peer_auth = \"optional\" to allow that",
        ),
        (
            "tls.mode = 'off'\n[listen]\nclient = \"0.0.0.0:6379\"",
            "listen.client is \"0.0.0.0:6379\" without a password, so other machines could read and write all data; \
             set auth.password_file or auth.users_file, or listen on 127.0.0.1",
        ),
        (
            "[auth]\npassword_file = \"/nonexistent\"",
            "auth.password_file /nonexistent cannot be read: No such file or directory (os error 2)",
        ),
        (
            &THREE_MEMBERS.replace("id = \"n2\"", ""),
            "node.id is missing; set it to this node's member name, one of n1, n2, third",
        ),
        (
            &THREE_MEMBERS.replace("\"n2\"", "\"n9\""),
            "node.id is \"n9\", which is not a member; the members are n1, n2, third",
        ),
        (&THREE_MEMBERS.replace("id = 3", "id = 1"), "[[member]] 3: member.id 1 is already used by [[member]] 1"),
        (&THREE_MEMBERS.replace("id = 3", ""), "[[member]] 3: member.id is missing; number the members starting at 1"),
        (&THREE_MEMBERS.replace("third", "n1"), "[[member]] 3: member.name \"n1\" is already used by [[member]] 1"),
        (
            &THREE_MEMBERS.replace("third", "a b"),
            "[[member]] 3: member.name \"a b\" is invalid; use at most 64 letters, digits, '-', '_' or '.'",
        ),
        (
            &THREE_MEMBERS.replace("peer = \"10.0.0.1:7400\"", ""),
            "[[member]] 1: member.peer is \"\"; expected the host:port at which this member is reachable",
        ),
        (
            &THREE_MEMBERS.replace("[fe80::3]:6379", "fe80::3:6379"),
            "[[member]] 3: member.client is \"fe80::3:6379\"; expected the host:port at which this member is \
             reachable",
        ),
        (
            &THREE_MEMBERS.replace("10.0.0.2:7400", "10.0.0.1:7400"),
            "[[member]] 2: member.peer is \"10.0.0.1:7400\", which is already used as member.peer of [[member]] 1",
        ),
        (
            &THREE_MEMBERS.replace("10.0.0.2:6379", "10.0.0.2:7400"),
            "[[member]] 2: member.client is \"10.0.0.2:7400\", which is already used as member.peer of [[member]] 2",
        ),
        (
            &THREE_MEMBERS.replace("10.0.0.2:6379", "10.0.0.2:0"),
            "[[member]] 2: member.client is \"10.0.0.2:0\"; other machines cannot connect to port 0",
        ),
        (
            &THREE_MEMBERS.replace("10.0.0.2:7400", "0.0.0.0:7400"),
            "[[member]] 2: member.peer is \"0.0.0.0:7400\"; other machines cannot connect to that host",
        ),
        (
            &THREE_MEMBERS.replace("third", "2"),
            "[[member]] 3: member.name \"2\" conflicts with member.id 2 of another member",
        ),
        (
            "[listen]\nclient = \"127.0.0.1:7400\"",
            "listen.peer is \"127.0.0.1:7400\" and listen.client is \"127.0.0.1:7400\"; each listener needs its own \
             port",
        ),
        ("[node]\ndata_dir = \"~/data\"", "node.data_dir is \"~/data\"; ~ is not expanded, so write the full path"),
        ("[node]\ndata_dir = \"Cargo.toml\"", "node.data_dir is \"Cargo.toml\", which is not a directory"),
        (
            "[cluster]\nname = \"a\\nb\"",
            "cluster.name is \"a\\nb\"; it must have at most 64 bytes, no control characters and no leading or \
             trailing spaces",
        ),
        (
            &format!("{THREE_MEMBERS}[[keyspace]]\nmode = \"register\"\nr = 1"),
            "[[keyspace]] \"\": mode register always waits for a majority (2 of 3); remove r",
        ),
        (
            &format!("{THREE_MEMBERS}[[keyspace]]\nmode = \"register\"\nsloppy = true"),
            "[[keyspace]] \"\": mode register does not support sloppy quorums; remove sloppy",
        ),
        (
            &format!("{THREE_MEMBERS}[[keyspace]]\nregions = {{ eu = 2 }}"),
            "[[keyspace]] \"\": cannot place 2 replicas in region \"eu\", which has 0 members; use between 1 and \
             that number",
        ),
        (
            &format!("{THREE_MEMBERS}[[keyspace]]\nn = 3\nregions = {{ default = 2 }}"),
            "[[keyspace]] \"\": regions add up to 2 replicas, but n is 3; remove n",
        ),
        (
            &format!("{THREE_MEMBERS}[[keyspace]]\nlevel = \"near\""),
            "[[keyspace]] \"\": level is \"near\"; expected one of local_one, local_quorum, each_quorum (use r and \
             w for replica counts)",
        ),
        (
            &format!("{THREE_MEMBERS}[[keyspace]]\nlevel = \"local_one\"\nr = 1"),
            "[[keyspace]] \"\": level replaces r and w; remove them",
        ),
    ] {
        let problems = checked(text).map(|_| ()).expect_err(text);
        assert_eq!(problems.to_string(), expected, "{text}");
    }
}

#[test]
fn all_errors_are_reported_at_once() {
    let problems = load("[listen]\na = 1\n[cluster]\nrf = -1").unwrap_err();
    assert_eq!(problems.0.len(), 2);
    let problems = checked("[cluster]\npartitions = 5\nrf = 9\n[log]\nlevel = \"loud\"").unwrap_err();
    assert_eq!(problems.0.len(), 3);
}

#[test]
fn toml_syntax_error_reports_line() {
    let problems = load("[listen\nclient = 1").unwrap_err().to_string();
    assert!(problems.starts_with("quorate.toml: TOML parse error at line 1"), "{problems}");
}

#[test]
fn flags_and_variables_are_checked_like_the_file() {
    let flag = |flag: &str| Config::load(None, [], &[flag.to_owned()]).unwrap_err().to_string();
    assert_eq!(flag("listen"), "--set listen: expected section.key=value");
    assert_eq!(flag("listen=1"), "--set listen=1: expected section.key=value");
    assert_eq!(flag("listen.pear=1"), "--set listen.pear: unknown key listen.pear; did you mean listen.peer?");
    assert_eq!(flag("member.id=1"), "--set member.id: [[member]] can be set only in the configuration file");
    assert_eq!(flag("nodes.id=1"), "--set nodes.id: unknown section [nodes]; did you mean [node]?");
    assert_eq!(
        flag("cluster.rf=x"),
        "--set cluster.rf: invalid value for cluster.rf; expected an integer from 0 to 255"
    );
    let variable = ("QUORATE_LISTEN_PEAR".to_owned(), "x".to_owned());
    let problems = Config::load(None, [variable], &[]).unwrap_err().to_string();
    assert_eq!(problems, "$QUORATE_LISTEN_PEAR: unknown key listen.pear; did you mean listen.peer?");
}

#[test]
fn unknown_environment_variables_produce_warnings() {
    let variables = ["QUORATE_LISTN_PEER", "QUORATE_SEEDS", "QUORATE_COMMIT", "QUORATE_QUUX", "PATH"];
    let config = Config::load(None, variables.map(|name| (name.to_owned(), "x".to_owned())), &[]).unwrap();
    let expected = [
        "$QUORATE_LISTN_PEER does not match any configuration key and is ignored; did you mean QUORATE_LISTEN_PEER?",
        "$QUORATE_QUUX does not match any configuration key and is ignored",
    ];
    assert_eq!(config.check().unwrap().warnings, expected);
}

#[test]
fn default_keyspaces_include_register_and_port_mismatch_warns() {
    let checked = checked(THREE_MEMBERS).unwrap();
    let modes = [&b"k"[..], b"lin:k"].map(|key| checked.bootstrap.keyspace(key).unwrap().mode);
    assert_eq!((modes, checked.names_keyspaces), ([Mode::Lww, Mode::Register], false));
    assert_eq!(checked.warnings, [""; 0]);
    let moved = super::tests::checked(&THREE_MEMBERS.replace("10.0.0.2:7400", "10.0.0.2:7500")).unwrap();
    assert_eq!(moved.warnings.len(), 1, "{:?}", moved.warnings);
}

#[cfg(unix)]
#[test]
fn secret_volume_may_be_readable_by_its_group() {
    use std::os::unix::fs::{PermissionsExt, symlink};
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    std::fs::create_dir(path("..1")).unwrap();
    std::fs::write(path("..1/password"), "pw").unwrap();
    symlink("..1", path("..data")).unwrap();
    symlink("..data/password", path("password")).unwrap();
    let with_mode = |mode| {
        std::fs::set_permissions(path("password"), std::fs::Permissions::from_mode(mode)).unwrap();
        checked(&format!("auth.password_file = {:?}", path("password")))
    };
    assert!(with_mode(0o440).unwrap().password.unwrap().matches(b"pw"));
    assert!(with_mode(0o644).unwrap_err().to_string().contains("set defaultMode: 0440"));
}

#[cfg(unix)]
#[test]
fn remote_client_port_requires_private_nonempty_password_file() {
    use std::os::unix::fs::PermissionsExt;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("password");
    let shown = path.display().to_string();
    let text = format!("[auth]\npassword_file = {shown:?}");
    let mode = |mode| std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
    std::fs::write(&path, "pw\n").unwrap();
    mode(0o644);
    let refused = format!("auth.password_file {shown} is accessible to all users of this machine; run chmod 600 on it");
    assert_eq!(checked(&text).unwrap_err().to_string(), refused);
    mode(0o600);
    let open = checked(&text).unwrap();
    assert!(open.password.as_ref().unwrap().matches(b"pw"));
    assert!(!format!("{open:?}").contains("pw\""), "debug output must not contain the password");
    std::fs::write(&path, "\n").unwrap();
    let empty = format!("auth.password_file {shown} is empty; write the secret into it");
    assert_eq!(checked(&text).unwrap_err().to_string(), empty);
}

const TRUSTED_NETWORK: &str = "tls.mode = 'off'\ncluster.peer_auth = 'optional'\n";

#[test]
fn exposed_peer_and_admin_ports_produce_warnings() {
    let checked =
        checked(&format!("{TRUSTED_NETWORK}listen = {{ peer = '0.0.0.0:7400', admin = '0.0.0.0:7401' }}")).unwrap();
    assert_eq!(checked.warnings.len(), 2);
}

#[test]
fn keyspace_prefix_that_looks_like_a_pattern_produces_a_warning() {
    let checked = checked(
        "[[keyspace]]\nprefix = \"\"\nmode = \"lww\"\n[[keyspace]]\nprefix = \"account:*\"\nmode = \"register\"",
    );
    assert_matches!(&checked.unwrap().warnings[..], [warning] if warning.contains("is not a pattern"));
}

#[test]
fn existing_cluster_keeps_a_name_that_a_new_one_may_not_have() {
    let folder = tempfile::tempdir().unwrap();
    let text = format!("[node]\ndata_dir = {:?}\n[cluster]\nname = \"{} \"", folder.path(), "x".repeat(70));
    assert!(load(&text).unwrap().check().is_err());
    std::fs::create_dir(folder.path().join("log")).unwrap();
    assert!(load(&text).unwrap().check().is_ok());
}

fn joining(settings: &str) -> Result<Settings, Problems> {
    checked(&format!("{TRUSTED_NETWORK}node.id = 'n4'\ncluster.seeds = '127.0.0.1:7400'\n{settings}"))
}

#[test]
fn advertised_addresses_replace_wildcards() {
    let advertised = |settings: &str| joining(settings).unwrap().applicant.address();
    assert_eq!(advertised(""), "n4 127.0.0.1:7400 127.0.0.1:6379 127.0.0.1:7401");
    assert_eq!(
        advertised("listen = { peer = '0.0.0.0:1', admin = '[::]:3', advertise_peer = '[fd00::4]:11' }"),
        "n4 [fd00::4]:11 127.0.0.1:6379 [fd00::4]:3"
    );
    assert_eq!(
        advertised("listen = { advertise_peer = 'db:1', advertise_client = 'lb:2', advertise_admin = 'db:3' }"),
        "n4 db:1 lb:2 db:3"
    );
}

#[test]
fn unusable_advertised_address_names_the_key_to_set() {
    for (result, expected) in [
        (joining("listen.peer = '0.0.0.0:7400'"), "Set listen.advertise_peer"),
        (joining("listen.client = '127.0.0.1:0'"), "Set listen.advertise_client"),
        (joining("listen.advertise_peer = '0.0.0.0:7400'"), "listen.advertise_peer is"),
        (joining("listen.advertise_admin = 'a b:1'"), "listen.advertise_admin is"),
        (joining("listen.advertise_client = 'db'"), "listen.advertise_client is"),
        (checked(&format!("listen.advertise_peer = 'db:1'\n{THREE_MEMBERS}")), "set peer there"),
    ] {
        let Problems(problems) = result.unwrap_err();
        assert!(problems.len() == 1 && problems[0].contains(expected), "{expected}: {problems:?}");
    }
}

#[test]
fn rocksdb_is_accepted_only_by_a_build_that_has_it() {
    let settings = checked("storage.engine = 'rocksdb'");
    match quorate_storage::DiskEngine::from_name("rocksdb") {
        Some(engine) => assert_eq!(settings.unwrap().disk_engine(), engine),
        None => assert!(settings.is_err_and(|problems| problems.0[0].contains("cargo feature rocksdb"))),
    }
}

//! Tests that a successful reply must match its invocation, for every kind of operation and every format of events.

use quorate_checker::read;

/// An operation's name, its argument, a matching result, and results that do not match. Values are valid as JSON and as
/// EDN.
type Case = (&'static str, &'static str, &'static str, &'static [&'static str]);

const CASES: [Case; 15] = [
    ("read", "null", "1", &[]),
    ("dequeue", "null", "1", &[]),
    ("drain", "null", "[1]", &[]),
    ("generate", "null", "1", &[]),
    ("acquire", "null", "1", &[]),
    ("release", "1", "1", &["2"]),
    ("write", "1", "1", &["2"]),
    ("append", r#""a""#, r#""a""#, &[r#""b""#]),
    ("add", "1", "1", &["2"]),
    ("remove", "1", "1", &["2"]),
    ("enqueue", "1", "1", &["2"]),
    ("cas", "[1, 2]", "[1, 2]", &["[3, 2]", "[1, 3]"]),
    (
        "txn",
        r#"[["r", 1, null], ["w", 2, 3]]"#,
        r#"[["r", 1, 9], ["w", 2, 3]]"#,
        &[
            "null",
            r#"[["r", 1, 9]]"#,
            r#"[["r", 1, 9], ["w", 2, 3], ["w", 4, 5]]"#,
            r#"[["w", 2, 3], ["r", 1, 9]]"#,
            r#"[["w", 1, 9], ["w", 2, 3]]"#,
            r#"[["r", 4, 9], ["w", 2, 3]]"#,
            r#"[["r", 1, 9], ["w", 2, 4]]"#,
        ],
    ),
    (
        "send",
        r#"[["send", "a", 7]]"#,
        r#"[["send", "a", [0, 7]]]"#,
        &["[]", r#"[["send", "b", [0, 7]]]"#, r#"[["send", "a", [0, 8]]]"#, r#"[["poll"]]"#],
    ),
    ("poll", r#"[["poll"]]"#, r#"[["poll", {}]]"#, &["[]", r#"[["send", "a", [0, 7]]]"#]),
];

/// Returns the invocation and the reply in each format.
fn files(invocation: (&str, &str), reply: (&str, &str)) -> [String; 4] {
    let events = [("invoke", invocation), ("ok", reply)];
    let lines = |line: &dyn Fn(&str, &str, &str) -> String| {
        events.map(|(phase, (name, value))| line(phase, name, value) + "\n").concat()
    };
    let edn = |value: &str| value.replace("null", "nil");
    [
        lines(&|phase, name, value| format!("{{:process 0, :type :{phase}, :f :{name}, :value {}}}", edn(value))),
        lines(&|phase, name, value| format!("0\t:{phase}\t:{name}\t{}", edn(value))),
        lines(&|phase, name, value| format!(r#"{{"process":0,"type":"{phase}","f":"{name}","value":{value}}}"#)),
        lines(&|phase, name, value| {
            let time = if phase == "ok" { r#""ret":2,"r":"ok""# } else { r#""inv":1"# };
            match value.trim_matches(['[', ']']).split_once(',').filter(|_| name == "cas") {
                Some((from, to)) => format!(r#"{{"p":0,"f":"cas",{time},"from":{from},"to":{to}}}"#),
                None => format!(r#"{{"p":0,"f":"{name}",{time},"v":{value}}}"#),
            }
        }),
    ]
}

fn assert_reply_is_rejected(file: &str) {
    let error = read(file.as_bytes(), None, None).expect_err(file).to_string();
    assert!(error.starts_with("line 2: the completion "), "{error}\n{file}");
}

#[test]
fn reply_with_other_arguments_is_rejected() {
    for (name, argument, result, others) in CASES {
        for file in files((name, argument), (name, result)) {
            read(file.as_bytes(), None, None).unwrap_or_else(|error| panic!("{error}\n{file}"));
        }
        for file in others.iter().flat_map(|other| files((name, argument), (name, other))) {
            assert_reply_is_rejected(&file);
        }
    }
}

#[test]
fn reply_of_another_kind_is_rejected() {
    for (name, argument, ..) in CASES {
        for (other, _, result, _) in CASES.into_iter().chain([("delete", "null", "null", &[][..])]) {
            // Reads, writes and appends are also names of a transaction.
            if other != name && !(name == "txn" && ["read", "write", "append", "delete"].contains(&other)) {
                files((name, argument), (other, result)).iter().for_each(|file| assert_reply_is_rejected(file));
            }
        }
    }
}

#[test]
fn reply_at_another_level_is_rejected() {
    assert_reply_is_rejected(
        "{:process 0, :type :invoke, :f :read, :level :quorum}\n{:process 0, :type :ok, :f :read, :value 1, :level :one}",
    );
    assert_reply_is_rejected(concat!(
        r#"{"p":0,"f":"get","inv":1,"level":"quorum"}"#,
        "\n",
        r#"{"p":0,"ret":2,"v":1,"level":"one"}"#
    ));
}

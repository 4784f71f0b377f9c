//! Runs the example histories of the manual's checker pages, and more in the same form.
//!
//! An example is a code block whose fence has three attributes: `check` (the file name and flags), `exit` (the expected
//! exit code) and `says` (text that the report must contain).

use crate::options::options;
use quorate_checker::{Source, run};

const PAGES: &str = concat!(
    include_str!("../../runtime/docs/simulator/checker.md"),
    include_str!("../../runtime/docs/simulator/checker-transactions.md")
);

/// One example: the attributes after its code fence, and the file contents.
struct Example {
    line: usize,
    name: String,
    flags: String,
    exit: u8,
    expected_text: String,
    text: String,
}

/// Returns the quoted value of the attribute `name`.
fn quoted<'a>(attributes: &'a str, name: &str) -> Option<&'a str> {
    attributes.split_once(&format!("{name}=\""))?.1.split('"').next()
}

fn parse_examples(markdown: &str) -> Vec<Example> {
    let (mut found, mut lines) = (Vec::new(), markdown.lines().enumerate());
    while let Some((at, line)) = lines.next() {
        let Some(command) = line.strip_prefix("```").and_then(|flags| quoted(flags, "check")) else { continue };
        let (name, flags) = command.split_once(' ').unwrap_or((command, ""));
        let text = lines.by_ref().map(|(_, line)| line).take_while(|line| *line != "```");
        found.push(Example {
            line: at + 1,
            name: name.to_string(),
            flags: flags.to_string(),
            exit: quoted(line, "exit")
                .and_then(|exit| exit.parse().ok())
                .expect("the example should have a numeric `exit` attribute"),
            expected_text: quoted(line, "says").expect("the example should have a `says` attribute").to_string(),
            text: text.map(|line| format!("{line}\n")).collect(),
        });
    }
    found
}

#[test]
fn every_documented_example_gives_its_documented_result() {
    assert_examples("page", PAGES, 3);
}

#[test]
fn every_workload_example_gives_its_expected_result() {
    assert_examples("workloads", WORKLOAD_EXAMPLES, 14);
}

/// Runs the examples in `markdown`. Checking their `count` catches an example that a malformed fence would hide.
fn assert_examples(label: &str, markdown: &str, count: usize) {
    let examples = parse_examples(markdown);
    assert_eq!(examples.len(), count, "number of examples");
    let dir = std::env::temp_dir().join(format!("quorate-which-{label}-{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("the temporary directory should be created");
    let mut failures = Vec::new();
    for example in &examples {
        let path = dir.join(&example.name);
        std::fs::write(&path, &example.text).expect("the file should be writable");
        let report = run(&[Source::File(path)], &options(&example.flags), &|_| {});
        if report.exit_code() != example.exit || !report.text().contains(&example.expected_text) {
            failures.push(format!(
                "example on line {}: exit code {}\n{}",
                example.line,
                report.exit_code(),
                report.text()
            ));
        }
    }
    std::fs::remove_dir_all(&dir).expect("the temporary directory should be removable");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Examples of the workloads and flags that the page describes without showing a history.
const WORKLOAD_EXAMPLES: &str = r#"
```edn check="register.edn" exit="1" says="not linearizable"
{:process 0, :type :invoke, :f :write, :value 1, :time 10, :index 0}
{:process 0, :type :ok, :f :write, :value 1, :time 20, :index 1}
{:process 1, :type :invoke, :f :write, :value 2, :time 30, :index 2}
{:process 1, :type :ok, :f :write, :value 2, :time 40, :index 3}
{:process 2, :type :invoke, :f :read, :value nil, :time 50, :index 4}
{:process 2, :type :ok, :f :read, :value 1, :time 60, :index 5}
```

```edn check="lost.edn --nil absent" exit="1" says="1 nil read treated as absent"
{:process 0, :type :invoke, :f :write, :value 4, :time 1}
{:process 0, :type :ok, :f :write, :value 4, :time 2}
{:process 1, :type :invoke, :f :read, :value nil, :time 3}
{:process 1, :type :ok, :f :read, :value nil, :time 4}
```

```text check="swaps.txt" exit="1" says="not linearizable"
0	:invoke	:write	1
0	:ok	:write	1
1	:invoke	:cas	[1 2]
1	:ok	:cas	[1 2]
2	:invoke	:cas	[1 3]
2	:ok	:cas	[1 3]
```

```edn check="keys.edn" exit="1" says="keys from [k v] tuples"
{:process 0, :type :invoke, :f :write, :value [:x 1]}
{:process 0, :type :ok, :f :write, :value [:x 1]}
{:process 1, :type :invoke, :f :write, :value [:y 2]}
{:process 1, :type :ok, :f :write, :value [:y 2]}
{:process 1, :type :invoke, :f :read, :value [:x nil]}
{:process 1, :type :ok, :f :read, :value [:x 2]}
```

```json check="texts.jsonl" exit="0" says="linearizable"
{"quorate_history":1,"model":"kv","clock":"us"}
{"p":"a","f":"put","k":"s","v":"x","inv":1,"ret":2,"r":"ok"}
{"p":"a","f":"append","k":"s","v":"y","inv":3,"ret":4,"r":"ok"}
{"p":"b","f":"get","k":"s","v":"xy","inv":5,"ret":6,"r":"ok"}
```

```edn check="counter.edn" exit="1" says="not linearizable"
{:process 0, :type :invoke, :f :add, :value 2}
{:process 0, :type :ok, :f :add, :value 2}
{:process 1, :type :invoke, :f :read, :value nil}
{:process 1, :type :ok, :f :read, :value 3}
```

```edn check="set.edn" exit="1" says="not linearizable"
{:process 0, :type :invoke, :f :add, :value 1}
{:process 0, :type :ok, :f :add, :value 1}
{:process 1, :type :invoke, :f :read, :value nil}
{:process 1, :type :ok, :f :read, :value #{}}
```

```edn check="queue.edn" exit="1" says="not linearizable"
{:process 0, :type :invoke, :f :enqueue, :value 1}
{:process 0, :type :ok, :f :enqueue, :value 1}
{:process 0, :type :invoke, :f :enqueue, :value 2}
{:process 0, :type :ok, :f :enqueue, :value 2}
{:process 1, :type :invoke, :f :dequeue, :value nil}
{:process 1, :type :ok, :f :dequeue, :value 2}
```

```edn check="append.edn --level serializable" exit="0" says="also found, but allowed by serializable: G-single-realtime"
{:process 0, :type :invoke, :f :txn, :value [[:append :a 1]], :time 10}
{:process 0, :type :ok, :f :txn, :value [[:append :a 1]], :time 20}
{:process 1, :type :invoke, :f :txn, :value [[:r :a nil]], :time 30}
{:process 1, :type :ok, :f :txn, :value [[:r :a []]], :time 40}
```

```json check="twice.jsonl" exit="2" says="line 3: 1 is written to key x twice (first on line 2)"
{"quorate_history":1,"model":"kv","clock":"ms"}
{"p":"a","f":"txn","k":"","v":[["append","x",1]],"inv":0,"ret":9,"r":"ok"}
{"p":"b","f":"txn","k":"","v":[["append","x",1]],"inv":0,"ret":9,"r":"ok"}
```

```json check="registers.json" exit="1" says="lost-update"
[{"process":0,"type":"invoke","f":"txn","value":[["r","x",null],["w","x",1]]},
 {"process":1,"type":"invoke","f":"txn","value":[["r","x",null],["w","x",2]]},
 {"process":0,"type":"ok","f":"txn","value":[["r","x",null],["w","x",1]]},
 {"process":1,"type":"ok","f":"txn","value":[["r","x",null],["w","x",2]]}]
```

```json check="back.json --registers linearizable --level read-uncommitted" exit="1" says="cyclic-versions"
[{"process":0,"type":"invoke","f":"txn","value":[["w","x",1]]},
 {"process":0,"type":"ok","f":"txn","value":[["w","x",1]]},
 {"process":1,"type":"invoke","f":"txn","value":[["w","x",2]]},
 {"process":1,"type":"ok","f":"txn","value":[["w","x",2]]},
 {"process":2,"type":"invoke","f":"txn","value":[["r","x",null]]},
 {"process":2,"type":"ok","f":"txn","value":[["r","x",1]]}]
```

```edn check="stale.edn" exit="1" says="not strict-serializable"
{:process 0, :type :invoke, :f :txn, :value [[:w :x 1] [:w :y 1]]}
{:process 0, :type :ok, :f :txn, :value [[:w :x 1] [:w :y 1]]}
{:process 0, :type :invoke, :f :txn, :value [[:w :x 2]]}
{:process 0, :type :ok, :f :txn, :value [[:w :x 2]]}
{:process 1, :type :invoke, :f :txn, :value [[:r :x nil] [:r :y nil]]}
{:process 1, :type :ok, :f :txn, :value [[:r :x 1] [:r :y 1]]}
```

```edn check="multi.edn --model multi-register" exit="1" says="not linearizable"
{:process 0, :type :invoke, :f :txn, :value [[:write :x 1] [:write :y 1]]}
{:process 0, :type :ok, :f :txn, :value [[:write :x 1] [:write :y 1]]}
{:process 0, :type :invoke, :f :txn, :value [[:write :x 2] [:write :y 1]]}
{:process 1, :type :invoke, :f :txn, :value [[:read :x nil] [:read :y nil]]}
{:process 0, :type :ok, :f :txn, :value [[:write :x 2] [:write :y 1]]}
{:process 1, :type :ok, :f :txn, :value [[:read :x 2] [:read :y 2]]}
```
"#;

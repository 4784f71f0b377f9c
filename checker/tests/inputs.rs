//! Ambiguous, unusual and hostile inputs: each kind is treated alike in every format.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::options::options;
use quorate_checker::{RunOptions, RunReport, Source, run};
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

const TIMES: [&str; 6] = ["1", "2", "3", "4", "5", "6"];

pub(crate) fn with_file<T>(content: &[u8], action: impl FnOnce(PathBuf) -> T) -> T {
    static FILES: AtomicUsize = AtomicUsize::new(0);
    let name = format!("input-{}-{}", std::process::id(), FILES.fetch_add(1, Ordering::Relaxed));
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::write(&path, content).unwrap();
    let result = action(path.clone());
    std::fs::remove_file(path).unwrap();
    result
}

pub(crate) fn check(input: &[u8], options: &RunOptions) -> RunReport {
    with_file(input, |path| run(&[Source::File(path)], options, &|_| {}))
}

/// Asserts the exit code and a part of the report, and returns the report.
#[track_caller]
pub(crate) fn expect(input: impl AsRef<[u8]>, flags: &str, exit: u8, says: &str) -> String {
    let report = check(input.as_ref(), &options(flags));
    let (text, input) = (report.text(), String::from_utf8_lossy(input.as_ref()));
    assert!(report.exit_code() == exit && text.contains(says), "expected {exit}, {says}: {flags}\n{input}\n{text}");
    text
}

/// Returns two writes and a stale read in each format that has times, with the flags that make the times count.
fn stale_read(times: [&str; 6]) -> [(String, &'static str); 7] {
    let native = "{'p':0,'f':'F','k':'x','v':V,'inv':A}\n{'p':0,'ret':B,'r':'ok','v':V}";
    let json = "{'process':0,'type':'invoke','f':'F','key':'x','value':V,'time':A}\n\
                {'process':0,'type':'ok','f':'F','key':'x','value':V,'time':B}";
    let edn = "{:process 0 :type :invoke :f :F :key 'x' :value V :time A}\n\
               {:process 0 :type :ok :f :F :key 'x' :value V :time B}";
    [
        ("op,key,value,start,end\n", "F,x,V,A,B", ""),
        ("process,type,f,key,value,time\n", "0,invoke,F,x,V,A\n0,ok,F,x,V,B", "--order times"),
        ("", "{'p':0,'f':'F','k':'x','v':V,'inv':A,'ret':B}", ""),
        ("", native, "--order times"),
        ("", json, "--order times"),
        ("", edn, "--order times"),
        ("", native, "--stream"),
    ]
    .map(|(header, template, flags)| {
        let rows = [("put", "1"), ("put", "2"), ("get", "1")].iter().zip(times.chunks(2)).map(|((f, v), times)| {
            template.replace('F', f).replace('V', v).replace('A', times[0]).replace('B', times[1]) + "\n"
        });
        (header.to_string() + &rows.collect::<String>().replace('\'', "\""), flags)
    })
}

/// Returns a table of consecutive operations on one key, each given as `op;value`.
fn table(rows: &str) -> String {
    let rows = rows.split(' ').zip(1..).map(|(row, at)| format!("{row};{at}0;{at}5\n"));
    format!("op;value;start;end\n{}", rows.collect::<String>())
}

/// Returns consecutive one-line operations with the given fields.
fn native(operations: &[&str]) -> String {
    let line = |(fields, at)| format!("{{'p':0,'inv':{at}0,'ret':{at}5,{fields}}}\n").replace('\'', "\"");
    operations.iter().zip(1..).map(line).collect()
}

/// Returns consecutive operations, each given as the fields of its invocation and, after `>`, of its completion.
fn edn(operations: &[&str]) -> String {
    let both = operations.iter().map(|fields| fields.split_once('>').unwrap_or((fields, fields)));
    both.map(|(invoke, ok)| format!("{{:process 0 :type :invoke {invoke}}}\n{{:process 0 :type :ok {ok}}}\n")).collect()
}

#[test]
fn every_format_reads_and_prints_every_spelling_of_time() {
    let dates = TIMES.map(|digit| format!("'2024-03-02T09:14:01.{digit}+01:00'"));
    for (times, last) in [
        (TIMES, "at 6"),
        (["0", "0.18", "0.2", "0.29", "0.30000000000000004", "0.35"], "at 0.35"),
        (["1.2345678901234567e-05", "8E-05", "1", "1.5e3", "2e3", "1e+06"], "at 1000000"),
        (["-1.5", "-1.25", "'3'", "4.0", "5", "'6.5'"], "at 6.5"),
        (dates.each_ref().map(String::as_str), "at 2024-03-02T09:14:01.6+01:00"),
    ] {
        for (input, flags) in stale_read(times) {
            expect(input, flags, 1, last);
        }
    }
}

#[test]
fn json_report_states_the_scale_of_decimal_times() {
    let json = check(b"op,value,start,end\nput,1,0.3,0.35", &options("")).json();
    assert!(json.contains(r#""time_decimals":2"#) && json.contains(r#""inv":30,"ret":35"#), "{json}");
}

#[test]
fn times_that_break_ties_are_not_printed() {
    let [_, csv, _, native, json, edn, _] = stale_read(["1", "2", "2", "2", "2", "3"]).map(|(input, _)| input);
    expect(csv.replace("time", "time_ms"), "", 1, " 2ms – 3ms ");
    expect(format!("{{\"quorate_history\":1,\"clock\":\"us\"}}\n{native}"), "", 1, " 2us – 3us ");
    for input in [csv, native, json, edn] {
        expect(input, "", 1, " 2 – 3 ");
    }
}

#[test]
fn ambiguous_times_are_rejected() {
    for (times, says) in [
        (["1.70937e+09"; 6], "may be rounded"),
        (["0.001", "0.002", "3", "4", "5", "900000000000000000"], "more than 18 digits"),
        (["1", "2", "3", "4", "5", "'2024-03-02T09:14:01Z'"], "mix dates and numbers"),
    ] {
        for (input, flags) in stale_read(times).into_iter().filter(|(_, flags)| *flags != "--stream") {
            expect(input, flags, 2, says);
        }
    }
    expect("op;value;start;end\nput;1;1,125;290,5\nget;;1.300;1.350", "", 2, "line 3: the time \"1.300\"");
    expect("op;value;start;end\nput;1;1.100;1.200\nget;;1.300;1.350", "", 1, "at 1.35");
    expect(r#"{"f":"put","v":1,"inv":0.5,"ret":0.4}"#, "", 2, "line 1: an operation returns before");
}

#[test]
fn values_are_opaque_unless_the_model_needs_numbers() {
    for (one, other) in [("007", "7"), ("7.0", "7"), ("1e3", "1000"), ("0e12", "0e34"), ("-0", "0")] {
        expect(table(&format!("put;{one} put;{other} get;{one}")), "", 1, "overlap");
    }
    expect(table("put;\"a\x1b[1m\" put;a get;\"a\x1b[1m\""), "", 1, "overlap");
    expect(table("put;7 get;7.0"), "", 0, "guessed that an unquoted 7.0 means 7");
    expect(table("add;007 add;+1 add;\"2\" get;1e1"), "", 0, "linearizable");
    expect(table("add;007 get;008"), "", 1, "at most 7");
    expect(table("add;1.000 get;1"), "", 2, "line 2: the number \"1.000\" is ambiguous");
    expect(native(&["'f':'put','v':007"]), "", 2, "line 1: a JSON number has no leading zeros");
    expect(native(&["'f':'put','v':1e400", "'f':'get','v':2e400"]), "", 1, "never written");
    expect(edn(&[":f :write :value \"a\x1b[1m\"", ":f :read :value \"a\""]), "", 1, "never written");
    expect("process,type,f,value\n0,invoke,get,nil\n0,ok,get,nil", "", 0, "nil means absent");
    expect("op,from,to,start,end\ncas,None,1,1,2", "", 0, "None means absent");
}

#[test]
fn spelling_does_not_matter_outside_keys_and_values() {
    expect(format!("{{\"quorate_history\":1.0}}\n{}", native(&["'f':'PUT','v':1"])), "", 0, "1 operation");
}

#[test]
fn delete_does_not_write_its_value() {
    for (input, flags) in stale_read(TIMES) {
        expect(input.replace("put", "DEL").replace("2,", "1,").replace(":value 2", ":value 1"), flags, 1, "FAIL");
    }
}

#[test]
fn error_fields_are_not_ignored() {
    for field in ["'err':'denied'", "'status':'fail'", "'ok':false", "'Error':{'code':5}", "'reslut':'info'"] {
        expect(native(&[&format!("'f':'put','v':1,{field}")]), "", 2, "but no \"r\"");
    }
    expect(native(&["'f':'put','v':1,'err':null,'status':'OK'", "'f':'get','v':null"]), "", 1, "overlap");
    expect(native(&["'f':'put','v':1,'error':'DEADLINE_EXCEEDED'", "'f':'get','v':null"]), "", 0, "linearizable");
    expect(native(&["'f':'cas','from':null,'to':1,'r':'fail','error':''"]), "", 1, "could not swap");
    expect("op,from,to,start,end,result,error\ncas,,1,1,2,fail,None", "", 1, "could not swap");
    expect(edn(&[":f :write :value 1 :error :denied"]), "", 0, "ok but have an error");
}

#[test]
fn read_of_a_missing_key_has_read_absent() {
    let after_put = |error: &str| native(&["'f':'put','v':1", &format!("'f':'get','r':'fail','error':'{error}'")]);
    for error in ["key does not exist", "Key not found: x", "NoSuchKey", "ErrNoKey", "NOT_FOUND"] {
        expect(after_put(error), "", 1, "1 read of a key that does not exist (first on line 2)");
    }
    for error in ["leader not found", "not found in the routing table", "timeout"] {
        expect(after_put(error), "", 3, "left out: 1 read without a result");
    }
    let swap = "'f':'cas','from':1,'to':2,'r':'fail','error':'key-does-not-exist'";
    expect(native(&["'f':'put','v':1", swap]), "", 1, "could not swap");
    expect(native(&["'f':'put','v':1", swap]), "--failed-cas never", 0, "linearizable");
}

#[test]
fn value_that_a_failed_swap_saw_counts_whatever_its_error() {
    let events = |seen: &str| {
        let lines = [
            "{'p':0,'f':'put','v':1,'inv':1}\n{'p':0,'ret':2}\n{'p':0,'f':'cas','from':5,'to':6,'inv':3}",
            &format!("{{'p':0,'ret':4,'r':'fail','error':'unavailable','seen':{seen}}}"),
        ];
        lines.join("\n").replace('\'', "\"")
    };
    for flags in ["", "--stream", "--failed-cas never", "--level eventual --allow-unchecked"] {
        expect(events("9"), flags, 1, "FAIL");
        expect(events("1"), flags, 0, "OK");
        expect(events("null"), flags, 0, "OK");
    }
}

#[test]
fn unknown_fields_are_named_unless_they_are_known_to_be_irrelevant() {
    let input =
        "{'p':0,'f':'put','v':1,'inv':1,'via':'n1'}\n{'p':0,'ret':2,'r':'ok','x-applied':false,'retried':false}";
    for flags in ["", "--stream"] {
        let text = expect(input.replace('\'', "\""), flags, 0, "unknown fields are not checked: \"retried\"");
        assert!(!text.contains("via") && !text.contains("applied"), "{text}");
    }
    expect(native(&["'f':'cas','from':null,'to':1,'r':'ok','won':false"]), "", 2, "\"won\" is false");
    expect(native(&["'f':'get','v':null,'r':'ok','status':404,'found':false"]), "", 0, "linearizable");
    expect(native(&["'f':'get','v':0,'r':'ok','found':false"]), "", 2, "\"found\" denies it");
}

#[test]
fn result_of_the_wrong_type_is_not_taken_for_an_empty_one() {
    let counter = native(&["'f':'add','v':1", "'f':'get','v':'many'"]);
    expect(counter, "--level eventual", 3, "does not support");
    expect(native(&["'f':'drain','v':7"]), "", 3, "not supported");
}

#[test]
fn empty_field_is_absent_if_every_text_is_quoted() {
    let quoted = |rows: &str| format!("op,value,version,start,end\n{}", rows.replace('\'', "\""));
    expect(quoted("'get','','',1,2\n'put','a','',3,4\n'get','a','',5,6"), "", 0, "linearizable");
    expect(quoted("'put','a','','1','2'\n'get','','','3','4'"), "", 1, "overlap");
    expect(quoted("'put','','','1','2'\n'get','','','3','4'\n'put','a','','5','6'"), "", 0, "linearizable");
    expect(quoted("get,'',,1,2"), "", 1, "never written");
}

#[test]
fn return_at_infinity_is_no_return() {
    for infinity in ["inf", "+Inf", "Infinity"] {
        expect(format!("op,value,start,end\nput,1,1,{infinity}\nget,,2,3"), "", 0, "linearizable");
    }
    let input = "{'f':'put','v':1,'inv':1,'ret':Infinity}\n{'f':'get','v':null,'inv':2,'ret':3}";
    expect(input.replace('\'', "\""), "", 0, "linearizable");
}

#[test]
fn operations_without_a_key_are_rejected() {
    for (input, flags) in stale_read(TIMES) {
        let (writes, read) = input.split_at(input.find("get").unwrap());
        let keys = ["\"k\":\"x\",", "\"key\":\"x\",", ":key \"x\"", "x"];
        let writes = keys.iter().fold(writes.to_string(), |text, key| text.replace(key, ""));
        expect(writes + read, flags, 2, "the operation has no key");
    }
    expect(edn(&[":f :write :value 2", ":f :read :value [1 nil]"]), "", 2, "line 1: the value is not a [k v] tuple");
    expect(edn(&[":f :write :kye 1 :value 2"]), "", 2, "\"kye\"");
    expect(native(&["'f':'put','Key':1,'v':2"]), "", 2, "\"Key\"");
    expect(native(&["'f':'put','k':'','v':1", "'f':'put','k':'x','v':2", "'f':'get','k':'x','v':2"]), "", 0, "2 keys");
    expect(native(&["'f':'acquire'", "'f':'put','k':'x','v':2"]), "", 0, "2 keys");
}

#[test]
fn misnamed_value_fields_are_rejected() {
    for second in [":f :read :vlaue 2", ":f :read :value nil :val 2", ":f :read :payload 2", ":f :write :payload 2"] {
        expect(edn(&[":f :write :value 1", second]), "", 2, "has no value");
    }
    expect(edn(&[":f :read :node 1", ":f :write :value 1", ":f :read :value 1"]), "", 0, "1 nil read");
    expect(r#"{"process":0,"type":"invoke","f":"add","Value":1}"#, "", 2, "\"Value\"");
    expect(native(&["'f':'dequeue','val':1"]), "", 2, "line 1: the result has no value");
    expect(table("put; get;"), "", 2, "line 2: the write has no value");
}

#[test]
fn transactions_need_no_particular_name() {
    for input in [
        edn(&[":f nil :value [[:w 1 1]]", ":value []"]),
        edn(&[":f :append :value [[:append 1 1]]", ":f :read-only :value [[:r 1 [1]]]"]),
        native(&["'f':'write','v':[['w',1,1]]", "'f':'read','v':[['r',1,1]]"]),
        "0\t:invoke\tnil\t[[:r 1 nil]]\n0\t:ok\tnil\t[[:r 1 nil]]\n".repeat(2),
    ] {
        expect(input, "", 0, "2 transactions");
    }
    expect(edn(&[":value [[:w 1 1]]>", ":value [[:w 1 2]]>"]).replace(":ok", ":fail"), "", 3, "2 transactions");
}

#[test]
fn every_format_may_be_encoded_or_split_into_zstd_frames() {
    for (input, flags) in stale_read(TIMES) {
        let marked = format!("\u{feff}{}", input.replace('\n', "\r\n"));
        let frames =
            input.split_inclusive('\n').map(|line| compress_to_vec(line.as_bytes(), CompressionLevel::Uncompressed));
        let frames = frames.collect::<Vec<_>>().concat();
        let after_skippable_frame = [b"\x50\x2a\x4d\x18\x01\0\0\0x", &frames[..]].concat();
        expect(&frames[..frames.len() - 9], flags, 2, "damaged zstd");
        let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [marked.into_bytes(), utf16, frames, after_skippable_frame] {
            expect(bytes, flags, 1, "FAIL");
        }
    }
}

/// Returns `input` with `text` at the start of its last line, and the start of the error that names that line.
fn with_last_line_prefix(input: &str, text: &str) -> (String, String) {
    let (before, last) = input.trim_end().rsplit_once('\n').unwrap();
    (format!("{before}\n{text}{last}\n"), format!("line {}: ", input.trim_end().lines().count()))
}

#[test]
fn malformed_text_is_refused_by_its_line() {
    for (input, flags) in stale_read(TIMES) {
        let (input, line) = with_last_line_prefix(&input, "@");
        for mark in ["", "\u{feff}"] {
            let latin1: Vec<u8> =
                (mark.to_owned() + &input).bytes().map(|b| if b == b'@' { 0xe9 } else { b }).collect();
            expect(latin1, flags, 2, &format!("{line}invalid UTF-8 (column 1)"));
        }
        for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let utf16 = |text: &str| -> Vec<u8> {
                text.encode_utf16()
                    .map(|unit| if unit == b'@'.into() { 0xd800 } else { unit })
                    .flat_map(to_bytes)
                    .collect()
            };
            expect(utf16(&format!("\u{feff}{input}")), flags, 2, &format!("{line}invalid UTF-16"));

            let sound = utf16(&format!("\u{feff}{}", input.replace('@', "")));
            expect(&sound[..sound.len() - 1], flags, 2, &format!("{line}invalid UTF-16"));
            expect(&sound[2..], flags, 2, "UTF-16 without a byte order mark");
        }
    }
}

#[test]
fn long_stream_is_decoded_across_buffers() {
    let value = "é€😀".repeat(40_000);
    let write = format!("{{'p':0,'f':'put','v':'{value}','inv':1}}\n{{'p':0,'ret':2}}\n");
    let read = format!("{{'p':0,'f':'get','inv':3}}\n{{'p':0,'ret':4,'v':'{value}'}}\n");
    let input = format!("\u{feff}{write}{read}").replace('\'', "\"");
    let utf16: Vec<u8> = input.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (sound, damage, says) in [(input.as_bytes(), &[0xff][..], "UTF-8"), (&utf16, &[0, 0xdc], "UTF-16")] {
        expect(sound, "--stream", 0, "2 operations");
        expect([sound, damage].concat(), "--stream", 2, &format!("line 5: invalid {says}"));
    }
}

#[test]
fn terminal_output_is_refused_by_its_line() {
    let events = "0\t:invoke\t:write\t1\n0\t:ok\t:write\t1\n";
    for (input, flags) in stale_read(TIMES).into_iter().chain([(events.to_string(), "")]) {
        for noise in ["```\n", "ann@host:~$ cat history\n", "[ann@host ~]$ cat history\n", "\x1b[32m"] {
            let (input_with_noise, line) = with_last_line_prefix(&input, noise);
            expect(input_with_noise, flags, 2, &line);
            // Lines above the column names of a table are its title.
            if input.starts_with(['{', '0']) {
                expect(format!("# a comment\n{noise}{input}"), flags, 2, "line 2: ");
            }
        }
    }

    let log = events.replace("0\t", "INFO jepsen.util - 0\t");
    expect(log.replace(":ok", "\x1b[32m:ok\x1b[0m"), "", 2, "line 2: the line contains a terminal escape code");
    expect(log.replace(":ok\t:write", "\0\0\0"), "", 2, "line 2: the line contains a zero byte");
    expect(table("put;1 get;\x1b[1m1"), "", 2, "line 3: the line contains a terminal escape code");
}

#[test]
fn stream_obeys_its_header_and_compares_keys() {
    let read = "{\"p\":0,\"f\":\"get\",\"k\":1,\"inv\":1}\n{\"p\":0,\"ret\":2,\"v\":null}";
    expect(format!("{{\"quorate_history\":1,\"init\":5}}\n{read}"), "--stream", 1, "line 2");
    expect(read.replace("null", "null,\"k\":2"), "--stream", 2, "line 2");
}

#[test]
fn dump_is_read_like_its_history() {
    let history = "op,key,value,start,end\nput,x,1,0.1,0.25";
    let entry = |replica, rest| format!(r#"{{"n":"{replica:x>40}","k":"x",{rest}}}"#);
    for (dump, exit, says) in [
        (format!("[\n{}]", entry(1, r#""v":1,"at":0.5"#)), 0, "converged 0.25 after"),
        (entry(1, r#""v":1"#) + &entry(2, r#""v":null"#), 1, "incorrect"),
        (entry(1, r#""val":1"#), 2, "\"val\""),
    ] {
        let report = with_file(dump.as_bytes(), |path| {
            check(history.as_bytes(), &RunOptions { dump: Some(path), ..options("") })
        });
        assert!(report.exit_code() == exit && report.text().contains(says), "{}", report.text());
    }
}

#[test]
fn no_report_passes_on_control_characters_or_log_commands() {
    for operations in [
        &["'f':'put','k':@,'v':@", "'f':'get','k':@,'v':null"][..],
        &["'f':'add','k':@,'v':@", "'f':'get','k':@,'v':[]"],
        &["'f':'enqueue','v':@", "'f':'drain','v':[]"],
        &["'f':'generate','v':{'edn':@}", "'f':'generate','v':{'edn':@}"],
        &["'v':[['append',@,@]]", "'v':[['r',@,[]]]"],
        &["'f':'put','v':1,'r':'ok','error':@"],
        &["'f':@"],
    ] {
        let input = native(operations).replace("\"p\":0", "\"p\":@").replace('@', r#""\n::a\u001b\u009b\u202e##vso[""#);
        for flags in ["", "--level strongest"] {
            let report = check(input.as_bytes(), &options(flags));
            let output = report.text() + &report.json();
            assert!(output.contains("::a"), "{output}");
            assert!(
                !["\n::", "\x1b", "\u{9b}", "\u{202e}", "##vso["].iter().any(|raw| output.contains(raw)),
                "{output}"
            );
        }
    }
}

#[test]
fn init_is_suggested_only_if_it_changes_the_verdict() {
    for (input, flag, value) in [
        (native(&["'f':'put','k':1,'v':1", "'f':'get','k':1,'v':1", "'f':'get','k':2,'v':0"]), "--init 0", "0"),
        (native(&["'f':'cas','from':-1,'to':1"]), "--init -1", "-1"),
        (native(&["'f':'get','v':''"]), "--init ''", "\"\""),
        (native(&["'f':'get','v':'0'"]), "--init-edn '\"0\"'", "\"0\""),
        (table("add;1 get;101"), "--init 100", "100"),
        (edn(&[":f :read :value :empty"]), "--init-edn ':empty'", ":empty"),
        (edn(&[":value [[:r 1 0] [:w 1 1]]"]), "--init 0", "0"),
    ] {
        expect(&input, "", 1, &format!("with {flag} the verdict is ok"));
        assert!(!expect(input, &format!("--init-edn {value}"), 0, "OK").contains("no effect"));
    }
    assert!(!expect(table("get;1 get;2"), "", 1, "FAIL").contains("--init"));
    expect(native(&["'f':'get','v':0", "'f':'put','v':0,'r':'fail'"]), "", 1, "(never-written)");
}

#[test]
fn init_is_suggested_for_a_streamed_file() {
    let events = |call: &str, result: &str| {
        format!("{{'p':0,{call},'inv':1}}\n{{'p':0,'ret':1,'r':'ok'{result}}}\n").replace('\'', "\"")
    };
    for input in [events("'f':'get'", ",'v':5"), events("'f':'cas','from':5,'to':6", "")] {
        expect(&input, "--stream", 1, "with --init 5 the verdict is ok");
        expect(&input, "--stream --init-edn 5", 0, "OK");
        assert!(!expect(input + &events("'f':'get'", ",'v':7"), "--stream", 1, "FAIL").contains("--init"));
    }
}

#[test]
fn flags_without_effect_get_a_warning() {
    let register = ["--order times", "--keys one", "--nil any", "--registers sequential"];
    let lists = [
        "--model multi-register --level serializable",
        "--nil any",
        "--minimize",
        "--init-edn 0",
        "--registers sequential",
    ];
    for (input, all_flags) in [
        (table("put;1"), &register[..]),
        (native(&["'f':'put','v':1"]), &register),
        (edn(&[":value [[:append 1 1]]"]), &lists),
        (edn(&[":f :acquire :key 1"]), &["--init-edn 1", "--keys one", "--columns op --from jepsen-edn"]),
    ] {
        assert!(!expect(&input, "", 0, "OK").contains("warning"));
        for flags in all_flags {
            let flag = flags.split(' ').next().unwrap().trim_end_matches("-edn");
            expect(&input, flags, 0, &format!("warning: {flag} has no effect"));
        }
    }
}

#[test]
fn drained_queue_must_return_every_acknowledged_element() {
    let input = edn(&[":f :enqueue :value 1", ":f :enqueue :value 2", ":f :drain>:f :drain :value [2]"]);
    for flags in ["", "--model queue", "--model unordered-queue", "--model total-queue", "--level eventual"] {
        expect(&input, flags, 1, "FAIL");
    }
}

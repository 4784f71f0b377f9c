//! Parses command-line options for table-driven tests.

use quorate_checker::txn::RegisterOrder;
use quorate_checker::{
    FailedCas, Format, Keys, ModelKind, NilReads, Order, RequestedLevel, RunOptions, read_edn_value,
};

/// Parses a string of command-line flags into run options.
pub(crate) fn options(args: &str) -> RunOptions {
    let mut options = RunOptions { verify: true, ..RunOptions::default() };
    let mut args = args.split_whitespace().filter(|word| *word != "-");
    while let Some(flag) = args.next() {
        let mut value = || args.next().unwrap_or_else(|| panic!("{flag} needs a value"));
        match flag {
            "--level" => {
                options.asked = RequestedLevel::from_name(value()).expect("a valid level name");
                options.options.strict = options.asked == RequestedLevel::Linearizable;
            }
            "--model" => options.options.model = ModelKind::from_name(value()).expect("a valid model name"),
            "--stream" => options.stream = true,
            "--minimize" => options.minimize = true,
            "--versions-grow" => options.options.versions_grow = true,
            "--allow-unchecked" => options.options.allow_unchecked = true,
            "--columns" => options.reading.columns = Some(value().to_string()),
            "--init-edn" => options.init = Some(read_edn_value(value()).expect("a valid EDN value")),
            "--from" => options.reading.format = Some(Format::from_name(value()).expect("a valid format name")),
            "--order" => options.reading.order = Some(if value() == "times" { Order::Times } else { Order::Events }),
            "--nil" => options.reading.nil = Some(if value() == "any" { NilReads::Any } else { NilReads::Absent }),
            "--keys" => {
                options.reading.keys = match value() {
                    "auto" => Keys::Auto,
                    "tuples" => Keys::Tuples,
                    other => {
                        assert_eq!(other, "one");
                        Keys::One
                    }
                };
            }
            "--registers" => {
                options.registers = match value() {
                    "sequential" => RegisterOrder::Sequential,
                    "linearizable" => RegisterOrder::Linearizable,
                    other => {
                        assert_eq!(other, "free");
                        RegisterOrder::Free
                    }
                };
            }
            "--failed-cas" => {
                let never = value() == "never";
                options.failed_cas = Some(if never { FailedCas::Never } else { FailedCas::Mismatch });
            }
            other => panic!("flag {other} is not supported by this test helper"),
        }
    }
    options
}

//! Converts OpenMetrics text to the Prometheus text format. The samples are the same in both. Only the metadata differs:
//! the older format names a counter with its `_total` suffix, and has no type `info`.

pub(super) fn from_open_metrics(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len() + 1_024);
    let mut lines = open_metrics.lines().peekable();
    while let Some(line) = lines.next() {
        let help = line.strip_prefix("# HELP ").and_then(|rest| rest.split_once(' '));
        let kind = help.and_then(|_| lines.next_if(|next| next.starts_with("# TYPE "))?.rsplit(' ').next());
        let (Some((name, help)), Some(kind)) = (help, kind) else {
            // This includes `# EOF`, which the older format reads as a comment.
            text.extend([line, "\n"]);
            continue;
        };
        let (suffix, kind) = match kind {
            "counter" => ("_total", kind),
            "info" => ("_info", "gauge"),
            _ => ("", kind),
        };
        text.extend(["# HELP ", name, suffix, " ", help, "\n# TYPE ", name, suffix, " ", kind, "\n"]);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_and_info_are_declared_under_their_sample_names() {
        let family =
            |name: &str, kind: &str, sample: &str| format!("# HELP {name} Text.\n# TYPE {name} {kind}\n{sample} 1\n");
        for (name, kind, sample, converted) in
            [("a", "counter", "a_total", "counter"), ("b", "info", "b_info", "gauge"), ("c", "gauge", "c", "gauge")]
        {
            assert_eq!(from_open_metrics(&family(name, kind, sample)), family(sample, converted, sample));
        }
    }
}

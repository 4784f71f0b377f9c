//! The memory and CPU time of this process, read from `/proc/self`.

use std::fs;
use std::time::Duration;

/// The unit of CPU times in `/proc/self/stat` on Linux.
const MILLIS_PER_TICK: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessUsage {
    pub(crate) resident_bytes: u64,
    pub(crate) peak_resident_bytes: u64,
    pub(crate) user_time: Duration,
    pub(crate) system_time: Duration,
}

impl ProcessUsage {
    /// Returns `None` on systems other than Linux, and while no file descriptor is free.
    pub(crate) fn read() -> Option<Self> {
        Self::parse(&fs::read_to_string("/proc/self/status").ok()?, &fs::read_to_string("/proc/self/stat").ok()?)
    }

    fn parse(status: &str, stat: &str) -> Option<Self> {
        let bytes = |name: &str| {
            let text = status.lines().find_map(|line| line.strip_prefix(name)?.strip_suffix(" kB"))?;
            Some(text.trim().parse::<u64>().ok()? << 10)
        };
        // The second field is the program name in parentheses and may contain any character.
        let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(11);
        let mut time = || Some(Duration::from_millis(fields.next()?.parse::<u64>().ok()? * MILLIS_PER_TICK));
        Some(Self {
            resident_bytes: bytes("VmRSS:")?,
            peak_resident_bytes: bytes("VmHWM:")?,
            user_time: time()?,
            system_time: time()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_fields_are_parsed_for_any_program_name() {
        let status = "Name:\tquorate\nVmHWM:\t     300 kB\nVmRSS:\t     200 kB\n";
        let stat = "17 (quo) rate (x) S 1 17 17 0 -1 4194304 100 0 0 0 250 50 0 0 20 0 1 0 99 1000 200";
        let expected = ProcessUsage {
            resident_bytes: 200 << 10,
            peak_resident_bytes: 300 << 10,
            user_time: Duration::from_millis(2_500),
            system_time: Duration::from_millis(500),
        };
        assert_eq!(ProcessUsage::parse(status, stat), Some(expected));
        assert_eq!(ProcessUsage::parse(status, "17 (x) S"), None);
        assert_eq!(ProcessUsage::parse("", stat), None);
    }
}

//! The memory of the machine or the container.

use std::fs;
use std::path::Path;

/// Returns the memory that this process may use: the machine's, or the lowest limit of its control groups.
pub fn memory_limit() -> Option<u64> {
    memory_bytes(Path::new("/"))
}

fn memory_bytes(root: &Path) -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(root.join(path)).ok();
    let memory = read(Path::new("proc/meminfo"))?;
    let kib = memory.lines().find_map(|line| line.strip_prefix("MemTotal:"))?.split_whitespace().next()?;
    let mut bytes = kib.parse::<u64>().ok()?.checked_mul(1024)?;
    // Each line is `ID:CONTROLLERS:PATH`. Version 2 names no controllers.
    for line in read(Path::new("proc/self/cgroup")).unwrap_or_default().lines() {
        let (mount, files, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("sys/fs/cgroup", &["memory.max", "memory.high"][..], group),
            [_, "memory", group] => ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"][..], group),
            _ => continue,
        };
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        let paths = groups.flat_map(|group| files.iter().map(move |file| Path::new(mount).join(group).join(file)));
        let limits = paths.filter_map(|path| read(&path)?.trim().parse().ok());
        bytes = limits.fold(bytes, u64::min);
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn memory_is_the_lowest_limit_of_the_machine_and_the_control_groups() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            fs::create_dir_all(root.path().join(path).parent().unwrap()).unwrap();
            fs::write(root.path().join(path), text).unwrap();
            memory_bytes(root.path())
        };
        assert_eq!(write("proc/self/cgroup", "4:memory:/old\n0::/system/node\n"), None);
        assert_eq!(write("proc/meminfo", "MemTotal:        8388608 kB\nMemFree: 1 kB\n"), Some(8 * GIB));
        assert_eq!(write("sys/fs/cgroup/system/node/memory.max", "max\n"), Some(8 * GIB));
        assert_eq!(write("sys/fs/cgroup/system/memory.max", "4294967296\n"), Some(4 * GIB));
        assert_eq!(write("sys/fs/cgroup/system/node/memory.high", "2147483648\n"), Some(2 * GIB));
        assert_eq!(write("sys/fs/cgroup/memory/memory.limit_in_bytes", "1073741824\n"), Some(GIB));
    }
}

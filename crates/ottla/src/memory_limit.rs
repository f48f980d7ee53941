//! The memory that a node has: the limit of its cgroup, or else the machine's memory.

use std::path::Path;

/// Returns the node's memory in bytes, or `None` without Linux's `/proc`.
pub fn total() -> Option<u64> {
    lowest(|path| crate::procfs::read(path))
}

/// Returns the lower of the cgroup's limit and the machine's memory. `read` returns the text of a file.
fn lowest(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    cgroup_limit(&read).into_iter().chain(machine_memory(&read)).min()
}

fn machine_memory(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let text = read(Path::new("/proc/meminfo"))?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
}

/// Returns the lowest limit of this process's cgroup and its ancestors. In a container, the root of the mount may be
/// the process's own cgroup.
fn cgroup_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let mut limits = Vec::new();
    for line in read(Path::new("/proc/self/cgroup"))?.lines() {
        let Some((controllers, path)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(':'))
        else {
            continue;
        };

        // The line of cgroup v2 names no controllers. Version 1 has a hierarchy for each controller.
        let (mount, files) = match controllers {
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"][..]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"][..])
            }
            _ => continue,
        };

        for group in Path::new(path.trim_start_matches('/')).ancestors() {
            let limit =
                |file: &&str| read(&Path::new(mount).join(group).join(file))?.trim().parse::<u64>().ok();
            limits.extend(files.iter().filter_map(limit));
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_the_machine_and_the_cgroups_counts() {
        let (gib, cgroup) = ("1073741824\n", "/proc/self/cgroup");
        for (files, mebibytes) in [
            (&[][..], 8192),
            (&[(cgroup, "0::/\n"), ("/sys/fs/cgroup/memory.max", "max\n")], 8192),
            (&[(cgroup, "0::/\n"), ("/sys/fs/cgroup/memory.max", gib)], 1024),
            (&[(cgroup, "0::/a:b\n"), ("/sys/fs/cgroup/a:b/memory.high", "268435456")], 256),
            (
                &[
                    (cgroup, "0::/a/b\n"),
                    ("/sys/fs/cgroup/a/b/memory.max", "max"),
                    ("/sys/fs/cgroup/a/memory.max", gib),
                ],
                1024,
            ),
            (
                &[
                    (cgroup, "5:cpu:/x\n4:memory:/docker/1\n0::/\n"),
                    ("/sys/fs/cgroup/memory/memory.limit_in_bytes", gib),
                ],
                1024,
            ),
            (
                &[
                    (cgroup, "4:memory:/\n"),
                    ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712"),
                ],
                8192,
            ),
        ] {
            let read = |path: &Path| {
                let mut all = files.iter().chain(&[("/proc/meminfo", "MemTotal:  8388608 kB\n")]);
                all.find(|(name, _)| Path::new(name) == path).map(|(_, text)| (*text).to_owned())
            };
            assert_eq!(lowest(read), Some(mebibytes << 20), "{files:?}");
        }
        assert_eq!(lowest(|_| None), None);
    }
}

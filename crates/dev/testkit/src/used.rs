//! The resource usage of this process, from `/proc`.

use std::io;

/// The resources that this process has used so far.
pub struct Used {
    /// CPU time in seconds.
    pub cpu: f64,
    /// Peak memory usage in MiB.
    pub peak_mib: u64,
}

impl Used {
    /// Reads the current values.
    pub fn now() -> io::Result<Self> {
        let stat = std::fs::read_to_string("/proc/self/stat")?;
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
        let ticks = |field: usize| fields.get(field).and_then(|text| text.parse::<f64>().ok()).unwrap_or(0.0);
        let status = std::fs::read_to_string("/proc/self/status")?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap_or_default();
        let peak_mib = peak.trim().trim_end_matches(" kB").parse::<u64>().unwrap_or(0) / 1024;
        Ok(Self { cpu: (ticks(11) + ticks(12)) / 100.0, peak_mib })
    }
}

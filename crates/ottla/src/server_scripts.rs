//! The process control of `kafka-server-start.sh -daemon` and `kafka-server-stop.sh`.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{self, Stdio};

use base::config::{Properties, properties};
use rustix::process::{Pid, Signal, kill_process};

use crate::arguments::{Command, ServerArguments, StopArguments};
use crate::environment::variables::Variables;
use crate::error::CommandError;

/// Starts `kafka-server-start` in the background, with its output in `$LOG_DIR/kafkaServer.out`.
///
/// # Errors
/// The configuration cannot be read, or the log file or the process cannot be created.
pub fn start_daemon(server: &ServerArguments) -> Result<(), CommandError> {
    // An unreadable file is reported here, since the daemon's errors go only to its log.
    if let Some(file) = &server.file {
        crate::node::read(Path::new(file))?;
    }

    let directory = PathBuf::from(std::env::var_os("LOG_DIR").unwrap_or_else(|| "logs".into()));
    let path = directory.join("kafkaServer.out");
    let (stdout, stderr) = std::fs::create_dir_all(&directory)
        .and_then(|()| std::fs::File::options().create(true).append(true).open(&path))
        .and_then(|log| Ok((log.try_clone()?, log)))
        .map_err(|source| CommandError::DaemonLog { path, source })?;

    let spawned = std::env::current_exe().and_then(|program| {
        process::Command::new(program)
            .arg("kafka-server-start")
            .args(&server.file)
            .args(server.overrides.iter().flat_map(|setting| ["--override", setting]))
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(stderr)
            .process_group(0)
            .spawn()
    });
    spawned.map(drop).map_err(CommandError::SpawnDaemon)
}

/// Sends SIGTERM to the matching nodes that run this executable.
///
/// # Errors
/// There is no such node, or it cannot be signaled.
pub fn stop(filter: &StopArguments) -> Result<(), CommandError> {
    let own_executable = executable(Path::new("/proc/self")).ok_or(CommandError::NoProcessList)?;

    let mut has_stopped = false;
    for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| Pid::from_raw(name.parse().ok()?)) else {
            continue;
        };
        let process = entry.path();
        if executable(&process).as_ref() == Some(&own_executable)
            && let Ok(Command::Server(server)) = Command::parse(&read_list(&process.join("cmdline")))
            && matches(filter, &configuration(&process, &server))
        {
            kill_process(pid, Signal::TERM)
                .map_err(|source| CommandError::Stop { pid: pid.as_raw_nonzero().get(), source })?;
            has_stopped = true;
        }
    }

    if has_stopped { Ok(()) } else { Err(CommandError::NothingToStop) }
}

/// Returns the path of a process's executable, even if an upgrade has replaced the file.
fn executable(process: &Path) -> Option<String> {
    let path = std::fs::read_link(process.join("exe")).ok()?;
    Some(path.to_string_lossy().trim_end_matches(" (deleted)").to_owned())
}

/// Reads a file of NUL-terminated strings.
fn read_list(path: &Path) -> Vec<String> {
    let bytes = std::fs::read(path).unwrap_or_default();
    bytes
        .strip_suffix(&[0])
        .unwrap_or(&bytes)
        .split(|byte| *byte == 0)
        .map(|word| String::from_utf8_lossy(word).into_owned())
        .collect()
}

/// Returns the configs of a running node, as far as they can be read.
fn configuration(process: &Path, server: &ServerArguments) -> Properties {
    let mut given = Properties::new();
    if let Some(file) = &server.file {
        given = crate::node::read(&process.join("cwd").join(file)).unwrap_or_default();
    } else if server.reads_environment() {
        let variables = read_list(&process.join("environ"));
        let pairs = variables.iter().filter_map(|variable| variable.split_once('='));
        let variables = Variables::new(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        // A node with invalid variables would not be running.
        let _ = variables.apply(&mut given, &mut Vec::new());
    }

    given.extend(server.overrides.iter().filter_map(|setting| properties::parse_override(setting).ok()));
    base::config::NodeConfig::complete(given).0
}

/// Returns whether a node with the configs `given` is one to stop. As in Kafka, the node id takes precedence, and the
/// roles must match as a whole.
fn matches(filter: &StopArguments, given: &Properties) -> bool {
    let roles = |text: &str| {
        let mut roles: Vec<_> = text.split(',').map(|role| role.trim().to_owned()).collect();
        roles.sort();
        roles
    };

    match (&filter.node_id, &filter.process_role) {
        (Some(id), _) => given.get("node.id").or(given.get("broker.id")).is_some_and(|own| own.trim() == id),
        (None, Some(wanted)) => given.get("process.roles").is_some_and(|own| roles(own) == roles(wanted)),
        (None, None) => true,
    }
}

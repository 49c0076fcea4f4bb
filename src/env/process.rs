//! What the operating system says of this process, and programs that it runs.
//! Production only: a simulated member has no process of its own.

use std::{
    io::{self, Read},
    os::unix::process::CommandExt,
    path::Path,
    process::{ExitStatus, Stdio},
    time::Duration,
};

/// No file of settings is longer.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Runs a program to its end, with the output of this one, no input, and more variables.
pub async fn run(words: &[String], variables: &[(&str, String)]) -> io::Result<ExitStatus> {
    let (program, arguments) = words.split_first().ok_or(io::ErrorKind::NotFound)?;
    let mut command = tokio::process::Command::new(program);
    command.args(arguments).envs(variables.iter().map(|(name, value)| (name, value))).stdin(Stdio::null());
    command.status().await
}

/// Runs this program anew in this very process, as it was started; returns only with why not.
pub fn begin_anew() -> io::Error {
    let mut words = std::env::args_os();
    let name = words.next().unwrap_or_default();
    // The file may have been replaced since, or there may be no /proc to tell which it is.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    std::process::Command::new(program.unwrap_or_else(|| name.clone().into())).arg0(name).args(words).exec()
}

/// Reads a file that this process was pointed to, before there is anything to run beside it. Its length is bounded.
pub fn read_whole(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(bytes) }
}

/// One look at the process; units in the names.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Process {
    pub cpu_seconds: f64,
    pub open_fds: u64,
    /// Soft limit on open files.
    pub max_fds: u64,
    pub resident_bytes: u64,
    pub virtual_bytes: u64,
    /// Soft limit.
    pub virtual_bytes_max: u64,
    /// Of all processes that share this one's network.
    pub network_received_bytes: u64,
    pub network_sent_bytes: u64,
    /// Since the Unix epoch.
    pub start_seconds: f64,
}

/// Reads `/proc/self`; `None` where there is none.
#[cfg(not(madsim))]
pub fn read() -> Option<Process> {
    let ticks_per_second = rustix::param::clock_ticks_per_second() as f64;
    let page_bytes = rustix::param::page_size() as u64;
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The name in parentheses may hold anything; fields are counted after it, the state being the third.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_ascii_whitespace().collect();
    let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
    let boot_seconds = std::fs::read_to_string("/proc/stat")
        .ok()?
        .lines()
        .find_map(|line| line.strip_prefix("btime ")?.parse::<u64>().ok())?;
    let limits = std::fs::read_to_string("/proc/self/limits").ok()?;
    let limit = |name: &str| {
        let line = limits.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_ascii_whitespace().next()?.parse().ok()
    };
    let network = std::fs::read_to_string("/proc/self/net/netstat").unwrap_or_default();
    Some(Process {
        cpu_seconds: (field(14)? + field(15)?) as f64 / ticks_per_second,
        open_fds: std::fs::read_dir("/proc/self/fd").ok()?.count() as u64,
        max_fds: limit("Max open files").unwrap_or(u64::MAX),
        resident_bytes: field(24)? * page_bytes,
        virtual_bytes: field(23)?,
        virtual_bytes_max: limit("Max address space").unwrap_or(u64::MAX),
        network_received_bytes: of_network(&network, "InOctets").unwrap_or_default(),
        network_sent_bytes: of_network(&network, "OutOctets").unwrap_or_default(),
        start_seconds: boot_seconds as f64 + field(22)? as f64 / ticks_per_second,
    })
}

/// One number of the kernel's table of names and values.
#[cfg(not(madsim))]
fn of_network(table: &str, name: &str) -> Option<u64> {
    let mut lines = table.lines().filter_map(|line| line.strip_prefix("IpExt: "));
    let (names, values) = (lines.next()?, lines.next()?);
    let place = names.split(' ').position(|known| known == name)?;
    values.split(' ').nth(place)?.parse().ok()
}

/// One thread of this process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Thread {
    pub id: u64,
    pub name: String,
    /// Processor time since it began.
    pub worked: Duration,
}

/// Every thread; none where there is no `/proc`, as in a simulation.
pub fn threads() -> Vec<Thread> {
    #[cfg(madsim)]
    return Vec::new();
    #[cfg(not(madsim))]
    {
        let tasks = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
        // A thread may end while it is looked at.
        tasks.filter_map(|task| thread(&task.path())).collect()
    }
}

#[cfg(not(madsim))]
fn thread(task: &std::path::Path) -> Option<Thread> {
    let read = |file: &str| std::fs::read_to_string(task.join(file)).ok();
    // Nanoseconds that it ran, that it waited, and how often.
    let worked = read("schedstat")?.split(' ').next()?.parse().ok()?;
    Some(Thread {
        id: task.file_name()?.to_str()?.parse().ok()?,
        name: read("comm")?.trim_end().to_owned(),
        worked: Duration::from_nanos(worked),
    })
}

/// The words of this process's command line.
pub fn command_line() -> Vec<String> {
    std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect()
}

/// A simulated member has no process.
#[cfg(madsim)]
pub fn read() -> Option<Process> {
    None
}

#[cfg(all(test, not(madsim)))]
mod tests {
    #[test]
    fn this_process_has_memory_and_files() {
        let process = super::read().expect("tests run on Linux");
        assert!(process.resident_bytes > 1 << 20 && process.virtual_bytes >= process.resident_bytes);
        assert!(process.open_fds >= 3 && process.max_fds >= process.open_fds);
        assert!(process.start_seconds > 1.5e9);
    }
}

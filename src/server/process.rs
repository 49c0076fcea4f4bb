//! A member as a process: command line, log, runtime, signals, exit status.
//! Production only.
//!
//! Exit status: 0 help and version, 1 any failure, 2 a command line that does
//! not parse or a panic; after a clean stop the process dies by the signal
//! (143, 130), or ends with 0 as the first process of a container, which no
//! signal can kill. A signal before clients are served ends it at once. A member
//! whose rotten store was replaced begins anew in the same process.

use super::command_line::{CommandLine, Mistake};
use super::config_file::{self, ConfigFile};
use super::settings::{Notice, Settings, SettingsError};
use super::values::Value;
use super::{Config, Server, help, logging, start};
use crate::env::{Env, os, process, signals::Signals, systemd, timer::within};
use crate::members::REMOVED;
use crate::replica::REPAIRED;
use signal_hook::consts::SIGTERM;
use std::convert::Infallible;
use std::ffi::OsString;
use std::io::IsTerminal;
use std::panic::PanicHookInfo;
use std::process::ExitCode;
use tokio::sync::Semaphore;

/// Threads that serve the disk: log, store, checkpoint, cleaner and zeroing may all sync at once, and one reads.
const IO_THREADS: usize = 6;
const FAILURE: u8 = 1;
const MISTAKE: u8 = 2;

/// Runs a member until it ends. `args` begins with the program's name.
pub fn run(
    args: impl Iterator<Item = OsString>,
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> ExitCode {
    let text = |word: OsString| word.to_string_lossy().into_owned();
    let args: Vec<String> = args.map(text).collect();
    let variables: Vec<(String, String)> = variables.map(|(key, value)| (text(key), text(value))).collect();
    let words = args.get(1..).unwrap_or_default();
    if let Some(command @ ("gateway" | "grpc-proxy")) = words.first().map(String::as_str) {
        eprintln!("{}", help::no_proxy(command));
        return ExitCode::from(FAILURE);
    }
    let line = match CommandLine::parse(words) {
        Ok(line) => line,
        Err(Mistake::Help) => {
            eprintln!("{}", help::USAGE);
            print!("{}", help::flag_list());
            return ExitCode::SUCCESS;
        }
        Err(mistake) => {
            eprintln!("{mistake}");
            let meant = mistake.meant();
            if !meant.is_empty() {
                eprintln!("Did you mean --{}?", meant.join(" or --"));
            }
            eprintln!("{}", help::USAGE);
            return ExitCode::from(MISTAKE);
        }
    };
    if line.last("version") == Some(&Value::Bool(true)) {
        print!("{}", help::version());
        return ExitCode::SUCCESS;
    }
    let settings = settings(&line, &variables);
    if let Err(SettingsError::File(mistake @ config_file::Mistake::Url { .. })) = &settings {
        eprintln!("{mistake}");
        return ExitCode::from(FAILURE);
    }
    os::descriptors::raise_limit();
    let env = os::env(IO_THREADS);
    std::panic::set_hook(Box::new(end_by_panic));
    match configure(&args, settings, &env) {
        Ok(config) => run_member(config, env, variable(&variables, "NOTIFY_SOCKET")),
        Err(failed) => failed,
    }
}

fn variable(variables: &[(String, String)], name: &str) -> Option<String> {
    variables.iter().find(|(key, value)| key == name && !value.is_empty()).map(|(_, value)| value.clone())
}

/// A file's, if one is named; else those of flags and variables.
fn settings(line: &CommandLine, variables: &[(String, String)]) -> Result<Settings, SettingsError> {
    let Some(path) = line.config_file(variables).filter(|_| line.words.is_empty()) else {
        return Settings::gather(line, variables);
    };
    let text = process::read_whole(path.as_ref()).map_err(|error| {
        let call = if error.kind() == std::io::ErrorKind::IsADirectory { "read" } else { "open" };
        SettingsError::Unreadable(format!("{call} {path}: {}", logging::plain(&error)))
    })?;
    let mut settings = Settings::read(ConfigFile::parse(&text)?);
    settings.notices.push(Notice::Loaded(path.to_owned()));
    Ok(settings)
}

/// Sets up the log, says what deserves a word and gives the member's settings.
fn configure(
    args: &[String],
    settings: Result<Settings, SettingsError>,
    env: &Env,
) -> Result<Config, ExitCode> {
    let install = |options: logging::Options| options.install(env.clock.clone()).map_err(SettingsError::from);
    let logging = match &settings {
        Ok(settings) => settings.logging().and_then(install),
        Err(_) => Err(SettingsError::Word(String::new())),
    };
    if logging.is_err() {
        install(logging::Options::default()).expect("stderr needs no opening");
    }
    if let Err(error @ SettingsError::Conflict(variable)) = &settings {
        tracing::error!(target: logging::FATAL, { "environment-variable" = variable.as_str() }, "{error}");
        return Err(ExitCode::from(FAILURE));
    }
    if let Ok(settings) = &settings {
        settings.notices.iter().for_each(say);
    }
    tracing::info!(args = ?logging::list(args), "Running: ");
    let config = settings.and_then(|settings| {
        logging?;
        settings.config()
    });
    let config = config.map_err(|error| {
        tracing::warn!(error = %error, "failed to verify flags");
        if error == SettingsError::Config(super::config::ConfigError::AdvertiseMissing) {
            tracing::warn!(error = %error, "advertise client URLs are not set");
        }
        ExitCode::from(FAILURE)
    })?;
    for warning in config.warnings() {
        tracing::warn!("{warning}");
    }
    if config.data_dir.as_os_str().is_empty() {
        tracing::warn!("data-dir" = %config.data_dir().display(), "'data-dir' was empty; using default");
    }
    Ok(config)
}

fn say(notice: &Notice) {
    match notice {
        Notice::UnknownVariable(pair) => {
            tracing::warn!("environment-variable" = pair.as_str(), "unrecognized environment variable");
        }
        Notice::SpecialVariable { key, value } => {
            tracing::warn!(
                key = key.as_str(),
                value = value.as_str(),
                "cannot set special environment variable"
            );
        }
        Notice::Deprecated(text) => tracing::warn!("{text}"),
        Notice::Feature(name) => {
            tracing::warn!(
                feature = *name,
                "this feature is known but not served yet; switching it has no effect"
            );
        }
        Notice::Idle { flag, why } => tracing::warn!(flag = *flag, why = *why, "this flag has no effect"),
        Notice::UnknownKey(key) => {
            tracing::warn!(
                key = key.as_str(),
                "the configuration file has a key that is not known; it has no effect"
            );
        }
        Notice::Loaded(path) => tracing::info!(
            path = path.as_str(),
            "loaded server configuration, other configuration command line flags and environment variables will be ignored if provided"
        ),
    }
}

/// How a member's life ended.
enum End {
    Failed,
    /// Taken out of the cluster: as it should be.
    Removed,
    Repaired,
    BySignal(i32),
}

fn run_member(mut config: Config, env: Env, init: Option<String>) -> ExitCode {
    config.http.connections =
        Semaphore::new(os::descriptors::for_clients().min(Semaphore::MAX_PERMITS)).into();
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().thread_name("api").build() {
        Ok(runtime) => runtime,
        Err(error) => {
            tracing::error!(target: logging::FATAL, error = logging::plain(&error), "cannot start threads");
            return ExitCode::from(FAILURE);
        }
    };
    let is_forced = config.force_new_cluster;
    let end = runtime.block_on(live(config, env, init));
    // Tasks that are left belong to connections that were cut off.
    runtime.shutdown_background();
    match end {
        End::Failed => ExitCode::from(FAILURE),
        End::Removed => ExitCode::SUCCESS,
        End::Repaired => {
            let error = match is_forced {
                true => "--force-new-cluster is for one start only".to_owned(),
                false => logging::plain(&process::begin_anew()),
            };
            tracing::error!(target: logging::FATAL, error, "the store is whole again: start the member anew");
            ExitCode::from(FAILURE)
        }
        End::BySignal(number) => die_by(number),
    }
}

/// For the clients of a member that was removed.
const FAREWELL: std::time::Duration = std::time::Duration::from_secs(1);

/// `init`: the socket on which who started this process hears that clients are served.
async fn live(config: Config, env: Env, init: Option<String>) -> End {
    let mut signals = match Signals::listen() {
        Ok(signals) => signals,
        Err(error) => {
            tracing::error!(target: logging::FATAL, error = logging::plain(&error), "cannot receive signals");
            return End::Failed;
        }
    };
    let greeting = greeting(&config);
    let server = tokio::select! {
        biased;
        number = signals.next() => return End::BySignal(number),
        started = start::start(config, env) => match started {
            Ok(server) => server,
            Err(error) => {
                tracing::error!(target: logging::FATAL, error = %error, "{}", error.cause());
                return End::Failed;
            }
        },
    };
    tokio::select! {
        biased;
        reason = server.failed() => {
            let end = failed(&reason);
            if matches!(end, End::Removed) {
                // Clients are told that it has stopped; who does not listen sees its connection break.
                let _ = within(FAREWELL, server.stop()).await;
            }
            end
        }
        never = tell(&server, init, &greeting) => match never {},
        number = signals.next() => {
            if !server.is_ready() {
                return End::BySignal(number);
            }
            let name = if number == SIGTERM { "terminated" } else { "interrupt" };
            tracing::info!(signal = name, "received signal; shutting down");
            tokio::select! {
                biased;
                // Who asks twice does not want to wait.
                number = signals.next() => End::BySignal(number),
                () = server.stop() => End::BySignal(number),
            }
        }
    }
}

/// Where to connect, for a person who starts a member by hand.
fn greeting(config: &Config) -> String {
    let url = config.advertise_client_urls.first().map_or("", |url| url.as_str());
    let page = if config.status_page { format!("; see {url}/status") } else { String::new() };
    format!("\nClients connect to {url}{page}. Try: quoratectl --endpoints {url} put greeting hello\n")
}

/// Tells who started this process when clients are served: a person at a terminal, or systemd (or whoever else asked
/// for it).
async fn tell(server: &Server, init: Option<String>, greeting: &str) -> Infallible {
    server.ready().await;
    if std::io::stderr().is_terminal() {
        eprintln!("{greeting}");
    }
    if let Some(socket) = init {
        tracing::info!("notifying init daemon");
        match systemd::notify(&socket, "READY=1") {
            Ok(()) => tracing::info!("successfully notified init daemon"),
            Err(error) => {
                tracing::error!(error = logging::plain(&error), "failed to notify systemd for readiness")
            }
        }
    }
    std::future::pending().await
}

fn failed(reason: &str) -> End {
    if reason == REPAIRED {
        tracing::warn!(reason, "the member begins anew");
        return End::Repaired;
    }
    if reason == REMOVED {
        tracing::warn!(error = reason, "server error");
        tracing::warn!("data-dir used by this member must be removed");
        return End::Removed;
    }
    tracing::error!(target: logging::FATAL, error = reason, "the member stopped by itself");
    End::Failed
}

/// Dies by the signal as if it had never been caught, so that a parent sees why.
fn die_by(number: i32) -> ExitCode {
    if std::process::id() != 1 {
        // On failure there is no better end than a plain one.
        drop(signal_hook::low_level::emulate_default_handler(number));
    }
    ExitCode::SUCCESS
}

/// A broken invariant stops the member: no task may limp on with the rest gone.
fn end_by_panic(info: &PanicHookInfo<'_>) {
    let payload = info.payload();
    let message = payload
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| payload.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic without a message".to_owned());
    let caller = logging::caller(info.location().map(|at| at.file()), info.location().map(|at| at.line()));
    logging::write_panic(&message, &caller);
    std::process::exit(i32::from(MISTAKE));
}

//! Validation of container settings: command, environment, DNS, logging and health check.

use super::contains;
use common::container::{ContainerSpec, HealthCheck, Probe, ProbeCommand};
use std::time::Duration;

/// The limit of the Linux kernel.
const HOSTNAME_BYTES_MAX: usize = 64;
/// The minimum of Docker Engine.
const PROBE_MIN: Duration = Duration::from_millis(1);

/// Why the settings of a container are invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum ContainerError {
    #[error("`{0}` is not a signal: use for example SIGTERM, INT, 9 or SIGRTMIN+3")]
    Signal(String),
    #[error("`{0}` is not an environment variable: use NAME=value")]
    Variable(String),
    #[error("the working directory `{0}` is not an absolute path")]
    Workdir(String),
    #[error(
        "`{0}` is not a container name: use at least two letters, digits, `_`, `.` or `-`, and \
         begin with a letter or a digit"
    )]
    Name(String),
    #[error("`{0}` is not a host name: use one word of at most 64 bytes")]
    Hostname(String),
    #[error("a container with the host's UTS namespace cannot have its own host name")]
    HostnameWithHostUts,
    #[error("`{item}` is not {what}: use one word")]
    NotAWord { what: &'static str, item: String },
    #[error("`{0}` is not a host: it contains a colon")]
    HostWithColon(String),
    #[error("{0} has no name")]
    NoName(&'static str),
    #[error("the health check has no command")]
    NoHealthCommand,
    #[error("the health check's {0} is below 1ms, the minimum")]
    HealthTimeTooShort(&'static str),
}

type Checked = Result<(), ContainerError>;

pub(super) fn check(spec: &ContainerSpec) -> Checked {
    if let Some(signal) = &spec.stop_signal
        && !is_signal(signal)
    {
        return Err(ContainerError::Signal(signal.clone()));
    }
    for variable in &spec.env {
        if variable.is_empty() || variable.starts_with('=') {
            return Err(ContainerError::Variable(variable.clone()));
        }
    }
    if let Some(workdir) = &spec.workdir
        && !workdir.starts_with('/')
    {
        return Err(ContainerError::Workdir(workdir.clone()));
    }

    if let Some(name) = &spec.name
        && !is_container_name(name)
    {
        return Err(ContainerError::Name(name.clone()));
    }
    if let Some(hostname) = &spec.hostname {
        if !is_hostname(hostname) {
            return Err(ContainerError::Hostname(hostname.clone()));
        }
        if spec.kernel.uts.is_some() {
            return Err(ContainerError::HostnameWithHostUts);
        }
    }

    check_words("a group", &spec.groups)?;
    check_words("a DNS search domain", &spec.dns.search)?;
    check_words("a DNS option", &spec.dns.options)?;
    check_words("a host", spec.extra_hosts.keys())?;
    if let Some(host) = spec.extra_hosts.keys().find(|it| it.contains(':')) {
        return Err(ContainerError::HostWithColon(host.clone()));
    }

    if spec.annotations.contains_key("") {
        return Err(ContainerError::NoName("an annotation"));
    }
    if spec.labels.contains_key("") {
        return Err(ContainerError::NoName("a label"));
    }
    check_logging(spec)?;

    match &spec.health {
        Some(HealthCheck::Enabled(probe)) => check_probe(probe),
        Some(HealthCheck::Disabled) | None => Ok(()),
    }
}

fn is_container_name(text: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || matches!(it, '_' | '.' | '-');
    let has_valid_start = text.starts_with(|it: char| it.is_ascii_alphanumeric());
    text.len() >= 2 && has_valid_start && text.chars().all(is_allowed)
}

fn is_hostname(text: &str) -> bool {
    let is_word = |it: char| !it.is_whitespace() && !it.is_control() && it != '/';
    (1..=HOSTNAME_BYTES_MAX).contains(&text.len()) && text.chars().all(is_word)
}

/// These items are written into files such as `/etc/hosts`, which separate them by white space.
fn check_words<'a>(what: &'static str, items: impl IntoIterator<Item = &'a String>) -> Checked {
    for item in items {
        if item.is_empty() || item.contains(char::is_whitespace) {
            return Err(ContainerError::NotAWord {
                what,
                item: item.clone(),
            });
        }
    }
    Ok(())
}

fn check_logging(spec: &ContainerSpec) -> Checked {
    let Some(logging) = &spec.logging else {
        return Ok(());
    };

    if logging.driver.as_deref() == Some("") {
        return Err(ContainerError::NoName("the log driver"));
    }
    if logging.options.contains_key("") {
        return Err(ContainerError::NoName("a log option"));
    }
    Ok(())
}

fn check_probe(probe: &Probe) -> Checked {
    let is_empty = match &probe.test {
        Some(ProbeCommand::Exec(words)) => words.is_empty(),
        Some(ProbeCommand::Shell(line)) => line.trim().is_empty(),
        None => false,
    };
    if is_empty {
        return Err(ContainerError::NoHealthCommand);
    }

    let durations = [
        ("interval", probe.interval),
        ("timeout", probe.timeout),
        ("start period", probe.start_period),
        ("start interval", probe.start_interval),
    ];
    for (name, duration) in durations {
        if duration.is_some_and(|it| !it.is_zero() && it < PROBE_MIN) {
            return Err(ContainerError::HealthTimeTooShort(name));
        }
    }
    Ok(())
}

/// The signals that Docker Engine accepts. With any other, no container would start.
fn is_signal(given: &str) -> bool {
    const NAMES: &str = "\
        ABRT ALRM BUS CHLD CLD CONT FPE HUP ILL INT IO IOT KILL PIPE POLL PROF PWR QUIT RTMAX \
        RTMIN SEGV STKFLT STOP SYS TERM TRAP TSTP TTIN TTOU URG USR1 USR2 VTALRM WINCH XCPU XFSZ";
    const REAL_TIME: std::ops::RangeInclusive<u32> = 1..=15;

    if let Ok(number) = given.parse::<u32>() {
        return (1..=64).contains(&number);
    }

    let name = given.to_ascii_uppercase();
    let name = name.trim_prefix("SIG");
    let offset = name
        .strip_prefix("RTMIN+")
        .or_else(|| name.strip_prefix("RTMAX-"));
    let is_real_time = offset
        .and_then(|it| it.parse().ok())
        .is_some_and(|it| REAL_TIME.contains(&it));
    is_real_time || contains(NAMES, name)
}

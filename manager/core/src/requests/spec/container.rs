//! Validation of container settings: command, environment, DNS, logging and health check.

use super::{Checked, contains, refuse_if};
use common::container::{ContainerSpec, HealthCheck, Probe, ProbeCommand};
use std::time::Duration;

/// The limit of the Linux kernel.
const HOSTNAME_BYTES_MAX: usize = 64;
/// The minimum of Docker Engine.
const PROBE_MIN: Duration = Duration::from_millis(1);

pub(super) fn check(spec: &ContainerSpec) -> Checked {
    if let Some(signal) = spec.stop_signal.as_deref().filter(|it| !is_signal(it)) {
        return Err(format!(
            "`{signal}` is not a signal: use for example SIGTERM, INT, 9 or SIGRTMIN+3"
        ));
    }
    if let Some(variable) = spec
        .env
        .iter()
        .find(|it| it.is_empty() || it.starts_with('='))
    {
        return Err(format!(
            "`{variable}` is not an environment variable: use NAME=value"
        ));
    }
    if let Some(workdir) = spec.workdir.as_ref().filter(|it| !it.starts_with('/')) {
        return Err(format!(
            "the working directory `{workdir}` is not an absolute path"
        ));
    }
    if let Some(hostname) = spec.hostname.as_ref().filter(|it| !is_hostname(it)) {
        return Err(format!(
            "`{hostname}` is not a host name: use one word of at most 64 bytes"
        ));
    }
    if spec.hostname.is_some() && spec.kernel.uts.is_some() {
        let text = "a container with the host's UTS namespace cannot have its own host name";
        return Err(text.to_owned());
    }
    check_words(spec)?;
    match &spec.health {
        Some(HealthCheck::Enabled(probe)) => check_probe(probe),
        Some(HealthCheck::Disabled) | None => Ok(()),
    }
}

fn is_hostname(text: &str) -> bool {
    let is_word = |it: char| !it.is_whitespace() && !it.is_control() && it != '/';
    (1..=HOSTNAME_BYTES_MAX).contains(&text.len()) && text.chars().all(is_word)
}

/// These items are written into files such as `/etc/hosts`, which separate them by white space.
fn check_words(spec: &ContainerSpec) -> Checked {
    let is_word = |it: &str| !it.is_empty() && !it.contains(char::is_whitespace);
    let lists: [(&str, Vec<&String>); 4] = [
        ("a group", spec.groups.iter().collect()),
        ("a DNS search domain", spec.dns.search.iter().collect()),
        ("a DNS option", spec.dns.options.iter().collect()),
        ("a host", spec.extra_hosts.keys().collect()),
    ];
    for (what, items) in lists {
        if let Some(item) = items.iter().find(|it| !is_word(it)) {
            return Err(format!("`{item}` is not {what}: use one word"));
        }
    }
    if let Some(host) = spec.extra_hosts.keys().find(|it| it.contains(':')) {
        return Err(format!("`{host}` is not a host: it contains a colon"));
    }
    let pairs = [
        ("an annotation", &spec.annotations),
        ("a label", &spec.labels),
    ];
    match pairs.iter().find(|(_, pairs)| pairs.contains_key("")) {
        Some((what, _)) => Err(format!("{what} has no name")),
        None => check_logging(spec),
    }
}

fn check_logging(spec: &ContainerSpec) -> Checked {
    let Some(logging) = &spec.logging else {
        return Ok(());
    };
    refuse_if([
        (logging.driver.as_deref() == Some(""), &|| {
            "the log driver has no name".to_owned()
        }),
        (logging.options.contains_key(""), &|| {
            "a log option has no name".to_owned()
        }),
    ])
}

fn check_probe(probe: &Probe) -> Checked {
    let Probe {
        test,
        interval,
        timeout,
        retries: _,
        start_period,
        start_interval,
    } = probe;
    let is_empty = match test {
        Some(ProbeCommand::Exec(words)) => words.is_empty(),
        Some(ProbeCommand::Shell(line)) => line.trim().is_empty(),
        None => false,
    };
    if is_empty {
        return Err("the health check has no command".to_owned());
    }
    let durations = [
        ("interval", interval),
        ("timeout", timeout),
        ("start period", start_period),
        ("start interval", start_interval),
    ];
    let is_short = |it: &Option<Duration>| it.is_some_and(|it| !it.is_zero() && it < PROBE_MIN);
    match durations.iter().find(|(_, it)| is_short(it)) {
        Some((name, _)) => Err(format!(
            "the health check's {name} is below 1ms, the minimum"
        )),
        None => Ok(()),
    }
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
    let name = name.strip_prefix("SIG").unwrap_or(&name);
    let offset = name
        .strip_prefix("RTMIN+")
        .or_else(|| name.strip_prefix("RTMAX-"));
    let is_real_time = offset
        .and_then(|it| it.parse().ok())
        .is_some_and(|it| REAL_TIME.contains(&it));
    is_real_time || contains(NAMES, name)
}

//! Whether each domain works, and if not, why.

use super::operations::Operation;
use super::{ClusterView, network};
use crate::state::State;
use crate::state::domains::{Certificate, FailureKind, OrderFailure};
use crate::state::{networks, obstacles};
use common::WallTime;
use common::container::ContainerNetwork;
use common::domains::traffic::REPORT_EVERY;
use common::domains::{Auth, DomainName, Route, TlsMode};
use common::formats::text::quoted;
use common::formats::units::display_age;
use common::network::Protocol;
use common::node::Node;
use common::node::load::PROXY_FAILURES_PERIOD;
use common::service::Service;
use common::status::domains::{CertificateView, DomainOverview, DomainView};
use common::status::problem::{Problem, ProblemId, ProblemKind, Subject};
use common::task::TaskState;
use std::time::Duration;

/// Users renew their own certificates by hand, which takes time.
const OWN_CERTIFICATE_WARNING: Duration = Duration::from_secs(14 * 86_400);
/// The agent starts a proxy again within a moment, so one crash harms few requests.
const PROXY_FAILURES_MIN: u32 = 3;
/// So many requests in a row must fail before a site counts as broken.
const ERRORS_MIN: u64 = 5;
/// Orders wait for each other, and for DNS.
const RENEWED_WITHIN: Duration = Duration::from_secs(3_600);
const LIST_COMMAND: &str = "skep domain ls";

pub fn domain_overview(view: ClusterView<'_>) -> DomainOverview {
    let stored = view.state.domains();
    let local_ca = stored.local_ca.as_ref();
    let traffic = view.state.routes().map(|(service, _)| {
        let recent = view.reported.recent_traffic(service.id, view.now.at);
        (service.spec.name.clone(), recent)
    });

    DomainOverview {
        domains: domains(view),
        proxy: stored.proxy.clone(),
        acme: stored.acme.clone(),
        local_ca_pem: local_ca.map(|it| it.certificate_pem.clone()),
        traffic: traffic.collect(),
    }
}

pub fn domains(view: ClusterView<'_>) -> Vec<DomainView> {
    let mut routes: Vec<_> = view.state.routes().collect();
    routes.sort_by_key(|(_, route)| (&route.name, &route.path));

    let mut views = Vec::new();
    for (service, route) in routes {
        views.extend(
            route
                .names()
                .map(|name| of_name(view, service, route, name)),
        );
    }
    views.extend(of_dashboard(view));
    views
}

fn of_dashboard(view: ClusterView<'_>) -> Option<DomainView> {
    let name = view.state.dashboard_domain()?;
    let certificate = view.state.domains().certificates.get(name);

    Some(DomainView {
        url: format!("https://{name}"),
        service: None,
        target: "the dashboard".to_owned(),
        certificate: certificate.map(certificate_view),
        problem: of_proxy_ports(view)
            .or_else(|| of_certificate(view, name))
            .or_else(|| of_proxies(view)),
    })
}

fn certificate_view(certificate: &Certificate) -> CertificateView {
    CertificateView {
        issuer: certificate.issuer.to_string(),
        expires: certificate.expires,
    }
}

fn of_proxy_ports(view: ClusterView<'_>) -> Option<String> {
    let ports = view
        .state
        .domains()
        .proxy
        .ports()
        .map(|it| (Protocol::Tcp, it));

    let obstacle = obstacles::of_ports(view.state, ports.into_iter()).pop()?;
    Some(format!(
        "{obstacle}: stop it, or move the proxy with `skep domain config`"
    ))
}

fn of_proxies(view: ClusterView<'_>) -> Option<String> {
    let mut nodes = view.state.nodes().filter(|it| view.state.is_up(it.id));
    Some(nodes.find_map(|it| problem_of_proxy(view, it))?.summary)
}

pub(super) fn problems(view: ClusterView<'_>) -> Vec<Problem> {
    let mut problems = problems_of_certificates(view);

    // The sites of a stopped stack are meant to be down.
    for (_, route) in view.state.routes().filter(|(it, _)| !it.stop.is_stopped) {
        let subject = Subject::Domain(route.name.clone());
        let is_listed = problems
            .iter()
            .any(|it| it.subject == subject && it.needs_attention());
        if !is_listed && let Some(reason) = of_auth(view, route) {
            let summary = format!("no visitor can log in to {}", route.name);
            problems.push(Problem {
                caused_by: login_service(view, route).and_then(|it| first_problem_of(view, it)),
                ..Problem::new(ProblemKind::Domain, subject, summary, LIST_COMMAND).because(reason)
            });
        }
    }

    let services = view.state.active_services();
    problems.extend(services.filter_map(|it| problem_of_answers(view, it)));

    problems
}

fn problem_of_answers(view: ClusterView<'_>, service: &Service) -> Option<Problem> {
    let domain = &service.spec.domains.first()?.name;
    let fault = of_network_owner(view.state, service).or_else(|| of_answers(view, service))?;

    // Requests are counted for each service, so it is not known which of its domains has failed.
    let (summary, command) = if service.spec.domains.iter().all(|it| it.name == *domain) {
        let command = format!("skep domain logs {}", quoted(domain));
        (format!("{domain}: {fault}"), command)
    } else {
        (fault, "skep domain logs".to_owned())
    };

    Some(Problem {
        caused_by: network::problem_of_ports(view, service).map(|it| it.id()),
        ..Problem::new(
            ProblemKind::Domain,
            Subject::Domain(domain.clone()),
            summary,
            command,
        )
    })
}

/// Returns a text if tasks run, and all the last requests have failed.
///
/// Only a request that succeeds, or a new task, ends that. A broken site soon has no visitors.
fn of_answers(view: ClusterView<'_>, service: &Service) -> Option<String> {
    let errors = view.reported.errors_in_a_row(service.id)?;
    if errors.count < ERRORS_MIN {
        return None;
    }

    // Errors from before a start or an update say nothing about the current tasks and routes.
    let tasks = view.state.tasks_of(service.id);
    let running =
        tasks.filter(|it| it.status.state == TaskState::Running && view.is_on_up_node(it));
    let started_at = running.map(|it| it.status.since.at).max()?;
    if errors.last_at < started_at.max(service.updated.at) + 3 * REPORT_EVERY {
        return None;
    }

    let name = &service.spec.name;
    Some(format!(
        "the last {} requests to {name} have failed with 5xx, and none has succeeded since",
        errors.count
    ))
}

pub(super) fn problem_of_proxy(view: ClusterView<'_>, node: &Node) -> Option<Problem> {
    let load = view.reported.node_load(node.id);
    let failures = load.map_or(0, |it| it.proxy_failures);
    let network = view.reported.networks.get(&node.id);
    let name = &node.name;
    let read_journal = format!("ssh {name} journalctl -u 'skep*' --grep proxy");

    let (what, command) = if failures >= PROXY_FAILURES_MIN {
        let period = display_age(PROXY_FAILURES_PERIOD);
        let what = format!("has failed {failures} times within {period}");
        (what, read_journal)
    } else if network.is_some_and(|it| it.is_proxy_down) {
        ("does not answer".to_owned(), read_journal)
    } else if load?.was_proxy_full {
        let what = "is at its connection or memory limit, and is turning visitors away".to_owned();
        (what, "skep domain logs".to_owned())
    } else {
        return None;
    };
    let summary = format!("the proxy of node {name} {what}");

    Some(Problem::new(
        ProblemKind::Proxy,
        Subject::Node(name.clone()),
        summary,
        command,
    ))
}

/// Returns the first time by which a renewal should have a result, and its name.
pub(super) fn next_renewal(state: &State) -> Option<(WallTime, &DomainName)> {
    let mut names = state.names_with_tls();
    names.retain(|it| !state.issuer_for(it).is_secret());

    let renewals = names.into_iter().filter_map(|name| {
        let begins_at = state.domains().certificates.get(name)?.renew_at();
        let ends_at = begins_at
            .0
            .saturating_add(common::time::millis(RENEWED_WITHIN));
        Some((WallTime(ends_at), name))
    });
    renewals.min()
}

/// Returns the state of a name that has neither a certificate nor a failure.
fn problem_of_order(view: ClusterView<'_>, name: &DomainName) -> Problem {
    let routes = view
        .state
        .routes()
        .filter(|(_, route)| route.names().any(|it| it == name));
    let requested_at = routes.map(|(service, _)| service.updated.at).max();

    let operation = Operation {
        subject: Subject::Domain(name.clone()),
        summary: format!("the certificate of {name} is being ordered"),
        activity: None,
        command: LIST_COMMAND.to_owned(),
        // The domain of the dashboard has no time, so the last commit stands in for that.
        progress_at: requested_at.unwrap_or(view.state.clock().at),
    };
    operation.judge(view)
}

fn problems_of_certificates(view: ClusterView<'_>) -> Vec<Problem> {
    let domains = view.state.domains();
    let is_clock_set = view.now.wall >= WallTime::PLAUSIBLE;

    let problem = |name: &DomainName| {
        let failure = domains.failures.get(name);
        let summary = match (valid_certificate(view, name), failure) {
            (Some(certificate), Some(_)) => {
                let left = time_until(view, certificate.expires);
                format!("the certificate of {name} cannot be renewed, and expires in {left}")
            }
            (None, Some(_)) => format!("{name} has no valid certificate"),
            (None, None) if !is_clock_set => {
                format!("{name} gets no certificate, because the leader's clock is not set")
            }
            (None, None) if of_own_certificate(view, name).is_none() => {
                return Some(problem_of_order(view, name));
            }
            (_, None) => format!("{name}: {}", of_own_certificate(view, name)?),
        };

        let subject = Subject::Domain(name.clone());
        let reason = failure.map(|it| it.reason.clone());
        Some(Problem::new(ProblemKind::Domain, subject, summary, LIST_COMMAND).because(reason))
    };
    view.state
        .names_with_tls()
        .into_iter()
        .filter_map(problem)
        .collect()
}

fn of_name(
    view: ClusterView<'_>,
    service: &Service,
    route: &Route,
    name: &DomainName,
) -> DomainView {
    let is_redirect = *name != route.name;
    let has_tls = route.tls == TlsMode::Auto;
    let scheme = if has_tls { "https" } else { "http" };

    let (url, target) = if is_redirect {
        (
            format!("{scheme}://{name}"),
            format!("redirect to {}", route.name),
        )
    } else {
        let target = format!("{}:{}", service.spec.name, route.port);
        (format!("{scheme}://{name}{}", route.path), target)
    };

    let certificate = view
        .state
        .domains()
        .certificates
        .get(name)
        .filter(|_| has_tls);
    let problem = of_proxy_ports(view)
        .or_else(|| of_certificate(view, name).filter(|_| has_tls))
        .or_else(|| of_auth(view, route).filter(|_| !is_redirect))
        .or_else(|| of_tasks(view, service).filter(|_| !is_redirect))
        .or_else(|| of_network_owner(view.state, service).filter(|_| !is_redirect))
        .or_else(|| of_network(view, service, route).filter(|_| !is_redirect))
        .or_else(|| of_answers(view, service).filter(|_| !is_redirect))
        .or_else(|| of_proxies(view))
        .or_else(|| of_unchecked_port(view, service, route).filter(|_| !is_redirect));

    DomainView {
        url,
        service: Some(service.spec.name.clone()),
        target,
        certificate: certificate.map(certificate_view),
        problem,
    }
}

fn of_certificate(view: ClusterView<'_>, name: &DomainName) -> Option<String> {
    let is_valid = valid_certificate(view, name).is_some();

    let Some(failure) = view.state.domains().failures.get(name) else {
        if let Some(problem) = of_own_certificate(view, name) {
            return Some(problem);
        }
        return match (is_valid, view.now.wall >= WallTime::PLAUSIBLE) {
            (true, _) => None,
            (false, true) => Some("its certificate is being ordered".to_owned()),
            (false, false) => {
                Some("it gets a certificate once the leader's clock is set".to_owned())
            }
        };
    };

    if let FailureKind::BadSecret(_) = failure.kind {
        return Some(format!("{}. {}", failure.reason, remedy(failure)));
    }

    let what = if is_valid {
        "its renewal has failed"
    } else {
        "it has no certificate"
    };
    let next = if failure.retry_at > view.now.wall {
        let wait = time_until(view, failure.retry_at);
        format!("The next attempt is in {wait}, or after `skep domain retry {name}`")
    } else {
        "skep is trying again".to_owned()
    };
    Some(format!(
        "{what}: {}. {}. {next}",
        failure.reason,
        remedy(failure)
    ))
}

fn of_own_certificate(view: ClusterView<'_>, name: &DomainName) -> Option<String> {
    let Certificate {
        issuer, expires, ..
    } = view.state.domains().certificates.get(name)?;
    let is_soon = expires.0 < view.now.wall.0 + common::time::millis(OWN_CERTIFICATE_WARNING);
    if !is_soon || !issuer.is_secret() || !view.state.issuer_for(name).is_secret() {
        return None;
    }

    let when = if *expires > view.now.wall {
        format!("expires in {}", time_until(view, *expires))
    } else {
        "has expired".to_owned()
    };
    Some(format!(
        "the certificate in the {issuer} {when}: deploy a new one"
    ))
}

fn remedy(failure: &OrderFailure) -> &'static str {
    match failure.kind {
        FailureKind::Unreachable => "Check that the managers can reach the CA",
        FailureKind::Challenge => {
            "Check that the name's A and AAAA records lead to your router, and that it forwards \
             port 80 or 443 to a node"
        }
        FailureKind::Dns => {
            "Check --dns and --dns-secret of `skep domain config`, and run `skep doctor`"
        }
        FailureKind::RateLimited => "Wait until the CA accepts orders again",
        FailureKind::UnknownAccount => "skep will create a new account",
        FailureKind::Refused => "Check the name, and `skep domain config`",
        FailureKind::WrongClock => "Check the clocks of the managers",
        FailureKind::BadSecret(_) => {
            "Put the certificate, its chain and its key into one PEM file, and deploy that"
        }
    }
}

fn of_auth(view: ClusterView<'_>, route: &Route) -> Option<String> {
    match route.auth.as_ref()? {
        Auth::Basic(secret) => {
            let problem = view.state.domains().logins.get(secret)?.problem.as_ref()?;
            Some(format!("the secret {secret} is unusable: {problem}"))
        }
        Auth::Forward(_) => view.state.missing_login_service(route).or_else(|| {
            let service = login_service(view, route)?;
            let name = &service.spec.name;
            lacks_task(view, service)
                .then(|| format!("no task of its login service runs: see `skep why {name}`"))
        }),
    }
}

fn login_service<'a>(view: ClusterView<'a>, route: &Route) -> Option<&'a Service> {
    let service = view.state.service_named(route.login_service()?.as_str())?;
    Some(service)
}

fn first_problem_of(view: ClusterView<'_>, service: &Service) -> Option<ProblemId> {
    super::problems::of_service(view, service)
        .first()
        .map(Problem::id)
}

/// Whether a request to the service would find no task.
fn lacks_task(view: ClusterView<'_>, service: &Service) -> bool {
    let mut tasks = view.state.tasks_of(service.id).filter(|it| it.is_live());
    !tasks.any(|it| it.status.state == TaskState::Running && view.is_on_up_node(it))
}

fn of_tasks(view: ClusterView<'_>, service: &Service) -> Option<String> {
    let name = &service.spec.name;
    lacks_task(view, service).then(|| format!("no task runs: see `skep why {name}`"))
}

fn of_unchecked_port(view: ClusterView<'_>, service: &Service, route: &Route) -> Option<String> {
    let is_unchecked = network::is_unchecked(view, service, route);
    is_unchecked.then(|| format!("port {} has not been checked yet", route.port))
}

/// Returns a text if the service is a sidecar, and no proxy can reach the network that it uses.
fn of_network_owner(state: &State, service: &Service) -> Option<String> {
    let owner = &state.network_owner_of(service)?.spec;
    let is_reachable = owner.task.container.network == ContainerNetwork::Host
        || networks::attachments(&owner.task)
            .filter_map(|(id, _)| state.network(id))
            .any(|it| !it.spec.internal);

    let name = &owner.name;
    (!is_reachable)
        .then(|| format!("the proxy cannot reach {name}: give it a network that is not internal"))
}

fn of_network(view: ClusterView<'_>, service: &Service, route: &Route) -> Option<String> {
    let tasks = view.state.tasks_of(service.id).filter(|it| it.is_live());
    let mut nodes = tasks.filter_map(|it| it.placement.node());
    if nodes.any(|it| network::is_unreachable(view, it)) {
        return Some("not all nodes reach its tasks: see `skep status`".to_owned());
    }

    let problem = network::problem_of_pause(view, service)
        .or_else(|| network::problem_of_route(view, service, route))?;
    Some(problem.text())
}

fn valid_certificate<'a>(view: ClusterView<'a>, name: &DomainName) -> Option<&'a Certificate> {
    let certificate = view.state.domains().certificates.get(name)?;
    (certificate.expires > view.now.wall).then_some(certificate)
}

fn time_until(view: ClusterView<'_>, time: WallTime) -> String {
    let left = Duration::from_millis(time.0.saturating_sub(view.now.wall.0));
    display_age(left).to_lowercase()
}

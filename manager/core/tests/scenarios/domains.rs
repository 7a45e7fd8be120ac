//! Conflicts between routes, and orders that stay within the limits of a CA.

use common::container::{ContainerNetwork, ContainerSpec};
use common::domains::{
    AllowedClients, Auth, CertifiedKey, DomainName, DomainSettingsUpdate, LETS_ENCRYPT, Route,
    TlsMode,
};
use common::network::Port;
use common::secret::Secret;
use common::service::{Mode, ServiceSpec, TaskSpec};
use common::stack::StackSpec;
use common::status::problem::ProblemKind;
use common::{IdGen, Name, NodeId, Stamp, Timestamp, Version, WallTime};
use manager_core::features::domains::{
    Challenge, Step, after_failure, after_success, after_suggestion, challenge, next_step,
};
use manager_core::requests;
use manager_core::state::State;
use manager_core::state::change::{Atomicity, Batch, Change};
use manager_core::state::dashboard::{Dashboard, DashboardChange, DashboardSettings};
use manager_core::state::domains::{Certificate, DomainChange, FailureKind};
use manager_core::state::thefts::TheftChange;
use manager_core::status::{self, ClusterView, Quorum};
use std::assert_matches;
use std::sync::Arc;

const MINUTE: u64 = 60_000;
const DAY: u64 = 24 * 60 * MINUTE;
const START: WallTime = WallTime(WallTime::PLAUSIBLE.0 + 400 * DAY);

struct World {
    state: State,
    ids: IdGen,
    now: WallTime,
}

fn name() -> DomainName {
    "blog.example".parse().expect("a name")
}

fn route(text: &str) -> Route {
    text.parse().expect("a route")
}

fn only_local(text: &str) -> Route {
    Route {
        allow: vec![AllowedClients::Local],
        ..route(text)
    }
}

fn with_login(text: &str) -> Route {
    Route {
        auth: Some(Auth::Forward("blog:80/check".parse().expect("an address"))),
        ..route(text)
    }
}

fn spec(service: &str, domains: Vec<Route>) -> ServiceSpec {
    let task = TaskSpec::of_container(ContainerSpec::of_image("box:1".parse().expect("an image")));
    ServiceSpec {
        domains,
        ..ServiceSpec::new(service.parse().expect("a name"), Mode::Global, task)
    }
}

fn sidecar_of_web(route: Route) -> ServiceSpec {
    let mut sidecar = spec("side", vec![route]);
    let container = &mut Arc::make_mut(&mut sidecar.task).container;
    container.network = ContainerNetwork::Service("web".parse().expect("a name"));
    sidecar
}

impl World {
    fn with_blog() -> World {
        let mut world = World {
            state: State::default(),
            ids: IdGen::from_seed(1),
            now: START,
        };
        world
            .create(spec("blog", vec![route("blog.example")]))
            .expect("it is the first");
        world
    }

    fn apply(&mut self, changes: Vec<Change>) -> Result<(), String> {
        let version = Version(self.state.version().0 + 1);
        let batch = Batch::new(Stamp::default(), Atomicity::AllOrNothing, changes);

        let refused = self.state.apply(version, &batch).refused;
        refused
            .first()
            .map_or(Ok(()), |(_, it)| Err(it.to_string()))
    }

    fn create(&mut self, spec: ServiceSpec) -> Result<(), String> {
        let created = requests::create_service(&self.state, spec, &mut self.ids);
        self.apply(created.map_err(|it| it.to_string())?.changes)
    }

    /// Deploys a stack, and returns the warnings of its plan.
    fn deploy(&mut self, mut services: Vec<ServiceSpec>) -> String {
        let name: Name = "site".parse().expect("a name");
        for service in &mut services {
            service.stack = Some(name.clone());
        }
        let stack = StackSpec {
            services,
            name,
            migrations: Default::default(),
            configs: Vec::new(),
            networks: Vec::new(),
            prune: true,
            is_partial: false,
            node: None,
            file: Default::default(),
        };

        let plan = requests::stacks::deploy(&self.state, stack, true, &mut self.ids);
        let plan = plan.expect("the stack is valid");
        self.apply(plan.changes).expect("they fit");
        plan.warnings.join("\n")
    }

    fn record(&mut self, changes: Vec<DomainChange>) {
        self.apply(changes.into_iter().map(Change::Domain).collect())
            .expect("they fit");
    }

    /// Lets time pass until the next order, and returns how many milliseconds that took.
    fn wait_for_order(&mut self) -> u64 {
        let before = self.now;
        if let Step::Wait(Some(until)) = next_step(&self.state, self.now) {
            self.now = until;
        }

        assert_eq!(next_step(&self.state, self.now), Step::Certify(name()));
        self.now.0 - before.0
    }

    fn fail(&mut self, kind: FailureKind) {
        let change = after_failure(self.state.domains(), &name(), kind, String::new(), self.now);
        self.record(vec![change]);
    }

    fn issue(&mut self, begins: WallTime) {
        self.issue_for(&name(), begins);
    }

    fn issue_for(&mut self, name: &DomainName, begins: WallTime) {
        let certificate = Certificate {
            key: CertifiedKey {
                chain_pem: String::new(),
                key_pem: Secret::new(self.ids.next_u64().to_be_bytes().into()),
            },
            issuer: self.state.issuer_for(name),
            begins,
            suggested_renewal: None,
            expires: WallTime(begins.0 + 90 * DAY),
        };
        self.record(after_success(
            self.state.domains(),
            name,
            certificate,
            self.now,
        ));
    }
}

#[test]
fn routes_that_contradict_others_are_refused() {
    let without_tls = Route {
        tls: TlsMode::Off,
        ..route("blog.example/admin")
    };
    let redirect = Route {
        redirect_from: vec![name()],
        ..route("new.example")
    };

    for (added, expected) in [
        (route("blog.example:81"), "blog.example would lead to both"),
        (without_tls, "differ in `tls` for blog.example"),
        (
            redirect,
            "blog.example cannot redirect to new.example, because blog uses it",
        ),
    ] {
        let refusal = World::with_blog()
            .create(spec("other", vec![added]))
            .unwrap_err();
        assert!(refusal.contains(expected), "{refusal}");
    }
    World::with_blog()
        .create(spec("api", vec![route("blog.example/api")]))
        .unwrap();
}

fn published(published: u16, target: u16) -> Port {
    Port {
        target,
        published: Some(published),
        protocol: common::network::Protocol::Tcp,
        mode: common::network::PortMode::Ingress,
        host_ip: None,
        ipv6: false,
        allowed_sources: Vec::new(),
    }
}

#[test]
fn a_published_port_cannot_take_the_port_of_the_proxy() {
    let traefik = ServiceSpec {
        ports: vec![published(443, 8443)],
        ..spec("traefik", Vec::new())
    };

    let refusal = World::with_blog().create(traefik).unwrap_err();
    assert!(refusal.contains("traefik publishes port 443"), "{refusal}");
}

#[test]
fn no_hour_has_five_failed_validations_and_both_challenges_are_tried() {
    let mut world = World::with_blog();
    let mut times = Vec::new();
    let mut challenges = Vec::new();

    for _ in 0..20 {
        world.wait_for_order();
        times.push(world.now.0);
        challenges.push(challenge(world.state.domains(), &name()));
        world.fail(FailureKind::Challenge);
    }
    assert!(
        times.windows(5).all(|it| it[4] - it[0] > 60 * MINUTE),
        "{times:?}"
    );
    assert_eq!(
        challenges[..3],
        [Challenge::Http, Challenge::TlsAlpn, Challenge::Http]
    );
}

#[test]
fn an_outage_is_tried_again_soon_and_a_rate_limit_late() {
    let mut world = World::with_blog();
    for _ in 0..20 {
        world.fail(FailureKind::Unreachable);
        assert!(world.wait_for_order() <= 15 * MINUTE);
    }

    world.fail(FailureKind::RateLimited);
    assert_eq!(world.wait_for_order(), 180 * MINUTE);
}

#[test]
fn a_certificate_outlives_its_service_and_is_renewed_by_its_age() {
    let mut world = World::with_blog();
    world.issue(START);

    let removal = requests::remove_services(&world.state, &["blog".to_owned()]).unwrap();
    world.apply(removal).unwrap();
    assert_eq!(next_step(&world.state, world.now), Step::Wait(None));
    assert!(
        world.state.proxy_config().certificates.is_empty(),
        "nodes keep the key"
    );
    assert_eq!(
        next_step(&world.state, WallTime(START.0 + 91 * DAY)),
        Step::Forget(name())
    );

    world
        .create(spec("blog", vec![route("blog.example")]))
        .unwrap();
    assert_eq!(world.wait_for_order(), 60 * DAY);
}

#[test]
fn a_certificate_of_the_local_ca_goes_with_its_service() {
    let mut world = World::with_blog();
    let local: DomainName = "preview.local".parse().unwrap();
    world
        .create(spec("preview", vec![route("preview.local")]))
        .unwrap();
    world.issue_for(&local, START);

    let removal = requests::remove_services(&world.state, &["preview".to_owned()]).unwrap();
    world.apply(removal).unwrap();
    assert_eq!(next_step(&world.state, world.now), Step::Forget(local));
}

#[test]
fn a_wrong_clock_causes_no_flood_of_orders() {
    let mut world = World::with_blog();
    assert_matches!(next_step(&world.state, WallTime(0)), Step::Wait(Some(_)));

    world.now = WallTime(START.0 + 3_650 * DAY);
    world.issue(START);
    assert_eq!(world.wait_for_order(), 2 * DAY);

    // The wait that the wrong clock has set does not delay the renewal.
    world.now = START;
    assert_eq!(next_step(&world.state, START), Step::ClearFailure(name()));
    world.record(vec![DomainChange::ClearFailure { name: name() }]);
    assert_eq!(world.wait_for_order(), 60 * DAY);
}

#[test]
fn a_try_with_another_ca_costs_no_certificate() {
    let mut world = World::with_blog();
    world.issue(START);
    let use_ca = |world: &mut World, url: &str| {
        let update = DomainSettingsUpdate {
            directory_url: Some(url.to_owned()),
            ..Default::default()
        };
        let change = requests::domains::configure(&world.state, update).unwrap();
        world.apply(vec![change]).unwrap();
    };

    use_ca(&mut world, "https://staging.example/directory");
    assert_eq!(world.wait_for_order(), 0);
    world.issue(START);

    use_ca(&mut world, LETS_ENCRYPT);
    assert_eq!(world.wait_for_order(), 60 * DAY);
}

#[test]
fn the_ca_can_move_a_renewal_but_not_to_the_very_end() {
    for (window, expected) in [(10..12, 10..12), (70..72, 70..72), (89..91, 75..76)] {
        let mut world = World::with_blog();
        world.issue(START);
        let suggest = |world: &World| {
            let certificate = &world.state.domains().certificates[&name()];
            let [start, end] = [window.start, window.end].map(|it| WallTime(START.0 + it * DAY));
            after_suggestion(&name(), certificate, start..end)
        };

        world.record(suggest(&world).into_iter().collect());
        assert_eq!(suggest(&world), None, "the same window needs no write");
        assert!(expected.contains(&(world.wait_for_order() / DAY)));
    }
}

#[test]
fn a_login_survives_a_rollback_and_is_removed_only_with_a_warning() {
    let mut world = World::with_blog();
    let blog = |world: &World| {
        world
            .state
            .service_named("blog")
            .cloned()
            .expect("it exists")
    };
    let update = |world: &mut World, route: Route| {
        let service = blog(world);
        let updated = requests::update_service(
            &world.state,
            service.id,
            service.version,
            spec("blog", vec![route]),
        );
        let (changes, warnings) = updated.expect("the spec is valid");
        world.apply(changes).expect("they fit");
        warnings
    };

    let protected = Route {
        auth: Some(Auth::Forward("login:80/check".parse().expect("an address"))),
        allow: vec![AllowedClients::Local],
        ..route("blog.example")
    };
    update(&mut world, protected.clone());
    let rollback = requests::roll_back(&world.state, "blog", Some(1)).expect("it has a history");
    world.apply(vec![rollback.change]).expect("it fits");
    assert_eq!(blog(&world).spec.domains, [protected]);

    let warnings = update(&mut world, route("other.example"));
    assert_eq!(
        warnings,
        ["other.example reaches the service without the login that it had"]
    );
}

#[test]
fn a_name_outside_the_zones_of_the_dns_provider_gets_the_other_challenges() {
    let mut world = World::with_blog();
    let update = DomainSettingsUpdate {
        dns_provider: Some("rfc2136".to_owned()),
        email: Some("pi@example.com".to_owned()),
        ..DomainSettingsUpdate::default()
    };
    let change = requests::domains::configure(&world.state, update).expect("it is valid");
    world.apply(vec![change]).expect("it fits");

    for (expected, failure) in [
        (Challenge::Dns, FailureKind::Dns),
        (Challenge::Http, FailureKind::Challenge),
        (Challenge::Dns, FailureKind::Dns),
        (Challenge::TlsAlpn, FailureKind::Challenge),
    ] {
        assert_eq!(challenge(world.state.domains(), &name()), expected);
        world.fail(failure);
    }
}

#[test]
fn a_renewal_that_neither_ends_nor_fails_is_overdue() {
    let mut world = World::with_blog();
    world.issue(START);
    let quorum = Quorum {
        reachable: 1,
        voters: 1,
        has_leader: true,
    };

    for (days, expected) in [(60, false), (61, true)] {
        let view = ClusterView {
            state: &world.state,
            reported: &Default::default(),
            waiting: &Default::default(),
            now: Stamp {
                at: Timestamp(days * DAY),
                wall: WallTime(START.0 + days * DAY),
            },
        };

        let problems = status::problems(view, quorum);
        let is_overdue = problems.iter().any(|it| it.kind == ProblemKind::Overdue);
        assert_eq!(is_overdue, expected, "{problems:?}");
    }
}

#[test]
fn each_plan_points_out_the_ways_around_a_rule() {
    let web = |routes: &[Route]| vec![spec("web", routes.to_vec())];
    let with_port = |route, target| {
        vec![ServiceSpec {
            ports: vec![published(8080, target)],
            ..spec("web", vec![route])
        }]
    };
    let stripped = Route {
        strip_path: true,
        ..route("a.example/x")
    };

    for (services, expected) in [
        (with_port(with_login("a.example"), 22), ""),
        (with_port(route("a.local"), 80), ""),
        (
            web(&[
                route("a.example"),
                only_local("a.example/admin"),
                route("a.local"),
            ]),
            "",
        ),
        (
            web(&[
                with_login("a.example/admin"),
                route("b.example/share"),
                route("b.example:81"),
            ]),
            "",
        ),
        (
            with_port(with_login("a.example"), 80),
            "web: port 80 is published, and reaches the service without the login of a.example: a \
             domain needs no published port",
        ),
        (
            web(&[with_login("a.example"), only_local("a.example/admin")]),
            "web: a.example/admin reaches the service without the login of a.example",
        ),
        (
            web(&[only_local("a.example/admin"), route("b.example")]),
            "web: b.example reaches the service without the `allow` of a.example/admin",
        ),
        (
            web(&[with_login("a.example/admin"), stripped]),
            "web: a.example/x reaches the service without the login of a.example/admin",
        ),
        (
            vec![
                spec("web", vec![with_login("a.example")]),
                spec("api", vec![route("a.example/api")]),
            ],
            "api: a.example/api is served without the login of a.example\n\
             web: a.example/api is served without the login of a.example",
        ),
        (
            vec![
                spec("web", vec![with_login("a.example")]),
                sidecar_of_web(route("b.example")),
            ],
            "side: b.example reaches the service without the login of a.example\n\
             web: b.example reaches the service without the login of a.example",
        ),
    ] {
        let mut world = World::with_blog();
        assert_eq!(world.deploy(services.clone()), expected);
        assert_eq!(world.deploy(services), expected, "without a change");
    }
}

#[test]
fn an_update_of_one_service_points_out_the_way_around_the_login_of_its_sidecar() {
    let mut world = World::with_blog();
    world.deploy(vec![
        spec("web", Vec::new()),
        sidecar_of_web(with_login("a.example")),
    ]);

    let web = world.state.service_named("web").expect("it was deployed");
    let with_port = ServiceSpec {
        ports: vec![published(8080, 80)],
        ..web.spec.clone()
    };
    let edited = requests::edit_service(&world.state, web.id, web.version, &web.spec, &with_port);

    let (_, warnings) = edited.expect("the spec is valid");
    let expected = "in web, port 80 is published, and reaches the service without the login of \
                    a.example: a domain needs no published port";
    assert_eq!(warnings, [expected]);
}

#[test]
fn the_rule_of_a_path_outlasts_a_rollback_and_its_removal_is_pointed_out() {
    let open = spec("web", vec![route("a.example")]);
    let routes = vec![route("a.example"), only_local("a.example/admin")];
    let mut world = World::with_blog();
    world.deploy(vec![open.clone()]);
    world.deploy(vec![spec("web", routes.clone())]);

    let rollback = requests::roll_back(&world.state, "web", Some(1)).unwrap();
    world.apply(vec![rollback.change]).unwrap();
    assert_eq!(
        world.state.service_named("web").unwrap().spec.domains,
        routes
    );

    assert_eq!(
        world.deploy(vec![open]),
        "web: a.example reaches the service without the `allow` that it had"
    );
}

#[test]
fn the_proxies_get_the_clients_of_the_dashboard() {
    let limited = DashboardSettings {
        allow: vec![AllowedClients::Local],
        ..DashboardSettings::default()
    };
    let mut world = World::with_blog();
    assert!(requests::dashboard::settings(&world.state, limited.clone()).is_err());

    let settings = DashboardSettings {
        domain: Some("skep.example".parse().unwrap()),
        ..limited
    };
    let start = DashboardChange::Start(Box::new(Dashboard {
        settings: settings.clone(),
        certificate: CertifiedKey {
            chain_pem: String::new(),
            key_pem: Default::default(),
        },
        base_path: String::new(),
        logins: Vec::new(),
    }));
    world.apply(vec![Change::Dashboard(start)]).unwrap();
    assert_eq!(
        world.state.proxy_config().dashboard.unwrap().allow,
        settings.allow
    );

    let after_login = requests::dashboard::settings(&world.state, DashboardSettings::default());
    assert_eq!(after_login, Ok(settings));
}

#[test]
fn a_site_keeps_a_stolen_key_only_until_it_has_a_new_one() {
    let mut world = World::with_blog();
    world.issue(START);
    let is_listed = |world: &World| {
        let problems = status::thefts::problems(&world.state);
        problems
            .iter()
            .any(|it| it.summary == "blog.example still uses a stolen key")
    };

    let report = TheftChange::Report {
        nodes: [NodeId(1)].into(),
        offline: [].into(),
    };
    let changes = [report, TheftChange::ReplaceKeys { authority: None }];
    world
        .apply(changes.map(Change::Theft).into())
        .expect("they fit");
    assert_eq!(world.wait_for_order(), 0);

    world.fail(FailureKind::RateLimited);
    assert_eq!(world.wait_for_order(), 180 * MINUTE);
    assert!(is_listed(&world));
    assert!(
        world
            .state
            .proxy_config()
            .certificates
            .contains_key(&name())
    );

    world.issue(world.now);
    assert!(!is_listed(&world));
    assert_eq!(world.wait_for_order(), 60 * DAY);
}

//! Typed values of a service, from the short and the long syntax.

use crate::support::{MemoryFiles, request};
use common::container::ContainerSpec;
use compose::model::Service;
use expect_test::{Expect, expect};

/// Adds each line to a service with an image, loads it and prints the values selected by `show`.
#[track_caller]
fn check(show: fn(&Service) -> String, lines: &[&str], expected: Expect) {
    let mut found = String::new();
    for line in lines {
        let file = format!(
            "services:\n  a:\n    image: a\n    {line}\nvolumes: {{data: }}\nnetworks: {{n: }}\n\
             configs: {{c: {{content: c}}}}\nsecrets: {{s: {{content: s}}}}\n"
        );
        let outcome = compose::load(
            &request(&["compose.yml"]),
            &MemoryFiles::of(&[("compose.yml", &file)]),
        );
        let shown = match outcome {
            Ok(loaded) => {
                let warnings: String = loaded
                    .warnings
                    .iter()
                    .map(|it| format!("\n  warning: {it}"))
                    .collect();
                format!("{}{warnings}", show(&loaded.project.services["a"]))
            }
            Err(problems) => format!("error: {problems}"),
        };
        found += &format!("{line}\n  {shown}\n");
    }
    expected.assert_eq(&found);
}

#[test]
fn ports() {
    let show = |service: &Service| {
        let port = |it: &compose::model::Port| {
            let ip = it.host_ip.map(|ip| format!("{ip} ")).unwrap_or_default();
            let published = it
                .published
                .map_or("any".to_owned(), |port| port.to_string());
            format!(
                "{ip}{published}:{} {:?} {:?}",
                it.target, it.protocol, it.mode
            )
        };
        service
            .ports
            .iter()
            .map(port)
            .collect::<Vec<_>>()
            .join("; ")
    };
    check(
        show,
        &[
            "ports: [80]",
            "ports: [22:22, '8080:80/udp', 443:443/SCTP]",
            "ports: ['3000-3002', '9090-9091:80-81']",
            "ports: ['127.0.0.1:80:81', '127.0.0.1::82', '127.0.0.1:5000-5001:6000-6001']",
            "ports: ['[::1]:80:81', '::1:82:83']",
            "ports: [{target: 80, published: '90', mode: host, host_ip: 10.0.0.1, protocol: udp}]",
            "ports: [{target: 80}, {target: 80-81, published: 90-91, mode: host}]",
            "ports: ['90-95:80']",
            "ports: [{target: 80, publishd: 1}]",
        ],
        expect![[r#"
            ports: [80]
              any:80 Tcp Ingress
            ports: [22:22, '8080:80/udp', 443:443/SCTP]
              22:22 Tcp Ingress; 8080:80 Udp Ingress; 443:443 Sctp Ingress
            ports: ['3000-3002', '9090-9091:80-81']
              any:3000 Tcp Ingress; any:3001 Tcp Ingress; any:3002 Tcp Ingress; 9090:80 Tcp Ingress; 9091:81 Tcp Ingress
            ports: ['127.0.0.1:80:81', '127.0.0.1::82', '127.0.0.1:5000-5001:6000-6001']
              127.0.0.1 80:81 Tcp Host; 127.0.0.1 any:82 Tcp Host; 127.0.0.1 5000:6000 Tcp Host; 127.0.0.1 5001:6001 Tcp Host
              warning: compose.yml:4:13: the port on 127.0.0.1 is published with `mode: host`, only on nodes that run the service; to reach it from another machine, use an SSH tunnel to that node
              warning: compose.yml:4:32: the port on 127.0.0.1 is published with `mode: host`, only on nodes that run the service; to reach it from another machine, use an SSH tunnel to that node
              warning: compose.yml:4:49: the port on 127.0.0.1 is published with `mode: host`, only on nodes that run the service; to reach it from another machine, use an SSH tunnel to that node
            ports: ['[::1]:80:81', '::1:82:83']
              ::1 80:81 Tcp Host; ::1 82:83 Tcp Host
              warning: compose.yml:4:13: the port on ::1 is published with `mode: host`, only on nodes that run the service; to reach it from another machine, use an SSH tunnel to that node
              warning: compose.yml:4:28: the port on ::1 is published with `mode: host`, only on nodes that run the service; to reach it from another machine, use an SSH tunnel to that node
            ports: [{target: 80, published: '90', mode: host, host_ip: 10.0.0.1, protocol: udp}]
              10.0.0.1 90:80 Udp Host
            ports: [{target: 80}, {target: 80-81, published: 90-91, mode: host}]
              any:80 Tcp Ingress; 90:80 Tcp Host; 91:81 Tcp Host
            ports: ['90-95:80']
              error: compose.yml:4:13: the published range has 6 ports, but the container range has 1; both ranges must have the same length
            ports: [{target: 80, publishd: 1}]
              error: compose.yml:4:26: unknown key `publishd` in a port; did you mean `published`?
        "#]],
    );
}

#[test]
fn mounts() {
    let show = |service: &Service| {
        service
            .mounts
            .iter()
            .map(|it| format!("{it:?}"))
            .collect::<Vec<_>>()
            .join("\n  ")
    };
    check(
        show,
        &[
            "volumes: [./a b:/b, ../c:/c:ro, '~/d:/d:rw,z,rshared', .:/e]",
            "volumes: ['data:/a:nocopy', /anonymous, '/only:ro', 'data:/b:cached']",
            "volumes: ['data:/a:Z', 'data:/b:nocopy,z', '/only:z', '/c:/c:Z']",
            "volumes: [{type: bind, source: x/y, target: /a, bind: {create_host_path: false}}]",
            "volumes: [{type: volume, source: data, target: /a, read_only: yes, volume: {subpath: s}}]",
            "volumes: [{type: tmpfs, target: /a, tmpfs: {size: 64m, mode: 01777}}]",
            "volumes: [{type: npipe, target: /a}]",
            "volumes: [{type: image, source: i, target: /a, image: {subpath: x}}]",
            "tmpfs: /run",
            "tmpfs: ['/run:size=64m,mode=1777,noexec', /tmp:ro]",
        ],
        expect![[r#"
            volumes: [./a b:/b, ../c:/c:ro, '~/d:/d:rw,z,rshared', .:/e]
              Mount { target: "/b", access: ReadWrite, source: Bind(BindMount { path: "/srv/my stack: one/a b", missing: Create, propagation: None, recursion: Enabled, is_relative: true }) }
              Mount { target: "/c", access: ReadOnly, source: Bind(BindMount { path: "/srv/c", missing: Create, propagation: None, recursion: Enabled, is_relative: true }) }
              Mount { target: "/d", access: ReadWrite, source: Bind(BindMount { path: "/people/ann/d", missing: Create, propagation: Some(RecursiveShared), recursion: Enabled, is_relative: true }) }
              Mount { target: "/e", access: ReadWrite, source: Bind(BindMount { path: "/srv/my stack: one", missing: Create, propagation: None, recursion: Enabled, is_relative: true }) }
              warning: compose.yml:4:37: `selinux` is ignored: SELinux relabeling is not supported
            volumes: ['data:/a:nocopy', /anonymous, '/only:ro', 'data:/b:cached']
              Mount { target: "/a", access: ReadWrite, source: Volume(VolumeMount { name: Some("data"), driver: None, options: {}, labels: {}, nocopy: true, subpath: None }) }
              Mount { target: "/anonymous", access: ReadWrite, source: Volume(VolumeMount { name: None, driver: None, options: {}, labels: {}, nocopy: false, subpath: None }) }
              Mount { target: "/only", access: ReadOnly, source: Volume(VolumeMount { name: None, driver: None, options: {}, labels: {}, nocopy: false, subpath: None }) }
              Mount { target: "/b", access: ReadWrite, source: Volume(VolumeMount { name: Some("data"), driver: None, options: {}, labels: {}, nocopy: false, subpath: None }) }
              warning: compose.yml:4:57: `consistency` is ignored: it only applies to macOS
            volumes: ['data:/a:Z', 'data:/b:nocopy,z', '/only:z', '/c:/c:Z']
              Mount { target: "/a", access: ReadWrite, source: Volume(VolumeMount { name: Some("data"), driver: None, options: {}, labels: {}, nocopy: false, subpath: None }) }
              Mount { target: "/b", access: ReadWrite, source: Volume(VolumeMount { name: Some("data"), driver: None, options: {}, labels: {}, nocopy: true, subpath: None }) }
              Mount { target: "/only", access: ReadWrite, source: Volume(VolumeMount { name: None, driver: None, options: {}, labels: {}, nocopy: false, subpath: None }) }
              Mount { target: "/c", access: ReadWrite, source: Bind(BindMount { path: "/c", missing: Create, propagation: None, recursion: Enabled, is_relative: false }) }
              warning: compose.yml:4:15: `selinux` is ignored: SELinux relabeling is not supported
              warning: compose.yml:4:28: `selinux` is ignored: SELinux relabeling is not supported
              warning: compose.yml:4:48: `selinux` is ignored: SELinux relabeling is not supported
              warning: compose.yml:4:59: `selinux` is ignored: SELinux relabeling is not supported
            volumes: [{type: bind, source: x/y, target: /a, bind: {create_host_path: false}}]
              Mount { target: "/a", access: ReadWrite, source: Bind(BindMount { path: "/srv/my stack: one/x/y", missing: Reject, propagation: None, recursion: Enabled, is_relative: true }) }
            volumes: [{type: volume, source: data, target: /a, read_only: yes, volume: {subpath: s}}]
              Mount { target: "/a", access: ReadOnly, source: Volume(VolumeMount { name: Some("data"), driver: None, options: {}, labels: {}, nocopy: false, subpath: Some("s") }) }
            volumes: [{type: tmpfs, target: /a, tmpfs: {size: 64m, mode: 01777}}]
              Mount { target: "/a", access: ReadWrite, source: Tmpfs(TmpfsMount { size_bytes: Some(67108864), mode: Some(1023), options: [] }) }
            volumes: [{type: npipe, target: /a}]
              error: compose.yml:4:22: `type` must be one of bind, volume, tmpfs, not `npipe`
            volumes: [{type: image, source: i, target: /a, image: {subpath: x}}]
              error: compose.yml:4:22: `type` must be one of bind, volume, tmpfs, not `image`
            compose.yml:4:52: `image` is not supported: copy the files into a volume
            tmpfs: /run
              Mount { target: "/run", access: ReadWrite, source: Tmpfs(TmpfsMount { size_bytes: None, mode: None, options: [] }) }
            tmpfs: ['/run:size=64m,mode=1777,noexec', /tmp:ro]
              Mount { target: "/run", access: ReadWrite, source: Tmpfs(TmpfsMount { size_bytes: Some(67108864), mode: Some(1023), options: ["noexec"] }) }
              Mount { target: "/tmp", access: ReadOnly, source: Tmpfs(TmpfsMount { size_bytes: None, mode: None, options: [] }) }
        "#]],
    );
}

#[test]
fn commands_and_health() {
    let show = |it: &Service| {
        let container = &it.task.container;
        format!(
            "{:?} {:?} {:?}",
            container.entrypoint, container.args, container.health
        )
    };
    check(
        show,
        &[
            "command: sh -c 'echo \"a b\" $$HOME'",
            "command: [a, 'b c', 1]",
            "command: []",
            "entrypoint: ''",
            "command:",
            "healthcheck: {test: curl localhost, interval: 1m30s}",
            "healthcheck: {test: [CMD-SHELL, a b], retries: 3}",
            "healthcheck: {test: [NONE]}",
            "healthcheck: {disable: true, test: [CMD, a]}",
            "healthcheck: {start_interval: 200ms}",
        ],
        expect![[r#"
            command: sh -c 'echo "a b" $$HOME'
              None Some(["sh", "-c", "echo \"a b\" $HOME"]) None
            command: [a, 'b c', 1]
              None Some(["a", "b c", "1"]) None
            command: []
              None Some([]) None
            entrypoint: ''
              Some([]) None None
            command:
              None None None
            healthcheck: {test: curl localhost, interval: 1m30s}
              None None Some(Enabled(Probe { test: Some(Shell("curl localhost")), interval: Some(90s), timeout: None, retries: None, start_period: None, start_interval: None }))
            healthcheck: {test: [CMD-SHELL, a b], retries: 3}
              None None Some(Enabled(Probe { test: Some(Shell("a b")), interval: None, timeout: None, retries: Some(3), start_period: None, start_interval: None }))
            healthcheck: {test: [NONE]}
              None None Some(Disabled)
            healthcheck: {disable: true, test: [CMD, a]}
              None None Some(Disabled)
            healthcheck: {start_interval: 200ms}
              None None Some(Enabled(Probe { test: None, interval: None, timeout: None, retries: None, start_period: None, start_interval: Some(200ms) }))
        "#]],
    );
}

#[test]
fn networks() {
    check(
        |it| format!("{:?}", it.network),
        &[
            "networks: [n, default]",
            "networks: {n: {aliases: [x], ipv4_address: 10.0.0.2, priority: 5}}",
            "links: ['a:b']",
            "network_mode: host",
            "network_mode: bridge",
            "network_mode: 'container:x'",
            "network_mode: none\n    networks: [n]",
        ],
        expect![[r#"
            networks: [n, default]
              Attached { networks: {"default": Attachment { network: None, aliases: [], links: {}, ipv4_address: None, ipv6_address: None, priority: 0, driver_options: {} }, "n": Attachment { network: None, aliases: [], links: {}, ipv4_address: None, ipv6_address: None, priority: 0, driver_options: {} }}, links: [] }
            networks: {n: {aliases: [x], ipv4_address: 10.0.0.2, priority: 5}}
              Attached { networks: {"n": Attachment { network: None, aliases: ["x"], links: {}, ipv4_address: Some(10.0.0.2), ipv6_address: None, priority: 5, driver_options: {} }}, links: [] }
            links: ['a:b']
              Attached { networks: {"default": Attachment { network: None, aliases: [], links: {}, ipv4_address: None, ipv6_address: None, priority: 0, driver_options: {} }}, links: [Link { service: "a", alias: "b" }] }
            network_mode: host
              Host
            network_mode: bridge
              Attached { networks: {"default": Attachment { network: None, aliases: [], links: {}, ipv4_address: None, ipv6_address: None, priority: 0, driver_options: {} }}, links: [] }
            network_mode: 'container:x'
              error: compose.yml:4:19: no service of this project has the `container_name` `x`; for a service of another stack, write `service:STACK_SERVICE`
            network_mode: none
                networks: [n]
              error: compose.yml:4:19: `network_mode` and `networks` cannot be used together; remove one of them
        "#]],
    );
}

#[test]
fn deployment() {
    let show = |it: &Service| {
        let task = &it.task;
        format!(
            "{:?} {:?} {:?} {:?}",
            it.mode, task.limits, task.pids_max, task.restart
        )
    };
    check(
        show,
        &[
            "restart: 'no'",
            "restart: no",
            "restart: on-failure:3",
            "restart: unless-stopped",
            "restart: sometimes",
            "restart: always\n    deploy: {restart_policy: {condition: none, delay: 5s}}",
            "restart: unless-stopped\n    deploy: {restart_policy: {condition: any, delay: 5s}}",
            "restart: on-failure:3\n    deploy: {restart_policy: {condition: on-failure}}",
            "scale: 3",
            "scale: 3\n    deploy: {replicas: 4}",
            "deploy: {mode: global}",
            "deploy: {mode: replicated-job, replicas: 2}",
            "deploy: {mode: global-job}",
            "mem_limit: 512m\n    cpus: 1.5\n    pids_limit: -1",
            "deploy: {resources: {limits: {cpus: '0.50', memory: 50M, pids: 7}}}",
        ],
        expect![[r#"
            restart: 'no'
              Replicated { replicas: 1 } Resources { cpu_nanos: 0, memory_bytes: 0 } None RestartPolicy { condition: Never, delay: None, attempts_max: None, window: 0ns }
            restart: no
              Replicated { replicas: 1 } Resources { cpu_nanos: 0, memory_bytes: 0 } None RestartPolicy { condition: Never, delay: None, attempts_max: None, window: 0ns }
            restart: on-failure:3
              Replicated { replicas: 1 } Resources { cpu_nanos: 0, memory_bytes: 0 } None RestartPolicy { condition: OnFailure, delay: None, attempts_max: Some(3), window: 0ns }
            restart: unless-stopped
              Replicated { replicas: 1 } Resources { cpu_nanos: 0, memory_bytes: 0 } None RestartPolicy { condition: Any, delay: None, attempts_max: None, window: 0ns }
            restart: sometimes
              error: compose.yml:4:14: `restart` must be one of no, always, unless-stopped, on-failure, on-failure:COUNT, not `sometimes`
            restart: always
                deploy: {restart_policy: {condition: none, delay: 5s}}
              Replicated { replicas: 1 } Resources { cpu_nanos: 0, memory_bytes: 0 } None RestartPolicy { condition: Never, delay: Some(5s), attempts_max: None, window: 0ns }
              warning: compose.yml:4:14: `restart` is ignored: `deploy.restart_policy` overrides it; remove one of them
            restart: unless-stopped
                deploy: {restart_policy: {condition: any, delay: 5s}}
              Replicated { replicas: 1 } Resources { cpu_nanos: 0, memory_bytes: 0 } None RestartPolicy { condition: Any, delay: Some(5s), attempts_max: None, window: 0ns }
            restart: on-failure:3
                deploy: {restart_policy: {condition: on-failure}}
              Replicated { replicas: 1 } Resources { cpu_nanos: 0, memory_bytes: 0 } None RestartPolicy { condition: OnFailure, delay: None, attempts_max: None, window: 0ns }
              warning: compose.yml:4:14: `restart` is ignored: `deploy.restart_policy` overrides it; remove one of them
            scale: 3
              Replicated { replicas: 3 } Resources { cpu_nanos: 0, memory_bytes: 0 } None RestartPolicy { condition: Any, delay: None, attempts_max: None, window: 0ns }
            scale: 3
                deploy: {replicas: 4}
              error: compose.yml:4:12: `scale` and `deploy.replicas` have different values; remove `scale`
            deploy: {mode: global}
              Global Resources { cpu_nanos: 0, memory_bytes: 0 } None RestartPolicy { condition: Any, delay: None, attempts_max: None, window: 0ns }
            deploy: {mode: replicated-job, replicas: 2}
              ReplicatedJob { completions: 2, concurrent_max: 0 } Resources { cpu_nanos: 0, memory_bytes: 0 } None RestartPolicy { condition: OnFailure, delay: None, attempts_max: None, window: 0ns }
            deploy: {mode: global-job}
              GlobalJob Resources { cpu_nanos: 0, memory_bytes: 0 } None RestartPolicy { condition: OnFailure, delay: None, attempts_max: None, window: 0ns }
            mem_limit: 512m
                cpus: 1.5
                pids_limit: -1
              Replicated { replicas: 1 } Resources { cpu_nanos: 1500000000, memory_bytes: 536870912 } None RestartPolicy { condition: Any, delay: None, attempts_max: None, window: 0ns }
            deploy: {resources: {limits: {cpus: '0.50', memory: 50M, pids: 7}}}
              Replicated { replicas: 1 } Resources { cpu_nanos: 500000000, memory_bytes: 52428800 } Some(7) RestartPolicy { condition: Any, delay: None, attempts_max: None, window: 0ns }
        "#]],
    );
}

#[test]
fn kernel_settings() {
    let show = |it: &Service| {
        let kernel = &it.task.container.kernel;
        format!(
            "{:?} {:?} {:?} {:?} {:?} {:?}",
            kernel.devices,
            kernel.ulimits,
            kernel.pid,
            kernel.ipc,
            kernel.memory_swap,
            kernel.cpu_quota_micros
        )
    };
    check(
        show,
        &[
            "devices: [/dev/a, '/dev/a:/dev/b', '/dev/a:/dev/b:r', '/dev/a:rw']",
            "devices: ['']",
            "devices: ['vendor.com/class=name', ttyUSB0]",
            "devices: [{source: vendor.com/class=name}]",
            "ulimits: {nofile: {soft: 1, hard: -1}, nproc: 5}",
            "ulimits: {nofile: {soft: 1}}",
            "pid: host\n    ipc: shareable",
            "pid: 'service:b'",
            "memswap_limit: -1",
            "memswap_limit: 1g\n    cpu_quota: 50ms",
            "oom_score_adj: 2000",
        ],
        expect![[r#"
            devices: [/dev/a, '/dev/a:/dev/b', '/dev/a:/dev/b:r', '/dev/a:rw']
              [Device { source: "/dev/a", target: "/dev/a", permissions: "rwm" }, Device { source: "/dev/a", target: "/dev/b", permissions: "rwm" }, Device { source: "/dev/a", target: "/dev/b", permissions: "r" }, Device { source: "/dev/a", target: "/dev/a", permissions: "rw" }] {} None None None None
            devices: ['']
              error: compose.yml:4:15: `` is not a valid device; write SOURCE[:TARGET[:PERMISSIONS]], for example /dev/ttyUSB0:/dev/modem:rw
            devices: ['vendor.com/class=name', ttyUSB0]
              error: compose.yml:4:15: `vendor.com/class=name` is not a device path; request a CDI device under `deploy.resources.reservations.devices`: {driver: cdi, device_ids: [NAME], capabilities: [cdi]}
            compose.yml:4:40: `ttyUSB0` is not a device path; write the absolute path, for example /dev/ttyUSB0
            devices: [{source: vendor.com/class=name}]
              error: compose.yml:4:15: `vendor.com/class=name` is not a device path; request a CDI device under `deploy.resources.reservations.devices`: {driver: cdi, device_ids: [NAME], capabilities: [cdi]}
            ulimits: {nofile: {soft: 1, hard: -1}, nproc: 5}
              [] {"nofile": Ulimit { soft: 1, hard: -1 }, "nproc": Ulimit { soft: 5, hard: 5 }} None None None None
            ulimits: {nofile: {soft: 1}}
              error: compose.yml:4:15: ulimit `nofile` needs a `soft` and a `hard` limit
            pid: host
                ipc: shareable
              [] {} Some(Host) Some(Shareable) None None
            pid: 'service:b'
              error: compose.yml:4:10: `pid: service:b` is not supported: tasks on different nodes cannot share a namespace
            memswap_limit: -1
              [] {} None None Some(Unlimited) None
            memswap_limit: 1g
                cpu_quota: 50ms
              [] {} None None Some(Bytes(1073741824)) Some(50000)
            oom_score_adj: 2000
              error: compose.yml:4:20: `oom_score_adj` must be a number from -1000 to 1000, not `2000`
        "#]],
    );
}

#[test]
fn config_refs_and_file_modes() {
    let show = |it: &Service| format!("{:?} {:?}", it.configs, it.secrets);
    check(
        show,
        &[
            "configs: [c]",
            "secrets: [s]",
            "secrets: [{source: s, target: /x, uid: 1000, gid: '5', mode: 0400}]",
            "secrets: [{source: s, mode: '400'}]",
            "secrets: [{source: s, mode: 0o440}]",
            "secrets: [{source: s, mode: 256}]",
            "secrets: [{source: s, mode: 440}]",
            "secrets: [{source: s, mode: 400}]",
            "secrets: [{source: s, mode: 644}]",
            "secrets: [{source: s, mode: rw}]",
            "secrets: [{target: s}]",
        ],
        expect![[r#"
            configs: [c]
              [ConfigRef { source: "c", target: "/c", uid: None, gid: None, mode: None }] []
            secrets: [s]
              [] [ConfigRef { source: "s", target: "s", uid: None, gid: None, mode: None }]
            secrets: [{source: s, target: /x, uid: 1000, gid: '5', mode: 0400}]
              [] [ConfigRef { source: "s", target: "/x", uid: Some("1000"), gid: Some("5"), mode: Some(256) }]
            secrets: [{source: s, mode: '400'}]
              [] [ConfigRef { source: "s", target: "s", uid: None, gid: None, mode: Some(256) }]
            secrets: [{source: s, mode: 0o440}]
              [] [ConfigRef { source: "s", target: "s", uid: None, gid: None, mode: Some(288) }]
            secrets: [{source: s, mode: 256}]
              [] [ConfigRef { source: "s", target: "s", uid: None, gid: None, mode: Some(256) }]
            secrets: [{source: s, mode: 440}]
              [] [ConfigRef { source: "s", target: "s", uid: None, gid: None, mode: Some(440) }]
              warning: compose.yml:4:33: `mode: 440` is decimal and means mode 0670; write 0440 for an octal mode
            secrets: [{source: s, mode: 400}]
              [] [ConfigRef { source: "s", target: "s", uid: None, gid: None, mode: Some(400) }]
              warning: compose.yml:4:33: `mode: 400` is decimal and means mode 0620; write 0400 for an octal mode
            secrets: [{source: s, mode: 644}]
              [] [ConfigRef { source: "s", target: "s", uid: None, gid: None, mode: Some(644) }]
              warning: compose.yml:4:33: `mode: 644` is decimal and means mode 1204; write 0644 for an octal mode
            secrets: [{source: s, mode: rw}]
              error: compose.yml:4:33: `mode` must be an octal number such as 0440, not `rw`
            secrets: [{target: s}]
              error: compose.yml:4:15: an item of `secrets` needs a `source`
        "#]],
    );
}

#[test]
fn other_keys() {
    let show = |it: &Service| {
        let ContainerSpec {
            extra_hosts,
            dns,
            pull_policy,
            user,
            ..
        } = &it.task.container;
        let dns = &dns.servers;
        format!(
            "{extra_hosts:?} {dns:?} {:?} {pull_policy:?} {user:?} {:?}",
            it.expose, it.depends_on
        )
    };
    check(
        show,
        &[
            "extra_hosts: ['a:1.2.3.4', 'a=::1', 'b:host-gateway', 'c:[::2]']",
            "extra_hosts: {a: 1.2.3.4, b: [1.1.1.1, host-gateway]}",
            "dns: 8.8.8.8",
            "dns: [example.org]",
            "expose: [80, '90-95/udp']",
            "pull_policy: if_not_present",
            "pull_policy: every_12h",
            "pull_policy: build",
            "user: ${GONE:-}",
            "user: 1000:1000",
            "x-at-most-onee: true",
            "x-standby: true",
            "x-anything: {a: [b]}",
            "use_api_socket: false",
            "volumes_from: []",
            "external_links: [a]",
        ],
        expect![[r#"
            extra_hosts: ['a:1.2.3.4', 'a=::1', 'b:host-gateway', 'c:[::2]']
              {"a": [Ip(1.2.3.4), Ip(::1)], "b": [HostGateway], "c": [Ip(::2)]} [] [] Missing None {}
            extra_hosts: {a: 1.2.3.4, b: [1.1.1.1, host-gateway]}
              {"a": [Ip(1.2.3.4)], "b": [Ip(1.1.1.1), HostGateway]} [] [] Missing None {}
            dns: 8.8.8.8
              {} [8.8.8.8] [] Missing None {}
            dns: [example.org]
              error: compose.yml:4:11: `example.org` is not an IP address
            expose: [80, '90-95/udp']
              {} [] [ExposedPort { first: 80, last: 80, protocol: Tcp }, ExposedPort { first: 90, last: 95, protocol: Udp }] Missing None {}
            pull_policy: if_not_present
              {} [] [] Missing None {}
            pull_policy: every_12h
              {} [] [] Always None {}
            pull_policy: build
              {} [] [] Missing None {}
            user: ${GONE:-}
              {} [] [] Missing None {}
            user: 1000:1000
              {} [] [] Missing Some("1000:1000") {}
            x-at-most-onee: true
              {} [] [] Missing None {}
              warning: compose.yml:4:5: `x-at-most-onee` is ignored: unknown extension; did you mean `x-at-most-one`?
            x-standby: true
              {} [] [] Missing None {}
              warning: compose.yml:4:5: `x-standby` is ignored here; skep reads it as `services.*.volumes.[].bind.x-standby` or `volumes.*.x-standby` or `x-standby`
            x-anything: {a: [b]}
              {} [] [] Missing None {}
            use_api_socket: false
              {} [] [] Missing None {}
            volumes_from: []
              {} [] [] Missing None {}
            external_links: [a]
              error: compose.yml:4:5: `external_links` is not supported: connect to containers outside the stack through an external network
        "#]],
    );
}

#[test]
fn locations_are_available_after_loading() {
    let text = "services:\n  a:\n    image: a\n    ports: [80]\n";
    let loaded = compose::load(
        &request(&["compose.yml"]),
        &MemoryFiles::of(&[("compose.yml", text)]),
    )
    .expect("the file is valid");
    let location = |path: &[&str]| loaded.location(path).to_string();
    assert_eq!(location(&["services", "a", "ports"]), "compose.yml:4:5");
    assert_eq!(
        location(&["services", "a", "deploy", "mode"]),
        "compose.yml:2:3"
    );
}

#[test]
fn placement_preferences() {
    check(
        |it| it.task.spread.join(" "),
        &[
            "deploy: {placement: {preferences: [{spread: node.labels.zone}]}}",
            "deploy: {placement: {preferences: [{spread: node.hostname}, {spread: engine.labels.a}]}}",
            "deploy: {placement: {preferences: [{spread: zone}]}}",
        ],
        expect![[r#"
            deploy: {placement: {preferences: [{spread: node.labels.zone}]}}
              node.labels.zone
            deploy: {placement: {preferences: [{spread: node.hostname}, {spread: engine.labels.a}]}}
              engine.labels.a
              warning: compose.yml:4:49: `spread: node.hostname` is ignored: tasks are always spread over nodes
            deploy: {placement: {preferences: [{spread: zone}]}}
              error: compose.yml:4:49: cannot spread tasks over `zone`; use node.labels.NAME or engine.labels.NAME
        "#]],
    );
}

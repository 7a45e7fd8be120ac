//! Container specs.

use super::Malformed;
use super::field::{Field, enums, messages, oneof_messages, oneofs, same_messages};
use crate::v1::container_spec as container;
use crate::v1::mount::bind;
use crate::v1::{self, Empty, StringList, health_check, host_address, kernel, mount, probe};
use common::container::*;
use common::image::platform::Platform;
use common::network::ExposedPort;

same_messages! {
    "container": ContainerSpec;
    "platform": Platform;
    default "dns": Dns;
    "exposed": ExposedPort;
    "logging": Logging;
    "health": Probe;
    default "kernel": Kernel;
}

messages! {
    "mount": v1::Mount = Mount { target source, access = read_only }
    "bind": mount::Bind = BindMount { path missing propagation recursion is_relative }
    "volume": mount::Volume = VolumeMount { name driver options labels nocopy subpath }
    "tmpfs": mount::Tmpfs = TmpfsMount { size_bytes mode options }
    "device": kernel::Device = Device { source target permissions }
    "device_request": kernel::DeviceRequest = DeviceRequest { capabilities driver choice options }
    "ulimit": kernel::Ulimit = Ulimit { soft hard }
}

enums! {
    default "pull_policy": container::PullPolicy = PullPolicy { Always Missing Never }
    default "image_share": container::ImageShare = ImageShare { Prefer Only Never }
    default "docker_api": container::DockerApi = DockerApi { Swarm AllNodes Engine }
    default "bind.missing": bind::MissingPath = MissingPath { Reject Create }
    "bind.propagation": bind::Propagation = Propagation {
        Private RecursivePrivate Shared RecursiveShared Slave RecursiveSlave
    }
    default "bind.recursion": bind::Recursion = Recursion { Enabled Disabled Writable ReadOnly }
    "kernel.pid": kernel::PidNamespace = PidNamespace { Host }
    "kernel.ipc": kernel::IpcNamespace = IpcNamespace { Host None Private Shareable }
    "kernel.uts": kernel::UtsNamespace = UtsNamespace { Host }
    "kernel.user_namespace": kernel::UserNamespace = UserNamespace { Host }
    "kernel.cgroup": kernel::CgroupNamespace = CgroupNamespace { Host Private }
}

oneof_messages! {
    default "container.network": v1::ContainerNetwork = ContainerNetwork;
    "container.health": v1::HealthCheck = HealthCheck;
    "container.extra_hosts": v1::HostAddress = HostAddress;
    "kernel.memory_swap": kernel::Swap = Swap;
}

oneofs! {
    v1::container_network::Of = ContainerNetwork {
        [Engine(Empty {})] = [Engine];
        [Host(Empty {})] = [Host];
        [None(Empty {})] = [None];
        [Service(name)] = [Service(name)] name;
    }
    health_check::Of = HealthCheck {
        [Disabled(Empty {})] = [Disabled];
        [Enabled(probe)] = [Enabled(probe)] probe;
    }
    probe::Test = ProbeCommand {
        [Exec(StringList { words })] = [Exec(words)] words;
        [Shell(line)] = [Shell(line)] line;
    }
    host_address::Of = HostAddress {
        [Ip(ip)] = [Ip(ip)] ip;
        [HostGateway(Empty {})] = [HostGateway];
    }
    mount::Source = MountSource {
        [Bind(bind)] = [Bind(bind)] bind;
        [Volume(volume)] = [Volume(volume)] volume;
        [Tmpfs(tmpfs)] = [Tmpfs(tmpfs)] tmpfs;
    }
    kernel::device_request::Choice = DeviceChoice {
        [All(Empty {})] = [All];
        [Count(count)] = [Count(count)] count;
        [Ids(StringList { words })] = [Ids(words)] words;
    }
    kernel::swap::Of = Swap {
        [Unlimited(Empty {})] = [Unlimited];
        [Bytes(bytes)] = [Bytes(bytes)] bytes;
    }
}

impl Field<v1::HostAddresses> for Vec<HostAddress> {
    fn read(wire: v1::HostAddresses, field: &'static str) -> Result<Self, Malformed> {
        Field::read(wire.addresses, field)
    }

    fn write(&self) -> v1::HostAddresses {
        v1::HostAddresses {
            addresses: self.write(),
        }
    }
}

impl Field<bool> for Access {
    fn read(is_read_only: bool, _: &'static str) -> Result<Access, Malformed> {
        if is_read_only {
            Ok(Access::ReadOnly)
        } else {
            Ok(Access::ReadWrite)
        }
    }

    fn write(&self) -> bool {
        *self == Access::ReadOnly
    }
}

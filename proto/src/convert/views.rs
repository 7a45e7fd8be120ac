//! The rows of lists, and other answers that front ends only display.

use super::field::{enums, messages, same_messages};
use crate::v1;
use common::status::access::{DashboardLoginView, LoginView};
use common::status::alert::ReceiverView;
use common::status::backup::{BackupStatus, BackupView};
use common::status::domains::{CertificateView, DomainOverview, DomainView};
use common::status::image::{NewerImage, RemovedImages};
use common::status::network::{AddressView, AttachedContainer};
use common::status::node::{Liveness, ManagerStatus, OfflineStatus, OfflineTask};
use common::status::stack::{DeploymentView, PlanView, StackFile, StackVersionView, StackView};
use common::status::usage::{NodeUsage, TaskUsage, Usage};

same_messages! {
    "address": AddressView;
    "backups": BackupStatus;
    "certificate": CertificateView;
    "dashboard_login": DashboardLoginView;
    "deployment": DeploymentView;
    "domain": DomainView;
    "login": LoginView;
    "newer_image": NewerImage;
    "node_usage": NodeUsage;
    "offline": OfflineStatus;
    "offline.task": OfflineTask;
    "plan": PlanView;
    "receiver": ReceiverView;
    "removed_images": RemovedImages;
    "snapshot": BackupView;
    "stack": StackView;
    "stack_file": StackFile;
    "task_usage": TaskUsage;
    default "usage": Usage;
}

messages! {
    "container": v1::network_view::AttachedContainer = AttachedContainer { id name address }
    "domains": v1::ListDomainsResponse = DomainOverview { domains proxy acme local_ca_pem traffic }
    "stack_version": v1::StackVersion = StackVersionView {
        number since author commit restored services failed_services
    }
}

enums! {
    "node.state": v1::node_status::State = Liveness { Joining Ready Down }
    "manager_status": v1::node_view::ManagerStatus = ManagerStatus {
        None Leader Reachable Unreachable Joining
    }
}

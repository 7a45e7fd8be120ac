//! Parts of scenarios in which the service `db` has the volume `data` on `a`, beside the node `b`.

pub(crate) const MOVED: &str = "mv data b\nb synced\nplan\ndb.1 shutdown\nplan\nb synced\nplan
    b installed\nplan\nvolumes b data\nsettle";
pub(crate) const WITH_STANDBY: &str = "standby data manual\nplan\nb synced\nplan";
pub(crate) const WITH_FEW_MANAGERS: &str = "standby data auto\nplan\nb synced\nplan";
pub(crate) const THREE_MANAGERS: &str =
    "node x role=manager\nnode y role=manager\nnode z role=manager\nplan";

/// Returns a scenario that starts `db` with the settings in `service`, and then has the commands.
pub(crate) fn scenario(service: &str, commands: &str) -> String {
    format!(
        "node a
         service db replicas=1 volume=data {service}
         settle
         volumes a data
         node b
         {commands}"
    )
}
